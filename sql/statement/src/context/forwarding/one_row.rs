//! Finds the key of a one-row write among its literals and parameters, without planning it.
//!
//! The first run of `UPDATE t SET v = 'a' WHERE k = 7` has the values `a` and `7`, and its plan has the
//! key 7. The second value of any statement with that shape is then taken for its key.

use std::cell::OnceCell;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Expr, Node, Plan};
use sql_rows::row;
use sql_values::types::{Datum, SqlType, TextFormat};

/// A literal or a parameter as the client has sent it, and whether that is in binary.
pub type SentValue = (Vec<u8>, bool);

/// The row that a statement writes.
#[derive(Clone, Debug)]
pub(super) struct OneRow {
    table: Arc<TableDescriptor>,
    /// The primary key in the first run.
    key: Vec<(SqlType, Datum)>,
    /// An INSERT usually has its key first, and other statements have it last.
    is_insert: bool,
    /// The positions of the key's columns among the values. Empty until they are found.
    positions: Vec<usize>,
}

fn read(ty: SqlType, (bytes, is_binary): &SentValue) -> Option<Datum> {
    match is_binary {
        true => Datum::from_binary(ty, bytes).ok(),
        false => Datum::parse_text(ty, str::from_utf8(bytes).ok()?, &TextFormat::UTC).ok(),
    }
}

/// Returns the key of a scan for one row by its primary key.
fn scanned_key(input: &Node, table: &TableDescriptor) -> Option<Vec<Expr>> {
    let (primary, key) = (table.primary()?, OnceCell::new());
    input.contains(&|node| {
        let Node::Scan(scan) = node else { return false };
        let [span] = &scan.spans[..] else { return false };
        (scan.table.id, scan.index) == (table.id, primary.id)
            && span.is_point(primary.key.len())
            && key.set(span.exprs().into_iter().cloned().collect()).is_ok()
    });
    key.into_inner()
}

impl OneRow {
    /// Returns the row of a plan that uses one index, unless its write needs other keys too.
    pub(super) fn of(plan: &Plan, params: &[Datum]) -> Option<OneRow> {
        let (table, exprs, assigned) = match &plan.root {
            Node::Update(it) if it.leaves.is_none() => {
                (&it.table, scanned_key(&it.input, &it.table)?, Some(&it.assignments))
            }
            Node::Delete(it) if it.leaves.is_none() => {
                (&it.table, scanned_key(&it.input, &it.table)?, None)
            }
            Node::Insert(it) if it.leaves.is_none() => {
                let Node::Values(values) = &*it.input else { return None };
                let [row] = &values.rows[..] else { return None };
                let column = |(id, _): &(ColumnId, bool)| row.get(it.table.position(*id)?).cloned();
                (
                    &it.table,
                    it.table.primary()?.key.iter().map(column).collect::<Option<_>>()?,
                    None,
                )
            }
            _ => return None,
        };
        let is_insert = matches!(plan.root, Node::Insert(_));
        let changes = |id: &ColumnId| {
            assigned.is_none_or(|all| all.iter().any(|it| Some(it.0) == table.position(*id)))
        };
        // The primary key of an UPDATE counts too, because the row would move.
        let mut indexes = table.indexes.iter().filter(|it| assigned.is_some() || !it.primary);
        let needs_more = indexes.any(|index| index.key.iter().any(|(id, _)| changes(id)))
            || table.foreign_keys.iter().any(|key| key.columns.iter().any(changes))
            || !is_insert && table.references.iter().any(|key| key.columns.iter().any(changes));
        let value = |expr: &Expr| {
            let value = match expr {
                Expr::Const(value, _) => value,
                Expr::Param(at, _) => params.get(*at)?,
                _ => return None,
            };
            // The input of other types may depend on the session, or on the catalog.
            let is_plain = SqlType::from_oid(expr.ty().oid()).is_some()
                && matches!(
                    value,
                    Datum::Int2(_)
                        | Datum::Int4(_)
                        | Datum::Int8(_)
                        | Datum::Text(_)
                        | Datum::Uuid(_)
                );
            is_plain.then(|| (expr.ty(), value.clone()))
        };
        let key = exprs.iter().map(value).collect::<Option<_>>().filter(|_| !needs_more)?;
        Some(OneRow { table: table.clone(), key, is_insert, positions: Vec::new() })
    }

    /// Finds the key among the values of the first run.
    pub(super) fn found_in(mut self, values: &[SentValue]) -> Option<OneRow> {
        let mut positions = Vec::new();
        let mut columns: Vec<_> = self.key.iter().collect();
        if !self.is_insert {
            columns.reverse();
        }
        for (ty, value) in columns {
            let mut equal = (0..values.len()).filter(|at| {
                !positions.contains(at) && read(*ty, &values[*at]).as_ref() == Some(value)
            });
            let at = if self.is_insert { equal.next() } else { equal.next_back() };
            positions.push(at?);
        }
        if !self.is_insert {
            positions.reverse();
        }
        self.positions = positions;
        Some(self)
    }

    /// Returns the stored key of the first run's row.
    pub(super) fn first_key(&self) -> Option<Bytes> {
        let key: Vec<_> = self.key.iter().map(|(_, value)| value.clone()).collect();
        row::point_key(&self.table, self.table.primary()?, &key).ok()
    }

    /// Returns the stored key of the row that a statement with these values writes.
    pub(super) fn key(&self, values: &[SentValue]) -> Option<Bytes> {
        let columns = self.key.iter().zip(&self.positions);
        let key: Option<Vec<_>> =
            columns.map(|((ty, _), at)| read(*ty, values.get(*at)?)).collect();
        let key = key.filter(|key| key.len() == self.key.len())?;
        row::point_key(&self.table, self.table.primary()?, &key).ok()
    }
}
