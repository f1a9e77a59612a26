//! Collation derivation, following PostgreSQL's rules.
//!
//! An expression's type carries its collation. Before overload resolution, collatable operands
//! receive their common collation, as does the result. Under an ICU collation, ordering operators
//! compare sort keys, and so does equality if the collation is nondeterministic. Expressions
//! without a collation are unchanged, except that comparisons of `citext` also use sort keys, and so
//! do ordering operators if the [database's collation](super::locale) is not bytewise.

use sql_catalog::FoundCollation;
use sql_catalog::function::{Body, Function, FunctionRef, ParamType};
use sql_catalog::resolve::CORE;
use sql_parse::Name;
use sql_parse::syntax;
use sql_plan::Expr;
use sql_values::case::CaseRules;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::{
    CollationDef, DEFAULT_COLLATION, Datum, Derivation, SqlType, TextOrder, TypeId,
};

use super::comparable::{constant, internal_function};
use super::fold::fold_constant;
use super::{Binder, LocatedExpr, Resolver};

/// The function that gives a text's sort key.
pub(crate) const KEY: &str = "collation_key";

/// Pattern and substring operations, which nondeterministic collations do not support.
const SEARCHES: [(&str, &[&str]); 4] = [
    ("LIKE", &["~~", "!~~", "like", "notlike"]),
    ("ILIKE", &["~~*", "!~~*"]),
    ("regular expressions", &["~", "!~", "~*", "!~*"]),
    (
        "substring searches",
        &[
            "^@",
            "starts_with",
            "strpos",
            "position",
            "replace",
            "split_part",
            "string_to_array",
            "string_to_table",
        ],
    ),
];

/// Returns an expression's collation derivation. An explicit COLLATE in a subquery is implicit
/// outside it.
pub(super) fn derivation_of(expr: &Expr) -> Option<Derivation> {
    let derivation = expr.ty().derivation()?;
    match expr {
        Expr::Slot(..) | Expr::Outer { .. } | Expr::Subquery { .. } => derivation.of_column(),
        _ => Some(derivation),
    }
}

/// Combines collations. Fails with 42P21 if explicit ones conflict.
pub(super) fn together(
    all: impl Iterator<Item = (Option<Derivation>, Option<u32>)>,
) -> SqlResult<Option<Derivation>> {
    let mut found: Option<Derivation> = None;
    for (next, place) in all {
        let Some(next) = next else { continue };
        found = Some(
            found
                .map_or(Ok(next), |before| before.with(next))
                .map_err(|error| error.at_if(place))?,
        );
    }
    Ok(found)
}

/// Relabels a value with a type that differs only in collation.
pub(super) fn labelled(expr: Expr, ty: SqlType) -> Expr {
    match expr {
        Expr::Const(value, _) => Expr::Const(value, ty),
        expr if expr.ty() == ty && derivation_of(&expr) == ty.derivation() => expr,
        expr => Expr::Checked { input: Box::new(expr), rule: None, ty },
    }
}

/// Applies a collation if the type is collatable.
pub(super) fn with_collation(expr: Expr, derivation: Option<Derivation>) -> SqlResult<Expr> {
    if derivation.is_none() || derivation_of(&expr) == derivation || !expr.ty().is_collatable() {
        return Ok(expr);
    }
    Ok(match expr {
        Expr::Elements(array) => Expr::Elements(Box::new(with_collation(*array, derivation)?)),
        expr => {
            let ty = expr.ty().collated(derivation)?;
            labelled(expr, ty)
        }
    })
}

/// Applies the operands' common collation to each, and also returns it.
pub(super) fn agreed(
    operands: Vec<LocatedExpr>,
) -> SqlResult<(Vec<LocatedExpr>, Option<Derivation>)> {
    let derivation = together(operands.iter().map(|(expr, place)| (derivation_of(expr), *place)))?;
    if derivation.is_none() {
        return Ok((operands, None));
    }
    let all =
        operands.into_iter().map(|(expr, place)| Ok((with_collation(expr, derivation)?, place)));
    Ok((all.collect::<SqlResult<_>>()?, derivation))
}

