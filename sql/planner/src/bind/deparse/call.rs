//! Deparses calls and expressions with special syntax.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::{Body, Function, FunctionRef, ParamType};
use sql_parse::{FrameExclude, name, syntax};
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, geometry};
use sqlparser::ast::{
    self, AccessExpr, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Subscript, WindowFrameBound, WindowType,
};

use super::{Enclosing, Fragment, Printer, Shape, unknown};
use crate::bind::access::leading_name;
use crate::bind::call::is_form;
use crate::bind::candidates::{CallArguments, origin};
use crate::bind::home::home_of_function;
use crate::bind::overloads::{Signature, is_hidden};
use crate::bind::resolve::catalog_operator;
use crate::bind::udf::Callee;

impl Printer<'_, '_> {
    /// Prints a call or function-like expression.
    pub(super) fn call(&mut self, call: &ast::Function) -> SqlResult<Fragment> {
        let list = match &call.args {
            FunctionArguments::None => {
                // A keyword such as CURRENT_DATE.
                let ty = self.binder.call(call)?.ty();
                return Ok(Fragment::new(call.name.to_string().to_uppercase(), ty, Shape::Plain));
            }
            FunctionArguments::Subquery(query) => {
                let ty = self.binder.call(call)?.ty();
                let callee = self.binder.callee(&call.name)?;
                let text = format!("({})", self.inner(query)?);
                return match callee.name.as_str() {
                    "array" => Ok(Fragment::new(format!("ARRAY{text}"), ty, Shape::Plain)),
                    _ => self.resolved(
                        &callee,
                        vec![Fragment::new(text, ty, Shape::Plain)],
                        false,
                        "",
                    ),
                };
            }
            FunctionArguments::List(list) => list,
        };
        let mut behind = String::new();
        let mut keys = Vec::new();
        for clause in &list.clauses {
            let FunctionArgumentClause::OrderBy(order) = clause else {
                return Err(unknown(clause));
            };
            let mut key = |printer: &mut Self, expr: &ast::Expr| {
                let piece = printer.expr(expr)?;
                let piece = printer.settled(piece)?;
                Ok(printer.key(&piece))
            };
            keys.push(self.order(order, &mut key)?);
        }
        let order = keys.first().map_or(String::new(), |keys| format!(" ORDER BY {keys}"));
        let mut sorted = Vec::new();
        if !call.within_group.is_empty() {
            let (mut texts, mut at) = (Vec::new(), 0);
            for key in &call.within_group {
                let piece = self.expr(&key.expr)?;
                sorted.push(self.settled(piece)?);
            }
            let mut key = |printer: &mut Self, _: &ast::Expr| {
                at += 1;
                Ok(printer.key(&sorted[at - 1]))
            };
            texts.push(self.order(&call.within_group, &mut key)?);
            behind.push_str(&format!(" WITHIN GROUP (ORDER BY {})", texts.concat()));
        }
        if let Some(filter) = &call.filter {
            let filter = self.expr(filter)?;
            behind.push_str(&format!(" FILTER (WHERE {})", filter.text));
        }
        match &call.over {
            None => {}
            Some(WindowType::NamedWindow(name)) => {
                behind.push_str(&format!(" OVER {}", quoted_identifier(&name::fold(name))));
            }
            Some(WindowType::WindowSpec(spec)) => {
                let window = self.window(spec)?;
                behind.push_str(&format!(" OVER {window}"));
            }
        }
        let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        let first = if is_distinct { "DISTINCT " } else { "" };
        let piece = self.listed(&call.name, &list.args, (first, &order), sorted, Some(call))?;
        Ok(Fragment { text: piece.text + &behind, ..piece })
    }

    /// Prints a function in FROM with its arguments.
    pub(super) fn call_of(
        &mut self,
        name: &ast::ObjectName,
        args: &[FunctionArg],
    ) -> SqlResult<Fragment> {
        self.listed(name, args, ("", ""), Vec::new(), None)
    }

