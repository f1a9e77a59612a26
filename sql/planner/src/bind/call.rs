//! Binding of function calls, aggregates and function-like syntax.

use sql_catalog::function::{
    Body, CastContext, CastMethod, Function, FunctionRef, ParamType, Registry,
};
use sql_catalog::system;
use sql_parse::name;
use sql_parse::syntax::{self, Argument, Name};
use sql_plan::walk::own_slot;
use sql_plan::{AggregateCall, Expr, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Field, Form, MAX_TIME_DIGITS, SqlType, UserType};

use super::access::{field_at, row_fields};
use super::aggregate::{nested_aggregate, query_of};
use super::candidates::CallArguments;
use super::coerce::relabelled;
use super::collate::{bind_collation_for, derivation_of, in_collation, with_collation};
use super::conditional::CONDITIONALS;
use super::definition::SPECIAL_FORMS;
use super::fold::fold_constant;
use super::function_columns::{described, populated_domain, reads_rows, set_types};
use super::level::{AGGREGATES, GROUPINGS, Levels, SETS, WINDOWS};
use super::ordered_set::set_in_aggregate;
use super::overloads::Signature;
use super::resolve::row_under;
use super::set_returning::register_set_call;
use super::udf::{Callee, refresh_row_type, user_function_columns, user_functions};
use super::{Binder, LocatedExpr, Resolver};

