//! ALTER COLUMN … TYPE and SET EXPRESSION, and validation of generated columns.

use std::sync::Arc;

use sql_catalog::descriptor::definition::{Site, guarded};
use sql_catalog::descriptor::distribution::is_tenant_type;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_catalog::function::{Body, Volatility};
use sql_catalog_store::links;
use sql_parse::{AlterAction, SequenceOption};
use sql_plan::Expr;
use sql_planner::bind::{self, Environment, Usage};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::quote;
use sql_statement::dry_run::{Origin, Value};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType, TextStyle};

use super::generated::{check_identity_type, sequence_in};
use super::{foreign_key, index_method, online, sequence};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::checks::dependents::reading_policies;
use crate::checks::names::Resolver;
use crate::columns::{column, column_name, columns_in, trigger_uses};
use crate::errors::{invalid_object, not_supported, type_mismatch};
use crate::object_address::shown;
use crate::rows::{self, check_no_index_build};
use crate::{bodies, definition, field_users, virtual_column};
use crate::{ingestion, lookup, nested_rows, publications, type_users};

/// Returns whether every stored `from` value is a valid `to` value without conversion.
fn are_kept(table: &TableDescriptor, from: SqlType, to: SqlType) -> bool {
    let is_alike =
        from.orders_like(to) && table.locale.ordered(from).orders_like(table.locale.ordered(to));
    let from = from.uncollated();
    let to = to.uncollated();
    let is_text = |ty: SqlType| matches!(ty, SqlType::Text | SqlType::Varchar(_));
    let length = |ty: SqlType| match ty {
        SqlType::Varchar(length) => length,
        _ => None,
    };
    let fits = match (length(from), length(to)) {
        (_, None) => true,
        (Some(from), Some(to)) => from <= to,
        (None, Some(_)) => false,
    };
    is_alike && (from == to || is_text(from) && is_text(to) && fits)
}

/// Detects integer widening, which needs no rewrite: keys are identical and rows record the width.
fn is_widening(from: SqlType, to: SqlType) -> bool {
    use SqlType::{Int2, Int4, Int8};
    matches!((from, to), (Int2, Int4 | Int8) | (Int4, Int8))
}

/// Returns whether a conversion from an integer either preserves the value or fails.
fn stays_equal(from: SqlType, to: SqlType) -> bool {
    let is_integer = |ty| matches!(ty, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    is_integer(from) && (is_integer(to) || matches!(to, SqlType::Numeric(None | Some((_, 0..)))))
}

/// The built-in functions that return the time of the statement or of its transaction.
const CLOCKS: [&str; 3] = ["now", "statement_timestamp", "transaction_timestamp"];

/// Returns whether `value` is independent of the session, apart from time zone and text style.
fn is_session_independent(value: &Expr) -> bool {
    let is_moment = |ty: SqlType| {
        matches!(
            ty.form(),
            Form::Date | Form::Time | Form::Timestamp | Form::TimestampTz | Form::Interval
        )
    };
    !value.any(&mut |part| match part {
        Expr::Call { function, args, ty } if function.volatility != Volatility::Immutable => {
            let is_random = function.volatility == Volatility::Volatile && args.is_empty();
            let is_of_time =
                !args.is_empty() && args.iter().map(Expr::ty).chain([*ty]).any(is_moment);
            let is_now = CLOCKS.iter().any(|name| function.name == *name);
            !(part.is_immutable()
                || matches!(function.body, Body::Scalar(_)) && (is_random || is_of_time || is_now))
        }
        // Names are looked up by the search path.
        Expr::Cast { input, ty, .. } => input.ty().holds_names() || ty.holds_names(),
        _ => false,
    })
}

/// One type change.
struct Conversion<'a> {
    name: &'a str,
    ty: SqlType,
    /// The bound USING expression.
    using: Option<String>,
    /// SET EXPRESSION: the type stays, and `using` becomes the generation expression.
    is_generation: bool,
}