/// Returns error 42P22 (indeterminate collation).
fn indeterminate(what: &str) -> SqlError {
    SqlError::new(
        SqlState::INDETERMINATE_COLLATION,
        format!("could not determine which collation to use for {what}"),
    )
    .hint("Use the COLLATE clause to set the collation explicitly.")
}

/// Fails with 0A000 or 42P22 if the collation does not support the named operation.
pub(super) fn check_searchable(name: &str, derivation: Option<Derivation>) -> SqlResult<()> {
    let Some(derivation) = derivation else { return Ok(()) };
    let is_named = |(what, names): &&(&str, &[&str])| {
        names.contains(&name) || name.starts_with("regexp_") && what.starts_with("regular")
    };
    let Some((what, _)) = SEARCHES.iter().find(is_named) else { return Ok(()) };
    match derivation.collation() {
        None if *what == "LIKE" => Ok(()),
        None => Err(indeterminate(match *what {
            "ILIKE" => what,
            "regular expressions" => "regular expression",
            _ => "string comparison",
        })),
        Some(collation) if collation.def.is_deterministic => Ok(()),
        Some(_) => {
            let text = format!("nondeterministic collations are not supported for {what}");
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
        }
    }
}

fn is_ordering(operator: &str) -> bool {
    matches!(operator, "<" | "<=" | ">" | ">=")
}

/// Returns the ICU order if the operator must compare sort keys.
fn order_for(operator: &str, derivation: Derivation) -> SqlResult<Option<TextOrder>> {
    let orders = is_ordering(operator);
    if !orders && !matches!(operator, "=" | "<>") {
        return Ok(None);
    }
    let collation = derivation.collation().ok_or_else(|| indeterminate("string comparison"))?;
    Ok(collation.order.clone().filter(|order| orders || !order.is_deterministic))
}

fn order_argument(order: &str) -> Expr {
    Expr::Const(Datum::text(order), SqlType::Text)
}

