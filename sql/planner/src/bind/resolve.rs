//! Function and operator overload resolution, following PostgreSQL's documented rules.

use sql_catalog::CatalogPreload;
use sql_catalog::function::{
    Body, CastContext, FunctionRef, LargeObjectRequest, Operator, ParamType, Statistic,
};
use sql_catalog::system::PostgresVersion;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType, TypeId, UserType};

use super::access::row_fields;
use super::candidates::{CallArguments, Candidate, Choice, candidates, declared, origin, repeated};
use super::collate::{self, agreed, check_searchable};
use super::fold::fold_constant;
use super::function_columns::described;
use super::overloads::Signature;
use super::udf::Callee;
use super::{Binder, LocatedExpr, Resolver, extension, search_object};

/// How many arguments a call may have.
const MAX_ARGUMENTS: usize = 100;

/// Arguments, with their places in the text.
type Args = Vec<LocatedExpr>;

/// The resolved polymorphic types of a call; `None` where undetermined.
struct PolymorphicTypes {
    element: Option<SqlType>,
    common: Option<SqlType>,
    range: Option<SqlType>,
    /// The `anycompatiblerange` type, which an untyped literal cannot determine.
    common_range: Option<SqlType>,
}

impl PolymorphicTypes {
    fn stands_for(&self, param: ParamType) -> Option<SqlType> {
        match param {
            ParamType::Exact(ty) => Some(ty),
            ParamType::AnyElement | ParamType::AnyNonArray | ParamType::AnyEnum => self.element,
            ParamType::AnyArray => self.element.and_then(SqlType::array),
            ParamType::AnyRange => self.range.or_else(|| self.element.and_then(SqlType::range)),
            ParamType::AnyMultirange => {
                let given = self.range.and_then(SqlType::as_multirange);
                given.or_else(|| self.element.and_then(SqlType::multirange))
            }
            ParamType::AnyCompatible | ParamType::AnyCompatibleNonArray => self.common,
            ParamType::AnyCompatibleArray => self.common.and_then(SqlType::array),
            ParamType::AnyCompatibleRange => self.common_range,
            ParamType::AnyCompatibleMultirange => {
                self.common_range.and_then(SqlType::as_multirange)
            }
            ParamType::Any => Some(SqlType::Text),
        }
    }

    /// Resolves each family of parameters to a domain if all its arguments have that domain.
    /// A mixture of a domain and its base type gives the base type.
    fn with_domains(mut self, params: &[ParamType], args: &[SqlType]) -> Self {
        use ParamType as P;
        let mut elements = Vec::new();
        let mut compatible = Vec::new();
        for (param, arg) in params.iter().zip(args) {
            match param {
                P::AnyCompatible | P::AnyCompatibleNonArray => compatible.push(Some(*arg)),
                P::AnyCompatibleArray => compatible.push(arg.element()),
                P::AnyCompatibleRange | P::AnyCompatibleMultirange => {
                    compatible.push(arg.subtype())
                }
                // An untyped literal rules out a domain only as a common type.
                _ if *arg == SqlType::Unknown => {}
                P::AnyElement | P::AnyNonArray | P::AnyEnum => elements.push(Some(*arg)),
                P::AnyArray => elements.push(arg.element()),
                P::AnyRange | P::AnyMultirange => elements.push(arg.subtype()),
                P::Exact(_) | P::Any => {}
            }
        }
        let shared = |types: &[Option<SqlType>]| {
            let first = (*types.first()?)?.uncollated();
            let is_shared = types.iter().all(|ty| ty.map(SqlType::uncollated) == Some(first));
            (is_shared && matches!(first, SqlType::Domain(_))).then_some(first)
        };
        self.element = shared(&elements).or(self.element);
        self.common = shared(&compatible).or(self.common);
        self
    }
}

/// Returns the row type under a domain over one, and any other type unchanged.
pub(super) fn row_under(ty: SqlType) -> SqlType {
    match (ty, ty.underlying()) {
        (SqlType::Domain(_), row @ SqlType::Composite(_)) => row,
        _ => ty,
    }
}

/// Returns whether a value's representation alone would print as something else, such as an OID.
pub(super) fn needs_type_to_print(ty: SqlType) -> bool {
    ty.element().unwrap_or(ty).is_named()
        || ty.form() == Form::Multirange
        || matches!(ty, SqlType::InternalChar | SqlType::RegConfig | SqlType::RegDictionary)
}

