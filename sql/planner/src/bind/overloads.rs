//! Collects the built-in and user-defined functions that compete for a call.
//!
//! In text that a user wrote, all functions of the name form one list in search path order, and
//! [`super::resolve`] picks the best. Bound SQL refers to a user's function by ID, so a bare name
//! there means the built-in function, as it does in Meridian's own queries.

use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::{Body, Function, FunctionRef, ParamType, newer};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::candidates::{CallArguments, Choice, candidates, declared};
use super::udf::{Callee, user_functions};
use super::{Binder, Resolver, extension};

/// The argument list of a call, as far as resolution needs it.
#[derive(Clone, Copy)]
pub(super) struct Signature<'s> {
    pub(super) types: &'s [SqlType],
    /// The names of the last arguments.
    pub(super) names: &'s [String],
    /// True if the last argument is marked VARIADIC.
    pub(super) is_variadic: bool,
}

impl<'s> Signature<'s> {
    pub(super) fn positional(types: &'s [SqlType]) -> Self {
        Signature { types, names: &[], is_variadic: false }
    }

    /// Returns whether `function` has the arguments' types, each reduced by `reduce`.
    fn is_exactly(&self, function: &Function, reduce: fn(SqlType) -> SqlType) -> bool {
        self.names.is_empty()
            && !function.variadic
            && function
                .args
                .iter()
                .copied()
                .eq(self.types.iter().map(|it| ParamType::Exact(reduce(*it))))
    }
}

/// Returns the function that a call resolves to among `all`, if there is exactly one.
pub(super) fn best(
    resolver: &Resolver<'_>,
    all: &[FunctionRef],
    call: Signature<'_>,
) -> Option<FunctionRef> {
    let fitting = candidates(all, call.types.len(), call.names, call.is_variadic);
    let params: Vec<_> = fitting.iter().map(|candidate| candidate.params.clone()).collect();
    match resolver.choose(call.types, &params) {
        Choice::One(index) => Some(fitting[index].function.clone()),
        Choice::None | Choice::Many => None,
    }
}

impl Binder<'_> {
    /// Returns whether users' functions compete with the built-in ones for a call.
    pub(super) fn has_rivals(&mut self, callee: &Callee) -> bool {
        !callee.is_built_in
            && !self.origin.is_in_bound_sql()
            && self.resolver.catalog.has_routines(callee.schema.as_deref(), &callee.name)
    }

    /// Returns the candidates for a call. Of two with the same parameter types, the first wins.
    pub(super) fn overloads(
        &mut self,
        callee: &Callee,
        call: Signature<'_>,
    ) -> SqlResult<Vec<FunctionRef>> {
        let is_plain = !self.origin.is_in_bound_sql()
            && extension::follows_search_path(&self.resolver, callee);
        if !is_plain
            && let Some(all) = extension::overloads(&mut self.resolver, callee, call.types)?
        {
            let older = extension::older_overloads(callee, &all, call.types);
            return Ok(if best(&self.resolver, &older, call).is_some() { older } else { all });
        }
        let built_in = self.resolver.functions.functions(&callee.name);
        if let Some(all) = around_newer(&mut self.resolver, callee, call)? {
            return Ok(all);
        }
        if built_in.is_empty() || callee.is_elsewhere() {
            return user_functions(&mut self.resolver, callee);
        }
        if callee.is_built_in {
            return Ok(built_in.to_vec());
        }
        if self.origin.is_in_bound_sql() {
            // A definition from before bound SQL may still name a user's function.
            if best(&self.resolver, built_in, call).is_some() {
                return Ok(built_in.to_vec());
            }
            return Ok([built_in.to_vec(), user_functions(&mut self.resolver, callee)?].concat());
        }
        if callee.schema.is_some() {
            // Earlier releases found built-in functions in `public`, so they remain the fallback.
            let own = user_functions(&mut self.resolver, callee)?;
            let is_own = best(&self.resolver, &own, call).is_some();
            return Ok(if is_own { own } else { [built_in.to_vec(), own].concat() });
        }
        // Nothing can beat an exact match in the first schema, so the catalog need not be read.
        if built_in.iter().any(|function| call.is_exactly(function, declared))
            && self.resolver.catalog.schemas_before_built_ins().is_empty()
        {
            return Ok(built_in.to_vec());
        }
        on_search_path(&mut self.resolver, callee)
    }

    /// Returns whether a user's function takes a call as written, before the arguments are arranged
    /// for the built-in function. `arranged` holds the types that they would then have.
    pub(super) fn rival_takes(
        &mut self,
        callee: &Callee,
        call: Signature<'_>,
        arranged: Option<&[SqlType]>,
    ) -> SqlResult<bool> {
        if !self.has_rivals(callee) {
            return Ok(false);
        }
        let own = user_functions(&mut self.resolver, callee)?;
        let Some(rival) = best(&self.resolver, &own, call) else { return Ok(false) };
        let built_in = self.resolver.functions.functions(&callee.name);
        let fits =
            arranged.and_then(|types| best(&self.resolver, built_in, Signature::positional(types)));
        Ok(fits.is_none()
            || callee.schema.is_some()
            || call.is_exactly(&rival, declared)
            || call.is_exactly(&rival, SqlType::base))
    }

    /// Guesses whether a call is an aggregate before its arguments are bound. If the name has both
    /// kinds and the arguments could contain aggregates, it guesses a function, which allows them.
    pub(super) fn expects_aggregate(
        &mut self,
        callee: &Callee,
        args: &[FunctionArg],
    ) -> SqlResult<bool> {
        let (schema, name) = (callee.schema.as_deref(), callee.name.as_str());
        let built_in = self.resolver.functions.functions(name);
        if !built_in.is_empty() && !callee.is_elsewhere() {
            let is_plain = |arg: &FunctionArg| {
                use ast::Expr::{CompoundIdentifier, Identifier, Value};
                matches!(
                    arg,
                    FunctionArg::Unnamed(
                        FunctionArgExpr::Wildcard
                            | FunctionArgExpr::Expr(
                                Identifier(_) | CompoundIdentifier(_) | Value(_)
                            )
                    )
                )
            };
            return Ok(built_in.iter().any(|function| is_aggregate(function))
                && (args.iter().all(is_plain)
                    || !self.has_rivals(callee)
                    || user_functions(&mut self.resolver, callee)?
                        .iter()
                        .all(|own| is_aggregate(own))));
        }
        if let [member, ..] = self.resolver.functions.extension_functions(name)
            && !self.resolver.catalog.has_routines(schema, name)
        {
            return Ok(is_aggregate(member));
        }
        let own = user_functions(&mut self.resolver, callee)?;
        Ok(!own.is_empty() && own.iter().all(|own| is_aggregate(own)))
    }

    /// Returns whether a call with bound arguments is an aggregate, or `None` if it does not
    /// resolve.
    pub(super) fn resolves_to_aggregate(
        &mut self,
        callee: &Callee,
        given: &CallArguments,
    ) -> SqlResult<Option<bool>> {
        let mut types = given.types();
        let spread = match given.args.last() {
            Some((sql_plan::Expr::Elements(array), _)) => Some(array.ty()),
            _ => None,
        };
        if let (Some(last), Some(array)) = (types.last_mut(), spread) {
            *last = array;
        }
        let call = Signature { types: &types, names: &given.names, is_variadic: spread.is_some() };
        let all = self.overloads(callee, call)?;
        let count = all.iter().filter(|function| is_aggregate(function)).count();
        Ok(match count {
            _ if all.is_empty() => None,
            0 => Some(false),
            count if count == all.len() => Some(true),
            _ => best(&self.resolver, &all, call).as_deref().map(is_aggregate),
        })
    }
}