/// Runs the type changes of a statement, once on a table and once on each of its descendants.
pub(super) async fn set_types(
    cx: &mut DataEditor<'_>,
    old: &Table,
    actions: &[&AlterAction],
) -> SqlResult<()> {
    let mut conversions = Vec::new();
    for action in actions {
        let AlterAction::SetType { column: name, ty, named, collation, using } = action else {
            continue;
        };
        let new_type = |it: &Resolver<'_>| {
            let ty = named.as_ref().map_or(Ok(*ty), |named| it.type_named(named))?;
            it.collated(ty, collation.as_ref())
        };
        let ty = lookup::resolve(cx, new_type).await?;
        let using = match using {
            Some(using) => {
                Some(definition::expression(cx, using, Usage::Generated(old, ty)).await?)
            }
            None => None,
        };
        conversions.push(Conversion { name, ty, using, is_generation: false });
    }
    for id in [old.id].into_iter().chain(Catalog::of(cx).tables_below(old.id).await?) {
        let mut table = cx.begin_change(id).await?;
        for it in conversions.iter().filter(|it| !is_tenant_type(it.ty)) {
            if let Ok(changed) = column(&table, it.name).map(|column| column.id) {
                table = crate::distribution::table::before_drop(cx, table, changed).await?;
            }
        }
        convert_table(cx, &table, &conversions).await?;
        if id != old.id {
            Box::pin(nested_rows::follow(cx, &table)).await?;
        }
    }
    for Conversion { name, ty, using, .. } in &conversions {
        let from = column(old, name)?.ty;
        if using.is_some() || !are_kept(old, from, *ty) && !is_widening(from, *ty) {
            Box::pin(super::key::global_key::check_converted(cx, old, name)).await?;
            foreign_key::check_keys_with(cx, old.id, name).await?;
        }
    }
    Ok(())
}

/// Runs SET EXPRESSION on one table, and recomputes the column.
pub(super) async fn set_expression(
    cx: &mut DataEditor<'_>,
    old: &Table,
    name: &str,
    text: &str,
) -> SqlResult<()> {
    let found = column(old, name)?;
    if found.generated.is_none() {
        let text =
            format!("column \"{name}\" of relation \"{}\" is not a generated column", old.name);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
    }
    let at = old.position(found.id).unwrap_or_default();
    let ty = found.ty;
    let using = Some(definition::expression(cx, text, Usage::Generated(old, ty)).await?);
    let mut changed = (**old).clone();
    changed.columns[at].generated.clone_from(&using);
    check_generated(cx, &changed).await?;
    convert_table(cx, old, &[Conversion { name, ty, using, is_generation: true }]).await?;
    foreign_key::check_keys_with(cx, old.id, name).await
}

/// Computes generated columns again, from the expressions that they have.
pub(super) async fn regenerate(
    cx: &mut DataEditor<'_>,
    old: &Table,
    columns: &[&ColumnDescriptor],
) -> SqlResult<()> {
    let mut conversions = Vec::new();
    for ColumnDescriptor { name, ty, generated, .. } in columns.iter().copied() {
        let using = generated.clone();
        conversions.push(Conversion { name, ty: *ty, using, is_generation: true });
    }
    conversions.retain(|conversion| conversion.using.is_some());
    convert_table(cx, old, &conversions).await?;
    for conversion in &conversions {
        foreign_key::check_keys_with(cx, old.id, conversion.name).await?;
    }
    Ok(())
}