impl Binder<'_> {
    /// Resolves an operator and builds its call with coerced operands.
    pub(crate) fn operator(
        &mut self,
        name: &str,
        operands: Vec<(Expr, Option<u32>)>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let name = extension::plain_operator(name, &operands);
        let (operands, derivation) = self.collated_operands(name, operands, false)?;
        let rules = collate::operator_rules(&self.resolver, name, &operands);
        let first = operands.first().map(|(operand, _)| operand.ty());
        let (operator, exprs, ty) = self.resolve_operator(name, operands, position)?;
        let derivation = self.resolver.result_collation(derivation, &exprs, ty)?;
        let function = self.resolver.functions.function_of(&operator)?;
        let function = collate::matching_function(&self.resolver, function, rules, exprs.last())?;
        let mut exprs = self.normalize_operands(function, exprs)?;
        search_object::note_call(&mut self.resolver, function, &exprs)?;
        let ty = if function.with_type { row_under(ty) } else { ty };
        let made = function.with_type.then(|| self.append_result_type(&mut exprs, first, ty));
        let call = fold_constant(
            &self.resolver,
            Expr::Call { function: function.into(), args: exprs, ty: ty.collated(derivation)? },
            position,
        )?;
        let Some(made) = made else { return Ok(call) };
        self.with_domain_checks(call, made)
    }

    /// The operator, its operands cast, and the type of its result.
    pub(crate) fn resolve_operator(
        &mut self,
        name: &str,
        operands: Vec<(Expr, Option<u32>)>,
        position: Option<u32>,
    ) -> SqlResult<(Operator, Vec<Expr>, SqlType)> {
        let types: Vec<SqlType> = operands.iter().map(|(expr, _)| expr.ty()).collect();
        let operator = self.written_operator(name, &types, position)?;
        self.origin.record_operator(operator.oid, &types);
        if let Some(extension) = extension::required_by(&operator)
            && let Some(found) = self.resolver.catalog.installed(extension)?
        {
            self.resolver.depend(&found);
        }
        let params = params_of(&operator);
        let (exprs, ty) = self.fit(&params, operator.result, operands, true, position)?;
        Ok((operator, exprs, ty))
    }

    /// Resolves a built-in function. Returns it with the coerced arguments and result type.
    pub(crate) fn function(
        &mut self,
        name: &str,
        args: Args,
        position: Option<u32>,
    ) -> SqlResult<(FunctionRef, Vec<Expr>, SqlType)> {
        let (args, is_variadic) = self.variadic(args)?;
        let all = self.resolver.functions.functions(name);
        self.function_of(all, name, args.into(), is_variadic, position)
    }

    /// Like `function`, but also considers user-defined functions.
    pub(crate) fn any_function(
        &mut self,
        callee: &Callee,
        given: CallArguments,
        position: Option<u32>,
    ) -> SqlResult<(FunctionRef, Vec<Expr>, SqlType)> {
        let (mut args, is_variadic) = self.variadic(given.args)?;
        if given.names.is_empty() {
            // JDBC passes a parameter of type void in the place of each OUT argument.
            args.retain(|(arg, _)| !matches!(arg, Expr::Param(_, SqlType::Void)));
        }
        let given = CallArguments { args, ..given };
        let types = given.types();
        let all =
            self.overloads(callee, Signature { types: &types, names: &given.names, is_variadic })?;
        let name = callee.to_string();
        let (function, args, ty) = self.function_of(&all, &name, given, is_variadic, position)?;
        self.record_call(position, &callee.name, &function);
        let args = match function.built_in().map(|function| function.oid) {
            Some(sql_catalog::function::TABLE_RANGES) => {
                self.table_ranges_arguments(&args).map_err(|error| error.at_if(position))?
            }
            _ => args,
        };
        // The body of a polymorphic function finds a row's fields through the argument's type.
        if matches!(function.body, Body::UserFunction(_)) {
            for (param, arg) in function.args.iter().zip(&args) {
                if !matches!(param, ParamType::Exact(_)) {
                    self.hidden_columns.show_type(arg.ty());
                }
            }
        }
        Ok((self.resolver.with_columns(function, &args, position)?, args, ty))
    }

    /// Resolves a call among the overloads in `all`.
    pub(crate) fn function_of(
        &mut self,
        all: &[FunctionRef],
        name: &str,
        given: CallArguments,
        is_variadic: bool,
        position: Option<u32>,
    ) -> SqlResult<(FunctionRef, Vec<Expr>, SqlType)> {
        if given.args.len() > MAX_ARGUMENTS {
            let text = format!("cannot pass more than {MAX_ARGUMENTS} arguments to a function");
            return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, text).at_if(position));
        }
        given.check_names()?;
        let absent = all.is_empty().then(|| sql_values::unsupported::function(name)).flatten();
        let types = given.types();
        let mut fitting = candidates(all, types.len(), &given.names, is_variadic);
        let params: Vec<Vec<ParamType>> =
            fitting.iter().map(|candidate| candidate.params.clone()).collect();
        let built_in = |chosen: &Choice| match chosen {
            Choice::One(index) if origin(&fitting[*index].function).is_none() => {
                Some(fitting[*index].function.oid)
            }
            _ => None,
        };
        let chosen = self.ranking_user_casts::<Choice>(
            &|resolver| resolver.choose(&types, &params),
            &built_in,
        )?;
        let chosen = match chosen {
            Choice::One(index) if fitting[index].is_doubled => Choice::Many,
            chosen => chosen,
        };
        match chosen {
            Choice::One(index) => self.called(fitting.swap_remove(index), given, is_variadic, position),
            Choice::None if let Some(absent) = absent => Err(absent.at_if(position)),
            Choice::None => Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("function {} does not exist", given.shown(name)),
            )
            .hint("No function matches the given name and argument types. You might need to add explicit type casts.")
            .at_if(position)),
            Choice::Many => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("function {} is not unique", given.shown(name)),
            )
            .hint("Could not choose a best candidate function. You might need to add explicit type casts.")
            .at_if(position)),
        }
    }

    /// Builds the chosen function's argument list and result type.
    fn called(
        &mut self,
        candidate: Candidate,
        given: CallArguments,
        is_variadic: bool,
        position: Option<u32>,
    ) -> SqlResult<(FunctionRef, Vec<Expr>, SqlType)> {
        let Candidate { function, mut params, places, repeats, .. } = candidate;
        if self.resolver.functions.function(function.oid).is_some() {
            self.resolver.look_up(CatalogPreload::of_call(&function));
            let view = Statistic::view_behind(&function.name);
            if let Some(view) = view.and_then(|it| PostgresVersion::V15.table("pg_catalog", it)) {
                self.resolver.depend_on_table(&view);
                self.resolver.look_up(CatalogPreload::of_table(&view));
            }
            // The function may print a row's `regclass` fields.
            let has_names = |(arg, _): &LocatedExpr| match arg.ty().element().unwrap_or(arg.ty()) {
                SqlType::Composite(row) => row.get().fields.iter().any(|it| it.ty.is_named()),
                _ => false,
            };
            if given.args.iter().any(has_names) {
                self.resolver.look_up(CatalogPreload::Objects);
            }
            self.access.writes |= LargeObjectRequest::is_written_by(&function.name)
                || function.name == sql_catalog::function::LogicalMessage::FUNCTION;
        }
        let mut args = given.args;
        let own = function.args.len();
        if args.len() < own || !given.names.is_empty() {
            // Put the arguments in parameter order and fill in defaults.
            let mut all: Vec<Option<LocatedExpr>> = Vec::new();
            all.resize_with(own, || None);
            for (at, arg) in places.into_iter().zip(args) {
                all[at] = Some(arg);
            }
            args = Vec::with_capacity(own);
            for (at, arg) in all.into_iter().enumerate() {
                args.push(match arg {
                    Some(arg) => arg,
                    None => (self.bind_argument_default(&function, at)?, None),
                });
            }
            params = function.args.to_vec();
        }
        if matches!(function.body, Body::UserFunction(_)) && are_unknown(&params, &args) {
            let text = "could not determine polymorphic type because input has type unknown";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position));
        }
        if let ("array_to_string" | "array_to_json", Body::Scalar(_)) =
            (&*function.name, &function.body)
            && let Some((array, place)) = args.first_mut()
            && array.ty().element().is_some_and(needs_type_to_print)
        {
            *array = self.explicit_cast(array.clone(), TypeId::Text.array(), *place, *place)?;
        }
        let args = self.json_arguments(&function, args)?;
        let first = args.first().map(|(arg, _)| arg.ty());
        let (args, derivation) = agreed(args)?;
        let rules = collate::case_argument(&self.resolver, &function, derivation, &args)?;
        let is_built_in = !matches!(function.body, Body::UserFunction(_));
        // This function must see the values that route a row, and no text form of them.
        let is_routing = is_built_in && function.name == "satisfies_hash_partition";
        let (mut exprs, mut ty) =
            self.fit(&params, function.result, args, is_built_in && !is_routing, position)?;
        for key in exprs.iter_mut().filter(|key| is_routing && key.ty().hashes_trimmed()) {
            *key = self.explicit_cast(key.clone(), SqlType::Text, position, position)?;
        }
        if is_built_in {
            check_searchable(&function.name, derivation)?;
            search_object::note_call(&mut self.resolver, &function, &exprs)?;
            ty = ty.collated(self.resolver.result_collation(derivation, &exprs, ty)?)?;
        }
        let mut exprs = self.normalize_search_arguments(&function, exprs)?;
        // `hstore` of a NULL row, such as OLD in an INSERT trigger, still has the row's keys.
        if let ("hstore", Body::Scalar(_), Some(ty @ SqlType::Composite(row))) =
            (&*function.name, &function.body, first)
        {
            exprs.push(Expr::Const(row.row(Vec::new()), ty));
            exprs = vec![Expr::Coalesce(exprs, ty)];
        }
        exprs.extend(rules);
        if function.with_values {
            exprs.extend(exprs.first().map(|expr| values_of(expr.ty())));
        }
        let has_subscripts = ["array_lower", "array_upper", "generate_subscripts"];
        if has_subscripts.contains(&&*function.name) && first.as_ref().is_some_and(counts_from_zero)
        {
            exprs.push(Expr::Const(Datum::Int4(0), SqlType::Int4));
        }
        if is_variadic && repeated(&function).is_none() {
            if exprs.last().is_some_and(|last| last.ty().element().is_none()) {
                return Err(no_array().at_if(position));
            }
            return Ok((function, spread(exprs), ty));
        }
        if repeats {
            let items = exprs.split_off(own - 1);
            let array = match function.args.last() {
                Some(ParamType::Exact(array)) => Some(*array),
                _ => items.first().and_then(|item| item.ty().array()),
            };
            exprs.push(Expr::Array(items, array.ok_or_else(|| no_array().at_if(position))?));
        }
        if function.with_type {
            // The function builds the row, and the checks of a domain follow the call.
            let ty = row_under(ty);
            self.append_result_type(&mut exprs, first, ty);
            return Ok((function, exprs, ty));
        }
        Ok((function, exprs, ty))
    }

    /// Appends the arguments that describe `ty` to a function that builds a value of that type.
    /// Returns the type that the value must satisfy, which is `first` if that is a domain over the
    /// row type. The first argument then keeps the domain, for [`populated_domain`].
    ///
    /// [`populated_domain`]: super::function_columns::populated_domain
    fn append_result_type(
        &mut self,
        args: &mut Vec<Expr>,
        first: Option<SqlType>,
        ty: SqlType,
    ) -> SqlType {
        if ty == SqlType::Record {
            let fields = args.first().and_then(|row| row_fields(&self.levels, row));
            let fields = fields.unwrap_or_default();
            // Only a typed row has its fields checked.
            if fields.iter().any(|(_, ty)| has_domain(*ty)) {
                self.hidden_columns.show_type(ty);
            }
            args.extend(described(&fields));
            return ty;
        }
        args.push(Expr::Const(Datum::Int8(ty.number()), SqlType::Int8));
        let (Some(domain @ SqlType::Domain(_)), SqlType::Composite(_)) = (first, ty) else {
            return ty;
        };
        args[0] = Expr::Checked { input: Box::new(args[0].clone()), rule: None, ty: domain };
        domain
    }

    /// Strips VARIADIC from the last argument and returns whether it was present.
    fn variadic(&self, mut args: Args) -> SqlResult<(Args, bool)> {
        match args.pop() {
            Some((Expr::Elements(array), place)) => {
                if array.ty().element().is_none() && array.ty() != SqlType::Unknown {
                    return Err(no_array().at_if(place));
                }
                args.push((*array, place));
                Ok((args, true))
            }
            last => {
                args.extend(last);
                Ok((args, false))
            }
        }
    }

    /// Casts arguments to parameters, and finds the result's type.
    pub(crate) fn fit(
        &mut self,
        params: &[ParamType],
        result: ParamType,
        args: Vec<(Expr, Option<u32>)>,
        is_built_in: bool,
        position: Option<u32>,
    ) -> SqlResult<(Vec<Expr>, SqlType)> {
        let types: Vec<SqlType> = args.iter().map(|(expr, _)| expr.ty()).collect();
        let actual = self.resolver.polymorphic_types(params, &types).with_domains(params, &types);
        let decided = |param: ParamType| {
            actual.stands_for(param).ok_or_else(|| {
                let name = match param {
                    ParamType::AnyCompatibleRange | ParamType::AnyCompatibleMultirange => {
                        format!(" {}", param.name())
                    }
                    _ => String::new(),
                };
                let text = format!(
                    "could not determine polymorphic type{name} because input has type unknown"
                );
                SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position)
            })
        };
        let mut exprs = Vec::with_capacity(args.len());
        for ((expr, place), param) in args.into_iter().zip(params) {
            let takes_any = is_built_in
                && matches!(param, ParamType::Any | ParamType::AnyElement | ParamType::AnyNonArray);
            let looks_otherwise = needs_type_to_print(expr.ty());
            // Vectors convert to JSON as arrays, but to text as space-separated numbers.
            let is_vector = matches!(expr.ty(), SqlType::OidVector | SqlType::Int2Vector);
            if takes_any && is_vector && result == ParamType::Exact(SqlType::Text) {
                exprs.push(self.explicit_cast(expr, SqlType::Text, place, place)?);
                continue;
            }
            if takes_any && looks_otherwise && matches!(result, ParamType::Exact(_)) {
                // Cast to text, because the callee sees only the representation: an OID, an array
                // of ranges or a byte.
                let names = TypeId::Text.array();
                let ty = if expr.ty().element().is_some() { names } else { SqlType::Text };
                exprs.push(self.explicit_cast(expr, ty, place, place)?);
                continue;
            }
            let ty = match param {
                ParamType::AnyArray if expr.ty().element().is_some() => expr.ty().base(),
                ParamType::Any if expr.ty() != SqlType::Unknown => expr.ty(),
                _ => decided(*param)?,
            };
            let from = expr.ty();
            match self.try_coerce(expr, ty, CastContext::Implicit, place)? {
                Some(expr) => exprs.push(expr),
                None => {
                    return Err(SqlError::internal(format!(
                        "no cast from {} to {}",
                        from.name(),
                        ty.name()
                    )));
                }
            }
        }
        let ty = decided(result)?;
        Ok((exprs, ty))
    }

    /// Calls the built-in function that implements a syntactic form.
    pub(crate) fn invoke(
        &mut self,
        name: &str,
        args: Vec<LocatedExpr>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let found = self.function(name, args, position).map_err(|mut error| {
            // PostgreSQL's grammar qualifies these names, except `ceil` and `floor`, which are
            // plain calls.
            let of_name = [SqlState::UNDEFINED_FUNCTION, SqlState::AMBIGUOUS_FUNCTION];
            if of_name.contains(&error.state) && !matches!(name, "ceil" | "floor") {
                error.message = error.message.replacen("function ", "function pg_catalog.", 1);
            }
            error
        });
        let (function, args, ty) = found?;
        fold_constant(&self.resolver, Expr::Call { function, args, ty }, position)
    }
}