impl Binder<'_> {
    /// Binds a call or function-like expression.
    pub(crate) fn call(&mut self, call: &syntax::Call) -> SqlResult<Expr> {
        // The binder may search for an equal call, in this query or an enclosing one.
        self.resolver.report_comparisons(self.levels.shared_calls())?;
        let position = call.name.position;
        let callee = self.callee(&call.name)?;
        let name = callee.name.clone();
        if let Some(json) = self.json_syntax_of(&callee, &call.args, position) {
            return self.bind_json_query_call(&name, &json, call, position);
        }
        if !call.within_group.is_empty() {
            return self.bind_ordered_set(&name, call, position);
        }
        if name == "merge_action"
            && let Some(action) = self.bind_merge_action_call(call)
        {
            return Ok(action);
        }
        if name == "grouping" {
            return self.bind_grouping_call(&call.args, position);
        }
        if let Some(over) = &call.over {
            return self.bind_window_call(&callee, call, over, position);
        }
        // A qualified or quoted name is no keyword, so it can mean a user's function.
        let is_syntax = SPECIAL_FORMS.contains(&name.as_str())
            && !callee.is_elsewhere()
            && (call.is_bare || !self.has_rivals(&callee));
        let has_star = matches!(call.args.as_slice(), [Argument::Star]);
        let is_expected = !is_syntax && self.expects_aggregate(&callee, &call.args)?;
        if has_star && !is_expected && !self.has_rivals(&callee) && !callee.is_elsewhere() {
            return Err(star_without_aggregate(&name, position));
        }
        let reads = self.levels.last().map_or(0, |level| level.reads.len());
        let mut is_within = is_expected && self.levels.enter_aggregate()?;
        let given = match name.as_str() {
            "coalesce" if is_syntax => self
                .forbid_set_calls("COALESCE", |b| b.arguments(&name, &call.args, position))?
                .into(),
            _ => self.arguments_of(&callee, &call.args, position)?,
        };
        let aggregate =
            !is_syntax && self.resolves_to_aggregate(&callee, &given)?.unwrap_or(is_expected);
        let given = match (is_expected, aggregate) {
            (true, false) => {
                // The arguments are plain columns and constants, which GROUP BY must now check.
                set_in_aggregate(&mut self.levels, is_within);
                self.rebind(|binder| binder.arguments_of(&callee, &call.args, position))?
            }
            (false, true) => {
                is_within = self.levels.enter_late_aggregate(&given, reads, position)?;
                given
            }
            _ => given,
        };
        if has_star && !aggregate {
            // A missing function has its own error.
            self.any_function(&callee, given, position)?;
            return Err(star_without_aggregate(&name, position));
        }
        if aggregate {
            self.require_star(&callee, call, position)?;
            let noted = self.aggregate(&callee, call, given, position)?;
            set_in_aggregate(&mut self.levels, is_within);
            // A nested aggregate is allowed if it belongs to an outer query.
            return match noted {
                Expr::Slot(..) if is_within => Err(nested_aggregate(position)),
                noted => Ok(noted),
            };
        }
        if call.has_modifiers() {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{name} is not an aggregate function"),
            )
            .at_if(position));
        }
        let is_users = SPECIAL_FORMS.contains(&name.as_str()) && !is_syntax;
        if is_users || callee.is_elsewhere() || !given.names.is_empty() {
            return self.ordinary(&callee, given, position);
        }
        let args = given.args;
        match name.as_str() {
            name if CONDITIONALS.contains(&name) => self.conditional(name, args, position),
            "pg_collation_for" if args.len() == 1 => {
                bind_collation_for(&mut self.resolver, &args[0].0)
            }
            "pg_typeof" if args.len() == 1 => {
                let ty = args.first().map_or(SqlType::Unknown, |(expr, _)| expr.ty());
                self.hidden_columns.show_type(ty);
                Ok(Expr::Const(Datum::Oid(ty.oid()), SqlType::RegType))
            }
            "current_timestamp" | "current_time" | "localtimestamp" | "localtime"
                if matches!(
                    args.as_slice(),
                    [(Expr::Const(Datum::Int4(0..), SqlType::Int4), _)]
                ) =>
            {
                let digits = match args.as_slice() {
                    [(Expr::Const(Datum::Int4(digits), _), _)] => *digits,
                    _ => return Err(SqlError::internal("precision is not an integer")),
                };
                let digits = u8::try_from(digits).unwrap_or(MAX_TIME_DIGITS).min(MAX_TIME_DIGITS);
                let ty = match name.as_str() {
                    "current_timestamp" => SqlType::TimestampTz(Some(digits)),
                    "current_time" => SqlType::TimeTz(Some(digits)),
                    "localtimestamp" => SqlType::Timestamp(Some(digits)),
                    _ => SqlType::Time(Some(digits)),
                };
                let now = self.special(&name, position)?;
                self.explicit_cast(now, ty, position, position)
            }
            "row" => self.row(args.into_iter().map(|(expr, _)| expr).collect()),
            _ => self.ordinary(&callee, args.into(), position),
        }
    }

    /// Fails with 42809 if an aggregate without parameters is called without `*`.
    pub(super) fn require_star(
        &mut self,
        callee: &Callee,
        call: &syntax::Call,
        position: Option<u32>,
    ) -> SqlResult<()> {
        if !call.args.is_empty() {
            return Ok(());
        }
        let all = self.overloads(callee, Signature::positional(&[]))?;
        if all.iter().all(|function| !function.args.is_empty()) {
            return Ok(());
        }
        let name = &callee.name;
        let text = format!("{name}(*) must be used to call a parameterless aggregate function");
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position))
    }

    /// Binds a built-in function's arguments, in parameter order.
    pub(crate) fn arguments(
        &mut self,
        name: &str,
        written: &[Argument],
        position: Option<u32>,
    ) -> SqlResult<Vec<LocatedExpr>> {
        let callee = Callee::built_in(name);
        let given = self.arguments_of(&callee, written, position)?;
        match given.names.is_empty() {
            true => Ok(given.args),
            false => {
                let text = format!("function {} does not exist", given.shown(name));
                Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text).at_if(position))
            }
        }
    }

    /// Binds any function's arguments. Names are left for overload resolution, unless a built-in
    /// function declares them.
    pub(crate) fn arguments_of(
        &mut self,
        callee: &Callee,
        written: &[Argument],
        position: Option<u32>,
    ) -> SqlResult<CallArguments> {
        let name = callee.name.as_str();
        let mut args = Vec::new();
        let mut named = Vec::new();
        for arg in written {
            let is_plain = !matches!(arg, Argument::Named { .. } | Argument::Variadic(_));
            if is_plain && !named.is_empty() {
                let text = "positional argument cannot follow named argument";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
            }
            if matches!(args.last(), Some((Expr::Elements(_), _)))
                || matches!(named.last(), Some((_, (Expr::Elements(_), _))))
            {
                let text = "syntax error at or near \",\"";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
            }
            match arg {
                // A Unicode normalization form is a keyword.
                Argument::Value(syntax::Expr::Identifier(form))
                    if name == "normalize" && args.len() == 1 && is_form(form) =>
                {
                    args.push((Expr::Const(Datum::text(form.name.as_str()), SqlType::Text), None));
                }
                Argument::Value(expr) => args.push(self.located(expr)?),
                // `*` in a zero-argument aggregate.
                Argument::Star
                    if name == "count" || self.resolver.functions.functions(name).is_empty() => {}
                Argument::WholeRow(table) => {
                    let row = self.starred(&table.name, table.position)?;
                    match row_fields(&self.levels, &row).filter(|_| name == "row") {
                        Some(fields) => {
                            for (at, (field, ty)) in fields.into_iter().enumerate() {
                                self.origin.record_read_field(row.ty(), &field);
                                args.push((
                                    field_at(&mut self.budget, &row, at, ty)?,
                                    table.position,
                                ));
                            }
                        }
                        None => args.push((row, table.position)),
                    }
                }
                Argument::Star => {
                    let text = "syntax error at or near \"*\"";
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
                }
                Argument::Variadic(array) => {
                    let (array, place) = self.located(array)?;
                    args.push((Expr::Elements(Box::new(array)), place));
                }
                Argument::Named { name, is_variadic, value } => {
                    let (value, place) = self.located(value)?;
                    let value = if *is_variadic { Expr::Elements(Box::new(value)) } else { value };
                    named.push((name.clone(), (value, place)));
                }
                Argument::Clauses(_) => {
                    let what = format!("SQL/JSON syntax in a call of {name}");
                    return Err(SqlError::unsupported(what).at_if(position));
                }
            }
        }
        let has_order = super::extension::admits_core(&self.resolver, callee)
            && (self.resolver.functions.argument_names(name).is_some() && !named.is_empty()
                || self.resolver.functions.defaults(name).is_some());
        let arranged =
            has_order.then(|| in_order(name, args.clone(), named.clone(), self.resolver.functions));
        let (names, more): (Vec<_>, Vec<_>) = named.into_iter().unzip();
        args.extend(more);
        let given = CallArguments { args, names };
        let Some(arranged) = arranged.map(|args| args.map(CallArguments::from)) else {
            return Ok(given);
        };
        let call = Signature { types: &given.types(), names: &given.names, is_variadic: false };
        let types = arranged.as_ref().ok().map(CallArguments::types);
        match self.rival_takes(callee, call, types.as_deref())? {
            true => Ok(given),
            false => arranged.map_err(|error| error.at_if(position)),
        }
    }

    /// FILTER.
    pub(crate) fn filter(&mut self, call: &syntax::Call) -> SqlResult<Option<Expr>> {
        let Some(filter) = &call.filter else { return Ok(None) };
        let (filter, place) = self.located(filter)?;
        Ok(Some(self.boolean(filter, "FILTER", place)?))
    }

    fn ordinary(
        &mut self,
        callee: &Callee,
        given: CallArguments,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        if let Some(ty) = self.type_called(callee, &given, position)? {
            let Some((arg, place)) = given.args.into_iter().next() else {
                return Err(SqlError::internal("missing call argument"));
            };
            return self.explicit_cast(arg, ty, place, position);
        }
        let (function, args, ty) = self.any_function(callee, given, position)?;
        self.resolved_call(function, args, ty, position)
    }

    /// Builds the call of a chosen function, whose arguments are coerced.
    pub(super) fn resolved_call(
        &mut self,
        function: FunctionRef,
        args: Vec<Expr>,
        ty: SqlType,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        match function.body {
            Body::UserFunction(ref written) => {
                self.record_user_call(&function, written, false, position)?;
                let ty = refresh_row_type(&mut self.resolver, ty)?;
                if written.is_set {
                    return register_set_call(&mut self.levels, function, args, ty, position);
                }
                let inlined = self.inline_scalar(&function, written, &args, ty);
                let derivation = args.iter().find_map(derivation_of);
                with_collation(inlined.unwrap_or(Expr::Call { function, args, ty }), derivation)
            }
            Body::Scalar(_) | Body::Request(_) => {
                let (function, args) = in_collation(&self.resolver, function, args)?;
                let made = function.with_type.then(|| populated_domain(&function, &args));
                let call =
                    fold_constant(&self.resolver, Expr::Call { function, args, ty }, position)?;
                let Some(domain) = made else { return Ok(call) };
                self.with_domain_checks(call, domain.unwrap_or(ty))
            }
            Body::Aggregate(_) | Body::UserAggregate(_) => {
                Err(SqlError::internal("unexpected aggregate in a scalar call"))
            }
            Body::OrderedSet(_) | Body::Window(_) => Err(self.incomplete(&function, position)),
            Body::Set(..) => {
                let made = function.with_type.then(|| populated_domain(&function, &args));
                let call = register_set_call(&mut self.levels, function, args, ty, position)?;
                let Some(domain) = made else { return Ok(call) };
                self.with_domain_checks(call, domain.unwrap_or(ty))
            }
        }
    }

    /// Binds `row.name` as `name(row)`.
    pub(crate) fn computed(
        &mut self,
        row: Expr,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let callee = Callee::bare(name);
        let given = CallArguments { args: vec![(row, position)], names: Vec::new() };
        self.ordinary(&callee, given, position)
    }

    /// Returns the target of a function-style cast such as `text(x)` or `int4('1')`. With an
    /// untyped literal, a built-in type takes precedence over a function of the same name.
    pub(crate) fn type_called(
        &mut self,
        callee: &Callee,
        given: &CallArguments,
        position: Option<u32>,
    ) -> SqlResult<Option<SqlType>> {
        let [(arg, _)] = given.args.as_slice() else { return Ok(None) };
        if !given.names.is_empty() || matches!(arg, Expr::Elements(_)) {
            return Ok(None);
        }
        if sql_values::types::geometry::has_name(&callee.name) {
            return super::geometry::type_called(&mut self.resolver, callee, arg.ty());
        }
        let name = callee.name.as_str();
        let known = self.resolver.functions.functions(name);
        // As in PostgreSQL, a function for exactly this type comes before a cast.
        if SqlType::from_name(name).is_some()
            && self.has_rivals(callee)
            && user_functions(&mut self.resolver, callee)?.iter().any(|own| {
                [arg.ty(), arg.ty().base()].iter().any(|ty| *own.args == [ParamType::Exact(*ty)])
            })
        {
            return Ok(None);
        }
        if let Some(basic) = SqlType::from_name(name) {
            let may_be_own = match &callee.schema {
                Some(_) => !callee.is_built_in,
                None => self.lets_users_hide(),
            };
            let own = match may_be_own {
                true => self.resolver.catalog.type_descriptor(callee.schema.as_deref(), name)?,
                false => None,
            };
            own.iter().for_each(|own| self.resolver.depend(own));
            let ty = own.as_ref().and_then(|own| own.user_type()).map_or(basic, UserType::ty);
            let is_cast = known.is_empty()
                || arg.ty() == SqlType::Unknown && ty.form() != Form::Record
                || arg.ty() != SqlType::Unknown
                    && is_plain_cast(&self.resolver, name, arg.ty().base(), ty);
            match own {
                Some(own) if is_cast => {
                    // In bound SQL, a bare name means the built-in type.
                    self.origin.record_object(position, &own);
                    return Ok(Some(ty));
                }
                Some(_) => return Ok(None),
                None if is_cast && callee.schema.is_none() => return Ok(Some(ty)),
                None => {}
            }
        }
        let members = self.resolver.functions.extension_functions(name);
        let is_cast = members.iter().all(|member| member.args.len() != 1) || arg.ty().is_text();
        if is_cast
            && known.is_empty()
            && let Some(ty) = super::extension::type_called(&mut self.resolver, callee)?
        {
            return Ok(Some(ty));
        }
        // Only a user's type can make this a cast. Looking for functions would prevent caching.
        if !members.is_empty()
            && self.resolver.catalog.type_descriptor(callee.schema.as_deref(), name)?.is_none()
        {
            return Ok(None);
        }
        if !known.is_empty() || !user_functions(&mut self.resolver, callee)?.is_empty() {
            return Ok(None);
        }
        let found = self.resolver.catalog.type_descriptor(callee.schema.as_deref(), name)?;
        if let Some(found) = &found {
            self.resolver.depend(found);
        }
        Ok(found.and_then(|found| found.user_type()).map(UserType::ty))
    }

    /// Binds a SQL value function without parentheses, such as `current_date`.
    pub(crate) fn special(&mut self, name: &str, position: Option<u32>) -> SqlResult<Expr> {
        let (function, ty) = match name {
            "current_timestamp" => ("now", None),
            "current_date" => ("now", Some(SqlType::Date)),
            "localtimestamp" => ("now", Some(SqlType::Timestamp(None))),
            "localtime" => ("now", Some(SqlType::Time(None))),
            "current_catalog" => ("current_database", None),
            "current_role" | "user" => ("current_user", None),
            "current_user" | "session_user" | "current_schema" => (name, None),
            "current_time" => (name, None),
            _ => return self.column(name, position),
        };
        let now = self.invoke(function, Vec::new(), position)?;
        match ty {
            Some(ty) => self.explicit_cast(now, ty, position, position),
            None => Ok(now),
        }
    }

    /// Returns the error for a missing WITHIN GROUP or OVER clause.
    fn incomplete(&self, function: &Function, position: Option<u32>) -> SqlError {
        let name = &function.name;
        let text = match function.body {
            Body::OrderedSet(_) => {
                format!("WITHIN GROUP is required for ordered-set aggregate {name}")
            }
            _ => format!("window function {name} requires an OVER clause"),
        };
        SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position)
    }

    /// Binds an aggregate, registers it with its query and returns its slot.
    fn aggregate(
        &mut self,
        callee: &Callee,
        call: &syntax::Call,

        given: CallArguments,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut order = Vec::new();
        let mut places = Vec::new();
        for key in &call.order {
            let (expr, place) = self.located(&key.expr)?;
            let expr = self.settle(expr, place)?;
            order.push(super::output::written_key(expr, &key.options)?);
            places.push(place);
        }
        let filter = self.filter(call)?;
        if let Some(level) = self.levels.last_mut() {
            level.in_aggregate = false;
        }
        let distinct = call.is_distinct;
        let (function, args, ty) = self.any_function(callee, given, position)?;
        let fold = self.bind_user_aggregate(&function, &args)?;
        for (key, place) in order.iter_mut().zip(places).filter(|_| distinct) {
            // Ignore implicit casts when matching. A polymorphic argument also loses its modifier.
            let own = key.expr.ty();
            let widened = derivation_of(&key.expr)
                .is_none()
                .then(|| relabelled(key.expr.clone(), own.base()));
            let is_key = |arg: &&Expr| {
                as_written(arg) == as_written(&key.expr) || widened.as_ref() == Some(*arg)
            };
            let Some(arg) = args.iter().find(is_key) else {
                return Err(SqlError::new(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
                )
                .at_if(place));
            };
            key.expr = arg.clone();
        }
        if distinct && shows_order(&function, &args) {
            // Feed DISTINCT values in sorted order.
            for arg in args.iter().filter(|arg| !arg.is_volatile()) {
                if !matches!(arg, Expr::Const(..)) && order.iter().all(|key| key.expr != *arg) {
                    order.push(SortKey::of(arg.clone(), false));
                }
            }
        }
        // The type `record` does not tell the executor how the fields compare.
        let counts_rows = distinct
            && function.name == "count"
            && fold.is_none()
            && order.is_empty()
            && matches!(args.as_slice(), [Expr::Row(..)]);
        let args = if counts_rows { self.normalize_values(args)? } else { args };
        let (function, args) = in_collation(&self.resolver, function, args)?;
        let order = order.into_iter().map(|key| self.resolver.in_database_order(key, None));
        let order = order.collect::<SqlResult<_>>()?;
        let call = AggregateCall { function, args, distinct, filter, order, ty, fold };
        self.levels.note_aggregate(call, position)
    }

    /// Binds a function in FROM. A scalar function is treated as a one-row set. Sets `row` to the
    /// function's result type.
    pub(crate) fn table_function(
        &mut self,
        callee: &Callee,
        given: CallArguments,
        written: Option<Vec<(String, SqlType)>>,
        row: &mut SqlType,
        position: Option<u32>,
    ) -> SqlResult<TableFunction> {
        let name = callee.name.as_str();
        if CONDITIONALS.contains(&name)
            && !(self.mode.is_call || callee.schema.is_some() || given.args.is_empty())
            && !self.has_leading_rival(callee)
        {
            let value = self.conditional(name, given.args, position)?;
            let columns = vec![(name.to_owned(), value.ty())];
            return Ok((None, vec![value], columns));
        }
        let shown = self.mode.is_call.then(|| given.shown(name));
        let (function, mut args, ty) = self.any_function(callee, given, position)?;
        if let Some(shown) = shown.filter(|_| !matches!(function.body, Body::UserFunction(_))) {
            let text = format!("{shown} is not a procedure");
            let error = SqlError::new(SqlState::WRONG_OBJECT_TYPE, text);
            return Err(error.hint("To call a function, use SELECT.").at_if(position));
        }
        // A domain over a row type has the columns of that type.
        let ty = if matches!(function.body, Body::UserFunction(_)) { ty } else { row_under(ty) };
        *row = refresh_row_type(&mut self.resolver, ty)?;
        let returns_anything = ty == SqlType::Record && function.columns.is_empty();
        if written.is_some() && !returns_anything {
            let text = match ty {
                SqlType::Record => {
                    "a column definition list is redundant for a function with OUT parameters"
                }
                _ => "a column definition list is only allowed for functions returning \"record\"",
            };
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        if let Body::UserFunction(ref of_user) = function.body {
            let is_call = std::mem::take(&mut self.mode.is_call);
            self.record_user_call(&function, of_user, is_call, position)?;
            let columns = user_function_columns(&function, of_user, *row, written);
            return Ok((Some(function), args, columns.map_err(|error| error.at_if(position))?));
        }
        if let (SqlType::Composite(composite), Body::Set(..) | Body::Scalar(_)) =
            (ty, &function.body)
        {
            let field = |field: &Field| (field.name.to_string(), field.ty);
            let columns: Vec<_> = composite.get().fields.iter().map(field).collect();
            return self.function_of_rows(function, args, ty, columns);
        }
        if returns_anything && (function.with_type || matches!(function.body, Body::Set(_, []))) {
            let Some(columns) = written else {
                let text =
                    "a column definition list is required for functions returning \"record\"";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
            };
            if sql_catalog::function::CROSSTAB.contains(&function.oid) {
                return Ok((Some(super::extension::as_user_function(&function)?), args, columns));
            }
            let fields = args.first().and_then(|row| row_fields(&self.levels, row));
            match fields.filter(|_| function.with_type) {
                // The row argument already has named fields.
                Some(fields) => check_row(&fields, &columns)?,
                None => {
                    args.truncate(args.len() - if function.with_type { 2 } else { 0 });
                    args.extend(described(&columns));
                }
            }
            return self.function_of_rows(function, args, ty, columns);
        }
        match function.body {
            Body::Set(_, names) => {
                let columns = match names {
                    // A named OUT parameter names the column.
                    [only] => vec![((*only).to_owned(), ty)],
                    names => {
                        let types = set_types(&function, names.len(), &args);
                        names.iter().map(|n| (*n).to_owned()).zip(types).collect()
                    }
                };
                Ok((Some(function), args, columns))
            }
            Body::Request(_) if function.name == "pg_get_sequence_data" => {
                let call = Box::new(Expr::Call { function, args, ty });
                let columns = [("last_value", SqlType::Int8), ("is_called", SqlType::Bool)];
                let fields = [0_usize, 1].map(|at| Expr::Field(call.clone(), at, columns[at].1));
                Ok((None, fields.into(), columns.map(|(name, ty)| (name.to_owned(), ty)).into()))
            }
            Body::Scalar(_) | Body::Request(_) => {
                let call = Expr::Call { function, args, ty };
                Ok((None, vec![call], vec![(name.to_owned(), ty)]))
            }
            Body::Aggregate(_) | Body::UserAggregate(_) => Err(SqlError::new(
                SqlState::GROUPING_ERROR,
                "aggregate functions are not allowed in functions in FROM",
            )
            .at_if(position)),
            Body::OrderedSet(_) | Body::Window(_) => Err(self.incomplete(&function, position)),
            Body::UserFunction(_) => Err(SqlError::internal("unexpected user-defined function")),
        }
    }

    /// Binds a built-in function in FROM that returns rows with these columns.
    fn function_of_rows(
        &mut self,
        function: FunctionRef,
        args: Vec<Expr>,
        ty: SqlType,
        columns: Vec<(String, SqlType)>,
    ) -> SqlResult<TableFunction> {
        let ([(_, only)], Body::Scalar(_)) = (columns.as_slice(), &function.body) else {
            return Ok((Some(function), args, columns));
        };
        let has_checks = reads_rows(&function);
        let domain = populated_domain(&function, &args);
        let row = Expr::Call { function, args, ty };
        let row =
            if let Some(domain) = domain { self.with_domain_checks(row, domain)? } else { row };
        let field = Expr::Field(Box::new(row), 0, *only);
        let field = if has_checks { self.with_domain_checks(field, *only)? } else { field };
        Ok((None, vec![field], columns))
    }
}