/// Checks a type change. Returns the new value over the old row, and its relation to the old.
async fn converted_value(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    conversion: &Conversion<'_>,
) -> SqlResult<(Expr, Origin)> {
    let name = conversion.name;
    let ty = conversion.ty;
    let using = conversion.using.as_deref();
    let found = column(old, name)?;
    let id = found.id;
    let from = found.ty;
    if let Some(text) = using.filter(|_| conversion.is_generation) {
        return Ok((rows::generated_value(cx, old, text, name, ty).await?, Origin::Other));
    }
    cx.check_type(ty).await?;
    type_users::check_not_own_rows(old, ty)?;
    if using.is_some() && found.generated.is_some() {
        let text = "cannot specify USING when altering type of generated column";
        return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, text)
            .detail(format!("Column \"{name}\" is a generated column.")));
    }
    if found.identity.is_some() {
        // The sequence's bounds follow the column's type.
        check_identity_type(ty)?;
        let sequence = sequence_in(found.default.as_deref())?;
        sequence::change_sequence(cx, sequence, &[SequenceOption::As(ty)]).await?;
    }
    check_type_unviewed(cx, old, id).await?;
    check_type_unused(cx, old, id).await?;
    let users = Box::pin(field_users::of_column(cx, old, id)).await?;
    field_users::check_none(&users, name)?;
    if let Some(text) = &found.generated {
        let value = rows::generated_value(cx, old, text, name, ty)
            .await
            .map_err(|error| unassignable(error, "generation expression", name, ty))?;
        if found.is_computed_on_read {
            return Ok((value, Origin::Other));
        }
    }
    let expression = sql_parse::parse_expression(using.unwrap_or(&quote(name)))?;
    let bind =
        |environment: &Environment<'_>| bind::bind_value(&expression, old, name, ty, environment);
    let value = cx.bind_with(&[], bind).await.map_err(|error| match using {
        _ if error.state != SqlState::DATATYPE_MISMATCH => error,
        None => {
            let target = ty.name();
            type_mismatch(format!(
                "column \"{name}\" cannot be cast automatically to type {target}"
            ))
            .hint(format!("You might need to specify \"USING {name}::{target}\"."))
        }
        Some(_) => type_mismatch(format!(
            "result of USING clause for column \"{name}\" cannot be cast automatically to type {}",
            ty.name()
        ))
        .hint("You might need to add an explicit cast."),
    })?;
    for index in old.maintained() {
        for at in (0..index.key.len()).filter(|at| index.key[*at].0 == id) {
            index_method::check_column(index, at, ty)?;
        }
    }
    if using.is_none() && are_kept(old, from, ty) {
        return Ok((value, Origin::Same));
    }
    let is_computed_with = is_computed_with(cx, old, id).await?;
    // USING may just spell out the default conversion.
    let is_plain = (is_widening(from, ty) || stays_equal(from, ty))
        && value.is_same_as(&rows::generated_value(cx, old, &quote(name), name, ty).await?);
    let is_widened = is_plain && is_widening(from, ty) && !is_computed_with;
    let origin = match (is_widened, is_plain) {
        (true, _) => Origin::Same,
        (false, true) => Origin::Equal,
        (false, false) => Origin::Other,
    };
    Ok((value, origin))
}

