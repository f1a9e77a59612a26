//! Collects the built-in and user-defined functions that compete for a call.
//!
//! In text that a user wrote, all functions of the name form one list in search path order, and
//! [`super::resolve`] picks the best. Bound SQL refers to a user's function by ID, so a bare name
//! there means the built-in function, as it does in Meridian's own queries.

use std::collections::BTreeMap;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::{Body, Function, FunctionRef, ParamType};
use sql_catalog::resolve;
use sql_parse::syntax::{self, Argument};
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, geometry};

use super::candidates::{CallArguments, Choice, candidates, declared, origin};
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

    /// Returns whether a user's function comes before the syntax that a call could mean.
    pub(super) fn has_leading_rival(&self, callee: &Callee) -> bool {
        let catalog = self.resolver.catalog;
        let schema = callee.schema.as_deref();
        !callee.is_built_in
            && !self.origin.is_in_bound_sql()
            && resolve::function_comes_first(catalog, schema, &callee.name)
    }

    /// Returns the candidates for a call. Of two with the same parameter types, the first wins.
    pub(super) fn overloads(
        &mut self,
        callee: &Callee,
        call: Signature<'_>,
    ) -> SqlResult<Vec<FunctionRef>> {
        let is_bound = self.origin.is_in_bound_sql();
        competitors(&mut self.resolver, callee, call, is_bound)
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
        let catalog = self.resolver.catalog;
        let schema = callee.schema.as_deref();
        let Some(fits) = fits.filter(|it| resolve::is_in_reach(catalog, it, schema)) else {
            return Ok(true);
        };
        // Of two functions that take the given arguments as the same types, the first wins.
        let names = self.resolver.functions.argument_names(&callee.name).unwrap_or_default();
        let named = call.names.iter().filter_map(|name| names.iter().position(|it| it == name));
        let places = (0..call.types.len() - call.names.len()).chain(named);
        let params: Vec<_> = places.filter_map(|at| fits.args.get(at).copied()).collect();
        let taken = candidates(std::slice::from_ref(&rival), call.types.len(), call.names, false);
        if taken.iter().any(|candidate| candidate.params == params) {
            let groups = catalog.routines(schema, &callee.name)?;
            let all = ranked(&self.resolver, &[fits], vec![rival], &groups)?;
            return Ok(all.first().is_some_and(|first| origin(first).is_some()));
        }
        Ok(call.is_exactly(&rival, declared) || call.is_exactly(&rival, SqlType::base))
    }

    /// Guesses whether a call is an aggregate before its arguments are bound. If the name has both
    /// kinds and the arguments could contain aggregates, it guesses a function, which allows them.
    pub(super) fn expects_aggregate(
        &mut self,
        callee: &Callee,
        args: &[Argument],
    ) -> SqlResult<bool> {
        let schema = callee.schema.as_deref();
        let name = callee.name.as_str();
        let built_in = self.resolver.functions.functions(name);
        if !built_in.is_empty() && !callee.is_elsewhere() {
            let is_plain = |arg: &Argument| {
                use syntax::Expr::{Identifier, Literal, Qualified};
                matches!(
                    arg,
                    Argument::Star | Argument::Value(Identifier(_) | Qualified(_) | Literal(_))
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

/// Returns the candidates for a call, in search path order.
fn competitors(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
    call: Signature<'_>,
    is_bound: bool,
) -> SqlResult<Vec<FunctionRef>> {
    let catalog = resolver.catalog;
    let schema = callee.schema.as_deref();
    let name = &callee.name;
    let mut provided = extension::provided_functions(resolver, callee, call.types)?;
    if callee.is_built_in || schema.and_then(Provider::parse).is_some() {
        return Ok(provided);
    }
    if provided.is_empty() {
        return user_functions(resolver, callee);
    }
    if geometry::has_name(name)
        && super::geometry::user_type(resolver, callee)?.is_some_and(|ty| ty.as_range().is_some())
    {
        return user_functions(resolver, callee);
    }
    // The catalog need not be read if no user's function can beat a built-in one.
    let is_first =
        |it: &FunctionRef| call.is_exactly(it, declared) && resolve::extension_of(it).is_none();
    let is_decided = match is_bound {
        true => best(resolver, &provided, call).is_some(),
        false => {
            schema.is_none()
                && !resolve::has_schema_before_core(catalog.configured_path())
                && provided.iter().any(is_first)
        }
    };
    if is_decided || !catalog.has_routines(schema, name) {
        return Ok(provided);
    }
    let groups = catalog.routines(schema, name)?;
    let own = user_functions(resolver, callee)?;
    if best(resolver, &own, call).is_some() {
        provided.retain(|function| resolve::is_in_reach(catalog, function, schema));
    }
    ranked(resolver, &provided, own, &groups)
}

/// Merges built-in functions with those of the users' `groups` that are in `own`.
fn ranked(
    resolver: &Resolver<'_>,
    provided: &[FunctionRef],
    own: Vec<FunctionRef>,
    groups: &[Descriptor],
) -> SqlResult<Vec<FunctionRef>> {
    let key = |function: &FunctionRef| (function.oid, origin(function).is_some());
    let mut all: BTreeMap<_, _> =
        provided.iter().cloned().chain(own).map(|it| (key(&it), it)).collect();
    let order = resolve::rank_functions(resolver.catalog, provided, groups)?;
    Ok(order.iter().filter_map(|it| all.remove(&(it.oid, it.group.is_some()))).collect())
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
    let all = competitors(resolver, &Callee::bare(name), call, false)?;
    Ok(best(resolver, &all, call).is_none_or(|found| found.oid != function.oid))
}

fn is_aggregate(function: &Function) -> bool {
    matches!(function.body, Body::Aggregate(_) | Body::UserAggregate(_))
}