impl Levels {
    /// Enters an aggregate whose arguments were bound as those of a function. `reads` counts the
    /// level's ungrouped columns before them. Returns true if already inside an aggregate.
    fn enter_late_aggregate(
        &mut self,
        given: &CallArguments,
        reads: usize,
        position: Option<u32>,
    ) -> SqlResult<bool> {
        let (state, calls) = match given.args.iter().flat_map(|(arg, _)| arg.slots()).max() {
            Some(SETS..WINDOWS) => (SqlState::FEATURE_NOT_SUPPORTED, "set-returning"),
            Some(WINDOWS..GROUPINGS) => (SqlState::GROUPING_ERROR, "window"),
            _ => {
                if let Some(level) = self.last_mut() {
                    level.reads.truncate(reads);
                }
                return self.enter_aggregate();
            }
        };
        let text = format!("aggregate function calls cannot contain {calls} function calls");
        Err(SqlError::new(state, text).at_if(position))
    }

    /// Enters an aggregate's arguments. Returns true if already inside one.
    pub(crate) fn enter_aggregate(&mut self) -> SqlResult<bool> {
        let Some(level) = self.last_mut() else {
            return Err(SqlError::internal("an expression outside of a query"));
        };
        Ok(std::mem::replace(&mut level.in_aggregate, true))
    }