impl Resolver<'_> {
    fn accepts(&self, param: ParamType, arg: SqlType) -> bool {
        match param {
            ParamType::Any | ParamType::AnyElement | ParamType::AnyCompatible => true,
            ParamType::AnyNonArray | ParamType::AnyCompatibleNonArray => arg.element().is_none(),
            ParamType::AnyEnum => matches!(arg, SqlType::Enum(_) | SqlType::Unknown),
            ParamType::AnyRange | ParamType::AnyCompatibleRange => {
                arg == SqlType::Unknown || arg.form() == Form::Range
            }
            ParamType::AnyMultirange | ParamType::AnyCompatibleMultirange => {
                arg == SqlType::Unknown || arg.form() == Form::Multirange
            }
            ParamType::AnyArray | ParamType::AnyCompatibleArray => {
                arg == SqlType::Unknown || arg.element().is_some()
            }
            ParamType::Exact(ty) => self.can_coerce(arg, ty, CastContext::Implicit),
        }
    }

    /// Polymorphic parameters must agree on the element type.
    fn agrees(&self, params: &[ParamType], args: &[SqlType]) -> bool {
        element_type(params, args).is_ok()
            && self.compatible_type(params, args).is_ok()
            && range_of(params, args, &RANGES).is_ok()
            && range_of(params, args, &COMPATIBLE_RANGES).is_ok()
    }

    /// Resolves the common type of the `anycompatible` parameters, if any.
    fn compatible_type(
        &self,
        params: &[ParamType],
        args: &[SqlType],
    ) -> Result<Option<SqlType>, ()> {
        let mut types = Vec::new();
        let mut range = None;
        for (param, arg) in params.iter().zip(args) {
            match param {
                ParamType::AnyCompatible | ParamType::AnyCompatibleNonArray => {
                    types.push((arg.base(), None));
                }
                ParamType::AnyCompatibleArray => {
                    types.push((arg.base().element().unwrap_or(SqlType::Unknown), None));
                }
                ParamType::AnyCompatibleRange | ParamType::AnyCompatibleMultirange => {
                    let Some(subtype) = arg.subtype() else { continue };
                    if range.replace(subtype).is_some_and(|before| before != subtype) {
                        return Err(());
                    }
                }
                _ => {}
            }
        }
        types.extend(range.map(|subtype| (subtype, None)));
        if types.is_empty() {
            return Ok(None);
        }
        let common = self.common_type(&types, "").map_err(|_| ())?;
        // A range cannot be coerced, so its subtype must be the common type.
        if range.is_some_and(|subtype| subtype != common) {
            return Err(());
        }
        let fits =
            |(ty, _): &(SqlType, Option<u32>)| self.can_coerce(*ty, common, CastContext::Implicit);
        if types.iter().all(fits) { Ok(Some(common)) } else { Err(()) }
    }

    /// Chooses among candidates of the right number of parameters.
    pub(crate) fn choose(&self, args: &[SqlType], candidates: &[Vec<ParamType>]) -> Choice {
        let before = self.ignores_user_casts.replace(true);
        let chosen = self.choose_by_casts(args, candidates, (0, 0));
        self.ignores_user_casts.set(before);
        match chosen {
            // Leaving out the candidates that would lose anyway saves most lookups of casts, on
            // whose absence the plan would then depend.
            Choice::One(index) if self.ranks_user_casts => {
                self.choose_by_casts(args, candidates, score(&candidates[index], args))
            }
            Choice::One(_) => chosen,
            Choice::None | Choice::Many => self.choose_by_casts(args, candidates, (0, 0)),
        }
    }

    /// Considers only the candidates whose [`score`] is at least `least`.
    fn choose_by_casts(
        &self,
        args: &[SqlType],
        candidates: &[Vec<ParamType>],
        least: (usize, usize),
    ) -> Choice {
        let base: Vec<SqlType> = args.iter().map(|ty| ty.base()).collect();
        // An exact match wins.
        let exact = |params: &Vec<ParamType>| {
            params.iter().zip(&base).all(|(p, a)| *p == ParamType::Exact(*a))
        };
        // A match of the domains themselves is more exact still.
        let of_domains = |params: &Vec<ParamType>| {
            params.iter().zip(args).all(|(param, arg)| *param == ParamType::Exact(declared(*arg)))
        };
        let as_declared = candidates.iter().position(of_domains);
        if let Some(index) = as_declared.or_else(|| candidates.iter().position(exact)) {
            return Choice::One(index);
        }
        let mut left: Vec<usize> = (0..candidates.len())
            .filter(|index| {
                let params = &candidates[*index];
                (least == (0, 0) || score(params, &base) >= least)
                    && params.iter().zip(&base).all(|(p, a)| self.accepts(*p, *a))
                    && self.agrees(params, &base)
            })
            .collect();
        if left.len() > 1 {
            let best = left.iter().map(|index| score(&candidates[*index], &base)).max();
            left.retain(|index| Some(score(&candidates[*index], &base)) == best);
        }
        if left.len() > 1 {
            self.by_unknowns(&mut left, &base, candidates);
        }
        match left.as_slice() {
            [] => Choice::None,
            [one] => Choice::One(*one),
            _ => Choice::Many,
        }
    }

    /// Narrows the candidates by the type categories they accept for untyped arguments.
    fn by_unknowns(&self, left: &mut Vec<usize>, args: &[SqlType], candidates: &[Vec<ParamType>]) {
        if !args.contains(&SqlType::Unknown) {
            return;
        }
        let category = |param: ParamType| match param {
            ParamType::Exact(ty) => Some(ty.category()),
            // The pseudo-type category.
            _ => Some('P'),
        };
        let mut narrowed = left.clone();
        let mut resolved = true;
        for (position, _) in args.iter().enumerate().filter(|(_, a)| **a == SqlType::Unknown) {
            let of = |index: usize| candidates[index].get(position).copied().and_then(category);
            let wanted = if left.iter().any(|index| of(*index) == Some('S')) {
                Some('S')
            } else {
                let first = left.first().and_then(|index| of(*index));
                first.filter(|_| left.iter().all(|index| of(*index) == first))
            };
            let Some(wanted) = wanted else {
                resolved = false;
                break;
            };
            narrowed.retain(|index| of(*index) == Some(wanted));
            let preferred = |index: usize| matches!(candidates[index].get(position), Some(ParamType::Exact(ty)) if ty.preferred());
            if narrowed.iter().any(|index| preferred(*index)) {
                narrowed.retain(|index| preferred(*index));
            }
        }
        if resolved && !narrowed.is_empty() {
            *left = narrowed;
        }
        if left.len() == 1 {
            return;
        }
        // Finally, if all typed arguments agree, assume that type for the untyped ones.
        let mut known = args.iter().filter(|ty| **ty != SqlType::Unknown);
        let Some(first) = known.next() else { return };
        if known.all(|ty| ty == first) {
            let assumed = vec![*first; args.len()];
            let takes = |index: &usize| {
                let params = &candidates[*index];
                params.iter().all(|param| self.accepts(*param, *first))
                    && self.agrees(params, &assumed)
            };
            let fitting: Vec<usize> = left.iter().copied().filter(takes).collect();
            if fitting.len() == 1 {
                *left = fitting;
            }
        }
    }

    /// Resolves an operator by name and operand types.
    pub(crate) fn find_operator(
        &self,
        name: &str,
        types: &[SqlType],
        position: Option<u32>,
    ) -> SqlResult<Operator> {
        let mut operators = extension::operators(self, name, types)?;
        operators.retain(|operator| 1 + usize::from(operator.left.is_some()) == types.len());
        // First assume that an untyped operand has the other's type.
        let assumed: Vec<SqlType> = match types {
            [SqlType::Unknown, other] | [other, SqlType::Unknown] => vec![other.base(); 2],
            _ => types.iter().map(|ty| ty.base()).collect(),
        };
        // A polymorphic array, enum or range parameter counts as an exact match.
        let exact = |operator: &Operator| {
            operator.left.iter().chain([&operator.right]).zip(&assumed).all(|(p, a)| {
                *p == ParamType::Exact(*a)
                    || (*p == ParamType::AnyArray && matches!(a, SqlType::Array(_)))
                    || (*p == ParamType::AnyEnum && matches!(a, SqlType::Enum(_)))
                    || (*p == ParamType::AnyRange && a.form() == Form::Range)
                    || (*p == ParamType::AnyMultirange && a.form() == Form::Multirange)
            }) && self.agrees(&params_of(operator), &assumed)
        };
        let chosen = match operators.iter().position(exact) {
            Some(index) => Choice::One(index),
            None => self.choose(types, &operators.iter().map(params_of).collect::<Vec<_>>()),
        };
        let shown = || match types {
            [left, right] => {
                format!("{} {name} {}", left.base().name(), right.base().name())
            }
            [only] => format!("{name} {}", only.base().name()),
            _ => name.to_owned(),
        };
        match chosen {
            Choice::One(index) => Ok(operators[index]),
            Choice::None => Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!("operator does not exist: {}", shown()),
            )
            .hint(if types.len() == 1 {
                "No operator matches the given name and argument type. You might need to add an explicit type cast."
            } else {
                "No operator matches the given name and argument types. You might need to add explicit type casts."
            })
            .at_if(position)),
            Choice::Many => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("operator is not unique: {}", shown()),
            )
            .hint("Could not choose a best candidate operator. You might need to add explicit type casts.")
            .at_if(position)),
        }
    }

    /// Specializes a function's polymorphic output columns for these arguments.
    fn with_columns(
        &self,
        function: FunctionRef,
        args: &[Expr],
        position: Option<u32>,
    ) -> SqlResult<FunctionRef> {
        let Body::UserFunction(ref written) = function.body else { return Ok(function) };
        if !function.columns.contains(&SqlType::Unknown) {
            return Ok(function);
        }
        let types: Vec<SqlType> = args.iter().map(Expr::ty).collect();
        let actual = self.polymorphic_types(&function.args, &types);
        let actual = actual.with_domains(&function.args, &types);
        let columns = written.outputs.iter().map(|output| actual.stands_for(*output));
        let columns = columns.collect::<Option<Vec<SqlType>>>().ok_or_else(|| {
            let text = "could not determine polymorphic type because input has type unknown";
            SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position)
        })?;
        function.with_columns(columns)
    }

    /// Resolves a call's polymorphic types from its arguments' base types.
    fn polymorphic_types(&self, params: &[ParamType], types: &[SqlType]) -> PolymorphicTypes {
        let types = &types.iter().map(|ty| ty.base()).collect::<Vec<_>>();
        // An array can be an element only as the value of a domain.
        let with_array = |ty: SqlType| {
            let mut elements = types.iter().filter_map(|array| array.element());
            elements.find(|it| matches!(ty, SqlType::Array(_)) && it.base() == ty).unwrap_or(ty)
        };
        PolymorphicTypes {
            element: element_type(params, types).unwrap_or(None).map(with_array),
            common: self.compatible_type(params, types).unwrap_or(None).map(with_array),
            range: range_of(params, types, &RANGES).unwrap_or(None),
            common_range: range_of(params, types, &COMPATIBLE_RANGES).unwrap_or(None),
        }
    }
}

