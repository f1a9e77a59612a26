//! Formats expressions for EXPLAIN. Input slots print as `#n`, outer slots as `^level#n`.

use std::collections::BTreeMap;
use std::fmt::Write;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::function::{Body, Registry};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::{
    AggregateCall, Expr, Frame, FrameBound, FrameExclusion, FrameUnit, IndexSpan, KeyBound,
    KeyValues, SortKey, SubqueryKind, WriteRules,
};

/// Formats expressions and clauses common to several nodes.
pub(crate) struct ExprFormatter {
    operators: BTreeMap<u32, &'static str>,
}

impl ExprFormatter {
    pub(crate) fn new(functions: &Registry) -> Self {
        let all = functions.all_operators();
        ExprFormatter {
            operators: all.iter().map(|operator| (operator.function, operator.name)).collect(),
        }
    }

    pub(crate) fn filter(&self, text: &mut String, filter: Option<&Expr>) {
        if let Some(filter) = filter {
            let _ = write!(text, " where {}", self.expr(filter));
        }
    }

    pub(crate) fn on(&self, text: &mut String, condition: Option<&Expr>) {
        if let Some(condition) = condition {
            let _ = write!(text, " on {}", self.expr(condition));
        }
    }

    pub(crate) fn rules(&self, text: &mut String, table: &TableDescriptor, rules: &WriteRules) {
        if !rules.generated.is_empty() {
            let _ = write!(text, " generate {}", self.assignments(table, &rules.generated));
        }
        for (name, check) in &rules.checks {
            let _ = write!(text, " check {name} {}", self.expr(check));
        }
        if let Some(partition) = &rules.partition {
            let _ = write!(text, " within {}", self.expr(partition));
        }
        for (name, demand) in &rules.demands {
            let _ = write!(text, " demand {name} {}", self.expr(demand));
        }
    }

    pub(crate) fn returning(&self, text: &mut String, returning: Option<&[Expr]>) {
        if let Some(exprs) = returning {
            let _ = write!(text, " returning {}", self.list(exprs));
        }
    }