/// Converts columns in one pass. Rows are rewritten only if a stored value changes.
async fn convert_table(
    cx: &mut DataEditor<'_>,
    old: &Table,
    conversions: &[Conversion<'_>],
) -> SqlResult<()> {
    let mut table = (**old).clone();
    let mut values = rows::values_of_rows(old, old)?;
    let mut rewritten = Vec::new();
    let mut checked = Vec::new();
    let mut notes = Vec::new();
    for conversion in conversions {
        let (value, origin) = converted_value(cx, old, conversion).await?;
        let found = column(old, conversion.name)?;
        let ty = conversion.ty;
        let at = old.position(found.id).unwrap_or_default();
        table.columns[at].ty = ty;
        if conversion.is_generation {
            table.columns[at].generated.clone_from(&conversion.using);
        } else {
            // As in PostgreSQL, the new type brings its own storage.
            table.columns[at].tuning.storage = None;
            table.columns[at].tuning.compression = None;
        }
        if !matches!(found.ty.uncollated(), SqlType::Domain(_)) {
            // A bare NULL means no default, and must not become one under the new type.
            table.columns[at].default.take_if(|default| default.as_str() == "NULL");
        }
        if found.is_computed_on_read {
            checked.push(found.id);
            // No stored value changes.
            values[at] = Expr::Const(Datum::Null, ty);
            continue;
        } else if !matches!(origin, Origin::Same) {
            table.columns[at].missing = None;
            rewritten.push(found.id);
            checked.push(found.id);
        } else if is_widening(found.ty, ty) {
            table.layout.is_widened = true;
            table.columns[at].missing = found.missing.clone().map(|value| ty.adopt(value));
            checked.push(found.id);
        }
        check_default_fits(cx, &table.columns[at]).await?;
        notes.extend(conversion_note(cx, old, conversion, &value, origin)?);
        values[at] = value;
    }
    if let Some(dry_run) = change::dry_run(cx.open, old.id) {
        dry_run.values.append(&mut notes);
    }
    keep_casts(cx, old, &mut table, conversions).await?;
    if !rewritten.is_empty() {
        check_no_index_build(old)?;
        online::check_no_validation(cx, old.id).await?;
        renew_expressions(cx, &mut table, &rewritten, &mut values).await?;
        for at in 0..table.indexes.len() {
            let mut index = table.indexes[at].clone();
            if index.key.iter().any(|(id, _)| rewritten.contains(id)) {
                index.canonical_keys = super::key::wants_canonical_keys(&table, &index);
                super::key::choose_terms(&cx.open.txn, &table, &mut index);
                table.indexes[at] = index;
            }
        }
        table.indexes.iter().try_for_each(|index| index_method::check_columns(&table, index))?;
        ingestion::rewrite(cx, old, &mut table, values).await?;
    }
    Catalog::of(cx).update(old, table)?;
    let now = cx.begin_change(old.id).await?;
    change::check_expressions(cx, &now).await?;
    for column in now.columns.iter().filter(|column| checked.contains(&column.id)) {
        if column.is_computed_on_read && column.not_null {
            rows::check_no_nulls(cx, &now, &column.name).await?;
        }
    }
    for check in now.checks.iter().filter(|check| check.validated) {
        if check.columns.iter().any(|id| checked.contains(id)) {
            rows::check_rows(cx, &now, check).await?;
        }
    }
    for index in now.indexes.iter().filter(|index| index.is_checked_late()) {
        if index.key.iter().any(|(id, _)| checked.contains(id))
            || index.is_exclusion() && !rewritten.is_empty()
        {
            rows::check_constraint(cx, &now, index).await?;
        }
    }
    Ok(())
}

/// Makes checks and index expressions over converted columns keep the types of their constants
/// and their implicit casts. Where those do not fit the new type, they are resolved again.
async fn keep_casts(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    table: &mut TableDescriptor,
    conversions: &[Conversion<'_>],
) -> SqlResult<()> {
    let new: Table = Arc::new(table.clone());
    for (site, text) in old.definitions() {
        let predicate = match site {
            Site::Check(_) => None,
            Site::Generated(at) if let Some(index) = old.index_computing(old.columns[at].id) => {
                old.predicate(index).filter(|_| old.partial_index_of(old.columns[at].id).is_none())
            }
            _ => continue,
        };
        let text = predicate.unwrap_or(text);
        if !conversions.iter().any(|one| sql_parse::mentions_column(text, one.name)) {
            continue;
        }
        let with_casts = |environment: &Environment<'_>| {
            let explicit = bind::explicit_expression(old, text, environment).ok()?;
            let [kept, resolved] = [&explicit, text]
                .map(|text| bind::explicit_expression(&new, text, environment).ok());
            (Some(kept?) != resolved).then_some(explicit)
        };
        let explicit = cx.bind_with(&[], |environment| Ok(with_casts(environment))).await?;
        let explicit = explicit.as_deref().map(sql_parse::normalized_expression).transpose()?;
        let text = definition::expression(
            cx,
            &explicit.unwrap_or_else(|| sql_parse::as_copied(text)),
            Usage::Index(&new),
        )
        .await?;
        table.set_definition(
            site,
            if predicate.is_some() { guarded(&text, "true") } else { text },
        )?;
    }
    Ok(())
}

/// Returns whether the session prints values as a job does.
fn has_usual_style(cx: &CatalogEditor<'_>) -> bool {
    let style = cx.session.settings.present().style;
    // Any number of extra digits gives the shortest text that is exact.
    TextStyle { float_digits: style.float_digits.min(1), ..style } == TextStyle::DEFAULT
}

/// During a dry run, describes a conversion for the planned job.
fn conversion_note(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    conversion: &Conversion<'_>,
    value: &Expr,
    origin: Origin,
) -> SqlResult<Option<Value>> {
    let name = conversion.name;
    let ty = conversion.ty;
    let found = column(old, name)?;
    let is_usual = has_usual_style(cx);
    let Some(dry_run) = change::dry_run(cx.open, old.id) else { return Ok(None) };
    dry_run.is_beyond_jobs |= !(value.is_immutable() || is_usual && is_session_independent(value));
    let text =
        dry_run.over_shadow_columns(old, conversion.using.as_deref().unwrap_or(&quote(name)))?;
    let column = ColumnDescriptor::new(found.id, name, ty);
    Ok(Some(Value { column, text, origin }))
}

/// Fails with 42804 if a column's default cannot be assigned to its new type.
async fn check_default_fits(
    cx: &mut CatalogEditor<'_>,
    column: &ColumnDescriptor,
) -> SqlResult<()> {
    let Some(default) = &column.default else { return Ok(()) };
    let default = sql_parse::parse_expression(default)?;
    let bind = |environment: &Environment<'_>| {
        bind::bind_expression(&default, None, column.ty, environment)
    };
    let bound = cx.bind_with(&[], bind).await;
    bound.map(drop).map_err(|error| unassignable(error, "default", &column.name, column.ty))
}