/// Returns whether there are polymorphic arguments and all are untyped.
fn are_unknown(params: &[ParamType], args: &[LocatedExpr]) -> bool {
    use ParamType::{AnyArray, AnyElement, AnyEnum, AnyNonArray};
    let is_polymorphic =
        |param: &ParamType| matches!(param, AnyElement | AnyArray | AnyNonArray | AnyEnum);
    let given = params.iter().zip(args).filter(|(param, _)| is_polymorphic(param));
    let types: Vec<SqlType> = given.map(|(_, (arg, _))| arg.ty()).collect();
    !types.is_empty() && types.iter().all(|ty| *ty == SqlType::Unknown)
}

fn has_domain(ty: SqlType) -> bool {
    ty.user_types().iter().any(|part| matches!(part, UserType::Domain(_)))
}

fn no_array() -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, "VARIADIC argument must be an array")
}

/// Marks the last argument for expansion into its elements.
fn spread(mut args: Vec<Expr>) -> Vec<Expr> {
    if let Some(array) = args.pop() {
        args.push(Expr::Elements(Box::new(array)));
    }
    args
}

/// All values of an enum in an array.
fn values_of(ty: SqlType) -> Expr {
    let values = match ty {
        SqlType::Enum(ty) => ty.values().map(Datum::Enum).collect(),
        _ => Vec::new(),
    };
    Expr::Const(Datum::Array(values.into()), ty.array().unwrap_or(TypeId::Text.array()))
}

