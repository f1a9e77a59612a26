//! CREATE, ALTER and DROP STATISTICS.

use sql_catalog::descriptor::statistics_object::{KINDS, StatisticsObject, descriptor_name};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition};
use sql_parse::{AlterStatistics, AlterStatisticsAction, CreateStatistics, DropStatistics, Name};
use sql_planner::bind::Usage;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::checks::names::Resolver;
use crate::errors::{
    duplicate_object, invalid_value, not_supported_for, notice, skipping, undefined_object,
};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::table::statistics_object;
use crate::{definition, lookup, names, relocate};

const MAX_PARTS: usize = 8;
const MAX_TARGET: i32 = 10_000;

/// Looks a statistics object up. Fails with 42704 if it is missing.
pub(super) fn find(resolver: &Resolver<'_>, name: &Name) -> SqlResult<Descriptor> {
    name.within(resolver.database)?;
    for schema in resolver.schemas_for(name)? {
        let found = resolver.descriptor(&schema, &descriptor_name(&name.name))?;
        if let Some(found) = found {
            return Ok(found);
        }
    }
    let schema = name.schema.as_ref().map(|schema| format!("{schema}.")).unwrap_or_default();
    Err(undefined_object(format!("statistics object \"{schema}{}\" does not exist", name.name)))
}