    /// Registers an aggregate and returns its slot. If it reads only outer columns, it belongs to
    /// the nearest query that supplies one, and that query's placement rules apply.
    pub(crate) fn note_aggregate(
        &mut self,
        mut call: AggregateCall,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let ty = call.ty;
        let out = query_of(call.args.iter().chain(&call.filter));
        let parts = call.args.iter_mut().chain(&mut call.filter);
        for part in parts.chain(call.order.iter_mut().map(|key| &mut key.expr)) {
            part.lower(out);
        }
        let whose = self.len().checked_sub(1 + out);
        let Some(level) = whose.and_then(|whose| self.get_mut(whose)) else {
            return Err(SqlError::internal("an expression outside of a query"));
        };
        if !level.clause.aggregates() {
            let clause = level.clause.name();
            let text = format!("aggregate functions are not allowed in {clause}");
            return Err(SqlError::new(SqlState::GROUPING_ERROR, text).at_if(position));
        }
        // Detect a nested aggregate already registered with the same query.
        let mut inner = None;
        let parts = call.args.iter().chain(&call.filter);
        for part in parts.chain(call.order.iter().map(|key| &key.expr)) {
            part.look(&mut |e, depth| {
                if let Some((slot @ AGGREGATES..SETS, _)) = own_slot(e, depth) {
                    inner = Some(slot - AGGREGATES);
                }
            });
        }
        if let Some(inner) = inner {
            let place = level.aggregate_places.get(inner).copied().flatten();
            return Err(nested_aggregate(place.or(position)));
        }
        let shared = level.clause.repeats() || !call.is_volatile();
        let index = level.aggregate_index(call, shared, position);
        let mut slot = Expr::Slot(AGGREGATES + index, ty);
        slot.lift(out);
        Ok(slot)
    }
}

