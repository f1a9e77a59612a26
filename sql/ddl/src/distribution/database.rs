//! ALTER DATABASE ... DISTRIBUTE, and its EXPLAIN.

use std::collections::BTreeMap;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::{
    self, AUTOMATIC_REFERENCE, DEFAULT_SHARDS, Distribution, Ids, Kind, MAX_SHARDS, is_tenant_type,
};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, RelationKind, TableId};
use sql_catalog_store::shards;
use sql_catalog_store::store::descriptors_of;
use sql_exec::sink::Notice;
use sql_parse::{Distribute, DistributeBy};
use sql_rows::{row, strays};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use txn::db::{TxnHandle, TxnOptions};

use super::layout::{keeps_rows, relaid};
use super::table::{of_database, start_job};
use super::{isolation, references};
use crate::catalog::Catalog;
use crate::change::{self, Done, Run, Table};
use crate::columns::column_name;
use crate::errors::{invalid_value, notice};
use crate::{lookup, rights};

impl Run for Distribute {
    const NAME: &str = "ALTER DATABASE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let (mut wanted, tables) = resolve(cx, self).await?;
        let mut notices = Vec::new();
        if let Some((wanted, by)) = wanted.as_mut().zip(self.by.as_ref()) {
            notices = isolation::restore(cx, wanted, &by.isolated).await?;
            notices.extend(advice(wanted, self, &tables));
        }
        check_owns_moving(cx, wanted.as_ref(), &tables)?;
        let name = quoted_identifier(&self.name);
        let description = match &wanted {
            Some(wanted) => {
                format!("ALTER DATABASE {name} DISTRIBUTE BY {}", quoted_identifier(&wanted.column))
            }
            None => format!("ALTER DATABASE {name} DISTRIBUTE NONE"),
        };
        write(cx, wanted).await?;
        start_job(cx, description).await?;
        Ok((Self::NAME.into(), notices))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some("ALTER DATABASE ... DISTRIBUTE")
    }
}