    pub(crate) fn assignments(
        &self,
        table: &TableDescriptor,
        assignments: &[(usize, Expr)],
    ) -> String {
        let one = |(column, expr): &(usize, Expr)| {
            let name = table.columns.get(*column).map_or("?", |column| &column.name);
            format!("{name} = {}", self.expr(expr))
        };
        assignments.iter().map(one).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn span(&self, span: &IndexSpan) -> String {
        let mut text = "[".to_owned();
        for (at, values) in span.prefix.iter().enumerate() {
            text.push_str(if at == 0 { "= " } else { ", " });
            text.push_str(&match values {
                KeyValues::One(value) => self.expr(value),
                KeyValues::List(values) => format!("one of ({})", self.list(values)),
                KeyValues::Elements(array) => format!("any({})", self.expr(array)),
                KeyValues::Null => "is null".to_owned(),
            });
        }
        for bound in &span.bounds {
            let _ = match bound {
                KeyBound::Lower(value, true) => write!(text, " >= {}", self.expr(value)),
                KeyBound::Lower(value, false) => write!(text, " > {}", self.expr(value)),
                KeyBound::Upper(value, true) => write!(text, " <= {}", self.expr(value)),
                KeyBound::Upper(value, false) => write!(text, " < {}", self.expr(value)),
                KeyBound::Prefix(value, _) => write!(text, " prefix of {}", self.expr(value)),
                KeyBound::NotNull => write!(text, " not null"),
            };
        }
        text.push(']');
        text
    }

    pub(crate) fn aggregate(&self, call: &AggregateCall) -> String {
        let mut text = format!("{}(", call.function.name);
        if call.distinct {
            text.push_str("distinct ");
        }
        let is_star = call.args.is_empty() && matches!(call.function.body, Body::Aggregate(_));
        text.push_str(if is_star { "*" } else { "" });
        text.push_str(&self.list(&call.args));
        if !call.order.is_empty() {
            let _ = write!(text, " order by {}", self.keys(&call.order));
        }
        text.push(')');
        if let Some(filter) = &call.filter {
            let _ = write!(text, " where {}", self.expr(filter));
        }
        text
    }

    /// Appends the frame, unless it is the default.
    pub(crate) fn frame(&self, text: &mut String, frame: &Frame) {
        if *frame == Frame::DEFAULT {
            return;
        }
        let unit = match frame.unit {
            FrameUnit::Rows => "rows",
            FrameUnit::Range => "range",
            FrameUnit::Groups => "groups",
        };
        let bound = |bound: &FrameBound| match bound {
            FrameBound::Unbounded => "the end".to_owned(),
            FrameBound::Current => "here".to_owned(),
            FrameBound::Preceding(offset) => format!("{} before", self.expr(&offset.value)),
            FrameBound::Following(offset) => format!("{} behind", self.expr(&offset.value)),
        };
        let without = match frame.exclude {
            FrameExclusion::None => "",
            FrameExclusion::CurrentRow => " without this row",
            FrameExclusion::Group => " without its group",
            FrameExclusion::Ties => " without its ties",
        };
        let start = bound(&frame.start);
        let end = bound(&frame.end);
        let _ = write!(text, " {unit} from {start} to {end}{without}");
    }

    pub(crate) fn keys(&self, keys: &[SortKey]) -> String {
        let one = |key: &SortKey| {
            let direction = if key.descending { " desc" } else { "" };
            let nulls = match (key.descending, key.nulls_first) {
                (false, true) => " nulls first",
                (true, false) => " nulls last",
                _ => "",
            };
            format!("{}{direction}{nulls}", self.expr(&key.expr))
        };
        keys.iter().map(one).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn list(&self, exprs: &[Expr]) -> String {
        exprs.iter().map(|expr| self.expr(expr)).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn expr(&self, expr: &Expr) -> String {
        grow_stack(|| self.expr_here(expr))
    }

    fn expr_here(&self, expr: &Expr) -> String {
        match expr {
            Expr::Const(value, ty) => constant(value, *ty),
            Expr::Slot(slot, _) => format!("#{slot}"),
            Expr::Outer { level, slot, .. } => format!("^{level}#{slot}"),
            Expr::Param(index, _) => format!("${}", index + 1),
            Expr::Call { function, args, .. } => {
                match (self.operators.get(&function.oid), args.as_slice()) {
                    (Some(name), [left, right]) => {
                        format!("({} {name} {})", self.expr(left), self.expr(right))
                    }
                    (Some(name), [only]) => format!("({name} {})", self.expr(only)),
                    _ => format!("{}({})", function.name, self.list(args)),
                }
            }
            Expr::Cast { input, ty, explicit } => {
                let colon = if *explicit { "::" } else { ":" };
                format!("{}{colon}{}", self.expr(input), ty.name())
            }
            Expr::And(parts) => self.joined(parts, " and "),
            Expr::Or(parts) => self.joined(parts, " or "),
            Expr::Not(inner) => format!("not {}", self.expr(inner)),
            Expr::IsNull(inner) => format!("{} is null", self.expr(inner)),
            Expr::IsDistinct { sides, .. } => {
                format!("({} is distinct from {})", self.expr(&sides.0), self.expr(&sides.1))
            }
            Expr::Case { branches, otherwise, .. } => {
                let mut text = "case".to_owned();
                for (when, then) in branches {
                    let _ = write!(text, " when {} then {}", self.expr(when), self.expr(then));
                }
                if let Some(otherwise) = otherwise {
                    let _ = write!(text, " else {}", self.expr(otherwise));
                }
                text + " end"
            }
            Expr::WithOperand(parts) => {
                format!("({} where operand = {})", self.expr(&parts.1), self.expr(&parts.0))
            }
            Expr::Operand(_) => "operand".to_owned(),
            Expr::Coalesce(parts, _) => format!("coalesce({})", self.list(parts)),
            Expr::Extreme { args, beats, .. } => {
                let greatest = self.operators.get(&beats.oid) == Some(&">");
                let name = if greatest { "greatest" } else { "least" };
                format!("{name}({})", self.list(args))
            }
            Expr::Quantified { input, array, function, all } => {
                let name = self.operators.get(&function.oid).copied().unwrap_or("?");
                let which = if *all { "all" } else { "any" };
                format!("({} {name} {which} {})", self.expr(input), self.expr(array))
            }
            Expr::InList { input, list, .. } => {
                format!("{} in ({})", self.expr(input), self.list(list))
            }
            Expr::Array(parts, _) => format!("array[{}]", self.list(parts)),
            Expr::Row(parts, _) => format!("row({})", self.list(parts)),
            Expr::Subscript(array, places, _) => self.expr(array) + &self.places(places, false),
            Expr::Slice(array, places) => self.expr(array) + &self.places(places, true),
            Expr::Changed { array, places, is_slice, value } => {
                let places = self.places(places, *is_slice);
                format!("({} with {places} = {})", self.expr(array), self.expr(value))
            }
            Expr::Field(row, at, _) => format!("{}.{}", self.expr(row), at + 1),
            Expr::Guarded(input, _) => self.expr(input),
            Expr::Elements(array) => format!("variadic {}", self.expr(array)),
            Expr::Checked { input, ty, .. } => format!("{}:{}", self.expr(input), ty.name()),
            Expr::Subquery { kind, .. } => match kind {
                SubqueryKind::Scalar | SubqueryKind::Shared(_) => "(subquery)".to_owned(),
                SubqueryKind::Exists => "exists(subquery)".to_owned(),
                SubqueryKind::In { input, .. } => format!("{} in (subquery)", self.expr(input)),
                SubqueryKind::Hashed { keys, .. } => {
                    let keys: Vec<_> = keys.iter().map(|key| self.expr(key)).collect();
                    format!("({}) in (hashed subquery)", keys.join(", "))
                }
                SubqueryKind::Any => "any(subquery)".to_owned(),
                SubqueryKind::Array => "array(subquery)".to_owned(),
            },
        }
    }

    /// Subscripts, or bounds of slices.
    fn places(&self, places: &[Expr], is_slice: bool) -> String {
        let each = places.chunks(1 + usize::from(is_slice));
        let one = |parts: &[Expr]| {
            let parts: Vec<String> = parts.iter().map(|part| self.expr(part)).collect();
            format!("[{}]", parts.join(":"))
        };
        each.map(one).collect()
    }

    fn joined(&self, parts: &[Expr], word: &str) -> String {
        let parts: Vec<String> = parts.iter().map(|part| self.expr(part)).collect();
        format!("({})", parts.join(word))
    }
}

/// Columns by their names.
pub(crate) fn names(table: &TableDescriptor, columns: &[ColumnId]) -> String {
    let name = |id: &ColumnId| match table.position(*id) {
        Some(position) => table.columns[position].name.as_str(),
        None => "?",
    };
    columns.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn constant(value: &Datum, ty: SqlType) -> String {
    let text = || value.to_text(ty, &TextFormat::new("UTC", 0));
    match (value, ty) {
        (Datum::Null, _) => "null".to_owned(),
        (Datum::Bool(_) | Datum::Int4(_) | Datum::Numeric(_), _) => text(),
        (Datum::Text(_), SqlType::Text | SqlType::Unknown) => format!("'{}'", text()),
        _ => format!("'{}'::{}", text(), ty.name()),
    }
}
