//! Row-level TTL in CREATE TABLE and ALTER TABLE.

use sql_catalog::descriptor::definition::references;
use sql_catalog::descriptor::ttl::{
    BATCH_SIZE, COLUMN, EXPIRE_AFTER, EXPRESSION, PARAMETERS, Ttl, is_reserved, parameter,
};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog_store::schedules;
use sql_parse::{AlterAction, AlterTable, ColumnSpec};
use sql_planner::bind::Usage;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::change::Table;
use crate::columns::{column, plain_spec};
use crate::definition;
use crate::errors::invalid_value;

const MAX_BATCH_SIZE: usize = 10_000;

fn expiration_after(interval: &str) -> String {
    format!("CURRENT_TIMESTAMP + '{}'::interval", interval.replace('\'', "''"))
}

/// Returns the SQL condition that holds for expired rows.
pub(crate) fn condition(ttl: &Ttl<'_>) -> SqlResult<String> {
    Ok(format!("({}) <= CURRENT_TIMESTAMP", sql_parse::normalized_expression(ttl.expression)?))
}

fn expiration_column(interval: &str) -> ColumnSpec {
    let default = Some(expiration_after(interval));
    ColumnSpec { default, ..plain_spec(COLUMN, SqlType::TimestampTz(None)) }
}

/// Adds the expiration column to a new table that needs it. A dump declares the column itself.
pub(super) fn add_column(
    options: &[(String, String)],
    columns: &mut Vec<ColumnSpec>,
    is_partition: bool,
) -> SqlResult<()> {
    let Some(interval) = parameter(options, EXPIRE_AFTER) else { return Ok(()) };
    match columns.iter_mut().find(|column| column.name == COLUMN) {
        Some(declared) => declared.default = Some(expiration_after(interval)),
        None if is_partition => {
            return Err(invalid_value(format!(
                "set {EXPIRE_AFTER} on the partitioned table first"
            )));
        }
        None => columns.push(expiration_column(interval)),
    }
    Ok(())
}

/// Expands `RESET (ttl)`, and adds the action that maintains the expiration column.
pub(super) fn expand(table: &TableDescriptor, alter: &AlterTable) -> AlterTable {
    let mut alter = alter.clone();
    let old = parameter(&table.options, EXPIRE_AFTER);
    let mut new = old.map(str::to_owned);
    for action in &mut alter.actions {
        let AlterAction::Options { options, is_reset } = action else { continue };
        if *is_reset && parameter(options, "ttl").is_some() {
            options.extend(PARAMETERS.map(|name| (name.to_owned(), String::new())));
        }
        if let Some(interval) = parameter(options, EXPIRE_AFTER) {
            new = (!*is_reset).then(|| interval.to_owned());
        }
    }
    let name = COLUMN.to_owned();
    let action = match new.as_deref() {
        new if new == old => return alter,
        None => AlterAction::DropColumn { name, if_exists: true, cascade: false },
        Some(interval) if column(table, COLUMN).is_ok() => {
            AlterAction::SetDefault { column: name, default: Some(expiration_after(interval)) }
        }
        Some(interval) => AlterAction::AddColumn {
            column: expiration_column(interval),
            constraints: Vec::new(),
            if_not_exists: false,
        },
    };
    alter.actions.push(action);
    alter
}

/// Renames a column in the expiration expression.
pub(super) fn rename_column(table: &mut TableDescriptor, from: &str, to: &str) -> SqlResult<()> {
    for (_, text) in table.options.iter_mut().filter(|(name, _)| name == EXPRESSION) {
        *text = sql_parse::with_column_renamed(text, from, to)?;
    }
    Ok(())
}

/// Validates the TTL of a new or altered table, and updates its schedule.
pub(super) async fn apply(
    cx: &mut DataEditor<'_>,
    id: TableId,
    old: Option<&Table>,
) -> SqlResult<()> {
    let Some(Descriptor::Relation(table)) = cx.open.catalog.known_by_id(id).cloned() else {
        return Ok(());
    };
    if !table.options.iter().any(|(name, _)| is_reserved(name)) {
        return old.map_or(Ok(()), |old| schedules::delete_ttl(&mut cx.open.txn, old));
    }
    check_parameters(&table)?;
    let ttl = Ttl::of(&table).ok_or_else(|| {
        invalid_value(format!("row-level TTL needs {EXPIRE_AFTER} or {EXPRESSION}"))
            .hint("RESET (ttl) removes all TTL parameters.")
    })?;
    if let Some(interval) = parameter(&table.options, EXPIRE_AFTER) {
        let query = format!("(SELECT) t WHERE {} > CURRENT_TIMESTAMP", expiration_after(interval));
        if cx.first_row("1", &query).await?.is_none() {
            return Err(invalid_value(format!("{EXPIRE_AFTER} must be a positive interval")));
        }
    }
    check_expression(cx, &table, &ttl).await.map_err(|error| {
        let text = format!("The table's TTL needs a timestamp or date from: {}", ttl.expression);
        SqlError { position: None, hint: None, ..error }.detail(text)
    })?;
    if old.is_some_and(|old| old.options == table.options) {
        return Ok(());
    }
    schedules::sync_ttl(&mut cx.open.txn, &table, cx.session.statement_time).await
}

fn check_parameters(table: &TableDescriptor) -> SqlResult<()> {
    if table.is_temporary() {
        return Err(SqlError::unsupported("row-level TTL on a temporary table"));
    }
    for (name, value) in table.options.iter().filter(|(name, _)| is_reserved(name)) {
        if !PARAMETERS.contains(&name.as_str()) {
            return Err(invalid_value(format!("unrecognized parameter \"{name}\""))
                .hint(format!("The TTL parameters are {}.", PARAMETERS.join(", "))));
        }
        if name == BATCH_SIZE && !matches!(value.parse(), Ok(1..=MAX_BATCH_SIZE)) {
            return Err(invalid_value(format!(
                "{BATCH_SIZE} must be between 1 and {MAX_BATCH_SIZE}"
            )));
        }
    }
    Ok(())
}

/// The expression is stored as written, for dumps. It keeps its meaning because it may name only
/// columns and built-in objects, and the job evaluates it with fixed settings.
async fn check_expression(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    ttl: &Ttl<'_>,
) -> SqlResult<()> {
    let bound = definition::expression(cx, &condition(ttl)?, Usage::Check(table)).await?;
    match references(&bound).is_empty() {
        true => Ok(()),
        false => Err(SqlError::unsupported("a user-defined function or type in a TTL expression")),
    }
}
