//! Moves the rows that were placed by the order of index keys (FAMILY-3).

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::family::{Bound, Family};
use sql_catalog::partition::condition;
use sql_statement::context::editor::{CatalogEditor, QueryEditor};
use sql_statement::context::roles::exemption::Exemption;
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::Table;

fn refusal(text: &str) -> SqlError {
    SqlError::new(SqlState::new("42P17"), text)
}

/// Gives a locked table's bounds the order of their operators, and moves the rows that they no longer
/// admit. The table's contents stay the same, so no trigger fires and no foreign key acts.
pub(super) async fn place_rows(cx: &mut QueryEditor<'_>, old: &Table) -> SqlResult<()> {
    let Some(family) = in_operator_order(&old.family)? else { return Ok(()) };
    let mut tables = vec![Table::new(TableDescriptor { family, ..TableDescriptor::clone(old) })];
    for id in Catalog::of(cx).tables_below(old.id).await? {
        tables.push(cx.follow_change(id).await?);
    }
    for table in &tables {
        let (triggers, foreign_keys, references) = Default::default();
        put(
            cx,
            TableDescriptor { triggers, foreign_keys, references, ..TableDescriptor::clone(table) },
        )
        .await?;
    }
    let restriction = cx.restrict(old.rights.own.owner).await?;
    let moved = Box::pin(move_rows(&mut cx.as_role(Some(restriction.role())), &tables)).await?;
    cx.end_restriction(restriction)?;
    for table in &tables {
        put(cx, TableDescriptor::clone(table)).await?;
    }
    for table in tables[1..].iter().filter(|_| moved > 0) {
        if has_own_foreign_key(&mut Catalog::of(cx), table).await? {
            return Err(refusal("a foreign key holds for only one of its partitions"));
        }
    }
    Ok(())
}

async fn put(cx: &mut CatalogEditor<'_>, table: TableDescriptor) -> SqlResult<()> {
    let old = cx.follow_change(table.id).await?;
    cx.open.catalog.update(&mut cx.open.txn, &old, table)
}

/// Returns `None` if the bounds have that order already. Fails if they are invalid in it (FAMILY-2).
fn in_operator_order(old: &Family) -> SqlResult<Option<Family>> {
    let mut new = old.clone();
    let Some(by) = new.partitioning.as_mut().filter(|by| by.has_key_order) else { return Ok(None) };
    by.has_key_order = false;
    if old.leaving().is_some() {
        return Err(SqlError::new(SqlState::OBJECT_IN_USE, "a partition is being detached"));
    }
    let bounds = Vec::from_iter(old.children.iter().filter_map(|child| child.bound.as_ref()));
    for (at, bound) in bounds.iter().enumerate() {
        if matches!(bound, Bound::Range(from, to) if by.compare_edges(from, to).is_ge()) {
            return Err(refusal("the range of a partition would be empty"));
        }
        if bounds[..at].iter().any(|other| by.overlap(other, bound)) {
            return Err(refusal("its partitions would overlap"));
        }
    }
    new.children.sort_by(|a, b| match (&a.bound, &b.bound) {
        (Some(a), Some(b)) => by.order(a, b),
        _ => std::cmp::Ordering::Equal,
    });
    Ok(Some(new))
}

/// `tables` begins with the partitioned table. Returns the number of moved rows.
async fn move_rows(cx: &mut QueryEditor<'_>, tables: &[Table]) -> SqlResult<u64> {
    let parent = &tables[0];
    let mut moved = 0;
    let written = parent.columns.iter().filter(|it| !it.hidden && it.generated.is_none());
    let names = Vec::from_iter(written.map(|column| quote(&column.name))).join(", ");
    for table in &tables[1..] {
        let bound = parent.family.bound_of(table.id);
        let Some(admitted) = bound.and_then(|bound| condition(parent, bound)) else { continue };
        let text = format!(
            "WITH moved AS (DELETE FROM {} WHERE ({admitted}) IS NOT TRUE RETURNING {names}) \
             INSERT INTO {} ({names}) OVERRIDING SYSTEM VALUE SELECT {names} FROM moved",
            quoted(table),
            quoted(parent)
        );
        let plan = cx.bind_text(&text).await?;
        moved += Box::pin(cx.write_rows(&plan, Exemption::NamedTables)).await?;
    }
    Ok(moved)
}

/// Returns whether a foreign key leads from or to a partition, and not its whole table.
async fn has_own_foreign_key(catalog: &mut Catalog<'_>, partition: &Table) -> SqlResult<bool> {
    for reference in &partition.references {
        let referring = catalog.table_by_id(reference.table).await?;
        let mut keys = referring.iter().flat_map(|table| &table.foreign_keys);
        if keys.any(|key| key.target == partition.id && key.parent.is_none()) {
            return Ok(true);
        }
    }
    Ok(partition.foreign_keys.iter().any(|key| key.parent.is_none()))
}