impl Binder<'_> {
    /// `value COLLATE name`.
    pub(super) fn bind_collate(&mut self, value: &syntax::Expr, name: &Name) -> SqlResult<Expr> {
        let (value, place) = self.located(value)?;
        let value = self.settle(value, place)?;
        if !value.ty().is_collatable() {
            return Err(sql_parse::not_collatable(value.ty()).at_if(name.position));
        }
        name.within(self.resolver.catalog.database())?;
        let found = self.named_collation(name)?;
        let (collation, made) = found.ok_or_else(|| sql_parse::no_collation(name))?;
        if let Some(made) = made {
            self.resolver.depend(&made);
        }
        with_collation(value, Some(Derivation::Explicit(collation.handle())))
    }

    /// Looks up the collation of a COLLATE clause.
    pub(super) fn named_collation(&self, name: &Name) -> SqlResult<Option<FoundCollation>> {
        // Bound SQL names a user's collation by its ID.
        let is_built_in =
            self.origin.is_in_bound_sql() && CollationDef::named(&name.name).is_some();
        let schema = name.schema.as_deref().or(is_built_in.then_some(CORE));
        self.resolver.catalog.collation(schema, &name.name)
    }

    /// Reads `'…' COLLATE name` as an array if the context calls for one. The constant has no type
    /// of its own, although [`Binder::bind_collate`] has made it text.
    pub(super) fn as_collated_array(
        &mut self,
        written: &syntax::Expr,
        (bound, place): LocatedExpr,
        wanted: SqlType,
        records_cast: bool,
    ) -> SqlResult<LocatedExpr> {
        match (written, bound) {
            (syntax::Expr::Collate { operand: expr, .. }, Expr::Const(value, own))
                if matches!(**expr, syntax::Expr::Literal(_)) && wanted.element().is_some() =>
            {
                let literal = Expr::Const(value, SqlType::Unknown);
                let array = self.explicit_cast(literal, wanted.base(), place, place)?;
                if records_cast {
                    self.origin.record_typed_constant(expr.position(), wanted.base());
                }
                Ok((with_collation(array, own.derivation())?, place))
            }
            (_, bound) => Ok((bound, place)),
        }
    }

    /// Returns the operands with their common collation, or their sort keys if the operator needs
    /// those. With `is_quantified`, the second operand is an ANY/ALL array.
    pub(super) fn collated_operands(
        &mut self,
        operator: &str,
        operands: Vec<LocatedExpr>,
        is_quantified: bool,
    ) -> SqlResult<(Vec<LocatedExpr>, Option<Derivation>)> {
        let (operands, derivation) = agreed(operands)?;
        let folded = operands.iter().map(|(expr, _)| expr.ty()).find(|ty| ty.ignores_case());
        let locale = &self.resolver.locale;
        let own_types = operands.iter().map(|(expr, _)| expr.ty());
        let follows_locale = locale.collation().is_some()
            && is_ordering(operator)
            && self.resolver.has_default_collation(derivation, own_types);
        if derivation.is_none() && folded.is_none() && !follows_locale {
            return Ok((operands, None));
        }
        let compared = |(at, (expr, place)): (usize, &LocatedExpr)| match expr.ty().element() {
            Some(element) if is_quantified && at == 1 => (element.base(), *place),
            _ => (expr.ty().base(), *place),
        };
        let types: Vec<_> = operands.iter().enumerate().map(compared).collect();
        let are_texts = types.iter().all(|(ty, _)| *ty == SqlType::Unknown || ty.category() == 'S');
        if are_texts {
            check_searchable(operator, derivation)?;
        }
        // Any other string type on either side makes this a comparison of `text`.
        let folded = folded.filter(|_| {
            matches!(operator, "=" | "<>" | "<" | "<=" | ">" | ">=")
                && types.iter().all(|(ty, _)| matches!(ty, SqlType::Citext | SqlType::Unknown))
        });
        let order = match (folded, derivation) {
            (Some(ty), _) if follows_locale => locale.ordered(ty).text_order(),
            (Some(ty), _) => ty.text_order(),
            (None, _) if follows_locale => locale.ordered(SqlType::Text).text_order(),
            (None, Some(known)) => order_for(operator, known)?,
            (None, None) => None,
        };
        let Some(order) = order.filter(|_| are_texts) else {
            return Ok((operands, derivation));
        };
        // A literal or `varchar` compared with `character` takes that type and ignores trailing blanks.
        let is_padded = |(ty, _): &(SqlType, _)| matches!(ty, SqlType::Char(_));
        let may_pad = |it: &(SqlType, _)| {
            is_padded(it) || matches!(it.0, SqlType::Varchar(_) | SqlType::Unknown)
        };
        let steps: &[TypeId] = if folded.is_some() {
            &[TypeId::Citext, TypeId::Text]
        } else if types.iter().any(is_padded) && types.iter().all(may_pad) {
            &[TypeId::Char, TypeId::Text]
        } else {
            &[TypeId::Text]
        };
        let mut keys = Vec::with_capacity(operands.len());
        for (at, (mut expr, place)) in operands.into_iter().enumerate() {
            let is_array = is_quantified && at == 1;
            let of = |id: TypeId| if is_array { id.array() } else { id.def().ty };
            for step in steps {
                expr = self.common(expr, of(*step), operator, place)?;
            }
            let function =
                internal_function(&self.resolver, if is_array { "collation_keys" } else { KEY })?;
            let call = Expr::Call {
                function: function.into(),
                args: vec![expr, order_argument(order.text())],
                ty: of(TypeId::Bytea),
            };
            keys.push((fold_constant(&self.resolver, call, place)?, place));
        }
        Ok((keys, None))
    }
}

/// `pg_collation_for`: the name of an expression's collation.
pub(super) fn bind_collation_for(resolver: &mut Resolver<'_>, expr: &Expr) -> SqlResult<Expr> {
    let ty = expr.ty();
    let name = match (ty.derivation(), ty.collation()) {
        _ if ty == SqlType::Unknown => None,
        _ if !ty.is_collatable() => return Err(sql_parse::not_collatable(ty)),
        (None, _) if ty.collation_oid() == DEFAULT_COLLATION => Some("\"default\"".to_owned()),
        (None, _) => Some("\"C\"".to_owned()),
        (_, collation) => {
            collation.map(|known| resolver.catalog.collation_called(&known.def)).transpose()?
        }
    };
    Ok(Expr::Const(name.map_or(Datum::Null, Datum::text), SqlType::Text))
}

