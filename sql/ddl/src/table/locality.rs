//! LOCALITY in CREATE TABLE and ALTER TABLE.
//!
//! A dump sets the storage parameter instead of the clause. It must restore into any database, so
//! a region that the clause would refuse causes only a warning there.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::locality::{PARAMETER, TableLocality};
use sql_catalog::descriptor::ttl::parameter;
use sql_catalog_store::regions;
use sql_exec::sink::Notice;
use sql_parse::LOCALITY_CLAUSE;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::errors::invalid_value;
use crate::regions::not_added;

/// Every node keeps all home regions in memory. No node's region has a longer name.
const MAX_REGION_BYTES: usize = 100;

/// Returns true for the names of the storage parameter and of the clause.
pub(super) fn is_parameter(name: &str) -> bool {
    name == PARAMETER || name == LOCALITY_CLAUSE
}

fn stored(table: &TableDescriptor) -> Option<&str> {
    parameter(&table.options, PARAMETER)
}

fn store(table: &mut TableDescriptor, value: Option<&str>) {
    table.options.retain(|(name, _)| !is_parameter(name));
    table.options.extend(value.map(|value| (PARAMETER.to_owned(), value.to_owned())));
}

/// Gives a new partition its parent's locality, unless it has its own.
pub(super) fn inherit(partition: &mut TableDescriptor, parent: &TableDescriptor) {
    if !partition.options.iter().any(|(name, _)| is_parameter(name)) {
        store(partition, stored(parent));
    }
}

/// Checks the locality that a statement has put into a table's options, or removed from them.
pub(super) async fn apply(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
) -> SqlResult<Option<Notice>> {
    cx.open.catalog.note_new_home(table.id);
    let clause = parameter(&table.options, LOCALITY_CLAUSE);
    let is_clause = clause.is_some();
    let Some(value) = clause.or(stored(table)).map(str::to_owned) else { return Ok(None) };
    if table.is_temporary() {
        return Err(SqlError::unsupported("the locality of a temporary table"));
    }
    let locality = TableLocality::parse(&value)
        .filter(|it| it.region().is_none_or(|region| region.len() <= MAX_REGION_BYTES))
        .ok_or_else(|| {
            invalid_value(format!("invalid locality \"{value}\""))
                .hint("The localities are global, regional, and regional in a region.")
        })?;
    store(table, Some(&value));
    let Some(region) = locality.region() else { return Ok(None) };
    let config = regions::read(&mut cx.open.txn, cx.session.engine.database).await?;
    let problem = match config {
        Some(config) if config.contains(region) => {
            let nodes = regions::localities(&cx.session.engine.db).await?;
            config.obstacle(region, &nodes).map(invalid_value)
        }
        Some(_) => Some(not_added(region).hint("Add it with ALTER DATABASE ... ADD REGION.")),
        None => Some(regions::no_primary()),
    };
    match problem {
        Some(error) if is_clause => Err(error),
        problem => Ok(problem.map(|error| {
            let text = format!("table \"{}\" is not yet placed in region \"{region}\"", table.name);
            SqlError::new(SqlState::WARNING, format!("{text}: {}", error.message))
        })),
    }
}

/// Passes a changed locality on to the partitions that shared the old one.
pub(super) async fn propagate(cx: &mut CatalogEditor<'_>, old: &Table) -> SqlResult<()> {
    let new = cx.open.catalog.known_by_id(old.id).and_then(|it| it.relation()).cloned();
    let Some(new) = new.filter(|new| stored(new) != stored(old)) else { return Ok(()) };
    let mut parents = vec![new.clone()];
    while let Some(parent) = parents.pop() {
        if !parent.is_partitioned() {
            continue;
        }
        for child in &parent.family.children {
            let child = cx.begin_change(child.table).await?;
            if stored(&child) == stored(old) {
                Catalog::of(cx).edit(&child, |child| store(child, stored(&new)))?;
                cx.open.catalog.note_new_home(child.id);
                parents.push(child);
            }
        }
    }
    Ok(())
}
