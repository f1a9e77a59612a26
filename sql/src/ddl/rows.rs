//! Row work done within a schema change's own transaction. A dry run skips it (`transition`).

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnDescriptor, Deferral, IndexDescriptor, TableDescriptor};
use sql_exec::row;
use sql_exec::store;
use sql_exec::{Execution, OrSql, Row};
use sql_plan::{Expr, Node, Plan, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::{Table, about, column_name, quote, quoted, shown_key};
use crate::catalog::level::Level;
use crate::work::Work;

/// Maximum rows indexed without a job.
const FEW: usize = 100;
/// The oid of `uuidv7`.
const ROW_ID: u32 = 15_520;
/// Entries read at a time.
const BATCH: usize = 1_000;

impl Work<'_> {
    async fn clear(&mut self, span: Range<Bytes>) -> SqlResult<()> {
        let mut start = span.start;
        let txn = &mut self.open.txn;
        loop {
            let rows = txn.scan(start, span.end.clone(), BATCH).await.or_sql()?;
            let Some(last) = rows.last() else { return Ok(()) };
            start = store::after(&last.key);
            let is_end = rows.len() < BATCH;
            for row in rows {
                txn.delete(row.key).or_sql()?;
            }
            txn.make_room().await.or_sql()?;
            if is_end {
                return Ok(());
            }
        }
    }

    async fn clear_index(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> SqlResult<()> {
        self.clear(row::index_span(table.place(), index.id)).await
    }

    /// Returns whether the table is large enough to justify a job.
    pub(super) async fn has_many_rows(&mut self, table: &TableDescriptor) -> SqlResult<bool> {
        self.has_more_rows_than(table, FEW).await
    }

    pub(super) async fn has_more_rows_than(
        &mut self,
        table: &TableDescriptor,
        count: usize,
    ) -> SqlResult<bool> {
        let span = row::index_span(table.place(), table.primary_id());
        Ok(self.open.txn.scan(span.start, span.end, count + 1).await.or_sql()?.len() > count)
    }

    /// Deletes every entry of every index.
    pub(super) async fn clear_table(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        if self.open.is_read_committed() && !self.open.alone && !table.is_temporary() {
            // A concurrent write would fail the commit, which this level must avoid.
            let open = &mut *self.open;
            open.catalog
                .begin_change_at(&mut open.txn, self.gates, table.id, Level::Writes)
                .await?;
        }
        self.clear(row::table_span(table.place())).await
    }

    /// Reads a batch of rows and returns the resume key.
    async fn some_rows(
        &mut self,
        table: &TableDescriptor,
        from: Option<Bytes>,
    ) -> SqlResult<(Vec<Row>, Option<Bytes>)> {
        let span = row::index_span(table.place(), table.primary_id());
        let entries =
            self.open.txn.scan(from.unwrap_or(span.start), span.end, BATCH).await.or_sql()?;
        let next = match entries.last() {
            Some(last) if entries.len() == BATCH => Some(store::after(&last.key)),
            _ => None,
        };
        let rows = entries.iter().map(|entry| row::decode_row(table, &entry.value));
        Ok((rows.collect::<SqlResult<_>>()?, next))
    }

    /// Backfills a new index.
    pub(super) async fn backfill(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> SqlResult<()> {
        if self.rehearsal(table.id).is_some() {
            return Ok(());
        }
        let mut from = None;
        loop {
            let (rows, next) = self.some_rows(table, from).await?;
            self.add_entries(table, index, &rows).await?;
            match next {
                Some(next) => from = Some(next),
                None => break,
            }
        }
        match index.deferral {
            Deferral::Never => Ok(()),
            Deferral::Allowed | Deferral::Initially => self.check_unique(table, index).await,
        }
    }

    /// Fails with 23505 on duplicates in an index whose entries do not enforce uniqueness.
    pub(super) async fn check_unique(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> SqlResult<()> {
        if self.rehearsal(table.id).is_some() {
            return Ok(());
        }
        let ids = || index.key.iter().map(|(id, _)| *id);
        let names: Vec<_> = ids().map(|id| quote(column_name(table, id))).collect();
        let is_set: Vec<_> = names.iter().map(|name| format!("{name} is not null")).collect();
        let (names, is_set) = (names.join(", "), is_set.join(" and "));
        let table_name = quoted(table);
        let text = format!(
            "select {names} from only {table_name} where {is_set} group by {names} having count(*) > 1 limit 1"
        );
        match self.query(&text).await?.pop() {
            Some(values) => Err(duplicated_key(table, index, &values)),
            None => Ok(()),
        }
    }

    /// Writes entries to an index being built. An existing unique key is a duplicate from this
    /// build.
    async fn add_entries(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        rows: &[Row],
    ) -> SqlResult<()> {
        let txn = &mut self.open.txn;
        let mut entries = Vec::new();
        let mut exclusive = Vec::new();
        let mut seen = BTreeSet::new();
        for row in rows {
            let entry = store::entry(table, index, row)?;
            if entry.exclusive {
                if !seen.insert(entry.key.clone()) {
                    return Err(duplicated(table, index, row));
                }
                exclusive.push((entry.key.clone(), row));
            }
            entries.push((entry.key, Some(entry.value)));
        }
        let keys: Vec<Bytes> = exclusive.iter().map(|(key, _)| key.clone()).collect();
        let (there, _) = txn.get_many_newest_for_update(&keys).await.or_sql()?;
        if let Some(at) = there.iter().position(Option::is_some) {
            return Err(duplicated(table, index, exclusive[at].1));
        }
        for (key, value) in entries {
            if let Some(value) = value {
                txn.put(key, value).or_sql()?;
            }
        }
        txn.make_room().await.or_sql()?;
        Ok(())
    }

    /// Returns expressions that copy each column from the old row and generate any new hidden key.
    pub(super) fn values_of_rows(
        &self,
        old: &TableDescriptor,
        new: &TableDescriptor,
    ) -> SqlResult<Vec<Expr>> {
        let uuid = sql_functions::registry().function(ROW_ID);
        let uuid = uuid.ok_or_else(|| SqlError::internal("row ID function not found"))?;
        let value = |column: &ColumnDescriptor| match old.position(column.id) {
            Some(at) => Expr::Slot(at, old.columns[at].ty),
            None => Expr::Call { function: uuid, args: Vec::new(), ty: SqlType::Uuid },
        };
        Ok(new.columns.iter().map(value).collect())
    }

    /// Rewrites every row using `values`, expressions over the old columns. Fails on a NOT NULL
    /// violation.
    ///
    /// Old and new rows share a span, and their keys may collide. All old rows are therefore
    /// deleted first, and read from a snapshot that precedes the deletion.
    pub(super) async fn rewrite(
        &mut self,
        old: &Table,
        new: &TableDescriptor,
        values: Vec<Expr>,
    ) -> SqlResult<()> {
        if self.rehearsal(old.id).is_some() {
            return Ok(());
        }
        let begun = self.open.txn.savepoint().or_sql()?;
        self.open.txn.pin();
        let moved = self.move_rows(old, new, values).await;
        self.open.txn.unpin();
        if let Err(error) = moved {
            self.open.txn.rollback_to(begun).or_sql()?;
            return Err(error);
        }
        self.open.txn.release(begun).or_sql()?;
        Ok(())
    }

    async fn move_rows(
        &mut self,
        old: &Table,
        new: &TableDescriptor,
        values: Vec<Expr>,
    ) -> SqlResult<()> {
        for index in &old.indexes {
            self.clear_index(old, index).await?;
        }
        // Buffered writes would hide the old rows.
        self.open.txn.write_through([]).await.or_sql()?;
        let scan = Node::Scan(node::Scan {
            table: old.clone(),
            index: old.primary_id(),
            spans: Vec::new(),
            columns: old.columns.iter().map(|column| column.id).collect(),
            filter: None,
            lock: None,
            limit: None,
            looks: None,
            reverse: false,
        });
        let plan = Plan::of(Node::Project(node::Project { input: Box::new(scan), exprs: values }));
        let mut execution = Execution::new(&plan, &self.memory());
        // A called function resets the statement's snapshot, so restore it for each batch.
        let before = self.open.txn.suspend();
        loop {
            self.open.txn.resume(before);
            let rows = self.fetch_rows(&plan, &mut execution, &[], BATCH).await?;
            if rows.is_empty() {
                return Ok(());
            }
            rows.iter().try_for_each(|row| check_not_null(new, row))?;
            for index in &new.indexes {
                self.add_entries(new, index, &rows).await?;
            }
            self.open.txn.write_through([]).await.or_sql()?;
        }
    }
}

/// Fails with 55006 during an index backfill, which a rewrite of the rows would invalidate.
pub(super) fn check_none_is_built(table: &TableDescriptor) -> SqlResult<()> {
    if table.building.is_empty() {
        return Ok(());
    }
    let text = format!("an index of table \"{}\" is being built", table.name);
    Err(SqlError::new(SqlState::OBJECT_IN_USE, text))
}

/// Fails with 23502 if an existing row violates NOT NULL.
fn check_not_null(table: &TableDescriptor, row: &Row) -> SqlResult<()> {
    for (column, value) in table.columns.iter().zip(row) {
        if column.not_null && value.is_null() {
            return Err(contains_null(table, &column.name));
        }
    }
    Ok(())
}

/// Returns error 23502 for existing NULL values.
pub(super) fn contains_null(table: &TableDescriptor, column: &str) -> SqlError {
    let text = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    SqlError::new(SqlState::NOT_NULL_VIOLATION, text).about(about(table, Some(column), None))
}

/// Returns error 23505 for existing duplicates.
pub(super) fn duplicated(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlError {
    let positions = index.declared().iter().filter_map(|(id, _)| table.position(*id));
    let values: Vec<Datum> = positions.map(|at| row[at].clone()).collect();
    duplicated_key(table, index, &values)
}

fn duplicated_key(table: &TableDescriptor, index: &IndexDescriptor, values: &[Datum]) -> SqlError {
    let text = format!("could not create unique index \"{}\"", index.name);
    let key = shown_key(table, index.declared().iter().map(|(id, _)| *id), values);
    let detail = format!("{key} is duplicated.");
    SqlError::new(SqlState::UNIQUE_VIOLATION, text).detail(detail).about(about(
        table,
        None,
        Some(&index.name),
    ))
}
