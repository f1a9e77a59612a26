//! REINDEX, which computes indexes again from the table's rows.
//!
//! Rebuilding blocks the table. CONCURRENTLY, SCHEMA and DATABASE therefore first compare each
//! index with its table, which blocks no query, and rebuild only those that differ.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableId};
use sql_exec::bulk::{self, Pages};
use sql_exec::{Execution, OrSql, row};
use sql_parse::{Reindex, ReindexTarget};
use sql_plan::Expr;
use sql_statement::context::restricted::Restriction;
use sql_statement::context::schema_change::check_unused;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{Done, Run, SchemaChanger, Table};
use crate::errors::no_schema;
use crate::{ingestion, rows};

/// Index entries that one request compares.
const BATCH_ENTRIES: usize = 1_000;

/// A table, with the OIDs of the indexes to rebuild.
type Selection = (TableId, Vec<u32>);

impl Run for Reindex {
    const NAME: &str = "REINDEX";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let compares_first = self.runs_alone().is_some() || changer.cx.open.read_only;
        for (id, indexes) in Box::pin(select(changer, &self.target)).await? {
            let Some(table) = relation(changer, id).await? else { continue };
            // Index expressions run as the table's owner, and leave nothing in the session.
            let restriction = Restriction::begin(&mut changer.cx, table.rights.own.owner).await?;
            let mut as_owner = changer.as_role(Some(restriction.role()));
            Box::pin(reindex(&mut as_owner, &table, &indexes, compares_first)).await?;
            restriction.finish(&mut changer.cx)?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        match self.target {
            _ if self.concurrently => Some("REINDEX CONCURRENTLY"),
            ReindexTarget::Index(_) | ReindexTarget::Table(_) => None,
            ReindexTarget::Schema(_) => Some("REINDEX SCHEMA"),
            ReindexTarget::Database(_) => Some("REINDEX DATABASE"),
            ReindexTarget::System(_) => Some("REINDEX SYSTEM"),
        }
    }
}

async fn relation(changer: &mut SchemaChanger<'_>, id: TableId) -> SqlResult<Option<Table>> {
    changer.cx.open.catalog.table_by_id(&mut changer.cx.open.txn, id).await
}