/// Returns whether an expression has the collation "C" from a value of type `name`. Types do not
/// carry that collation, so this follows it through the operations that keep one.
fn is_from_name(expr: &Expr) -> bool {
    let ty = expr.ty();
    let sources: Vec<&Expr> = match expr {
        _ if !ty.is_collatable() => return false,
        Expr::Cast { input, .. } | Expr::Checked { input, .. } => vec![&**input],
        Expr::Subscript(array, ..) | Expr::Slice(array, _) | Expr::Elements(array) => {
            vec![&**array]
        }
        Expr::Call { args, .. }
        | Expr::Coalesce(args, _)
        | Expr::Extreme { args, .. }
        | Expr::Array(args, _) => args.iter().collect(),
        Expr::WithOperand(parts) => vec![&parts.1],
        Expr::Case { branches, otherwise, .. } => {
            branches.iter().map(|(_, result)| result).chain(otherwise.as_deref()).collect()
        }
        _ => Vec::new(),
    };
    let mut sources = sources.into_iter().filter(|source| source.ty().is_collatable()).peekable();
    match sources.peek() {
        Some(_) => grow_stack(|| sources.any(is_from_name)),
        None => ty.element().unwrap_or(ty).underlying() == SqlType::Name,
    }
}

/// Like [`case_rules`], but examines only the operands of a pattern operator.
pub(super) fn operator_rules(
    resolver: &Resolver<'_>,
    operator: &str,
    operands: &[LocatedExpr],
) -> CaseRules {
    if operator.contains('~') { case_rules(resolver, operands) } else { CaseRules::Database }
}

/// Returns the rules for letters and their case under the operands' collation.
fn case_rules(resolver: &Resolver<'_>, operands: &[LocatedExpr]) -> CaseRules {
    let collation = operands.iter().find_map(|(expr, _)| expr.ty().collation());
    match collation.as_ref().map(|collation| &collation.def) {
        Some(def) if def.oid == DEFAULT_COLLATION => resolver.locale.case_rules(),
        Some(def) if def.is_icu => CaseRules::of_icu_locale(&def.locale),
        Some(def) if matches!(def.locale.as_str(), "C" | "POSIX") => CaseRules::Ascii,
        None if operands.iter().any(|(expr, _)| is_from_name(expr)) => CaseRules::Ascii,
        None => resolver.locale.case_rules(),
        Some(_) => CaseRules::Database,
    }
}

/// Returns the argument that passes the rules to a built-in function, if it needs one.
pub(super) fn case_argument(
    resolver: &Resolver<'_>,
    function: &Function,
    derivation: Option<Derivation>,
    args: &[LocatedExpr],
) -> SqlResult<Option<Expr>> {
    let text = ParamType::Exact(SqlType::Text);
    let what = match (&*function.name, &*function.args) {
        _ if !matches!(function.body, Body::Scalar(_) | Body::Set(..)) => return Ok(None),
        (name @ ("lower" | "upper" | "initcap" | "casefold"), [only]) if *only == text => {
            format!("{name}() function")
        }
        // In PostgreSQL, the form with SIMILAR always uses the database collation.
        ("substring", [_, pattern]) if *pattern == text => "regular expression".to_owned(),
        (name, _) if name.starts_with("regexp_") => "regular expression".to_owned(),
        _ => return Ok(None),
    };
    if derivation.is_some_and(|derivation| derivation.collation().is_none()) {
        return Err(indeterminate(&what));
    }
    let rules = case_rules(resolver, args);
    Ok((rules != CaseRules::Database)
        .then_some(Expr::Const(Datum::Int2(rules as i16), SqlType::Int2)))
}