    /// Prints a call with text before and after its arguments. `sorted` holds the WITHIN GROUP
    /// keys. `whole` is `None` for a function in FROM.
    fn listed(
        &mut self,
        name: &ast::ObjectName,
        args: &[FunctionArg],
        (first, last): (&str, &str),
        sorted: Vec<Fragment>,
        whole: Option<&ast::Function>,
    ) -> SqlResult<Fragment> {
        let callee = self.binder.callee(name)?;
        if self.binder.json_syntax_of(&callee, args, None).is_some() {
            return match first {
                "" => self.json_call(&callee.name, args, last),
                _ => Err(unknown(first)),
            };
        }
        let (mut pieces, mut is_variadic) = (Vec::with_capacity(args.len()), false);
        // True if each argument is an expression that the function's parameter in its place takes.
        let (mut is_positional, mut has_star) = (true, false);
        for arg in args {
            match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Identifier(form)))
                    if callee.name == "normalize" && pieces.len() == 1 && is_form(form) =>
                {
                    is_positional = false;
                    let form = form.value.to_uppercase();
                    pieces.push(Fragment::new(form, SqlType::Text, Shape::Plain));
                }
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => {
                    pieces.push(self.expr(expr)?.into_item());
                }
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => {
                    let (function, _, ty) =
                        self.binder.any_function(&callee, Vec::new().into(), None)?;
                    let name =
                        self.resolving_name(&callee, &function, Signature::positional(&[]))?;
                    return Ok(Fragment::new(format!("{name}(*)"), ty, Shape::Call));
                }
                FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) => {
                    has_star = true;
                    let table = name::object(table, &self.binder.origin.source_map)?;
                    let ty = self.binder.starred(&table.name, table.position)?.ty();
                    let current = self.row_name(&table.name).filter(|_| !self.is_bare);
                    let text = format!(
                        "{}.*",
                        current.map_or_else(|| quoted_identifier(&table.name), |(name, _)| name)
                    );
                    pieces.push(Fragment::new(text, ty, Shape::Plain));
                }
                argument if let Some(expr) = syntax::variadic_argument(argument) => {
                    is_variadic = true;
                    pieces.push(self.expr(expr)?.into_item());
                }
                named => {
                    is_positional = false;
                    let (label, expr) = named_argument(named).ok_or_else(|| unknown(named))?;
                    let piece = self.expr(expr)?.into_item();
                    pieces.push(Fragment { text: format!("{label} => {}", piece.text), ..piece });
                }
            }
        }
        if !is_positional {
            return self.unresolved(name, pieces, (first, last), whole, false);
        }
        if !callee.is_elsewhere() {
            let word = callee.name.to_uppercase();
            match callee.name.as_str() {
                "coalesce" | "greatest" | "least" => {
                    let pieces = self.alike(pieces, &word)?;
                    let ty = pieces.first().map_or(SqlType::Text, |piece| piece.ty);
                    return Ok(Fragment::new(spelled(&word, &pieces), ty, Shape::Plain));
                }
                "nullif" => {
                    let stands = pieces.iter().map(|piece| (piece.stand.clone(), None)).collect();
                    let (_, fitted, _) = self.binder.resolve_operator("=", stands, None)?;
                    let pieces = pieces.into_iter().zip(&fitted);
                    let pieces = pieces.map(|(piece, fitted)| self.fitted(piece, fitted));
                    let pieces = pieces.collect::<SqlResult<Vec<_>>>()?;
                    let ty = pieces.first().map_or(SqlType::Text, |piece| piece.ty);
                    return Ok(Fragment::new(spelled(&word, &pieces), ty, Shape::Plain));
                }
                "grouping" => {
                    return Ok(Fragment::new(spelled(&word, &pieces), SqlType::Int4, Shape::Plain));
                }
                // A star stands for any number of fields.
                "row" if has_star => {
                    return Ok(Fragment { fields: Vec::new(), ..self.row(pieces)? });
                }
                "row" => return self.row(pieces),
                "pg_typeof" if pieces.len() == 1 => {
                    let text = spelled(&callee.name, &pieces);
                    return Ok(Fragment::new(text, SqlType::RegType, Shape::Call));
                }
                "current_timestamp" | "current_time" | "localtimestamp" | "localtime" => {
                    let ty = self.binder.special(&callee.name, None)?.ty();
                    return Ok(Fragment::new(spelled(&word, &pieces), ty, Shape::Plain));
                }
                _ => {}
            }
        }
        let around = (first, last);
        // A call of a type's name resolves to a cast, which cannot stand in FROM.
        if let Ok(call) = self.called(&callee, pieces.clone(), sorted, is_variadic, around)
            && (whole.is_some() || matches!(call.shape, Shape::Call | Shape::Plain))
        {
            return Ok(call);
        }
        if is_variadic && let Some(last) = pieces.last_mut() {
            last.text.insert_str(0, "VARIADIC ");
        }
        self.unresolved(name, pieces, around, whole, !is_variadic)
    }

    /// Prints a call that the argument types alone do not resolve, such as one with named or omitted
    /// arguments. The stored name identifies the function, and the bound call supplies the types.
    fn unresolved(
        &mut self,
        name: &ast::ObjectName,
        mut pieces: Vec<Fragment>,
        (first, last): (&str, &str),
        whole: Option<&ast::Function>,
        is_positional: bool,
    ) -> SqlResult<Fragment> {
        let bound = whole.map(|call| self.binder.call(call)).transpose()?;
        if let Some(Expr::Call { function, args, .. }) = &bound
            && is_positional
            && !function.variadic
            && name::parts(name)?.last().is_some_and(|name| *name == function.name)
        {
            for ((piece, arg), param) in pieces.iter_mut().zip(args).zip(&*function.args) {
                if piece.is_open() && matches!(param, ParamType::Exact(_)) {
                    *piece = self.fitted(piece.clone(), arg)?;
                }
            }
        }
        let texts: Vec<&str> = pieces.iter().map(|piece| piece.text.as_str()).collect();
        let is_users =
            matches!(&bound, Some(Expr::Call { function, .. }) if origin(function).is_some());
        let qualified = if is_users { None } else { self.contested_name(name)? };
        let name = qualified.unwrap_or_else(|| name.to_string());
        let text = format!("{name}({first}{}{last})", texts.join(", "));
        Ok(Fragment::new(text, bound.map_or(SqlType::Record, |bound| bound.ty()), Shape::Call))
    }

    /// Returns the qualified name of a built-in or extension function, if the search path lacks its
    /// home or has a user's function of its name. With named or omitted arguments, any such function
    /// may take a call.
    fn contested_name(&mut self, name: &ast::ObjectName) -> SqlResult<Option<String>> {
        let (catalog, functions) = (self.binder.resolver.catalog, self.binder.resolver.functions);
        let callee = self.binder.callee(name)?;
        let provided = match callee.schema.as_deref().map(Provider::parse) {
            None | Some(Some(Provider::Core)) => functions.functions(&callee.name).first(),
            Some(Some(Provider::Extension(_))) => {
                functions.extension_functions(&callee.name).first()
            }
            Some(None) => None,
        };
        if let Some(function) = provided
            && let Some(home) = home_of_function(&mut self.binder.resolver, function)?
        {
            return Ok(Some([&home, &callee.name].map(|it| quoted_identifier(it)).join(".")));
        }
        let Some(function) = provided.filter(|_| catalog.has_routines(None, &callee.name)) else {
            return Ok(None);
        };
        Ok(Some(format!("{}.{}", self.schema_of(function)?, quoted_identifier(&callee.name))))
    }

    /// Returns a function's name, qualified if the bare name would resolve to something else.
    pub(super) fn resolving_name(
        &mut self,
        callee: &Callee,
        function: &Function,
        call: Signature<'_>,
    ) -> SqlResult<String> {
        let name = self.function_name(callee, function)?;
        if let Some(home) = home_of_function(&mut self.binder.resolver, function)? {
            return Ok(format!("{}.{name}", quoted_identifier(&home)));
        }
        if name == quoted_identifier(&function.name)
            && !matches!(function.body, Body::OrderedSet(_))
            && (is_hidden(&mut self.binder.resolver, function, call)?
                || self.reads_as_cast(function, call)?)
        {
            return Ok(format!("{}.{name}", self.schema_of(function)?));
        }
        Ok(name)
    }

    /// Returns whether a user's type takes the call of a built-in constructor such as `point`.
    fn reads_as_cast(&self, function: &Function, call: Signature<'_>) -> SqlResult<bool> {
        Ok(call.types.len() == 1
            && origin(function).is_none()
            && geometry::has_name(&function.name)
            && self.binder.resolver.catalog.type_descriptor(None, &function.name)?.is_some())
    }

    /// A built-in function with arguments that are printed already.
    pub(super) fn invoked(&mut self, name: &str, args: Vec<Fragment>) -> SqlResult<Fragment> {
        let callee = Callee::built_in(name);
        self.resolved(&callee, args, false, "")
    }

    fn resolved(
        &mut self,
        callee: &Callee,
        args: Vec<Fragment>,
        is_variadic: bool,
        first: &str,
    ) -> SqlResult<Fragment> {
        self.called(callee, args, Vec::new(), is_variadic, (first, ""))
    }

    fn called(
        &mut self,
        callee: &Callee,
        args: Vec<Fragment>,
        sorted: Vec<Fragment>,
        is_variadic: bool,
        (first, last): (&str, &str),
    ) -> SqlResult<Fragment> {
        let count = args.len();
        let args: Vec<Fragment> = args.into_iter().chain(sorted).collect();
        if !is_variadic && let [only] = args.as_slice() {
            let given = CallArguments::from(vec![(only.stand.clone(), None)]);
            if let Some(ty) = self.binder.type_called(callee, &given, None)? {
                let stand = self.binder.explicit_cast(only.stand.clone(), ty, None, None)?;
                let only = args.into_iter().next().ok_or_else(|| unknown(callee))?;
                return if only.is_open() {
                    self.fitted(only, &stand)
                } else {
                    self.cast(only, ty)
                };
            }
        }
        // With DISTINCT, each sort key must be one of the arguments, so those show no implicit cast.
        let uncast = if first.is_empty() || last.is_empty() { Vec::new() } else { args.clone() };
        let (function, ty, mut args) = self.fitting(callee, args, is_variadic)?;
        args.truncate(count);
        for (arg, uncast) in args.iter_mut().zip(uncast).filter(|(_, uncast)| !uncast.is_open()) {
            arg.text = uncast.text;
        }
        if let Some(text) = super::xml::spelled(&function, &args).filter(|_| !is_variadic) {
            return Ok(Fragment::new(text, ty, Shape::Plain));
        }
        let types: Vec<SqlType> = args.iter().map(|arg| arg.stand.ty()).collect();
        let call = Signature { types: &types, names: &[], is_variadic };
        let name = self.resolving_name(callee, &function, call)?;
        let mut texts: Vec<String> = args.into_iter().map(|arg| arg.text).collect();
        if is_variadic && let Some(last) = texts.last_mut() {
            last.insert_str(0, "VARIADIC ");
        }
        let text = format!("{name}({first}{}{last})", texts.join(", "));
        Ok(Fragment::new(text, ty, Shape::Call))
    }

    /// Resolves a call. Returns the function, its result type and the coerced arguments.
    pub(super) fn fitting(
        &mut self,
        callee: &Callee,
        args: Vec<Fragment>,
        is_variadic: bool,
    ) -> SqlResult<(FunctionRef, SqlType, Vec<Fragment>)> {
        let mut stands: Vec<_> = args.iter().map(|arg| (arg.stand.clone(), None)).collect();
        if is_variadic && let Some((array, _)) = stands.pop() {
            stands.push((Expr::Elements(Box::new(array)), None));
        }
        let (function, fitted, ty) = self.binder.any_function(callee, stands.into(), None)?;
        // Print packed variadic arguments individually.
        let mut each = Vec::with_capacity(args.len());
        let own = function.args.len();
        for (at, expr) in fitted.into_iter().enumerate() {
            match expr {
                Expr::Elements(array) => each.push(*array),
                Expr::Array(items, _) if function.variadic && !is_variadic && at + 1 == own => {
                    each.extend(items);
                }
                expr => each.push(expr),
            }
        }
        let param = |at: usize| function.args.get(at).or(function.args.last());
        let mut pieces = Vec::with_capacity(args.len());
        for (at, (arg, fitted)) in args.into_iter().zip(&each).enumerate() {
            pieces.push(match param(at) {
                Some(ParamType::Any) => arg,
                // A written cast would make it a constant of `text`, without the collation "C".
                _ if arg.ty == SqlType::Name && arg.shape == Shape::Constant => arg,
                _ => self.fitted(arg, fitted)?,
            });
        }
        Ok((function, ty, pieces))
    }

    /// Returns the quoted name of a function's schema.
    fn schema_of(&self, function: &Function) -> SqlResult<String> {
        let catalog = self.binder.resolver.catalog;
        let holder = match (origin(function), Extension::of_oid(function.oid)) {
            (Some(group), _) => catalog.descriptor_by_id(TableId(group))?,
            (None, Some(extension)) => catalog.installed(extension)?,
            (None, None) => None,
        };
        Ok(quoted_identifier(holder.as_ref().map_or("pg_catalog", |holder| &holder.schema)))
    }

    /// Returns a function's name, qualified if this session requires it.
    pub(super) fn function_name(&self, callee: &Callee, function: &Function) -> SqlResult<String> {
        let name = quoted_identifier(&callee.name);
        let group = match function.body {
            Body::UserFunction(ref written) => written.group,
            Body::UserAggregate(ref folded) => folded.group,
            // The constructor of a range type has the type's name.
            _ if let ParamType::Exact(ty @ (SqlType::Range(_) | SqlType::Multirange(_))) =
                function.result
                && callee.schema.is_some() =>
            {
                return self.type_name(ty);
            }
            _ => {
                return self
                    .binder
                    .resolver
                    .catalog
                    .member_called(Extension::of_oid(function.oid), &name);
            }
        };
        let object = ObjectRef { descriptor: TableId(group), routine: Some(function.oid) };
        Ok(self.binder.resolver.catalog.with_names(&object.labelled(&function.name)))
    }

    /// A window's definition.
    pub(super) fn window(&mut self, spec: &ast::WindowSpec) -> SqlResult<String> {
        let exclude = syntax::frame_exclude(spec, &self.binder.origin.source_map);
        let base = syntax::base_window(spec, &self.binder.origin.source_map);
        let mut parts: Vec<String> = Vec::new();
        parts.extend(base.map(|name| quoted_identifier(&name::fold(name))));
        let mut key = |printer: &mut Self, expr: &ast::Expr| {
            let piece = printer.expr(expr)?;
            let piece = printer.settled(piece)?;
            Ok(printer.key(&piece))
        };
        if !spec.partition_by.is_empty() {
            let keys = spec.partition_by.iter().map(|expr| key(self, expr));
            let keys = keys.collect::<SqlResult<Vec<_>>>()?;
            parts.push(format!("PARTITION BY {}", keys.join(", ")));
        }
        if !spec.order_by.is_empty() {
            parts.push(format!("ORDER BY {}", self.order(&spec.order_by, &mut key)?));
        }
        if let Some(frame) = &spec.window_frame {
            let start = self.frame_bound(&frame.start_bound)?;
            parts.push(match &frame.end_bound {
                None => format!("{} {start}", frame.units),
                Some(end) => {
                    format!("{} BETWEEN {start} AND {}", frame.units, self.frame_bound(end)?)
                }
            });
            match exclude {
                FrameExclude::Nothing => {}
                FrameExclude::CurrentRow => parts.push("EXCLUDE CURRENT ROW".to_owned()),
                FrameExclude::Group => parts.push("EXCLUDE GROUP".to_owned()),
                FrameExclude::Ties => parts.push("EXCLUDE TIES".to_owned()),
            }
        }
        Ok(format!("({})", parts.join(" ")))
    }

    fn frame_bound(&mut self, bound: &WindowFrameBound) -> SqlResult<String> {
        let (offset, word) = match bound {
            WindowFrameBound::CurrentRow => return Ok("CURRENT ROW".to_owned()),
            WindowFrameBound::Preceding(None) => return Ok("UNBOUNDED PRECEDING".to_owned()),
            WindowFrameBound::Following(None) => return Ok("UNBOUNDED FOLLOWING".to_owned()),
            WindowFrameBound::Preceding(Some(offset)) => (offset, "PRECEDING"),
            WindowFrameBound::Following(Some(offset)) => (offset, "FOLLOWING"),
        };
        // The parser takes every string here for an interval, but a number may count rows.
        let string = syntax::frame_offset(offset);
        let is_number = string.to_string().trim_matches('\'').trim().parse::<f64>().is_ok();
        Ok(format!("{} {word}", self.expr(if is_number { string } else { offset })?.text))
    }

    /// Prints an expression with special syntax.
    pub(super) fn form(&mut self, expr: &ast::Expr) -> SqlResult<Fragment> {
        use ast::Expr as E;
        let plain = |text: String, ty: SqlType| Fragment::new(text, ty, Shape::Call);
        match expr {
            E::AtTimeZone { timestamp, time_zone } => {
                let (ty, args) = self.parts_of("timezone", &[time_zone, timestamp])?;
                let [zone, value] = args.as_slice() else { return Err(unknown(expr)) };
                let value = self.within(value, Enclosing::Other);
                let zone = self.within(zone, Enclosing::Other);
                Ok(plain(format!("({value} AT TIME ZONE {zone})"), ty))
            }
            E::Extract { field, expr: source, .. } => {
                let field = field.to_string().trim_matches(['\'', '"']).to_ascii_lowercase();
                let source = self.expr(source)?;
                let mut name = Fragment::new(String::new(), SqlType::Text, Shape::Constant);
                name.stand = Expr::Const(Datum::text(field.as_str()), SqlType::Text);
                let callee = Callee::built_in("extract");
                let (_, ty, args) = self.fitting(&callee, vec![name, source], false)?;
                let source = args.last().ok_or_else(|| unknown(expr))?;
                Ok(plain(format!("EXTRACT({field} FROM {})", source.text), ty))
            }
            E::Position { expr: needle, r#in: hay } => {
                let (ty, args) = self.parts_of("position", &[hay, needle])?;
                let [hay, needle] = args.as_slice() else { return Err(unknown(expr)) };
                Ok(plain(format!("POSITION(({}) IN ({}))", needle.text, hay.text), ty))
            }
            E::Substring { expr: text, substring_from, substring_for, special, shorthand } => {
                let one = ast::Expr::value(ast::Value::Number("1".into(), false));
                let mut args = vec![&**text, substring_from.as_deref().unwrap_or(&one)];
                args.extend(substring_for.as_deref());
                let (ty, args) = self.parts_of("substring", &args)?;
                let words = if *special { ["(", ", ", ", "] } else { ["(", " FROM ", " FOR "] };
                let name = match (*special, *shorthand) {
                    (true, true) => "substr",
                    (true, false) => "\"substring\"",
                    _ => "SUBSTRING",
                };
                let args = args.iter().zip(words).map(|(arg, word)| format!("{word}{}", arg.text));
                Ok(plain(format!("{name}{})", args.collect::<String>()), ty))
            }
            E::Trim { trim_where, trim_what, expr: text, trim_characters } => {
                let (name, word) = match trim_where {
                    Some(ast::TrimWhereField::Leading) => ("ltrim", "LEADING"),
                    Some(ast::TrimWhereField::Trailing) => ("rtrim", "TRAILING"),
                    _ => ("btrim", "BOTH"),
                };
                let mut args = vec![&**text];
                args.extend(
                    trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten()),
                );
                let (ty, args) = self.parts_of(name, &args)?;
                let what = args.get(1).map_or(String::new(), |what| format!(" {}", what.text));
                let text = args.first().map_or("", |text| text.text.as_str());
                Ok(plain(format!("TRIM({word}{what} FROM {text})"), ty))
            }
            E::Overlay { expr: text, overlay_what, overlay_from, overlay_for } => {
                let mut args = vec![&**text, &**overlay_what, &**overlay_from];
                args.extend(overlay_for.as_deref());
                let (ty, args) = self.parts_of("overlay", &args)?;
                let words = ["(", " PLACING ", " FROM ", " FOR "];
                let args = args.iter().zip(words).map(|(arg, word)| format!("{word}{}", arg.text));
                Ok(plain(format!("OVERLAY{})", args.collect::<String>()), ty))
            }
            E::Ceil { expr: number, .. } | E::Floor { expr: number, .. } => {
                // Binding rejects the non-numeric forms.
                self.binder.expr(expr)?;
                let name = if matches!(expr, E::Ceil { .. }) { "ceil" } else { "floor" };
                let number = self.expr(number)?;
                self.invoked(name, vec![number])
            }
            E::Collate { expr: value, .. } => {
                let value = self.expr(value)?;
                let value = self.settled(value)?;
                self.collated(expr, value)
            }
            E::IsNormalized { expr: value, form, negated } => {
                let value = self.expr(value)?;
                let value = self.settled(value)?;
                let not = if *negated { "NOT " } else { "" };
                let form = form.map_or(String::new(), |form| format!("{form} "));
                let value = self.within(&value, Enclosing::Other);
                Ok(plain(format!("({value} IS {not}{form}NORMALIZED)"), SqlType::Bool))
            }
            _ if let Some((operand, words)) = sql_parse::sql_json::postfix(expr) => {
                self.postfix(expr, operand, &words)
            }
            E::Prefixed { prefix, value } => {
                let value = self.expr(value)?;
                self.operation(catalog_operator(&prefix.value), vec![value])
            }
            E::CompoundFieldAccess { root, access_chain } => self.part(expr, root, access_chain),
            other => Err(unknown(other)),
        }
    }

    /// Prints `whole`, a COLLATE expression whose operand is `value`.
    pub(super) fn collated(&mut self, whole: &ast::Expr, value: Fragment) -> SqlResult<Fragment> {
        let ty = self.binder.expr(whole)?.ty();
        let named = ty.collation().ok_or_else(|| unknown(whole))?;
        let name = self.binder.resolver.catalog.collation_called(&named.def)?;
        let text = format!("{} COLLATE {name}", self.within(&value, Enclosing::Other));
        Ok(Fragment::new(self.enclosed(text), ty, Shape::Test))
    }

    fn parts_of(&mut self, name: &str, args: &[&ast::Expr]) -> SqlResult<(SqlType, Vec<Fragment>)> {
        let args = args.iter().map(|arg| self.expr(arg)).collect::<SqlResult<Vec<_>>>()?;
        let callee = Callee::built_in(name);
        let (_, ty, args) = self.fitting(&callee, args, false)?;
        Ok((ty, args))
    }

    /// An element, a slice or a field.
    fn part(
        &mut self,
        whole: &ast::Expr,
        root: &ast::Expr,
        chain: &[AccessExpr],
    ) -> SqlResult<Fragment> {
        let ty = self.binder.expr(whole)?.ty();
        let (idents, chain) = leading_name(root, chain);
        let root = match idents.len() > 1 {
            true => self.expr(&ast::Expr::CompoundIdentifier(idents))?,
            false => self.expr(root)?,
        };
        let has_keys = matches!(root.ty.underlying(), SqlType::Jsonb | SqlType::Hstore);
        // Adjacent subscripts would be read as those of one multidimensional array.
        let is_element =
            root.text.ends_with(']') && matches!(chain, [AccessExpr::Subscript(_), ..]);
        let (mut text, mut shape) = (root.text, if is_element { Shape::Plain } else { root.shape });
        for step in chain {
            match step {
                AccessExpr::Dot(ast::Expr::Identifier(field)) => {
                    let field = quoted_identifier(&name::fold(field));
                    text = match shape {
                        Shape::Field => format!("{text}.{field}"),
                        _ => format!("({text}).{field}"),
                    };
                }
                AccessExpr::Dot(_) => return Err(unknown(whole)),
                AccessExpr::Subscript(place) => {
                    if !matches!(shape, Shape::Column | Shape::Field) {
                        text = format!("({text})");
                    }
                    let mut bound = |place: &ast::Expr| {
                        let piece = self.expr(place)?;
                        match has_keys || !piece.is_open() {
                            true => Ok(self.settled(piece)?.text),
                            false => self.converted(piece, SqlType::Int4).map(|piece| piece.text),
                        }
                    };
                    let place = match place {
                        Subscript::Index { index } => bound(index)?,
                        Subscript::Slice { lower_bound, upper_bound, stride: None } => {
                            let lower = lower_bound.as_ref().map(&mut bound).transpose()?;
                            let upper = upper_bound.as_ref().map(&mut bound).transpose()?;
                            format!("{}:{}", lower.unwrap_or_default(), upper.unwrap_or_default())
                        }
                        Subscript::Slice { .. } => return Err(unknown(whole)),
                    };
                    text.push_str(&format!("[{place}]"));
                }
            }
            shape = Shape::Field;
        }
        Ok(Fragment::new(text, ty, shape))
    }
}

/// Returns the text before `=>` and the value of a named argument.
fn named_argument(argument: &FunctionArg) -> Option<(String, &ast::Expr)> {
    if let Some((name, array)) = syntax::named_variadic_argument(argument) {
        return Some((format!("VARIADIC {}", quoted_identifier(&name)), array));
    }
    match argument {
        FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. }
        | FunctionArg::ExprNamed {
            name: ast::Expr::Identifier(name),
            arg: FunctionArgExpr::Expr(value),
            ..
        } => Some((quoted_identifier(&name::fold(name)), value)),
        _ => None,
    }
}

/// `name(a, b)`.
fn spelled(name: &str, args: &[Fragment]) -> String {
    let args: Vec<&str> = args.iter().map(|arg| arg.text.as_str()).collect();
    format!("{name}({})", args.join(", "))
}