fn counts_from_zero(ty: &SqlType) -> bool {
    ty.element().is_some() && ty.lower_bound() == 0
}

const RANGES: [ParamType; 2] = [ParamType::AnyRange, ParamType::AnyMultirange];
const COMPATIBLE_RANGES: [ParamType; 2] =
    [ParamType::AnyCompatibleRange, ParamType::AnyCompatibleMultirange];

/// Returns the range type that the `wanted` parameters agree on, if an argument determines it.
fn range_of(
    params: &[ParamType],
    args: &[SqlType],
    wanted: &[ParamType],
) -> Result<Option<SqlType>, ()> {
    let args = params.iter().zip(args).filter(|(param, _)| wanted.contains(param));
    let mut found = args.filter_map(|(_, ty)| ty.as_range());
    let first = found.next();
    if found.all(|other| Some(other) == first) { Ok(first) } else { Err(()) }
}

/// Parameters of an operator.
pub(super) fn params_of(operator: &Operator) -> Vec<ParamType> {
    operator.left.into_iter().chain([operator.right]).collect()
}

/// Ranks a candidate by how many typed arguments it takes as they are, and then by how many it takes
/// so or as the preferred type of their category.
fn score(params: &[ParamType], args: &[SqlType]) -> (usize, usize) {
    let mut exact = 0;
    let mut preferred = 0;
    for (param, arg) in params.iter().zip(args.iter().map(|arg| arg.base())) {
        if let (ParamType::Exact(ty), false) = (*param, arg == SqlType::Unknown) {
            exact += usize::from(ty == arg);
            preferred +=
                usize::from(ty == arg || ty.preferred() && ty.category() == arg.category());
        }
    }
    (exact, preferred)
}