/// Returns the function that implements ILIKE or a regular expression operator under `rules`.
pub(super) fn matching_function(
    resolver: &Resolver<'_>,
    function: &'static Function,
    rules: CaseRules,
    pattern: Option<&Expr>,
) -> SqlResult<&'static Function> {
    let name = &*function.name;
    let operation = ["text", "name", "bpchar"].iter().find_map(|ty| name.strip_prefix(ty));
    let Some(operation) = operation.filter(|_| matches!(function.body, Body::Scalar(_))) else {
        return Ok(function);
    };
    // Without classes, escapes or options, an ASCII pattern means the same in every collation.
    let is_plain = |pattern: &str| {
        let mut pairs = pattern.as_bytes().windows(2);
        pattern.is_ascii()
            && !pairs.any(|pair| matches!(pair, b"[:" | [b'\\' | b'?', b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9']))
    };
    let is_regex = matches!(operation, "regexeq" | "regexne" | "icregexeq" | "icregexne");
    let prefix = match rules {
        _ if !is_regex && !matches!(operation, "iclike" | "icnlike") => return Ok(function),
        _ if is_regex
            && matches!(pattern, Some(Expr::Const(Datum::Text(text), _)) if is_plain(text)) =>
        {
            return Ok(function);
        }
        CaseRules::Database => return Ok(function),
        CaseRules::Ascii => "ascii",
        CaseRules::Turkic if !is_regex => "turkic",
        CaseRules::Lithuanian if !is_regex => "lithuanian",
        _ => "icu",
    };
    internal_function(resolver, &format!("{prefix}_text{operation}"))
}

/// Substitutes a built-in function's collation-aware variant if its argument needs one.
pub(super) fn in_collation(
    resolver: &Resolver<'_>,
    function: FunctionRef,
    mut args: Vec<Expr>,
) -> SqlResult<(FunctionRef, Vec<Expr>)> {
    let (ty, name) = match (args.as_slice(), &*function.name, &function.body) {
        ([_, _], "text_larger" | "array_larger", Body::Scalar(_)) => {
            return further_in_collation(resolver, function, "greatest", args);
        }
        ([_, _], "text_smaller" | "array_smaller", Body::Scalar(_)) => {
            return further_in_collation(resolver, function, "least", args);
        }
        ([only], name @ ("min" | "max"), Body::Aggregate(_)) => (only.ty(), name),
        _ => return Ok((function, args)),
    };
    if ty.derivation().is_some() && ty.collation().is_none() && !ty.ignores_case() {
        return Err(indeterminate("string comparison"));
    }
    if ty.text_order().is_none() && !resolver.locale.affects(ty) {
        return Ok((function, args));
    }
    args.push(constant(resolver.locale.pattern(ty)));
    Ok((internal_function(resolver, &format!("collated_{name}"))?.into(), args))
}

/// Binds a transition function of `max` or `min` as a strict form of GREATEST or LEAST.
fn further_in_collation(
    resolver: &Resolver<'_>,
    written: FunctionRef,
    name: &str,
    mut args: Vec<Expr>,
) -> SqlResult<(FunctionRef, Vec<Expr>)> {
    let derivation = together(args.iter().map(|arg| (derivation_of(arg), None)))?;
    let ty = args[0].ty().collated(derivation)?;
    let Some(Expr::Call { function, args, .. }) = collated_min_max(resolver, name, &mut args, ty)?
    else {
        return Ok((written, args));
    };
    let oid = written.oid;
    let name = written.name.clone();
    let strict = || Function { oid, name, strict: true, ..Function::clone(&function) };
    Ok((FunctionRef::define(("collated", oid), strict)?, args))
}

/// GREATEST or LEAST of values of one type, if its collation matters.
pub(super) fn collated_min_max(
    resolver: &Resolver<'_>,
    name: &str,
    args: &mut Vec<Expr>,
    ty: SqlType,
) -> SqlResult<Option<Expr>> {
    if ty.derivation().is_some_and(|known| known.collation().is_none()) {
        return Err(indeterminate("string comparison"));
    }
    let pattern = resolver.locale.pattern(ty);
    if pattern.is_null() || ty.is_text() && resolver.locale.ordered(ty).text_order().is_none() {
        return Ok(None);
    }
    args.insert(0, constant(pattern));
    let function = internal_function(resolver, &format!("collated_{name}"))?;
    Ok(Some(Expr::Call { function: function.into(), args: std::mem::take(args), ty }))
}
