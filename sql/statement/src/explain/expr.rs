//! Formats bound expressions with column names.

use std::collections::BTreeMap;
use std::rc::Rc;

use sql_catalog::function::Body;
use sql_plan::{
    AggregateCall, Expr, IndexSpan, KeyBound, KeyValues, Node, Pattern, SortKey, SubqueryKind,
};
use sql_values::identifier::quoted_identifier;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, TextFormat};

/// A computed slot is named by its expression. The limit keeps nested projections from making
/// names exponentially long.
const MAX_NAME_CHARS: usize = 500;

/// The names of a row's slots.
pub(super) type Names = Rc<[Rc<str>]>;

/// Makes a slot's name from its expression.
pub(super) fn slot_name(text: String) -> Rc<str> {
    match text.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]).into(),
        None => text.into(),
    }
}

/// Joins conditions with AND or OR.
pub(super) fn combine(mut parts: Vec<String>, word: &str) -> Option<String> {
    if parts.len() > 1 { Some(format!("({})", parts.join(word))) } else { parts.pop() }
}

/// A subquery that an expression has mentioned.
pub(super) struct Subplan<'p> {
    pub(super) plan: &'p Node,
    /// `InitPlan` or `SubPlan`.
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// The row that it sees as its innermost outer row.
    pub(super) row: Names,
}

pub(super) struct ExprPrinter<'p> {
    operators: BTreeMap<u32, &'static str>,
    /// The outer rows, innermost last.
    pub(super) outer: Vec<Names>,
    /// The subqueries that are yet to be described.
    pub(super) subplans: Vec<Subplan<'p>>,
    subplan_names: BTreeMap<*const Node, String>,
}

impl<'p> ExprPrinter<'p> {
    pub(super) fn new() -> Self {
        // Of two operators with one function, such as `@@` and `@@@`, the lower OID wins.
        let operators = sql_functions::registry().all_operators().into_iter().rev();
        ExprPrinter {
            operators: operators.map(|operator| (operator.function, operator.name)).collect(),
            outer: Vec::new(),
            subplans: Vec::new(),
            subplan_names: BTreeMap::new(),
        }
    }

    /// Returns a subquery's name, and queues the subquery at its first mention.
    pub(super) fn subplan(&mut self, plan: &'p Node, row: &Names) -> String {
        let number = self.subplan_names.len() + 1;
        let name = self.subplan_names.entry(std::ptr::from_ref(plan)).or_insert_with(|| {
            let kind = if plan.is_correlated() { "SubPlan" } else { "InitPlan" };
            let name = format!("{kind} {number}");
            self.subplans.push(Subplan { plan, kind, name: name.clone(), row: row.clone() });
            name
        });
        name.clone()
    }

    pub(super) fn optional(&mut self, expr: &'p Option<Expr>, row: &Names) -> Option<String> {
        expr.as_ref().map(|expr| self.expr(expr, row))
    }

    pub(super) fn each(&mut self, exprs: &'p [Expr], row: &Names) -> Vec<String> {
        exprs.iter().map(|expr| self.expr(expr, row)).collect()
    }

    pub(super) fn list(&mut self, exprs: &'p [Expr], row: &Names) -> String {
        self.each(exprs, row).join(", ")
    }