/// Like [`find`]. With `if_exists`, a missing object gives only a notice.
async fn find_or_skip(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    if_exists: bool,
    notices: &mut Vec<SqlError>,
) -> SqlResult<Option<Descriptor>> {
    match lookup::resolve(cx, |it| find(it, name)).await {
        Err(error) if if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
            notices.push(skipping(&error));
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Validates and binds a new definition.
async fn define(
    cx: &mut CatalogEditor<'_>,
    create: &CreateStatistics,
    table: &Table,
) -> SqlResult<StatisticsObject> {
    let refuse = |state, text: &str| Err(SqlError::new(state, text));
    let count = create.columns.len() + create.expressions.len();
    if count > MAX_PARTS {
        let text = format!("cannot have more than {MAX_PARTS} columns in statistics");
        return refuse(SqlState::TOO_MANY_COLUMNS, &text);
    }
    let visible = table.columns.iter().filter(|column| !column.hidden);
    let mut columns: Vec<String> = visible.map(|column| column.name.clone()).collect();
    if let Some(name) = create.columns.iter().find(|name| !columns.contains(name)) {
        return refuse(SqlState::UNDEFINED_COLUMN, &format!("column \"{name}\" does not exist"));
    }
    columns.retain(|name| create.columns.contains(name));
    if let Some(column) =
        table.columns.iter().find(|it| columns.contains(&it.name) && !it.ty.is_ordered())
    {
        let name = &column.name;
        let ty = column.ty.name();
        let text = format!(
            "column \"{name}\" cannot be used in statistics because its type {ty} has no default btree operator class"
        );
        return refuse(SqlState::FEATURE_NOT_SUPPORTED, &text);
    }
    let mut expressions = Vec::new();
    for text in &create.expressions {
        let bound = definition::expression(cx, text, Usage::Index(table)).await?;
        if expressions.contains(&bound) {
            return refuse(
                SqlState::DUPLICATE_COLUMN,
                "duplicate expression in statistics definition",
            );
        }
        expressions.push(bound);
    }
    if count == 1 && !expressions.is_empty() && !create.kinds.is_empty() {
        let text = "when building statistics on a single expression, statistics kinds may not be specified";
        return refuse(SqlState::FEATURE_NOT_SUPPORTED, text);
    }
    if let Some(kind) = create.kinds.iter().find(|kind| KINDS.iter().all(|it| it.0 != *kind)) {
        return refuse(SqlState::SYNTAX_ERROR, &format!("unrecognized statistics kind \"{kind}\""));
    }
    if count == 1 && expressions.is_empty() {
        let text = "extended statistics require at least 2 columns";
        return refuse(SqlState::INVALID_OBJECT_DEFINITION, text);
    }
    if columns.len() < create.columns.len() {
        return refuse(
            SqlState::DUPLICATE_COLUMN,
            "duplicate column name in statistics definition",
        );
    }
    let is_wanted =
        |kind: &str| create.kinds.is_empty() || create.kinds.iter().any(|it| it == kind);
    let kinds = KINDS.iter().filter(|(kind, _)| count > 1 && is_wanted(kind));
    let kinds = kinds.map(|(_, letter)| letter).collect();
    Ok(StatisticsObject { table: table.id, columns, expressions, kinds, target: -1 })
}

impl Run for CreateStatistics {
    const NAME: &str = "CREATE STATISTICS";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let table = cx.find_table(&self.table).await?;
        let table = table.ok_or_else(|| undefined(&self.table))?;
        cx.current_role.check_owns(&table)?;
        if !table.is_stored() {
            let text = format!("cannot define statistics for relation \"{}\"", table.name);
            return Err(not_supported_for(&table, text));
        }
        let schema = match &self.name {
            // The object must vanish with a temporary table, even if the node dies.
            Some(name) if !table.is_temporary() => names::target_schema(cx, name).await?,
            _ => {
                cx.check_may_create(&table.schema).await?;
                table.schema.clone()
            }
        };
        let name = self.name.as_ref().map(|name| name.name.as_str());
        if let Some(name) = name
            && Catalog::of(cx).is_named(&schema, &descriptor_name(name)).await?
        {
            let text = format!("statistics object \"{name}\" already exists");
            return match self.if_not_exists {
                true => Ok((Self::NAME.into(), vec![notice(format!("{text}, skipping"))])),
                false => Err(duplicate_object(text)),
            };
        }
        let object = Box::pin(define(cx, self, &table)).await?;
        statistics_object::create(&mut Catalog::of(cx), &table, (&schema, name), object).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for AlterStatistics {
    const NAME: &str = "ALTER STATISTICS";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let found = find_or_skip(cx, &self.name, self.if_exists, &mut notices).await?;
        let Some(found) = found else { return Ok((Self::NAME.into(), notices)) };
        let old = cx.begin_object_change(found.id).await?;
        let mut new = old.clone();
        match &self.action {
            AlterStatisticsAction::Owner(role) => owner::give_to(cx, old.id, role).await?,
            AlterStatisticsAction::Rename(name) => {
                cx.check_may_create(&old.schema).await?;
                check_free(&mut Catalog::of(cx), &old.schema, name).await?;
                new.name = descriptor_name(name);
                Catalog::of(cx).update(&old, new)?;
            }
            AlterStatisticsAction::SetSchema(schema) => {
                if *schema != old.schema {
                    check_free(&mut Catalog::of(cx), schema, &self.name.name).await?;
                }
                relocate::set_schema(cx, &old, schema).await?;
            }
            AlterStatisticsAction::SetTarget(target) => {
                if *target > MAX_TARGET {
                    let text = format!("lowering statistics target to {MAX_TARGET}");
                    notices.push(invalid_value(text));
                }
                if let Some(ObjectDefinition::Statistics(object)) = new.definition_mut() {
                    object.target = MAX_TARGET.min(*target);
                }
                Catalog::of(cx).update(&old, new)?;
            }
        }
        Ok((Self::NAME.into(), notices))
    }
}

async fn check_free(catalog: &mut Catalog<'_>, schema: &str, name: &str) -> SqlResult<()> {
    if !catalog.is_named(schema, &descriptor_name(name)).await? {
        return Ok(());
    }
    let text = format!("statistics object \"{name}\" already exists in schema \"{schema}\"");
    Err(duplicate_object(text))
}

impl Run<WithRows> for DropStatistics {
    const NAME: &str = "DROP STATISTICS";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for name in &self.0.names {
            let found = find_or_skip(cx, name, self.0.if_exists, &mut notices).await?;
            dropped.extend(found.map(ObjectAddress::Object));
        }
        notices.extend(cx.drop_all(dropped, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}
