//! Which functions may be meant by a call, by the number of its arguments and by their names. What they are is looked at by
//! [`super::resolve`].

use sql_catalog::function::{Body, Function, ParamType};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::compare::Placed;

/// The arguments of a call as they are written.
pub(crate) struct Given {
    /// Those with names come last.
    pub(crate) args: Vec<Placed>,
    /// The names of those that have one.
    pub(crate) names: Vec<String>,
}

impl From<Vec<Placed>> for Given {
    fn from(args: Vec<Placed>) -> Self {
        Given { args, names: Vec::new() }
    }
}

impl Given {
    /// Their types.
    pub(crate) fn types(&self) -> Vec<SqlType> {
        self.args.iter().map(|(arg, _)| arg.ty()).collect()
    }

    /// A call of `name` with them, as errors show it.
    pub(crate) fn shown(&self, name: &str) -> String {
        let first = self.args.len() - self.names.len();
        let arg = |(at, ty): (usize, SqlType)| {
            let name = at.checked_sub(first).map(|at| format!("{} => ", self.names[at]));
            name.unwrap_or_default() + &ty.base().name()
        };
        let args: Vec<String> = self.types().into_iter().enumerate().map(arg).collect();
        format!("{name}({})", args.join(", "))
    }

    /// 42601 where two have the same name.
    pub(crate) fn check_names(&self) -> SqlResult<()> {
        for (at, name) in self.names.iter().enumerate() {
            if self.names[..at].contains(name) {
                let text = format!("argument name \"{name}\" used more than once");
                let place = self.args[self.args.len() - self.names.len() + at].1;
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(place));
            }
        }
        Ok(())
    }
}

/// A function that may be meant.
pub(crate) struct Candidate {
    pub(crate) function: &'static Function,
    /// What each argument is to it.
    pub(crate) params: Vec<ParamType>,
    /// Their places among its own; of those that it takes as an array, that one's and those behind it.
    pub(crate) places: Vec<usize>,
    /// The last ones are elements of an array that it takes.
    pub(crate) repeats: bool,
    /// Another takes the same, and is neither better nor worse.
    pub(crate) is_doubled: bool,
}

/// What an array consists of that a function takes element by element, at the end of its arguments.
pub(crate) fn repeated(function: &Function) -> Option<ParamType> {
    match function.args.last() {
        Some(ParamType::Exact(array)) if function.variadic => array.element().map(ParamType::Exact),
        Some(ParamType::AnyArray) if function.variadic => Some(ParamType::AnyElement),
        Some(ParamType::AnyCompatibleArray) if function.variadic => Some(ParamType::AnyCompatible),
        _ => None,
    }
}

/// The places of arguments among a function's, if it has these names and nothing is lacking.
fn places(function: &Function, count: usize, names: &[String]) -> Option<Vec<usize>> {
    let (known, defaults) = match function.body {
        Body::Written(written) => (written.names.as_slice(), written.defaults.len()),
        _ => (&[][..], 0),
    };
    let first = count - names.len();
    let mut places: Vec<usize> = (0..first).collect();
    for name in names {
        let at = known.iter().position(|known| known == name)?;
        if places.contains(&at) {
            return None;
        }
        places.push(at);
    }
    let mut required = 0..function.args.len() - defaults;
    (count <= function.args.len() && required.all(|at| places.contains(&at))).then_some(places)
}

fn candidate(
    function: &'static Function,
    count: usize,
    names: &[String],
    is_variadic: bool,
) -> Option<Candidate> {
    let (repeats, is_doubled) = (false, false);
    let element = repeated(function).filter(|_| !is_variadic);
    if is_variadic && !function.variadic || !names.is_empty() && element.is_some() {
        return None;
    }
    let own = function.args;
    // An array of what is repeated, or what is repeated as it is.
    let more = match element {
        // What is repeated has no names.
        _ if !names.is_empty() => None,
        Some(element) if count >= own.len() => Some((&own[..own.len() - 1], element)),
        None if function.variadic && !is_variadic && count > own.len() => {
            own.last().map(|last| (own, *last))
        }
        _ => None,
    };
    if let Some((fixed, element)) = more {
        let mut params = fixed.to_vec();
        params.resize(count, element);
        let (places, repeats) = ((0..count).collect(), repeated(function).is_some());
        return Some(Candidate { function, params, places, repeats, is_doubled });
    }
    let places = places(function, count, names)?;
    let params = places.iter().map(|at| own[*at]).collect();
    Some(Candidate { function, params, places, repeats, is_doubled })
}

/// Where a function comes from: those that are built in are from one place.
fn origin(function: &Function) -> Option<u32> {
    match function.body {
        Body::Written(written) => Some(written.group),
        Body::Folded(folded) => Some(folded.group),
        _ => None,
    }
}

/// Those of `all`, which come in the order of their schemas, that may take so many arguments. Of two that take the same the one stays
/// whose schema comes first; of one schema, that which does not take it by repetition.
pub(crate) fn candidates(
    all: &[&'static Function],
    count: usize,
    names: &[String],
    is_variadic: bool,
) -> Vec<Candidate> {
    let mut found: Vec<Candidate> = Vec::new();
    for function in all {
        let Some(new) = candidate(function, count, names, is_variadic) else { continue };
        let Some(old) = found.iter_mut().find(|known| known.params == new.params) else {
            found.push(new);
            continue;
        };
        if origin(old.function) != origin(function) {
            continue;
        }
        match (old.function.variadic && !is_variadic, function.variadic && !is_variadic) {
            (true, false) => *old = new,
            (false, true) => {}
            _ => old.is_doubled = true,
        }
    }
    found
}
