//! Selects candidate overloads by argument count and names. [`super::resolve`] then matches types.

use sql_catalog::function::{Body, Function, FunctionRef, ParamType};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::LocatedExpr;

/// The result of overload resolution.
pub(crate) enum Choice {
    /// The index of the best candidate.
    One(usize),
    /// No candidate accepts the arguments.
    None,
    /// The call is ambiguous.
    Many,
}

/// The arguments of a call as they are written.
pub(crate) struct CallArguments {
    /// Positional arguments, then named ones.
    pub(crate) args: Vec<LocatedExpr>,
    /// The names of the named arguments.
    pub(crate) names: Vec<String>,
}

impl From<Vec<LocatedExpr>> for CallArguments {
    fn from(args: Vec<LocatedExpr>) -> Self {
        CallArguments { args, names: Vec::new() }
    }
}

impl CallArguments {
    /// Returns the argument types.
    pub(crate) fn types(&self) -> Vec<SqlType> {
        self.args.iter().map(|(arg, _)| arg.ty()).collect()
    }

    /// Formats the call for error messages.
    pub(crate) fn shown(&self, name: &str) -> String {
        let first = self.args.len() - self.names.len();
        let arg = |(at, ty): (usize, SqlType)| {
            let name = at.checked_sub(first).map(|at| format!("{} => ", self.names[at]));
            name.unwrap_or_default() + &ty.base().name()
        };
        let args: Vec<String> = self.types().into_iter().enumerate().map(arg).collect();
        format!("{name}({})", args.join(", "))
    }

    /// Fails with 42601 on a duplicate argument name.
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

/// A candidate overload.
pub(crate) struct Candidate {
    pub(crate) function: FunctionRef,
    /// The parameter type for each argument.
    pub(crate) params: Vec<ParamType>,
    /// The parameter position for each argument. Variadic arguments count up from the array's
    /// position.
    pub(crate) places: Vec<usize>,
    /// True if trailing arguments are packed into a variadic array.
    pub(crate) repeats: bool,
    /// True if an equally ranked candidate has the same parameter types.
    pub(crate) is_doubled: bool,
}

/// Returns the element type of a variadic array parameter.
pub(crate) fn repeated(function: &Function) -> Option<ParamType> {
    match function.args.last() {
        Some(ParamType::Exact(array)) if function.variadic => array.element().map(ParamType::Exact),
        Some(ParamType::AnyArray) if function.variadic => Some(ParamType::AnyElement),
        Some(ParamType::AnyCompatibleArray) if function.variadic => Some(ParamType::AnyCompatible),
        _ => None,
    }
}

/// Maps arguments to parameter positions. Returns `None` if a name does not match or a required
/// argument is missing.
fn places(function: &Function, count: usize, names: &[String]) -> Option<Vec<usize>> {
    let (known, defaults) = match function.body {
        Body::UserFunction(ref written) => (written.names.as_slice(), written.defaults.len()),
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
    function: &FunctionRef,
    count: usize,
    names: &[String],
    is_variadic: bool,
) -> Option<Candidate> {
    let repeats = false;
    let is_doubled = false;
    let element = repeated(function).filter(|_| !is_variadic);
    if is_variadic && !function.variadic || !names.is_empty() && element.is_some() {
        return None;
    }
    let own = &*function.args;
    // Variadic arguments are either packed into an array or passed individually.
    let more = match element {
        // Variadic expansion does not apply to named arguments.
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
        let places = (0..count).collect();
        let repeats = repeated(function).is_some();
        return Some(Candidate { function: function.clone(), params, places, repeats, is_doubled });
    }
    let places = places(function, count, names)?;
    let params = places.iter().map(|at| own[*at]).collect();
    Some(Candidate { function: function.clone(), params, places, repeats, is_doubled })
}

/// Returns a function's descriptor ID, or `None` if it is built in.
pub(crate) fn origin(function: &Function) -> Option<u32> {
    match function.body {
        Body::UserFunction(ref written) => Some(written.group),
        Body::UserAggregate(ref folded) => Some(folded.group),
        _ => None,
    }
}

/// Filters `all`, in search path order, to overloads that accept `count` arguments. Among equal
/// signatures the earlier schema wins, then the non-variadic function.
pub(crate) fn candidates(
    all: &[FunctionRef],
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
        if origin(&old.function) != origin(function) {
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

/// Returns the parameter type that matches an argument exactly: its domain, or else its base type.
pub(super) fn declared(arg: SqlType) -> SqlType {
    match arg.uncollated() {
        domain @ SqlType::Domain(_) => domain,
        other => other.base(),
    }
}