impl Resolver<'_> {
    /// Returns whether a user-defined function `name` takes this row type. `row.name` then means
    /// `name(row)` if no such column exists.
    pub(crate) fn is_computed(&mut self, rows: u32, name: &str) -> SqlResult<bool> {
        let callee = Callee::bare(name);
        let takes_row = |function: &FunctionRef| match &*function.args {
            [ParamType::Exact(SqlType::Composite(ty))] => ty.oid() == rows,
            _ => false,
        };
        Ok(user_functions(self, &callee)?.iter().any(takes_row))
    }
}

/// Returns whether `name(value)` is a cast without a function, although other casts to the type
/// have functions of that name.
fn is_plain_cast(resolver: &Resolver<'_>, name: &str, from: SqlType, to: SqlType) -> bool {
    let needs_no_function = match resolver.functions.cast(from, to.base()) {
        _ if from == to.base() => true,
        Some(cast) => !matches!(cast.method, CastMethod::Function(_)),
        None => from.form() != Form::Record && resolver.can_coerce(from, to, CastContext::Explicit),
    };
    // `"char"(x)` names another type than SQL's `char`.
    needs_no_function
        && name != "char"
        && resolver.functions.functions(name).iter().all(|it| *it.args != [ParamType::Exact(from)])
}

fn star_without_aggregate(name: &str, position: Option<u32>) -> SqlError {
    let text = format!("{name}(*) specified, but {name} is not an aggregate function");
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position)
}

