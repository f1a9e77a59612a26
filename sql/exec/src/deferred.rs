//! Loads the large values that a query only passes on after its sorts, joins and limits.
//!
//! - PLACEHOLDER-1. A scan yields a *placeholder* for such a value: a datum of the column's type with the
//!   value's place. Nothing but IS NULL looks at it (`column_uses`), and it never leaves the execution.
//! - PLACEHOLDER-2. A placeholder begins with 128 random bits of its execution, so no user can store one.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::Node;
use sql_rows::row::{self, Reference};
use sql_rows::{Row, large};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TypeId};

use crate::batch::{Batch, FULL_BYTES};
use crate::context::{Placeholders, Run};

fn placeholder(ty: SqlType, text: String) -> Option<Datum> {
    Some(match ty {
        SqlType::Text | SqlType::Varchar(_) => Datum::text(text),
        SqlType::Bytea => Datum::Bytea(text.into()),
        SqlType::Json => Datum::json(&text),
        SqlType::Jsonb => Datum::Packed(TypeId::Jsonb, text.as_bytes().into()),
        _ => return None,
    })
}

/// Returns the value that a placeholder stands for. Its locator includes the side span's prefix.
fn reference_in(value: &Datum, marker: &str) -> Option<Reference> {
    let bytes = match value {
        Datum::Text(text) => text.as_bytes(),
        Datum::Bytea(bytes) => &bytes[..],
        Datum::Packed(_, bytes) => &bytes[..],
        _ => return None,
    };
    let (length, key) =
        str::from_utf8(bytes.strip_prefix(marker.as_bytes())?).ok()?.split_once(' ')?;
    let locator = key.chars().map(|byte| byte as u8).collect();
    Some(Reference { column: ColumnId(0), bytes: length.parse().ok()?, locator })
}

impl Run<'_> {
    /// Puts placeholders into a stored row, for those of `columns` that the statement may defer.
    pub(crate) fn defer(
        &mut self,
        table: &TableDescriptor,
        columns: &[ColumnId],
        stored: Bytes,
    ) -> SqlResult<Bytes> {
        let uses = self.shared.column_uses.as_ref().filter(|_| row::is_partial(&stored));
        let Some(uses) = uses else { return Ok(stored) };
        let random = self.ctx.eval.random;
        let pool = &self.shared.pool;
        let state = self.shared.placeholders.get_or_insert_with(|| {
            let marker = format!("{:016x}{:016x}", random(), random());
            Box::new(Placeholders { marker, waiting: None, held: pool.reserve() })
        });
        let side = row::index_prefix(table.place(), table.primary_id().side());
        large::substitute(&stored, &mut |reference| {
            let id = *columns.iter().find(|id| table.layout.stored(**id) == reference.column)?;
            let at = table.position(id).filter(|_| uses.may_defer((table.id, id)))?;
            let mut text = format!("{}{} ", state.marker, reference.bytes);
            text.extend(row::absolute(&side, &reference.locator).into_iter().map(char::from));
            placeholder(table.columns[at].ty, text)
        })
    }

    /// Keeps the first `wanted` rows of a result batch that may have placeholders, or returns it.
    pub(crate) fn keep_deferred(&mut self, batch: Batch, wanted: Option<usize>) -> Option<Batch> {
        let Some(state) = &mut self.shared.placeholders else { return Some(batch) };
        state.waiting = batch.slice(0, batch.len().min(wanted.unwrap_or(usize::MAX)));
        state.held.clear();
        None
    }

    /// Returns the next of the kept rows, with their values. The reads count for `root`.
    pub(crate) async fn load_deferred(&mut self, root: &Node) -> SqlResult<Vec<Row>> {
        let (Some(uses), Some(mut state)) =
            (self.shared.column_uses.clone(), self.shared.placeholders.take())
        else {
            return Ok(Vec::new());
        };
        let Some(batch) = state.waiting.take() else { return Ok(Vec::new()) };
        state.held.clear();
        let mut rows = Vec::new();
        let mut places = Vec::new();
        let most = self.shared.demand.clamp(1, batch.len() as u64) as usize;
        while rows.len() < most && state.held.bytes() < FULL_BYTES {
            let row = batch.row(rows.len())?;
            for slot in &uses.outputs {
                if let Some(reference) = reference_in(&row[*slot], &state.marker) {
                    state.held.grow(reference.bytes)?;
                    places.push((rows.len(), *slot, reference));
                }
            }
            rows.push(row);
        }
        state.waiting = batch.slice(rows.len(), batch.len() - rows.len());
        self.ctx.eval.interrupt.spend_bytes(state.held.bytes())?;
        self.shared.placeholders = Some(state);
        let keys = places.iter().flat_map(|it| it.2.keys(&[])).collect();
        let measurement = self.begin_measuring();
        let chunks = self.fetch_chunks(keys).await;
        self.end_measuring(measurement, root, 0, 0);
        let chunks = chunks?;
        for (at, slot, reference) in places {
            rows[at][slot] = large::value_of(&reference, &chunks)?;
        }
        Ok(rows)
    }
}