    pub(super) fn sort_keys(&mut self, keys: &'p [SortKey], row: &Names) -> Vec<String> {
        let key = |key: &'p SortKey| {
            let order = match (key.descending, key.nulls_first) {
                (false, false) => "",
                (false, true) => " NULLS FIRST",
                (true, true) => " DESC",
                (true, false) => " DESC NULLS LAST",
            };
            self.expr(&key.expr, row) + order
        };
        keys.iter().map(key).collect()
    }

    pub(super) fn aggregate(&mut self, call: &'p AggregateCall, row: &Names) -> String {
        let is_star = call.args.is_empty() && matches!(call.function.body, Body::Aggregate(_));
        let mut arguments = if is_star { "*".to_owned() } else { self.list(&call.args, row) };
        if !call.order.is_empty() {
            arguments += &format!(" ORDER BY {}", self.sort_keys(&call.order, row).join(", "));
        }
        let distinct = if call.distinct { "DISTINCT " } else { "" };
        let filter =
            self.optional(&call.filter, row).map(|filter| format!(" FILTER (WHERE {filter})"));
        format!("{}({distinct}{arguments}){}", call.function.name, filter.unwrap_or_default())
    }

    /// Formats spans as a condition on the key columns named by `key`.
    pub(super) fn spans(&mut self, spans: &'p [IndexSpan], key: &Names) -> Option<String> {
        combine(spans.iter().filter_map(|span| self.span(span, key)).collect(), " OR ")
    }

    fn span(&mut self, span: &'p IndexSpan, key: &Names) -> Option<String> {
        let mut parts = Vec::new();
        let row = &Names::default();
        for (at, values) in span.prefix.iter().enumerate() {
            let test = match values {
                KeyValues::One(value) => format!("= {}", self.expr(value, row)),
                KeyValues::List(values) => format!("IN ({})", self.list(values, row)),
                KeyValues::Elements(array) => format!("= ANY ({})", self.expr(array, row)),
                KeyValues::Null => "IS NULL".to_owned(),
            };
            parts.push(format!("({} {test})", name_at(Some(key), at)));
        }
        for bound in &span.bounds {
            let (operator, value) = match bound {
                KeyBound::Lower(value, true) => (">= ", Some(value)),
                KeyBound::Lower(value, false) => ("> ", Some(value)),
                KeyBound::Upper(value, true) => ("<= ", Some(value)),
                KeyBound::Upper(value, false) => ("< ", Some(value)),
                KeyBound::Prefix(value, Pattern::Like) => ("~~ ", Some(value)),
                KeyBound::Prefix(value, Pattern::Regex) => ("~ ", Some(value)),
                KeyBound::Prefix(value, Pattern::Literal) => ("^@ ", Some(value)),
                KeyBound::NotNull => ("IS NOT NULL", None),
            };
            let value = value.map(|value| self.expr(value, row)).unwrap_or_default();
            parts.push(format!("({} {operator}{value})", name_at(Some(key), span.prefix.len())));
        }
        combine(parts, " AND ")
    }

    pub(super) fn expr(&mut self, expr: &'p Expr, row: &Names) -> String {
        grow_stack(|| self.expr_here(expr, row))
    }

    fn expr_here(&mut self, expr: &'p Expr, row: &Names) -> String {
        match expr {
            Expr::Const(value, ty) => constant(value, *ty),
            Expr::Slot(slot, _) => name_at(Some(row), *slot),
            Expr::Outer { level, slot, .. } => name_at(self.outer.iter().rev().nth(*level), *slot),
            Expr::Param(index, _) => format!("${}", index + 1),
            Expr::Call { function, args, ty } => {
                let args = self.each(args, row);
                match (self.operators.get(&function.oid), args.as_slice()) {
                    (Some(name), [left, right]) => format!("({left} {name} {right})"),
                    (Some(name), [only]) => format!("({name} {only})"),
                    (_, [only]) if function.name == ty.typname() => {
                        format!("({only})::{}", ty.name())
                    }
                    _ => format!("{}({})", function.name, args.join(", ")),
                }
            }
            Expr::Cast { input, ty, .. } | Expr::Checked { input, ty, .. } => {
                format!("({})::{}", self.expr(input, row), ty.name())
            }
            Expr::And(parts) => format!("({})", self.each(parts, row).join(" AND ")),
            Expr::Or(parts) => format!("({})", self.each(parts, row).join(" OR ")),
            Expr::Not(inner) => match &**inner {
                Expr::IsNull(value) => format!("({} IS NOT NULL)", self.expr(value, row)),
                inner => format!("(NOT {})", self.expr(inner, row)),
            },
            Expr::IsNull(value) => format!("({} IS NULL)", self.expr(value, row)),
            Expr::IsDistinct { sides, .. } => {
                let left = self.expr(&sides.0, row);
                let right = self.expr(&sides.1, row);
                format!("({left} IS DISTINCT FROM {right})")
            }
            Expr::Case { branches, otherwise, .. } => {
                let mut text = "CASE".to_owned();
                for (when, then) in branches {
                    text +=
                        &format!(" WHEN {} THEN {}", self.expr(when, row), self.expr(then, row));
                }
                if let Some(otherwise) = otherwise {
                    text += &format!(" ELSE {}", self.expr(otherwise, row));
                }
                text + " END"
            }
            Expr::WithOperand(parts) => {
                let operand = self.expr(&parts.0, row);
                let body = self.expr(&parts.1, row);
                format!("({body} WHERE OPERAND = {operand})")
            }
            Expr::Operand(_) => "OPERAND".to_owned(),
            Expr::Coalesce(parts, _) => format!("COALESCE({})", self.list(parts, row)),
            Expr::Extreme { args, beats, .. } => match self.operators.get(&beats.oid).copied() {
                Some(">") => format!("GREATEST({})", self.list(args, row)),
                _ => format!("LEAST({})", self.list(args, row)),
            },
            Expr::Quantified { input, array, function, all } => {
                let name = self.operators.get(&function.oid).copied().unwrap_or(&function.name);
                let which = if *all { "ALL" } else { "ANY" };
                format!("({} {name} {which} ({}))", self.expr(input, row), self.expr(array, row))
            }
            Expr::InList { input, list, .. } => {
                format!("({} IN ({}))", self.expr(input, row), self.list(list, row))
            }
            Expr::Array(parts, _) => format!("ARRAY[{}]", self.list(parts, row)),
            Expr::Row(parts, _) => format!("ROW({})", self.list(parts, row)),
            Expr::Subscript(array, places, _) => self.subscripted(array, places, false, row),
            Expr::Slice(array, places) => self.subscripted(array, places, true, row),
            Expr::Changed { array, places, is_slice, value } => {
                let target = self.subscripted(array, places, *is_slice, row);
                format!("{target} := {}", self.expr(value, row))
            }
            Expr::Field(record, at, _) => {
                let field = match record.ty().underlying() {
                    SqlType::Composite(ty) if *at < ty.get().fields.len() => {
                        quoted_identifier(&ty.get().fields[*at].name)
                    }
                    _ => format!("f{}", at + 1),
                };
                format!("({}).{field}", self.expr(record, row))
            }
            Expr::Guarded(input, _) => self.expr(input, row),
            Expr::Elements(array) => format!("VARIADIC {}", self.expr(array, row)),
            Expr::Subquery { kind, plan, .. } => {
                let name = self.subplan(plan, row);
                match kind {
                    SubqueryKind::Scalar | SubqueryKind::Shared(_) => format!("({name})"),
                    SubqueryKind::Exists => format!("EXISTS({name})"),
                    SubqueryKind::Any => format!("(ANY {name})"),
                    SubqueryKind::Array => format!("ARRAY({name})"),
                    SubqueryKind::Hashed { keys, .. } => {
                        let keys: Vec<_> = keys.iter().map(|key| self.expr(key, row)).collect();
                        format!("(({}) IN (hashed {name}))", keys.join(", "))
                    }
                    SubqueryKind::In { input, .. } => {
                        format!("({} IN ({name}))", self.expr(input, row))
                    }
                }
            }
        }
    }

    fn subscripted(
        &mut self,
        array: &'p Expr,
        places: &'p [Expr],
        is_slice: bool,
        row: &Names,
    ) -> String {
        let mut text = self.expr(array, row);
        for bounds in places.chunks(1 + usize::from(is_slice)) {
            text += &format!("[{}]", self.each(bounds, row).join(":"));
        }
        text
    }
}

fn name_at(row: Option<&Names>, slot: usize) -> String {
    row.and_then(|row| row.get(slot)).map_or("?column?", |name| name).to_owned()
}

fn constant(value: &Datum, ty: SqlType) -> String {
    match value {
        Datum::Null => format!("NULL::{}", ty.name()),
        Datum::Bool(value) => value.to_string(),
        Datum::Int4(value) if *value >= 0 => value.to_string(),
        _ => {
            format!("'{}'::{}", value.to_text(ty, &TextFormat::UTC).replace('\'', "''"), ty.name())
        }
    }
}
