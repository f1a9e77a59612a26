//! Recognizes the conditions that restrict one key column.

use sql_catalog::function::{CastMethod, Function};
use sql_plan::{Expr, KeyBound, KeyMatch, KeyValues, Pattern};
use sql_values::types::{Datum, Form, SqlType};

use super::facts::{Comparison, Facts, rank};
use crate::bind::KEY;

/// A column of an index or of a partition key.
#[derive(Clone, Copy)]
pub(super) struct KeyColumn {
    pub(super) slot: usize,
    pub(super) ty: SqlType,
    /// Partition bounds can be searched neither for NULL nor by sort keys of `character`.
    pub(super) is_partition_key: bool,
}

/// A restriction of one column.
pub(super) enum ColumnConstraint {
    Values(KeyValues),
    Bound(KeyBound),
}

type Restriction = Option<(ColumnConstraint, KeyMatch)>;

impl KeyColumn {
    /// Returns the restriction that a condition implies, and whether the two are equivalent.
    pub(super) fn constraint(self, condition: &Expr, facts: &Facts<'_>) -> Restriction {
        let (condition, holds) = match condition {
            Expr::Not(inner) => (&**inner, false),
            condition => (condition, true),
        };
        let exactly = |constraint| Some((constraint, KeyMatch::Exact));
        let truth = |value| Expr::Const(Datum::Bool(value), SqlType::Bool);
        match condition {
            Expr::Slot(..) if self.is(condition) => {
                exactly(ColumnConstraint::Values(KeyValues::One(truth(holds))))
            }
            // IS TRUE and IS FALSE.
            Expr::Coalesce(parts, _)
                if matches!(&parts[..], [column, default]
                if self.is(column) && *default == truth(!holds)) =>
            {
                exactly(ColumnConstraint::Values(KeyValues::One(truth(holds))))
            }
            Expr::IsNull(input) if self.is(input) && !self.is_partition_key => match holds {
                true => exactly(ColumnConstraint::Values(KeyValues::Null)),
                false => exactly(ColumnConstraint::Bound(KeyBound::NotNull)),
            },
            Expr::Call { function, args, .. } => {
                let [left, right] = args.as_slice() else { return None };
                let comparison = match holds {
                    true => facts.comparison(function).or_else(|| byte_order(function)),
                    false => facts.negated_comparison(function),
                };
                match comparison {
                    Some(comparison) => self
                        .comparison(left, comparison, right, facts)
                        .or_else(|| self.comparison(right, comparison.reversed(), left, facts)),
                    None => self.prefix(function, left, right).filter(|_| holds),
                }
            }
            Expr::InList { input, list, .. } if holds => {
                if let [only] = list.as_slice() {
                    return self.comparison(input, Comparison::Equal, only, facts);
                }
                let fit = self.fit(input, Comparison::Equal, list.first()?.ty(), facts)?;
                let values = list.iter().all(is_fixed).then(|| KeyValues::List(list.clone()))?;
                Some((ColumnConstraint::Values(values), fit))
            }
            Expr::Quantified { input, array, function, all: false }
                if holds && !matches!(self.ty.form(), Form::Array | Form::Multirange) =>
            {
                let comparison = facts.comparison(function)?;
                let fit = self.fit(input, comparison, array.ty().element()?, facts)?;
                is_fixed(array).then(|| (compared(comparison, array, KeyValues::Elements), fit))
            }
            _ => None,
        }
    }

    fn comparison(
        self,
        side: &Expr,
        how: Comparison,
        value: &Expr,
        facts: &Facts<'_>,
    ) -> Restriction {
        let fit = self.fit(side, how, value.ty(), facts)?;
        let equal = |value| match fit {
            KeyMatch::Exact => KeyValues::One(value),
            KeyMatch::Lossy => KeyValues::List(vec![value]),
        };
        is_fixed(value).then(|| (compared(how, value, equal), fit))
    }

    /// Recognizes a pattern match. Texts with a common prefix are adjacent only in byte order.
    fn prefix(self, function: &Function, side: &Expr, value: &Expr) -> Restriction {
        let pattern = match function.oid {
            // textlike, namelike, bpcharlike
            850 | 858 | 1631 => Pattern::Like,
            // nameregexeq, textregexeq, bpcharregexeq
            79 | 1254 | 1658 => Pattern::Regex,
            // ascii_textregexeq, whose OID a user's function may have too
            90_048 if matches!(function.body, sql_catalog::function::Body::Scalar(_)) => {
                Pattern::Regex
            }
            // starts_with
            3696 => Pattern::Literal,
            _ => return None,
        };
        let has_none = matches!(value, Expr::Const(Datum::Text(text), _)
            if pattern.prefix(text, self.ty).is_empty());
        (self.is(side) && self.ty.text_order().is_none() && is_fixed(value) && !has_none).then(
            || (ColumnConstraint::Bound(KeyBound::Prefix(value.clone(), pattern)), KeyMatch::Lossy),
        )
    }

