//! REINDEX, which computes indexes again from the table's rows.
//!
//! Rebuilding blocks the table. The statement therefore first compares each index with its table,
//! which blocks no query, and rebuilds only if one differs.

use bytes::Bytes;
use sql_catalog::descriptor::{Descriptor, IndexDescriptor, TableDescriptor, TableId};
use sql_exec::bulk;
use sql_parse::{Reindex, ReindexTarget};
use sql_plan::Expr;
use sql_rows::large::Loader;
use sql_rows::pages::Pages;
use sql_rows::{OrSql, Spans, row};
use sql_statement::context::editor::backfill::TableScan;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Validate, WithPolicy};

use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::checks::Objects;
use crate::errors::{no_schema, not_supported, wrong_type};
use crate::{ingestion, lookup, rights, rows};

/// Index entries that one request compares.
const BATCH_ENTRIES: usize = 1_000;

/// A table, with the OIDs of the indexes to rebuild.
type Selection = (TableId, Vec<u32>);

impl Run<WithRows> for Reindex {
    const NAME: &str = "REINDEX";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        // A comparison misses the rows that others write with a replaced function: after an earlier
        // statement's snapshot, or before this transaction commits the function.
        let may_miss_rows =
            !cx.open.read_only && (cx.open.statements > 0 || cx.open.catalog.is_changing());
        for (id, indexes) in Box::pin(select(cx, &self.target)).await? {
            let Some(table) = Catalog::of(cx).table_by_id(id).await? else { continue };
            let compares_first = !may_miss_rows || computed_indexes(&table).is_empty();
            Box::pin(reindex_as_owner(cx, &table, &indexes, compares_first)).await?;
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

/// Does what remains of CLUSTER and VACUUM FULL here: it rebuilds the indexes whose expressions or
/// predicates now give other results. It skips the tables that the current role may not maintain.
///
/// Returns a warning for each such index that enforces a constraint, and leaves it alone. PostgreSQL
/// rebuilds it without checking the constraint, but an index here cannot hold duplicates.
pub(super) async fn renew_computed_indexes(
    cx: &mut DataEditor<'_>,
    mut tables: Vec<TableId>,
) -> SqlResult<Vec<SqlError>> {
    let mut warnings = Vec::new();
    while let Some(id) = tables.pop() {
        let Some(table) = Catalog::of(cx).table_by_id(id).await? else { continue };
        if rights::check_may_maintain(&cx.current_role, &table).is_err() {
            continue;
        }
        if table.is_partitioned() {
            tables.extend(table.family.children.iter().map(|child| child.table));
        }
        let mut plain = Vec::new();
        for index in secondary(&table, &computed_indexes(&table)) {
            if !index.demands_unique() && !index.is_checked_late() {
                plain.push(index.oid);
            } else if Box::pin(is_stale(cx, &table, index.oid)).await? {
                let text = format!("index \"{}\" is out of date and was not rebuilt", index.name);
                let hint = "Run REINDEX, which also checks its constraint.";
                warnings.push(SqlError::new(SqlState::WARNING, text).hint(hint));
            }
        }
        if !plain.is_empty() {
            Box::pin(reindex_as_owner(cx, &table, &plain, true)).await?;
        }
    }
    Ok(warnings)
}

/// Returns whether an index's expressions or predicate now give other results.
async fn is_stale(cx: &mut DataEditor<'_>, table: &Table, index: u32) -> SqlResult<bool> {
    let settings = rights::maintenance_settings(cx, table);
    let cx: &mut DataEditor<'_> = &mut cx.with_settings(&settings);
    let restriction = cx.restrict(table.rights.own.owner).await?;
    let mut as_owner = cx.as_role(Some(restriction.role()));
    // Only a warning rests on these reads, so concurrent writes must not fail the commit.
    let changed =
        Box::pin(changed_values(&mut as_owner.with_policy(Validate::ByLevel), table, &[index]))
            .await;
    let is_stale = changed?.is_some();
    cx.end_restriction(restriction)?;
    Ok(is_stale)
}

/// Returns the OIDs of the indexes that have an expression or a predicate.
pub(crate) fn computed_indexes(table: &Table) -> Vec<u32> {
    let computing = table.columns.iter().filter_map(|column| table.index_computing(column.id));
    let mut oids: Vec<u32> = computing.map(|index| index.oid).collect();
    oids.dedup();
    oids
}

/// Runs the index expressions as the table's owner, so that they leave nothing in the session.
async fn reindex_as_owner(
    cx: &mut DataEditor<'_>,
    table: &Table,
    indexes: &[u32],
    compares_first: bool,
) -> SqlResult<()> {
    let settings = rights::maintenance_settings(cx, table);
    let cx: &mut DataEditor<'_> = &mut cx.with_settings(&settings);
    let restriction = cx.restrict(table.rights.own.owner).await?;
    let mut as_owner = cx.as_role(Some(restriction.role()));
    Box::pin(reindex(&mut as_owner, table, indexes, compares_first)).await?;
    cx.end_restriction(restriction)?;
    Ok(())
}

/// Checks the current role's right to the target, and lists its indexes.
async fn select(cx: &mut CatalogEditor<'_>, target: &ReindexTarget) -> SqlResult<Vec<Selection>> {
    let mut tables = match target {
        ReindexTarget::Index(name) => {
            let (table, index) = match lookup::index_or_primary(cx, name, true).await {
                Err(error) if error.state == SqlState::UNDEFINED_OBJECT => Err(undefined(name)),
                found => found,
            }?;
            rights::check_may_maintain(&cx.current_role, &table)?;
            return Catalog::of(cx)
                .check(|objects| Ok(with_partitions(objects, &table, index.oid)))
                .await;
        }
        ReindexTarget::Table(name) => {
            let table = cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
            rights::check_may_maintain(&cx.current_role, &table)?;
            if !table.is_stored() && !table.is_virtual() {
                let text = format!("\"{}\" is not a table or materialized view", table.name);
                return Err(wrong_type(text));
            }
            let mut tables = vec![table.clone()];
            if table.is_partitioned() {
                for id in Catalog::of(cx).tables_below(table.id).await? {
                    tables.extend(Catalog::of(cx).table_by_id(id).await?);
                }
            }
            tables
        }
        ReindexTarget::Schema(name) => {
            if Catalog::of(cx).schema(name).await?.is_none() {
                return Err(no_schema(name));
            }
            let rights = rights::rights_of_schema(cx, name).await?;
            cx.current_role.check_owner(&rights, &format!("schema {name}"))?;
            let all = Catalog::of(cx).objects_of_schema(name).await?;
            all.into_iter().filter_map(Descriptor::into_relation).collect()
        }
        ReindexTarget::Database(name) | ReindexTarget::System(name) => {
            let current = cx.session.database;
            if name.as_ref().is_some_and(|name| name != current) {
                return Err(not_supported("can only reindex the currently open database"));
            }
            let database = lookup::database_named(cx, current).await?;
            rights::check_owns_database(cx, &database).await?;
            if matches!(target, ReindexTarget::System(_)) {
                return Ok(Vec::new());
            }
            Catalog::of(cx).browse().await?;
            let all = cx.open.catalog.known().filter_map(Descriptor::relation);
            all.filter(|table| !table.is_temporary()).cloned().collect()
        }
    };
    tables.retain(|table| table.is_stored() && !table.indexes.is_empty());
    let all = |table: &Table| (table.id, table.indexes.iter().map(|index| index.oid).collect());
    Ok(tables.iter().map(all).collect())
}

pub(crate) async fn reindex(
    cx: &mut DataEditor<'_>,
    table: &Table,
    indexes: &[u32],
    compares_first: bool,
) -> SqlResult<()> {
    if table.has_outdated_index() {
        return Box::pin(renew_collation_version(cx, table)).await;
    }
    if table.is_partitioned() {
        return Ok(());
    }
    // An index in an earlier form gains the copies of its INCLUDE columns, or its terms.
    let renewed = |old: &IndexDescriptor| {
        let mut new =
            IndexDescriptor { stores_include: super::key::wants_copies(old), ..old.clone() };
        super::key::choose_terms(&cx.open.txn, table, &mut new);
        (new != *old && !cx.open.read_only).then_some(new)
    };
    let outdated: Vec<IndexDescriptor> = secondary(table, indexes).filter_map(renewed).collect();
    if compares_first && outdated.is_empty() {
        // The outcome rests on no read, so concurrent writes must not fail the commit.
        if Box::pin(are_intact(&mut cx.with_policy(Validate::ByLevel), table, indexes)).await? {
            return Ok(());
        }
    }
    cx.check_not_read_only(Reindex::NAME)?;
    cx.check_unused("REINDEX", table).await?;
    let mut old = cx.follow_change(table.id).await?;
    if !outdated.is_empty() {
        let mut new = (*old).clone();
        for index in &mut new.indexes {
            if let Some(form) = outdated.iter().find(|form| form.oid == index.oid) {
                index.stores_include = form.stores_include;
                index.has_terms = form.has_terms;
                index.predicate_buckets = form.predicate_buckets;
            }
        }
        Catalog::of(cx).update(&old, new)?;
        old = cx.follow_change(table.id).await?;
    }
    if let Some(values) = Box::pin(changed_values(cx, &old, indexes)).await? {
        // Rows hold the values of index expressions, so they change too.
        return Box::pin(rewrite(cx, &old, values)).await;
    }
    for oid in indexes {
        let table = cx.follow_change(table.id).await?;
        let Some(index) = secondary(&table, &[*oid]).next() else { continue };
        if !Box::pin(ingestion::try_backfill(cx, &table, index)).await? {
            rows::clear_index(&mut cx.open.txn, &table, index).await?;
            rows::backfill(cx, &table, index).await?;
        }
    }
    Ok(())
}

/// Rewrites a table that has an outdated index (KEY-ORDER-2). That may be its primary index, whose
/// keys all other entries contain.
async fn renew_collation_version(cx: &mut DataEditor<'_>, table: &Table) -> SqlResult<()> {
    cx.check_not_read_only(Reindex::NAME)?;
    cx.check_unused("REINDEX", table).await?;
    let old = cx.follow_change(table.id).await?;
    if old.is_partitioned() {
        return Catalog::of(cx).edit(&old, TableDescriptor::renew_collation_version);
    }
    let changed = Box::pin(changed_values(cx, &old, &computed_indexes(&old))).await?;
    let values = changed.map_or_else(|| rows::values_of_rows(&old, &old), Ok)?;
    Box::pin(rewrite(cx, &old, values)).await
}

/// Writes all rows and all index entries anew.
pub(crate) async fn rewrite(
    cx: &mut DataEditor<'_>,
    old: &Table,
    values: Vec<Expr>,
) -> SqlResult<()> {
    rows::check_no_index_build(old)?;
    let mut new = (**old).clone();
    new.renew_collation_version();
    Box::pin(ingestion::rewrite(cx, old, &mut new, values)).await?;
    // The checks query the table, so they need its new descriptor.
    Catalog::of(cx).update(old, new.clone())?;
    for index in new.indexes.iter().filter(|index| index.is_checked_late()) {
        rows::check_constraint(cx, &new, index).await?;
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
    cx: &mut DataEditor<'_>,
    table: &Table,
    indexes: &[u32],
) -> SqlResult<Option<Vec<Expr>>> {
    let mut values = rows::values_of_rows(table, table)?;
    let mut pairs = Vec::new();
    for (at, column) in table.columns.iter().enumerate() {
        let is_chosen =
            table.index_computing(column.id).is_some_and(|it| indexes.contains(&it.oid));
        if let Some(text) = table.generation(column).filter(|_| is_chosen) {
            let value = rows::generated_value(cx, table, &text, &column.name, column.ty).await?;
            pairs.extend([std::mem::replace(&mut values[at], value.clone()), value]);
        }
    }
    if pairs.is_empty() {
        return Ok(None);
    }
    let mut scan = TableScan::new(table, pairs, &cx.memory());
    while !scan.is_done() {
        let batch = cx.next_rows(&mut scan, sql_exec::MAX_ROWS).await?;
        if batch.iter().any(|row| row.chunks(2).any(|pair| pair[0] != pair[1])) {
            return Ok(Some(values));
        }
    }
    Ok(None)
}

/// Returns whether rebuilding the indexes would change nothing.
async fn are_intact(cx: &mut DataEditor<'_>, table: &Table, indexes: &[u32]) -> SqlResult<bool> {
    if changed_values(cx, table, indexes).await?.is_some() {
        return Ok(false);
    }
    for index in secondary(table, indexes) {
        match has_its_entries(cx, table, index).await {
            Ok(true) => {}
            Err(error) if error.state != SqlState::DATA_CORRUPTED => return Err(error),
            Ok(false) | Err(_) => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns whether an index has exactly the entries that the rows call for.
async fn has_its_entries(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    index: &IndexDescriptor,
) -> SqlResult<bool> {
    let txn = &mut cx.open.txn;
    let interrupt = cx.session.interrupt;
    let mut expected = 0;
    let mut stored = 0;
    let mut pages = Pages::new(Spans::of_rows(table)).loading(Loader::new(table, None));
    while let Some(page) = pages.next(txn).await? {
        let (mut keys, mut values): (Vec<Bytes>, Vec<Option<Bytes>>) = Default::default();
        for (at, (_, value)) in page.iter().enumerate() {
            for entry in bulk::all_entries(table, index, &row::decode_row(table, value)?)? {
                keys.push(entry.key);
                values.push(Some(entry.value));
            }
            if keys.len() >= BATCH_ENTRIES || at + 1 == page.len() {
                if txn.read_many(&keys, Access::Plain).await.or_sql()? != values {
                    return Ok(false);
                }
                expected += keys.len();
                (keys, values) = Default::default();
                interrupt.give_way().await?;
            }
        }
    }
    for id in table.span_ids(index.id) {
        let mut pages = Pages::new(Spans::of_index(table, id));
        while let Some(page) = pages.next(txn).await? {
            stored += page.len();
            interrupt.give_way().await?;
        }
    }
    Ok(stored == expected)
}

/// Lists an index and those that stand for it in the table's partitions.
fn with_partitions(objects: &dyn Objects, table: &Table, index: u32) -> Vec<Selection> {
    let mut found = vec![(table.id, vec![index])];
    // Parents precede their partitions.
    for id in objects.tables_below(table.id) {
        let Some(below) = objects.table(id) else { continue };
        let is_part = |own: &&IndexDescriptor| {
            own.parent.is_some_and(|parent| found.iter().any(|(_, oids)| oids.contains(&parent)))
        };
        let parts: Vec<u32> = below.indexes.iter().filter(is_part).map(|own| own.oid).collect();
        found.extend((!parts.is_empty()).then_some((id, parts)));
    }
    found
}