/// True iff a word is the name of one of Unicode's normal forms.
pub(super) fn is_form(word: &syntax::Ident) -> bool {
    ["nfc", "nfd", "nfkc", "nfkd"].into_iter().any(|form| word.is_keyword(form))
}

/// Strips implicit casts.
fn as_written(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast { input, explicit: false, .. } => as_written(input),
        expr => expr,
    }
}

/// Returns whether an aggregate's result depends on input order.
fn shows_order(function: &Function, args: &[Expr]) -> bool {
    let is_inexact = |arg: &Expr| matches!(arg.ty(), SqlType::Float4 | SqlType::Float8);
    function.name.ends_with("_agg")
        || matches!(function.body, Body::UserAggregate(_))
        || args.iter().any(is_inexact)
}

/// A call in FROM: the function (unless scalar), its arguments and its columns.
type TableFunction = (Option<FunctionRef>, Vec<Expr>, Vec<(String, SqlType)>);

impl Binder<'_> {
    /// Reads the name in a call.
    pub(crate) fn callee(&self, name: &Name) -> SqlResult<Callee> {
        if name.database.as_deref().is_some_and(|other| other != self.resolver.catalog.database()) {
            let parts: Vec<&str> = name.parts().collect();
            return Err(name::cross_database(&parts).at_if(name.position));
        }
        let is_built_in = name.schema.as_deref().is_some_and(system::is_virtual_schema);
        let schema = name.schema.clone().filter(|_| !is_built_in);
        Ok(Callee { schema, name: name.name.clone(), is_built_in })
    }
}