    /// Checks that comparing `side` with a value of type `value` compares this column's keys.
    /// Under an ICU collation `side` must be the sort key, except for deterministic equality.
    fn fit(
        self,
        side: &Expr,
        how: Comparison,
        value: SqlType,
        facts: &Facts<'_>,
    ) -> Option<KeyMatch> {
        if how != Comparison::Equal && !self.ty.has_ordered_keys() {
            return None;
        }
        let is_key = match (self.ty.text_order(), side) {
            (Some(order), Expr::Call { function, args, .. }) if function.name == KEY => {
                matches!(args.as_slice(), [text, Expr::Const(Datum::Text(of), _)]
                    if **of == *order.text() && (self.is(text) || self.is_unpadded(text, facts)))
            }
            (Some(order), _) => how == Comparison::Equal && order.is_deterministic && self.is(side),
            (None, _) => self.is(side) || self.is_widened(side, value, facts),
        };
        if is_key { KeyMatch::of(self.ty, value) } else { None }
    }

    /// True for the column itself, also under a cast that keeps its representation.
    fn is(self, expr: &Expr) -> bool {
        match expr {
            Expr::Slot(slot, _) => *slot == self.slot,
            Expr::Cast { input, ty: SqlType::Text, .. } => {
                matches!(input.ty().base(), SqlType::Varchar(_) | SqlType::Citext) && self.is(input)
            }
            Expr::Cast { input, ty: SqlType::Varchar(None), .. } => {
                matches!(input.ty().base(), SqlType::Text | SqlType::Varchar(_)) && self.is(input)
            }
            Expr::Cast { input, ty: SqlType::Oid, .. } => {
                input.ty().form() == Form::Oid && self.is(input)
            }
            Expr::Checked { input, rule: None, ty: SqlType::Collated(_) } => self.is(input),
            _ => false,
        }
    }

    /// True for the cast of a `character` column to `text`, which drops the padding as its keys do.
    fn is_unpadded(self, expr: &Expr, facts: &Facts<'_>) -> bool {
        let Expr::Call { function, args, .. } = expr else { return false };
        let cast = facts.functions.cast(SqlType::Char(None), SqlType::Text);
        self.ty.form() == Form::Padded
            && !self.is_partition_key
            && matches!(args.as_slice(), [input] if self.is(input))
            && cast.is_some_and(|cast| cast.method == CastMethod::Function(function.oid))
    }

    /// True for a cast of the column to the wider type `value`, as IN lists and joins have.
    fn is_widened(self, expr: &Expr, value: SqlType, facts: &Facts<'_>) -> bool {
        let Expr::Call { function, args, ty } = expr else { return false };
        if !matches!(args.as_slice(), [input] if self.is(input)) {
            return false;
        }
        let from = self.ty.base();
        let to = ty.base();
        let is_wider = match (from.form(), to.form()) {
            (Form::Int2, Form::Int4) | (Form::Int2 | Form::Int4, Form::Int8) => {
                rank(value.base()).is_some()
            }
            (Form::Int2 | Form::Int4 | Form::Int8, Form::Numeric)
            | (Form::Int2 | Form::Int4 | Form::Float4, Form::Float8)
            | (Form::Date, Form::Timestamp)
            | (Form::Date | Form::Timestamp, Form::TimestampTz) => to == value.base(),
            _ => false,
        };
        let method = facts.functions.cast(from, to).map(|cast| cast.method);
        is_wider && method == Some(CastMethod::Function(function.oid))
    }
}

fn compared(how: Comparison, value: &Expr, equal: impl Fn(Expr) -> KeyValues) -> ColumnConstraint {
    let value = value.clone();
    ColumnConstraint::Bound(match how {
        Comparison::Equal => return ColumnConstraint::Values(equal(value)),
        Comparison::Less => KeyBound::Upper(value, false),
        Comparison::LessEqual => KeyBound::Upper(value, true),
        Comparison::Greater => KeyBound::Lower(value, false),
        Comparison::GreaterEqual => KeyBound::Lower(value, true),
    })
}

/// Recognizes `~<~`, `~<=~`, `~>=~` and `~>~`, for `text` and for `character`.
fn byte_order(function: &Function) -> Option<Comparison> {
    match function.oid {
        2160 | 2174 => Some(Comparison::Less),
        2161 | 2175 => Some(Comparison::LessEqual),
        2163 | 2177 => Some(Comparison::GreaterEqual),
        2164 | 2178 => Some(Comparison::Greater),
        _ => None,
    }
}

/// True if the expression may be evaluated any number of times.
pub(super) fn is_repeatable(expr: &Expr) -> bool {
    let mut is_repeatable = !expr.is_volatile();
    expr.look(&mut |part, depth| {
        // The test of an outermost subquery covers those inside it.
        if let (Expr::Subquery { plan, .. }, 0) = (part, depth) {
            is_repeatable = is_repeatable && super::with::is_free(plan);
        }
    });
    is_repeatable
}

/// True if the expression has the same value for all rows of the scan.
pub(super) fn is_fixed(expr: &Expr) -> bool {
    expr.slots().is_empty() && is_repeatable(expr)
}