/// Returns a database's distribution, and its tables that can have rows.
pub(super) async fn read(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<(Option<Distribution>, Vec<Table>)> {
    let all = descriptors_of(txn, database).await?;
    let tables = all.iter().filter_map(Descriptor::relation).filter(|table| {
        table.kind == RelationKind::Table && !table.is_temporary() && !table.is_partitioned()
    });
    let tables = tables.cloned().collect();
    let found = all.iter().find_map(Descriptor::distribution).cloned();
    Ok((shards::with_zones(txn, database, found).await?, tables))
}

/// Returns the tables whose rows do not lie where they should, in the order of their conversion.
#[txn::boxed]
pub async fn misplaced_tables(txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<Vec<Table>> {
    let (distribution, tables) = read(txn, database).await?;
    moving(distribution.as_ref(), &tables)
}

/// Returns the actions of ALTER TABLE that end a conversion. They make or undo the automatic choice of
/// reference tables, and let scans follow the foreign keys again whose checks were skipped (STRAYS-5).
#[txn::boxed]
pub async fn final_changes(
    engine: &SqlEngine,
    database: DatabaseId,
) -> SqlResult<Vec<(Table, &'static str)>> {
    let mut txn = Box::new(engine.db.begin(TxnOptions::default()));
    let (distribution, tables) = read(&mut txn, database).await?;
    let mut changes = Vec::new();
    for table in &tables {
        if strays::is_table_marked(&mut txn, table).await? {
            changes.push((table.clone(), "REDISTRIBUTE"));
        }
    }
    let distribution = distribution.map(|it| following(it, &tables));
    changes.extend(references::changes(engine, distribution, tables).await?);
    Ok(changes)
}

/// Lets a distribution classify the tables by their foreign keys too.
fn following(mut distribution: Distribution, tables: &[Table]) -> Distribution {
    distribution.follow_keys(tables.iter().map(|table| &**table));
    distribution
}

fn moving(distribution: Option<&Distribution>, tables: &[Table]) -> SqlResult<Vec<Table>> {
    let distribution = distribution.map(|it| following(it.clone(), tables));
    let mut moving = Vec::new();
    for table in tables {
        moving.extend(relaid(table, distribution.as_ref(), 0)?.map(|_| table.clone()));
    }
    // A row finds its place through its parent's.
    moving.sort_by_key(|table| distribution.as_ref().map(|it| it.depth(table.id)));
    Ok(moving)
}

/// Fails with 42501 unless the current role owns each table that the job will alter in its name.
pub(crate) fn check_owns_moving(
    cx: &CatalogEditor<'_>,
    wanted: Option<&Distribution>,
    tables: &[Table],
) -> SqlResult<()> {
    moving(wanted, tables)?.iter().try_for_each(|table| cx.current_role.check_owns(table))
}

/// Stores the current database's distribution.
pub(crate) async fn write(
    cx: &mut CatalogEditor<'_>,
    wanted: Option<Distribution>,
) -> SqlResult<()> {
    let found = Catalog::of(cx).descriptor(NO_SCHEMA, distribution::NAME).await?;
    let old = match found {
        Some(found) => Some(cx.follow_object_change(found.id).await?),
        None => None,
    };
    if shards::write(&mut cx.open.txn, cx.session.engine.database, wanted.as_ref()).await? {
        cx.current_role.check_superuser("remove the zone configuration of a tenant")?;
    }
    match (old, wanted.map(ObjectDefinition::Distribution)) {
        (Some(old), Some(new)) => Catalog::of(cx).update(&old, old.with_definition(new)),
        (Some(old), None) => Catalog::of(cx).drop_object(&old),
        (None, None) => Ok(()),
        (None, Some(new)) => {
            let id = TableId(Catalog::of(cx).allocate(1).await?);
            // It must keep no role from being dropped.
            cx.open.catalog.set_creator(BOOTSTRAP_ROLE, None);
            Catalog::of(cx).create(Descriptor::object(id, NO_SCHEMA, distribution::NAME, new))?;
            change::enter(cx).await
        }
    }
}

/// Checks a statement. Returns the distribution that it asks for, and the database's tables.
async fn resolve(
    cx: &mut CatalogEditor<'_>,
    change: &Distribute,
) -> SqlResult<(Option<Distribution>, Vec<Table>)> {
    let database = lookup::database_named(cx, &change.name).await?;
    rights::check_owns_database(cx, &database).await?;
    if database.id != cx.session.engine.database {
        let hint = format!("Connect to database \"{}\" first.", change.name);
        return Err(SqlError::unsupported("distributing another database").hint(hint));
    }
    // The job finds the tables again, so these reads need not hold until the commit.
    let mut beside = Box::new(cx.session.engine.db.begin(TxnOptions::default()));
    let (_, tables) = read(&mut beside, database.id).await?;
    let Some(by) = &change.by else { return Ok((None, tables)) };
    let old = of_database(&mut Catalog::of(cx)).await?;
    if let Some(old) = old.as_ref().filter(|old| old.column != by.column) {
        let text = format!("the database is distributed by \"{}\"", old.column);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .hint("Use DISTRIBUTE NONE first."));
    }
    let zoned = shards::zoned_tables(&mut beside, database.id).await?;
    let mut wanted = old.unwrap_or_else(|| Distribution {
        zoned,
        column: by.column.clone(),
        tenants: None,
        shards: DEFAULT_SHARDS,
        ids: Ids::Ordered,
        isolated: Vec::new(),
        zones: BTreeMap::new(),
        followers: BTreeMap::new(),
    });
    for (name, value) in &by.options {
        set_option(&mut wanted, name, value)?;
    }
    wanted.tenants = match named_tenants(cx, by, &tables).await? {
        Some(named) => Some(named),
        None => wanted.tenants.or_else(|| referenced_tenants(&by.column, &tables)),
    };
    Ok((Some(wanted), tables))
}

fn set_option(wanted: &mut Distribution, name: &str, value: &str) -> SqlResult<()> {
    let invalid = || invalid_value(format!("invalid value for parameter \"{name}\": {value}"));
    match (name, value) {
        ("shards", _) => {
            let count = value.parse().ok().filter(|count| (1..=MAX_SHARDS).contains(count));
            let detail = format!("Valid values are between \"1\" and \"{MAX_SHARDS}\".");
            let count = count.ok_or_else(|| invalid().detail(detail))?;
            if count != wanted.shards && !wanted.isolated.is_empty() {
                let text = "cannot change the number of shards while a tenant is isolated";
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                    .hint("Use ALTER TENANT ... REJOIN first."));
            }
            wanted.shards = count;
        }
        ("ids", "ordered") => wanted.ids = Ids::Ordered,
        ("ids", "per_tenant") => wanted.ids = Ids::PerTenant,
        ("ids", _) => return Err(invalid().detail("Valid values are ordered and per_tenant.")),
        _ => {
            return Err(invalid_value(format!("unrecognized parameter \"{name}\""))
                .hint("There are shards and ids."));
        }
    }
    Ok(())
}

fn has_column(table: &Table, name: &str) -> bool {
    table.columns.iter().any(|column| column.name == name && !column.hidden)
}

