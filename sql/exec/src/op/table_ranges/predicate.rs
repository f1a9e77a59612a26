//! Writes an interval of primary keys as SQL that means the same in every session.

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, Form, SqlType, TextFormat, tid};

/// A value of a key column. Values are equal if their keys are, as 1.0 and 1.00 are.
pub(super) struct Value {
    key: Vec<u8>,
    literal: String,
}

impl Value {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Value>() + self.key.len() + self.literal.len()
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

/// A value for each of the [`KeyColumns`], or none for an open end.
pub(super) type Bound = Vec<Value>;

/// The leading columns of a primary key that a predicate can compare with literals.
pub(super) struct KeyColumns<'t> {
    table: &'t TableDescriptor,
    columns: Vec<&'t ColumnDescriptor>,
}

/// False for the types whose literals need a cast, or depend on the search path.
fn is_comparable(column: &ColumnDescriptor) -> bool {
    let ty = column.ty;
    match ty.element().unwrap_or(ty).form() {
        Form::Record => false,
        Form::Enum => ty == ty.underlying(),
        // A row ID is compared through `ctid`, which ascends with it.
        form if column.hidden => form == Form::Uuid,
        _ => !ty.may_show_names(),
    }
}

fn literal(value: &Datum, ty: SqlType) -> String {
    let text = value.to_text(ty, &TextFormat::UTC).replace('\'', "''");
    match text.contains('\\') {
        true => format!("E'{}'", text.replace('\\', "\\\\")),
        false => format!("'{text}'"),
    }
}

impl<'t> KeyColumns<'t> {
    /// Has no columns unless `divides`.
    pub(super) fn of(table: &'t TableDescriptor, divides: bool) -> Self {
        let primary = table.primary().filter(|index| divides && !index.is_outdated());
        let column = |(at, (id, _)): (usize, &(ColumnId, bool))| {
            let column = table.columns.get(table.position(*id)?)?;
            // The predicates compare by the database's collation, which not all keys follow.
            let has_order = !table.locale.affects(column.ty)
                || table.key_type(primary?, at, column.ty) != column.ty;
            (has_order && is_comparable(column)).then_some(column)
        };
        // A tenant that distribution has added to the key may be NULL.
        let key = primary.into_iter().flat_map(|index| index.identity());
        KeyColumns { table, columns: key.enumerate().map_while(column).collect() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Returns the bound at a stored row.
    pub(super) fn bound(&self, stored: &[u8]) -> SqlResult<Bound> {
        let ids: Vec<ColumnId> = self.columns.iter().map(|column| column.id).collect();
        let mut bound = Bound::new();
        for (value, column) in
            row::decode_wanted(self.table, &ids, stored)?.iter().zip(&self.columns)
        {
            let mut key = Vec::new();
            row::encode_key_datum(&mut key, column.ty, value, false)?;
            let literal = match column.hidden {
                true => literal(&tid::of_row(std::slice::from_ref(value), 0), SqlType::Tid),
                false => literal(value, column.ty),
            };
            bound.push(Value { key, literal });
        }
        Ok(bound)
    }

    fn compare(&self, at: usize, operator: &str, bound: &[Value]) -> String {
        let column = self.columns[at];
        let name = if column.hidden { "ctid".to_owned() } else { quoted_identifier(&column.name) };
        format!("{name} {operator} {}", bound[at].literal)
    }

    /// Returns `condition AND lower <= key AND key < upper`, with one alternative for each span of
    /// the index (TABLE-RANGES-3).
    pub(super) fn between(
        &self,
        condition: Option<&str>,
        lower: &[Value],
        upper: &[Value],
    ) -> String {
        let common = lower.iter().zip(upper).take_while(|(a, b)| a == b).count();
        let equal = |bound: &[Value], width: usize| -> Vec<String> {
            (0..width).map(|at| self.compare(at, "=", bound)).collect()
        };
        let above =
            |at: usize| self.compare(at, if at + 1 == lower.len() { ">=" } else { ">" }, lower);
        let mut spans: Vec<Vec<String>> = Vec::new();
        for at in (common + 1..lower.len()).rev() {
            spans.push([equal(lower, at), vec![above(at)]].concat());
        }
        let mut middle = equal(lower, common);
        middle.extend((common < lower.len()).then(|| above(common)));
        middle.extend((common < upper.len()).then(|| self.compare(common, "<", upper)));
        spans.push(middle);
        for at in common + 1..upper.len() {
            spans.push([equal(upper, at), vec![self.compare(at, "<", upper)]].concat());
        }
        let alternatives: Vec<String> = spans.iter().map(|span| span.join(" AND ")).collect();
        let keys = alternatives.join(" OR ");
        match condition {
            None if keys.is_empty() => "true".to_owned(),
            None => format!("({keys})"),
            Some(condition) if keys.is_empty() => format!("({condition})"),
            Some(condition) => format!("({condition} AND ({keys}))"),
        }
    }
}
