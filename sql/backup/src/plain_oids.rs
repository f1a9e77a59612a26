//! Decides whether the `oid` columns of a database copy follow their objects.
//!
//! PostgreSQL's copies keep all OIDs, so a stored one still names its object. Here IDs are unique in
//! the cluster, so the copy replaces the stored values. It does so in all tables or in none, because
//! foreign keys and joins compare them.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::family::{KeySource, Strategy};
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::large_object::{last_number, span};
use sql_parse::mentions_column;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::errors::{listed, notice, warning};
use crate::rewrite::{PlainOids, allocated_id, holds};
use crate::source::Source;
use crate::spans;
use crate::state::RestorePlan;

/// Returns whether something that a copy cannot compute again depends on a column's values.
fn is_pinned(table: &TableDescriptor, column: &ColumnDescriptor) -> bool {
    let chooses_partition = table.family.partitioning.iter().any(|by| {
        by.key.iter().any(|part| match &part.of {
            KeySource::Column(id) => *id == column.id && by.strategy != Strategy::List,
            KeySource::Expression(text) => mentions_column(text, &column.name),
        })
    });
    let is_key = table.primary().is_some_and(|it| it.key.iter().any(|(id, _)| *id == column.id));
    chooses_partition || is_key && table.indexes.iter().any(|index| index.method.is_vector())
}

/// Records the decision in a plan that has its IDs. Returns the message that reports it.
pub(crate) async fn prepare(
    source: &Source<'_>,
    tables: &[(&TableDescriptor, &TableDescriptor)],
    plan: &mut RestorePlan,
) -> SqlResult<Option<SqlError>> {
    if plan.copy.is_none() || !plan.has_version_4 {
        return Ok(None);
    }
    let mut names = Vec::new();
    for (table, _) in tables {
        let mut plain = table.columns.iter().filter(|it| holds(it.ty, &|ty| ty == SqlType::Oid));
        for column in plain.clone().filter(|column| !column.hidden) {
            names.push(format!("{}.{}.{}", table.schema, table.name, column.name));
        }
        if let Some(column) = plain.find(|column| is_pinned(table, column)) {
            let text = "columns of type oid keep the OIDs of the template's objects";
            return Ok(Some(warning(text).detail(format!(
                "A partition key or vector index depends on column \"{}\" of table \"{}\".",
                column.name, table.name
            ))));
        }
    }
    plan.maps_plain_oids = true;
    let new_ids = std::collections::BTreeSet::from_iter(plan.new_ids());
    for database in &plan.databases {
        if database.large_object_roles.is_empty() {
            continue;
        }
        let headers = span(DatabaseId(database.source), LARGE_OBJECT_HEADERS, None);
        let mut scan = source.scan(spans::merged(vec![headers])).await?;
        while let Some(page) = scan.next_page().await? {
            for (key, _) in page.iter() {
                let (_, oid) = last_number(key)?;
                let (id, _) = allocated_id(oid);
                if new_ids.contains(&id) || plan.old_ids.binary_search(&id).is_ok() {
                    plan.kept_oids.push(oid);
                }
            }
        }
    }
    let text = format!("replacing the OIDs of the template's objects in {}", listed(&names));
    let detail = "A value of type oid changes if it equals the OID of an object in the template or the copy, unless it names a large object.";
    Ok((!names.is_empty()).then(|| notice(text).detail(detail)))
}

/// Returns the decision that [`prepare`] has recorded.
pub(crate) fn of(plan: &RestorePlan) -> Option<PlainOids> {
    plan.maps_plain_oids.then(|| PlainOids {
        old_ids: plan.new_ids().into_iter().zip(plan.old_ids.iter().copied()).collect(),
        kept: plan.kept_oids.iter().copied().collect(),
    })
}