/// Returns the table that REFERENCES names. It may be missing only until the tenants have any table.
async fn named_tenants(
    cx: &mut CatalogEditor<'_>,
    by: &DistributeBy,
    tables: &[Table],
) -> SqlResult<Option<(String, String)>> {
    let Some(name) = &by.references else { return Ok(None) };
    let is_early = !tables.iter().any(|table| has_column(table, &by.column));
    if is_early && cx.find_table(name).await?.is_none() {
        let schema = name.schema.clone().unwrap_or_else(|| "public".to_owned());
        return Ok(Some((schema, name.name.clone())));
    }
    let table = cx.stored_table(name).await?;
    let key = table.primary_key().filter(|index| index.key.len() == 1);
    let at = key.and_then(|index| table.position(index.key[0].0));
    if !at.is_some_and(|at| is_tenant_type(table.columns[at].ty)) {
        let text = format!("the primary key of table \"{}\" cannot be the tenant", table.name);
        return Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, text)
            .detail("It must be one integer, text or UUID column."));
    }
    Ok(Some((table.schema.clone(), table.name.clone())))
}

/// Returns the table whose primary key most of the tenant columns refer to.
fn referenced_tenants(column: &str, tables: &[Table]) -> Option<(String, String)> {
    let mut counts = BTreeMap::<(TableId, u32), usize>::new();
    for table in tables {
        let is_tenant = |ids: &[_]| matches!(ids, [id] if column_name(table, *id) == column);
        for key in table.foreign_keys.iter().filter(|key| is_tenant(&key.columns)) {
            *counts.entry((key.target, key.target_index)).or_default() += 1;
        }
    }
    let ((target, index), _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    let table = tables.iter().find(|table| table.id == target)?;
    (table.primary_key()?.oid == index).then(|| (table.schema.clone(), table.name.clone()))
}

/// Returns a notice about a statement that may not do what its author expects.
fn advice(wanted: &Distribution, change: &Distribute, tables: &[Table]) -> Option<Notice> {
    let names_ids = change.by.iter().flat_map(|by| &by.options).any(|(name, _)| name == "ids");
    if !tables.iter().any(|table| has_column(table, &wanted.column)) {
        Some(notice(format!("no table has a column \"{}\" yet", wanted.column)))
    } else if wanted.ids == Ids::Ordered && !names_ids {
        let hint = "WITH (ids = per_tenant) avoids that. IDs then rise only within a tenant.";
        Some(
            notice("most inserts with a generated ID will commit in two ranges".to_owned())
                .hint(hint),
        )
    } else {
        None
    }
}

/// Returns the lines that say what a statement would do with each table.
#[txn::boxed]
pub async fn explain(cx: &mut CatalogEditor<'_>, change: &Distribute) -> SqlResult<Vec<String>> {
    change::enter(cx).await?;
    let (wanted, mut tables) = resolve(cx, change).await?;
    let wanted = wanted.map(|it| following(it, &tables));
    tables.sort_by(|a, b| (&a.schema, &a.name).cmp(&(&b.schema, &b.name)));
    let mut lines = vec![match &wanted {
        Some(it) => {
            format!("Distribute by {} in {} shards", quoted_identifier(&it.column), it.shards)
        }
        None => "Gather all tables".to_owned(),
    }];
    let references = match &wanted {
        Some(wanted) => references::candidates(cx.session.engine, wanted, &tables).await?,
        None => Vec::new(),
    };
    for table in &tables {
        let (kind, reason) = match &wanted {
            Some(_) if references.iter().any(|it| it.id == table.id) => AUTOMATIC_REFERENCE,
            Some(wanted) => wanted.classify(table),
            None => (Kind::Shared, "DISTRIBUTE NONE"),
        };
        let new = relaid(table, wanted.as_ref(), 0)?.map(|(new, _)| new);
        let moves = new.as_ref().is_some_and(|new| !keeps_rows(table, new));
        let work = if moves { "; its rows move" } else { "" };
        let name = [&table.schema, &table.name].map(|it| quoted_identifier(it)).join(".");
        let source = match kind {
            Kind::Through(id, _) => format!(" {}", quoted_identifier(column_name(table, id))),
            _ => String::new(),
        };
        lines.push(format!("  {name}: {}{source} ({reason}){work}", kind.name()));
        let table = new.as_ref().unwrap_or(table);
        for index in table.indexes.iter().filter(|_| table.shards().is_some()) {
            let name = quoted_identifier(&index.name);
            if row::is_global(table, index) {
                lines.push(format!("    Global key {name}: its entries lie by their own values"));
            } else if !index.is_ordered() {
                lines.push(format!("    Index {name}: its entries lie outside the shards"));
            }
        }
    }
    Ok(lines)
}