/// Words a type mismatch as the failure to assign `what` to a column's new type.
fn unassignable(error: SqlError, what: &str, column: &str, ty: SqlType) -> SqlError {
    if error.state != SqlState::DATATYPE_MISMATCH {
        return error;
    }
    let ty = ty.name();
    type_mismatch(format!(
        "{what} for column \"{column}\" cannot be cast automatically to type {ty}"
    ))
}

/// Returns whether an index expression or predicate reads the column.
async fn is_computed_with(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    id: ColumnId,
) -> SqlResult<bool> {
    for column in table.columns.iter().filter(|column| column.hidden) {
        let Some(text) = &column.generated else { continue };
        let value = rows::generated_value(cx, table, text, &column.name, column.ty).await?;
        if columns_in(&value, table).contains(&id) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails with 0A000 if a view or a bound function body uses a column.
async fn check_type_unviewed(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    id: ColumnId,
) -> SqlResult<()> {
    let name = column_name(table, id);
    for body in bodies::using(cx, table.id).await? {
        if body.columns.contains(&(table.id, id)) {
            let function = shown(body.group.routine_name(), &body.routine);
            let text = "cannot alter type of a column used by a function or procedure";
            return Err(not_supported(text)
                .detail(format!("function {function} depends on column \"{name}\"")));
        }
    }
    for view in links::views(&mut cx.open.txn, table.place()).await? {
        let view = Catalog::of(cx).table_by_id(view).await?;
        if let Some(user) = &view
            && let Some(policy) = reading_policies(user, table.id, Some(id)).next()
        {
            let policy = &policy.name;
            let user = &user.name;
            let text = "cannot alter type of a column used in a policy definition";
            return Err(not_supported(text)
                .detail(format!("policy {policy} on table {user} depends on column \"{name}\"")));
        }
        let mut names = view.iter().flat_map(|view| view.view()).flat_map(|view| &view.names);
        if names.any(|name| name.table == table.id && name.used.contains(&id)) {
            let view = view.as_ref().map_or("", |view| view.name.as_str());
            let text = "cannot alter type of a column used by a view or rule";
            return Err(not_supported(text)
                .detail(format!("rule _RETURN on view {view} depends on column \"{name}\"")));
        }
    }
    Ok(())
}

/// Fails with 0A000 if a generated column, a publication or a trigger uses the column.
async fn check_type_unused(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    id: ColumnId,
) -> SqlResult<()> {
    let refused = |text: &str, detail: String| Err(not_supported(text).detail(detail));
    let name = column_name(table, id);
    for column in table.columns.iter().filter(|column| !column.hidden) {
        let Some(text) = &column.generated else { continue };
        let value = rows::generated_value(cx, table, text, &column.name, column.ty).await?;
        if columns_in(&value, table).contains(&id) {
            let text = "cannot alter type of a column used by a generated column";
            let computed = &column.name;
            return refused(
                text,
                format!("Column \"{name}\" is used by generated column \"{computed}\"."),
            );
        }
    }
    if let Some((_, publication)) = publications::using_column(cx, table, id).await?.first() {
        let text = "cannot alter type of a column used by a publication WHERE clause";
        let entry = format!("publication of table {} in publication {publication}", table.name);
        return refused(text, format!("{entry} depends on column \"{name}\""));
    }
    for trigger in &table.triggers {
        if trigger_uses(table, trigger, id)? {
            let text = "cannot alter type of a column used in a trigger definition";
            let trigger = &trigger.name;
            let table = &table.name;
            return refused(
                text,
                format!("trigger {trigger} on table {table} depends on column \"{name}\""),
            );
        }
    }
    Ok(())
}

/// Recomputes index expressions and predicates that read a converted column. `values` holds
/// each column's expression over the old row.
async fn renew_expressions(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    changed: &[ColumnId],
    values: &mut [Expr],
) -> SqlResult<()> {
    let now: Table = Arc::new(table.clone());
    for (at, column) in now.columns.iter().enumerate().filter(|(_, column)| column.hidden) {
        let Some(text) = &now.generation(column) else { continue };
        let bind = |environment: &Environment<'_>| {
            bind::bind_any(&sql_parse::parse_expression(text)?, &now, environment)
        };
        let mut value = cx.bind_with(&[], bind).await?;
        if !columns_in(&value, &now).iter().any(|id| changed.contains(id)) {
            continue;
        }
        if !value.is_immutable() {
            return Err(invalid_object("functions in index expression must be marked IMMUTABLE"));
        }
        if value.slots().iter().any(|slot| values[*slot].is_volatile()) {
            let what = "a volatile conversion of a column used in an index expression";
            return Err(SqlError::unsupported(what));
        }
        value.map_slots(&mut |slot, _| values[slot].clone());
        table.columns[at].ty = value.ty();
        values[at] = value;
    }
    Ok(())
}

/// Fails with 42P17 unless generated columns are immutable and read only plain columns.
pub(super) async fn check_generated(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<()> {
    if table.columns.iter().all(|column| column.generated.is_none()) {
        return Ok(());
    }
    let is_usual_style = has_usual_style(cx);
    let columns = &table.columns;
    let table = virtual_column::unexpanded(table);
    for column in columns {
        let Some(text) = &column.generated else { continue };
        let expr = rows::generated_value(cx, &table, text, &column.name, column.ty).await?;
        let read = columns_in(&expr, &table);
        let mut read = read.iter().filter_map(|id| table.position(*id));
        // Index expressions are computed after all other columns.
        if let Some(at) = read.find(|at| table.columns[*at].generated.is_some())
            && !column.hidden
        {
            let name = &table.columns[at].name;
            let text =
                format!("cannot use generated column \"{name}\" in column generation expression");
            let detail = "A generated column cannot reference another generated column.";
            return Err(invalid_object(text).detail(detail));
        }
        if !expr.is_immutable() {
            // As in PostgreSQL, the conversion to the column's type may depend on the session.
            let bind = |environment: &Environment<'_>| {
                bind::bind_any(&sql_parse::parse_expression(text)?, &table, environment)
            };
            if column.hidden || !cx.bind_with(&[], bind).await?.is_immutable() {
                return Err(invalid_object("generation expression is not immutable"));
            }
            if let Some(dry_run) = change::dry_run(cx.open, table.id) {
                // Other writers would fill the new column under their own settings.
                dry_run.is_beyond_jobs |= !is_usual_style;
            }
        }
        virtual_column::check_expression(column, &expr)?;
    }
    Ok(())
}
