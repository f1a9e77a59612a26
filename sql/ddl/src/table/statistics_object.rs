//! Keeps statistics objects in step with their table.

use sql_catalog::descriptor::statistics_object::{StatisticsObject, descriptor_name};
use sql_catalog::descriptor::{ColumnId, Descriptor, ObjectDefinition, TableId};
use sql_catalog_store::links;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column_name;
use crate::names::generated_name;

/// Returns the descriptors of a table's statistics objects, each with its definition.
async fn of_table(
    catalog: &mut Catalog<'_>,
    table: &Table,
) -> SqlResult<Vec<(Descriptor, StatisticsObject)>> {
    let mut found = Vec::new();
    for id in links::views(catalog.txn, table.place()).await? {
        if let Some(user) = catalog.descriptor_by_id(id).await?
            && let Some((_, object)) = user.statistics_object()
            && object.table == table.id
        {
            found.push((user.clone(), object.clone()));
        }
    }
    Ok(found)
}

/// Returns the statistics objects that use a column.
pub(crate) async fn on_column(
    catalog: &mut Catalog<'_>,
    table: &Table,
    column: ColumnId,
) -> SqlResult<Vec<Descriptor>> {
    let name = column_name(table, column);
    let uses = |object: &StatisticsObject| {
        object.columns.iter().any(|own| own == name)
            || object.expressions.iter().any(|text| sql_parse::mentions_column(text, name))
    };
    let all = of_table(catalog, table).await?.into_iter();
    Ok(all.filter(|(_, object)| uses(object)).map(|(descriptor, _)| descriptor).collect())
}

/// Renames a column in the table's statistics objects.
pub(super) async fn rename_column(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    from: &str,
    to: &str,
) -> SqlResult<()> {
    for (descriptor, mut object) in of_table(&mut Catalog::of(cx), table).await? {
        for name in object.columns.iter_mut().filter(|name| *name == from) {
            to.clone_into(name);
        }
        for text in &mut object.expressions {
            *text = sql_parse::with_column_renamed(text, from, to)?;
        }
        let old = cx.follow_object_change(descriptor.id).await?;
        let kind = ObjectDefinition::Statistics(object);
        Catalog::of(cx).update(&old, old.with_definition(kind))?;
    }
    Ok(())
}

/// Stores a new statistics object. Without a name, it gets one as in PostgreSQL.
pub(crate) async fn create(
    catalog: &mut Catalog<'_>,
    table: &Table,
    (schema, name): (&str, Option<&str>),
    object: StatisticsObject,
) -> SqlResult<()> {
    crate::virtual_column::check_statistics(table, &object)?;
    let parts = object.columns.iter().map(String::as_str);
    let parts: Vec<_> = parts.chain(object.expressions.iter().map(|_| "expr")).collect();
    let mut stored = name.map(descriptor_name);
    let mut number = 0;
    while stored.is_none() {
        let suffix = if number == 0 { "stat".to_owned() } else { format!("stat{number}") };
        let name = descriptor_name(&generated_name(&table.name, &parts.join("_"), &suffix));
        stored = (!catalog.is_named(schema, &name).await?).then_some(name);
        number += 1;
    }
    let id = TableId(catalog.allocate(1).await?);
    let kind = ObjectDefinition::Statistics(object);
    let descriptor = Descriptor::object(id, schema, &stored.unwrap_or_default(), kind);
    catalog.create(descriptor)
}

/// Copies the statistics objects of `source` to a new table, for LIKE.
pub(super) async fn copy(cx: &mut CatalogEditor<'_>, source: &Table, id: TableId) -> SqlResult<()> {
    let table = cx.follow_change(id).await?;
    for (_, object) in of_table(&mut Catalog::of(cx), source).await? {
        let object = StatisticsObject { table: id, target: -1, ..object };
        create(&mut Catalog::of(cx), &table, (&table.schema, None), object).await?;
    }
    Ok(())
}