/// Checks the current role's right to the target, and lists its indexes.
async fn select(
    changer: &mut SchemaChanger<'_>,
    target: &ReindexTarget,
) -> SqlResult<Vec<Selection>> {
    let mut tables = match target {
        ReindexTarget::Index(name) => {
            let (table, index) = match changer.index_or_primary(name, true).await {
                Err(error) if error.state == SqlState::UNDEFINED_OBJECT => Err(undefined(name)),
                found => found,
            }?;
            changer.cx.check_owns(&table)?;
            return with_partitions(changer, &table, index.oid).await;
        }
        ReindexTarget::Table(name) => {
            let table = changer.cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
            changer.cx.check_owns(&table)?;
            if !table.is_stored() && !table.is_virtual() {
                let text = format!("\"{}\" is not a table or materialized view", table.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            let mut tables = vec![table.clone()];
            if table.is_partitioned() {
                for id in changer.tables_below(table.id).await? {
                    tables.extend(relation(changer, id).await?);
                }
            }
            tables
        }
        ReindexTarget::Schema(name) => {
            let open = &mut *changer.cx.open;
            open.catalog.schema(&mut open.txn, name).await?.ok_or_else(|| no_schema(name))?;
            let rights = changer.rights_of_schema(name).await?;
            changer.cx.check_owner(&rights, &format!("schema {name}"))?;
            changer.tables_of_schema(name).await?
        }
        ReindexTarget::Database(name) | ReindexTarget::System(name) => {
            let current = changer.cx.session.database;
            if name.as_ref().is_some_and(|name| name != current) {
                let text = "can only reindex the currently open database";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            let database = changer.database_named(current).await?;
            changer.check_owns_database(&database).await?;
            if matches!(target, ReindexTarget::System(_)) {
                return Ok(Vec::new());
            }
            let open = &mut *changer.cx.open;
            open.catalog.browse(&mut open.txn).await?;
            open.catalog.known().filter(|table| !table.is_temporary()).cloned().collect()
        }
    };
    tables.retain(|table| table.is_stored() && !table.indexes.is_empty());
    let all = |table: &Table| (table.id, table.indexes.iter().map(|index| index.oid).collect());
    Ok(tables.iter().map(all).collect())
}

/// Lists an index and those that stand for it in the table's partitions.
async fn with_partitions(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
    index: u32,
) -> SqlResult<Vec<Selection>> {
    let mut found = vec![(table.id, vec![index])];
    // Parents precede their partitions.
    for id in changer.tables_below(table.id).await? {
        let Some(below) = relation(changer, id).await? else { continue };
        let is_part = |own: &&IndexDescriptor| {
            own.parent.is_some_and(|parent| found.iter().any(|(_, oids)| oids.contains(&parent)))
        };
        let parts: Vec<u32> = below.indexes.iter().filter(is_part).map(|own| own.oid).collect();
        found.extend((!parts.is_empty()).then_some((id, parts)));
    }
    Ok(found)
}

async fn reindex(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
    indexes: &[u32],
    compares_first: bool,
) -> SqlResult<()> {
    if table.is_partitioned() {
        return Ok(());
    }
    if compares_first {
        // The outcome rests on no read, so concurrent writes must not fail the commit.
        let relied = changer.cx.open.txn.rely(false);
        let is_intact = Box::pin(are_intact(changer, table, indexes)).await;
        changer.cx.open.txn.rely(relied);
        if is_intact? {
            return Ok(());
        }
    }
    changer.cx.check_not_read_only(Reindex::NAME)?;
    check_unused(&mut changer.cx, "REINDEX", table).await?;
    let old = changer.cx.begin_change(table.id).await?;
    if let Some(values) = Box::pin(changed_values(changer, &old, indexes)).await? {
        // Rows hold the values of index expressions, so they change too.
        rows::check_none_is_built(&old)?;
        let mut new = (*old).clone();
        Box::pin(ingestion::rewrite(changer, &old, &mut new, values)).await?;
        for index in new.indexes.iter().filter(|index| index.is_checked_late()) {
            rows::check_constraint(changer, &new, index).await?;
        }
        return changer.put_table(&old, new);
    }
    for oid in indexes {
        let table = changer.cx.follow_change(table.id).await?;
        let Some(index) = secondary(&table, &[*oid]).next() else { continue };
        if !Box::pin(ingestion::try_backfill(changer, &table, index)).await? {
            rows::clear_index(changer, &table, index).await?;
            rows::backfill(changer, &table, index).await?;
        }
    }
    Ok(())
}

/// Returns the chosen indexes, except the one that holds the rows.
fn secondary<'t>(table: &'t Table, oids: &[u32]) -> std::vec::IntoIter<&'t IndexDescriptor> {
    let is_chosen =
        |index: &&IndexDescriptor| oids.contains(&index.oid) && !table.holds_rows(index);
    table.indexes.iter().filter(is_chosen).collect::<Vec<_>>().into_iter()
}

/// Evaluates the indexes' expressions and predicates for all rows. If a result differs from the
/// stored one, returns the expressions of the corrected rows.
async fn changed_values(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
    indexes: &[u32],
) -> SqlResult<Option<Vec<Expr>>> {
    let (mut values, mut pairs) = (rows::values_of_rows(table, table)?, Vec::new());
    for (at, column) in table.columns.iter().enumerate() {
        let is_chosen =
            table.index_computing(column.id).is_some_and(|it| indexes.contains(&it.oid));
        if let Some(text) = table.generation(column).filter(|_| is_chosen) {
            let value =
                rows::generated_value(changer, table, &text, &column.name, column.ty).await?;
            pairs.extend([std::mem::replace(&mut values[at], value.clone()), value]);
        }
    }
    if pairs.is_empty() {
        return Ok(None);
    }
    let plan = rows::plan_of_rewrite(table, pairs);
    let mut execution = Execution::new(&plan, &changer.cx.memory());
    while !execution.is_done() {
        let batch = changer.cx.fetch_rows(&plan, &mut execution, &[], sql_exec::MAX_ROWS).await?;
        if batch.iter().any(|row| row.chunks(2).any(|pair| pair[0] != pair[1])) {
            return Ok(Some(values));
        }
    }
    Ok(None)
}

/// Returns whether rebuilding the indexes would change nothing.
async fn are_intact(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
    indexes: &[u32],
) -> SqlResult<bool> {
    if changed_values(changer, table, indexes).await?.is_some() {
        return Ok(false);
    }
    for index in secondary(table, indexes) {
        match has_its_entries(changer, table, index).await {
            Ok(true) => {}
            Err(error) if error.state != SqlState::DATA_CORRUPTED => return Err(error),
            Ok(false) | Err(_) => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns whether an index has exactly the entries that the rows call for.
async fn has_its_entries(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
    index: &IndexDescriptor,
) -> SqlResult<bool> {
    let (txn, interrupt) = (&mut changer.cx.open.txn, changer.cx.session.interrupt);
    let (mut expected, mut stored) = (0, 0);
    let mut pages = Pages::new(row::index_span(table.place(), table.primary_id()));
    while let Some(page) = pages.next(txn).await? {
        let (mut keys, mut values): (Vec<Bytes>, Vec<Option<Bytes>>) = Default::default();
        for (at, (_, value)) in page.iter().enumerate() {
            for entry in bulk::entries(table, index, &row::decode_row(table, value)?)? {
                keys.push(entry.key);
                values.push(Some(entry.value));
            }
            if keys.len() >= BATCH_ENTRIES || at + 1 == page.len() {
                if txn.get_many(&keys).await.or_sql()? != values {
                    return Ok(false);
                }
                expected += keys.len();
                (keys, values) = Default::default();
                interrupt.give_way().await?;
            }
        }
    }
    let mut pages = Pages::new(row::index_span(table.place(), index.id));
    while let Some(page) = pages.next(txn).await? {
        stored += page.len();
        interrupt.give_way().await?;
    }
    Ok(stored == expected)
}
