//! Deparses calls and expressions with special syntax.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::{Body, Function, FunctionRef, ParamType};
use sql_parse::syntax::{
    self, Argument, Form, FormKind, FrameBound, FrameExclude, FrameUnit, Literal, Name, Over, Step,
    Subscript, Value,
};

use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TypeId, geometry};

use super::{Enclosing, Fragment, Printer, Shape, unknown};

use crate::bind::call::is_form;
use crate::bind::candidates::{CallArguments, origin};
use crate::bind::home::home_of_function;
use crate::bind::overloads::{Signature, is_hidden};

use crate::bind::udf::Callee;

impl Printer<'_, '_> {
    /// Prints a call or function-like expression.
    pub(super) fn call(&mut self, call: &syntax::Call) -> SqlResult<Fragment> {
        let mut behind = String::new();
        let mut order = String::new();
        if !call.order.is_empty() {
            order = format!(" ORDER BY {}", self.order(&call.order, &mut Self::settled_key)?);
        }
        let mut sorted = Vec::new();
        if !call.within_group.is_empty() {
            let mut texts = Vec::new();
            let mut at = 0;
            for key in &call.within_group {
                let piece = self.expr(&key.expr)?;
                sorted.push(self.settled(piece)?);
            }
            let mut key = |printer: &mut Self, _: &syntax::Expr| {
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
            Some(Over::Named(name)) => {
                behind.push_str(&format!(" OVER {}", quoted_identifier(&name.name)));
            }
            Some(Over::Window(spec)) => {
                let window = self.window(spec)?;
                behind.push_str(&format!(" OVER {window}"));
            }
        }
        let first = if call.is_distinct { "DISTINCT " } else { "" };
        let piece = self.listed(call, (first, &order), sorted, false)?;
        Ok(Fragment { text: piece.text + &behind, ..piece })
    }

    /// Prints a function in FROM with its arguments.
    pub(super) fn call_of(&mut self, call: &syntax::Call) -> SqlResult<Fragment> {
        self.listed(call, ("", ""), Vec::new(), true)
    }

    /// Prints a key of an aggregate or a window.
    fn settled_key(&mut self, expr: &syntax::Expr) -> SqlResult<String> {
        let piece = self.expr(expr)?;
        let piece = self.settled(piece)?;
        Ok(self.key(&piece))
    }

    /// Prints a call with text before and after its arguments. `sorted` holds the WITHIN GROUP
    /// keys.
    fn listed(
        &mut self,
        call: &syntax::Call,
        (first, last): (&str, &str),
        sorted: Vec<Fragment>,
        is_in_from: bool,
    ) -> SqlResult<Fragment> {
        let callee = self.binder.callee(&call.name)?;
        let args = &call.args;
        if self.binder.json_syntax_of(&callee, args, None).is_some() {
            return match first {
                "" => self.json_call(&callee.name, args, last),
                _ => Err(unknown(first)),
            };
        }
        let mut pieces = Vec::with_capacity(args.len());
        let mut is_variadic = false;
        // True if each argument is an expression that the function's parameter in its place takes.
        let mut is_positional = true;
        let mut has_star = false;
        for arg in args {
            match arg {
                Argument::Value(syntax::Expr::Identifier(form))
                    if callee.name == "normalize" && pieces.len() == 1 && is_form(form) =>
                {
                    is_positional = false;
                    let form = form.name.to_uppercase();
                    pieces.push(Fragment::new(form, SqlType::Text, Shape::Plain));
                }
                Argument::Value(expr) => {
                    pieces.push(self.expr(expr)?.into_item());
                }
                Argument::Star => {
                    let (function, _, ty) =
                        self.binder.any_function(&callee, Vec::new().into(), None)?;
                    let name =
                        self.resolving_name(&callee, &function, Signature::positional(&[]))?;
                    return Ok(Fragment::new(format!("{name}(*)"), ty, Shape::Call));
                }
                Argument::WholeRow(table) => {
                    has_star = true;

                    let ty = self.binder.starred(&table.name, table.position)?.ty();
                    let current = self.row_name(&table.name).filter(|_| !self.is_bare);
                    let text = format!(
                        "{}.*",
                        current.map_or_else(|| quoted_identifier(&table.name), |(name, _)| name)
                    );
                    pieces.push(Fragment::new(text, ty, Shape::Plain));
                }
                Argument::Variadic(expr) => {
                    is_variadic = true;
                    pieces.push(self.expr(expr)?.into_item());
                }
                Argument::Named { name, is_variadic, value } => {
                    is_positional = false;
                    let word = if *is_variadic { "VARIADIC " } else { "" };
                    let piece = self.expr(value)?.into_item();
                    let text = format!("{word}{} => {}", quoted_identifier(name), piece.text);
                    pieces.push(Fragment { text, ..piece });
                }
                Argument::Clauses(_) => return Err(unknown("this argument")),
            }
        }
        if !is_positional {
            return self.unresolved(call, pieces, (first, last), is_in_from, false);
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
            && (!is_in_from || matches!(call.shape, Shape::Call | Shape::Plain))
        {
            return Ok(call);
        }
        if is_variadic && let Some(last) = pieces.last_mut() {
            last.text.insert_str(0, "VARIADIC ");
        }
        self.unresolved(call, pieces, around, is_in_from, !is_variadic)
    }

    /// Prints a call that the argument types alone do not resolve, such as one with named or omitted
    /// arguments. The stored name identifies the function, and the bound call supplies the types.
    fn unresolved(
        &mut self,
        call: &syntax::Call,
        mut pieces: Vec<Fragment>,
        (first, last): (&str, &str),
        is_in_from: bool,
        is_positional: bool,
    ) -> SqlResult<Fragment> {
        let bound = (!is_in_from).then(|| self.binder.call(call)).transpose()?;
        if let Some(Expr::Call { function, args, .. }) = &bound
            && is_positional
            && !function.variadic
            && call.name.name == function.name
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
        let qualified = if is_users { None } else { self.contested_name(&call.name)? };
        let name = qualified.unwrap_or_else(|| match call.is_bare {
            // The name may be a keyword, as in NORMALIZE.
            true => call.name.name.clone(),
            false => call.name.parts().map(quoted_identifier).collect::<Vec<_>>().join("."),
        });
        let text = format!("{name}({first}{}{last})", texts.join(", "));
        Ok(Fragment::new(text, bound.map_or(SqlType::Record, |bound| bound.ty()), Shape::Call))
    }

    /// Returns the qualified name of a built-in or extension function, if the search path lacks its
    /// home or has a user's function of its name. With named or omitted arguments, any such function
    /// may take a call.
    fn contested_name(&mut self, name: &Name) -> SqlResult<Option<String>> {
        let catalog = self.binder.resolver.catalog;
        let functions = self.binder.resolver.functions;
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
        self.called(&callee, args, Vec::new(), false, ("", ""))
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
    pub(super) fn window(&mut self, spec: &syntax::Window) -> SqlResult<String> {
        let mut parts: Vec<String> = Vec::new();
        parts.extend(spec.base.as_ref().map(|base| quoted_identifier(&base.name)));
        if !spec.partition_by.is_empty() {
            let keys = spec.partition_by.iter().map(|expr| self.settled_key(expr));
            let keys = keys.collect::<SqlResult<Vec<_>>>()?;
            parts.push(format!("PARTITION BY {}", keys.join(", ")));
        }
        if !spec.order_by.is_empty() {
            parts.push(format!("ORDER BY {}", self.order(&spec.order_by, &mut Self::settled_key)?));
        }
        if let Some(frame) = &spec.frame {
            let unit = match frame.unit {
                FrameUnit::Rows => "ROWS",
                FrameUnit::Range => "RANGE",
                FrameUnit::Groups => "GROUPS",
            };
            let start = self.frame_bound(&frame.start)?;
            parts.push(match &frame.end {
                None => format!("{unit} {start}"),
                Some(end) => format!("{unit} BETWEEN {start} AND {}", self.frame_bound(end)?),
            });
            match frame.exclude {
                FrameExclude::Nothing => {}
                FrameExclude::CurrentRow => parts.push("EXCLUDE CURRENT ROW".to_owned()),
                FrameExclude::Group => parts.push("EXCLUDE GROUP".to_owned()),
                FrameExclude::Ties => parts.push("EXCLUDE TIES".to_owned()),
            }
        }
        Ok(format!("({})", parts.join(" ")))
    }

    fn frame_bound(&mut self, bound: &FrameBound) -> SqlResult<String> {
        let (offset, word) = match bound {
            FrameBound::CurrentRow => return Ok("CURRENT ROW".to_owned()),
            FrameBound::Preceding(None) => return Ok("UNBOUNDED PRECEDING".to_owned()),
            FrameBound::Following(None) => return Ok("UNBOUNDED FOLLOWING".to_owned()),
            FrameBound::Preceding(Some(offset)) => (offset, "PRECEDING"),
            FrameBound::Following(Some(offset)) => (offset, "FOLLOWING"),
        };
        // A string is an interval, unless it is a number that may count rows.
        let piece = match offset {
            syntax::Expr::Literal(Literal { value: Value::String(text), position, .. })
                if text.trim().parse::<f64>().is_err() =>
            {
                let ty = TypeId::Interval.def().ty;
                let text = text.clone();
                self.expr(&syntax::Expr::Interval { ty, text, position: *position })?
            }
            offset => self.expr(offset)?,
        };
        Ok(format!("{} {word}", piece.text))
    }

    /// Prints `whole`, a function with keywords among its arguments.
    pub(super) fn form(&mut self, whole: &syntax::Expr, form: &Form) -> SqlResult<Fragment> {
        let mut args = Vec::with_capacity(form.args.len() + 1);
        if let FormKind::Extract(field) = &form.kind {
            let stand = Expr::Const(Datum::text(field.as_str()), SqlType::Text);
            args.push(Fragment {
                stand,
                ..Fragment::new(String::new(), SqlType::Text, Shape::Constant)
            });
        }
        for arg in &form.args {
            args.push(self.expr(arg)?);
        }
        let function = form.kind.function();
        // AT LOCAL shows no implicit cast of its operand.
        if let (FormKind::AtLocal, [value]) = (&form.kind, args.as_slice()) {
            let ty = match value.is_open() {
                true => self.binder.expr(whole)?.ty(),
                false => {
                    self.binder.invoke(function, vec![(value.stand.clone(), None)], None)?.ty()
                }
            };
            let text = format!("({} AT LOCAL)", self.within(value, Enclosing::Other));
            return Ok(Fragment::new(text, ty, Shape::Call));
        }
        let (_, ty, args) = self.fitting(&Callee::built_in(function), args, false)?;
        let with_words = |words: &[&str]| {
            let parts = words.iter().zip(&args).flat_map(|(word, arg)| [*word, arg.text.as_str()]);
            parts.chain([")"]).collect::<String>()
        };
        let trim = |side: &str, text: &Fragment| {
            let characters = args.get(1).map_or(String::new(), |it| format!(" {}", it.text));
            format!("TRIM({side}{characters} FROM {})", text.text)
        };
        let text = match (&form.kind, args.as_slice()) {
            (FormKind::AtTimeZone, [zone, value]) => {
                let [value, zone] = [value, zone].map(|it| self.within(it, Enclosing::Other));
                format!("({value} AT TIME ZONE {zone})")
            }
            (FormKind::Extract(field), [_, source]) => {
                format!("EXTRACT({field} FROM {})", source.text)
            }
            (FormKind::Position, [text, needle]) => {
                format!("POSITION(({}) IN ({}))", needle.text, text.text)
            }
            (FormKind::Substring, _) => with_words(&["SUBSTRING(", " FROM ", " FOR "]),
            (FormKind::SubstringSimilar, _) => with_words(&["\"substring\"(", ", ", ", "]),
            (FormKind::TrimBoth, [text, ..]) => trim("BOTH", text),
            (FormKind::TrimLeading, [text, ..]) => trim("LEADING", text),
            (FormKind::TrimTrailing, [text, ..]) => trim("TRAILING", text),
            (FormKind::Overlay, _) => with_words(&["OVERLAY(", " PLACING ", " FROM ", " FOR "]),
            _ => return Err(unknown(function)),
        };
        Ok(Fragment::new(text, ty, Shape::Call))
    }

    /// Prints `whole`, a COLLATE expression whose operand is `value`.
    pub(super) fn collated(
        &mut self,
        whole: &syntax::Expr,
        value: Fragment,
    ) -> SqlResult<Fragment> {
        let ty = self.binder.expr(whole)?.ty();
        let named = ty.collation().ok_or_else(|| unknown("this COLLATE"))?;
        let name = self.binder.resolver.catalog.collation_called(&named.def)?;
        let text = format!("{} COLLATE {name}", self.within(&value, Enclosing::Other));
        Ok(Fragment::new(self.enclosed(text), ty, Shape::Test))
    }

    /// An element, a slice or a field.
    pub(super) fn part(
        &mut self,
        whole: &syntax::Expr,
        root: &syntax::Expr,
        chain: &[Step],
    ) -> SqlResult<Fragment> {
        let ty = self.binder.expr(whole)?.ty();
        let root = self.expr(root)?;
        let has_keys = matches!(root.ty.underlying(), SqlType::Jsonb | SqlType::Hstore);
        // Adjacent subscripts would be read as those of one multidimensional array.
        let is_element = root.text.ends_with(']') && matches!(chain, [Step::Subscript(_), ..]);
        let mut text = root.text;
        let mut shape = if is_element { Shape::Plain } else { root.shape };
        for step in chain {
            match step {
                Step::Field(field) => {
                    let field = quoted_identifier(&field.name);
                    text = match shape {
                        Shape::Field => format!("{text}.{field}"),
                        _ => format!("({text}).{field}"),
                    };
                }

                Step::Subscript(place) => {
                    if !matches!(shape, Shape::Column | Shape::Field) {
                        text = format!("({text})");
                    }
                    let mut bound = |place: &syntax::Expr| {
                        let piece = self.expr(place)?;
                        match has_keys || !piece.is_open() {
                            true => Ok(self.settled(piece)?.text),
                            false => self.converted(piece, SqlType::Int4).map(|piece| piece.text),
                        }
                    };
                    let place = match place {
                        Subscript::Index(index) => bound(index)?,
                        Subscript::Slice { lower, upper } => {
                            let lower = lower.as_ref().map(&mut bound).transpose()?;
                            let upper = upper.as_ref().map(&mut bound).transpose()?;
                            format!("{}:{}", lower.unwrap_or_default(), upper.unwrap_or_default())
                        }
                    };
                    text.push_str(&format!("[{place}]"));
                }
            }
            shape = Shape::Field;
        }
        Ok(Fragment::new(text, ty, shape))
    }
}

/// `name(a, b)`.
fn spelled(name: &str, args: &[Fragment]) -> String {
    let args: Vec<&str> = args.iter().map(|arg| arg.text.as_str()).collect();
    format!("{name}({})", args.join(", "))
}