/// Returns the candidates for a call that a [newer] function fits, if they are not the usual ones.
/// A call that fitted a user's function in an earlier release keeps its meaning.
fn around_newer(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
    call: Signature<'_>,
) -> SqlResult<Option<Vec<FunctionRef>>> {
    let Some(oids) = newer::overloads(&callee.name).filter(|_| !callee.is_built_in) else {
        return Ok(None);
    };
    let (schema, built_in) = (callee.schema.as_deref(), resolver.functions.functions(&callee.name));
    if schema.and_then(Provider::parse) == Some(Provider::Core) {
        return Ok(Some(built_in.to_vec()));
    }
    let (recent, mut older): (Vec<FunctionRef>, Vec<FunctionRef>) =
        built_in.iter().cloned().partition(|function| oids.contains(&function.oid));
    let fits =
        |function: &FunctionRef| best(resolver, std::slice::from_ref(function), call).is_some();
    if callee.is_elsewhere()
        || !recent.iter().any(fits)
        || !resolver.catalog.has_routines(schema, &callee.name)
    {
        return Ok(None);
    }
    older.extend(user_functions(resolver, callee)?);
    Ok(best(resolver, &older, call).map(|_| older))
}

/// Returns the built-in and user-defined functions of a bare name, in search path order.
fn on_search_path(resolver: &mut Resolver<'_>, callee: &Callee) -> SqlResult<Vec<FunctionRef>> {
    let (catalog, built_in) = (resolver.catalog, resolver.functions.functions(&callee.name));
    let groups = catalog.routines(None, &callee.name)?;
    if groups.is_empty() {
        return Ok(built_in.to_vec());
    }
    let before = catalog.schemas_before_built_ins();
    let earlier = groups.iter().filter(|group| before.contains(&group.schema.as_str()));
    let at: usize = earlier.map(|group| group.routines().len()).sum();
    let mut all = user_functions(resolver, callee)?;
    all.splice(at..at, built_in.iter().cloned());
    Ok(all)
}

/// Returns whether a printed call needs its schema, because the bare name would resolve to another
/// function in this session.
pub(super) fn is_hidden(
    resolver: &mut Resolver<'_>,
    function: &Function,
    call: Signature<'_>,
) -> SqlResult<bool> {
    let name = &*function.name;
    let is_core = !resolver.functions.functions(name).is_empty();
    let is_provided = is_core || !resolver.functions.extension_functions(name).is_empty();
    if !is_provided || !resolver.catalog.has_routines(None, name) {
        return Ok(false);
    }
    // Some built-in functions yield to a user's, wherever that is on the search path.
    let bare = Callee::bare(name);
    if !extension::follows_search_path(resolver, &bare)
        && let Some(all) = extension::overloads(resolver, &bare, call.types)?
    {
        let older = extension::older_overloads(&bare, &all, call.types);
        let found = best(resolver, &older, call).or_else(|| best(resolver, &all, call));
        if found.is_none_or(|found| found.oid != function.oid) {
            return Ok(true);
        }
    }
    if !is_core {
        return Ok(false);
    }
    if let Some(older) = around_newer(resolver, &bare, call)? {
        return Ok(best(resolver, &older, call).is_none_or(|found| found.oid != function.oid));
    }
    let all = on_search_path(resolver, &bare)?;
    Ok(best(resolver, &all, call).is_none_or(|found| found.oid != function.oid))
}

fn is_aggregate(function: &Function) -> bool {
    matches!(function.body, Body::Aggregate(_) | Body::UserAggregate(_))
}