/// Fails with 42804 if the function's row type differs from the column definition list.
fn check_row(fields: &[(String, SqlType)], columns: &[(String, SqlType)]) -> SqlResult<()> {
    let different = |detail: String| {
        let text = "function return row and query-specified return row do not match";
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).detail(detail))
    };
    if fields.len() != columns.len() {
        let plural = if fields.len() == 1 { "" } else { "s" };
        return different(format!(
            "Returned row contains {} attribute{plural}, but query expects {}.",
            fields.len(),
            columns.len()
        ));
    }
    let types = fields.iter().zip(columns).map(|((_, given), (_, wanted))| (given, wanted));
    match types.enumerate().find(|(_, (given, wanted))| given.base() != wanted.base()) {
        None => Ok(()),
        Some((at, (given, wanted))) => different(format!(
            "Returned type {} at ordinal position {}, but query expects {}.",
            given.name(),
            at + 1,
            wanted.name()
        )),
    }
}

/// Puts named arguments in parameter order and fills in defaults.
pub(crate) fn in_order(
    function: &str,
    args: Vec<(Expr, Option<u32>)>,
    named: Vec<(String, (Expr, Option<u32>))>,
    functions: &Registry,
) -> SqlResult<Vec<(Expr, Option<u32>)>> {
    let mut types: Vec<String> = args.iter().map(|(arg, _)| arg.ty().name()).collect();
    types.extend(named.iter().map(|(name, (arg, _))| format!("{name} => {}", arg.ty().name())));
    let missing = || {
        let text = format!("function {function}({}) does not exist", types.join(", "));
        SqlError::new(SqlState::UNDEFINED_FUNCTION, text).hint(
            "No function matches the given name and argument types. You might need to add explicit type casts.",
        )
    };
    let names = functions.argument_names(function).ok_or_else(missing)?;
    let mut places: Vec<Option<(Expr, Option<u32>)>> = args.into_iter().map(Some).collect();
    if places.len() > names.len() {
        return Err(missing());
    }
    places.resize_with(names.len(), || None);
    let mut given = std::collections::BTreeSet::new();
    for (name, arg) in named {
        let place = names.iter().position(|known| *known == name).and_then(|at| places.get_mut(at));
        if !given.insert(name.clone()) {
            let text = format!("argument name \"{name}\" used more than once");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        match place {
            Some(place @ None) => *place = Some(arg),
            _ => return Err(missing()),
        }
    }
    // One overload of `regexp_replace` has flags, but neither a start nor a count.
    if function == "regexp_replace" && matches!(places[..], [_, _, _, None, None, Some(_)]) {
        places.drain(3..5);
    }
    if function == "ts_debug" && matches!(places[..], [None, Some(_)]) {
        places.remove(0);
    }
    let defaults = functions.defaults(function).unwrap_or_default();
    let known = functions.functions(function);
    while matches!(places.last(), Some(None))
        && known.iter().any(|function| function.args.len() < places.len())
    {
        // Use the overload with fewer parameters.
        places.pop();
    }
    let required = names.len() - defaults.len().min(names.len());
    let default = |at: usize| at.checked_sub(required).and_then(|at| defaults.get(at));
    let filled = places.into_iter().enumerate().map(|(at, place)| match (place, default(at)) {
        (Some(arg), _) => Ok(arg),
        (None, Some((value, ty))) => Ok((Expr::Const(value.clone(), *ty), None)),
        (None, None) => Err(missing()),
    });
    filled.collect()
}