/// Resolves the `anyelement` type, or returns `None` if it is undetermined.
fn element_type(params: &[ParamType], args: &[SqlType]) -> Result<Option<SqlType>, ()> {
    let mut element = None;
    for (param, arg) in params.iter().zip(args) {
        if *arg == SqlType::Unknown {
            continue;
        }
        let found = match param {
            ParamType::AnyElement | ParamType::AnyNonArray | ParamType::AnyEnum => Some(arg.base()),
            ParamType::AnyArray => arg.base().element(),
            ParamType::AnyRange | ParamType::AnyMultirange => arg.subtype(),
            _ => None,
        };
        match (element, found) {
            (None, found) => element = found,
            (Some(before), Some(found)) if before.base() != found.base() => return Err(()),
            // An array or range of a domain, beside a value that has lost the domain.
            (Some(before), Some(found)) if before != found => element = Some(found.base()),
            _ => {}
        }
    }
    let polymorphic = |p: &ParamType| matches!(p, ParamType::AnyElement | ParamType::AnyNonArray);
    if element.is_none() && params.iter().any(polymorphic) {
        // Untyped literals default to text.
        element = Some(SqlType::Text);
    }
    Ok(element)
}

/// Strips `pg_catalog.` from an `OPERATOR(…)` name. Any other schema stays, and selects the
/// operators of extensions.
pub(crate) fn catalog_operator(name: &str) -> &str {
    name.strip_prefix("pg_catalog.").unwrap_or(name)
}
