//! Serial and identity columns, and ALTER COLUMN's identity actions.

use sql_catalog::descriptor::sequence::{SequenceOwner, bounds_of, relations_in};
use sql_catalog::descriptor::{ColumnId, Identity, TableDescriptor, TableId};
use sql_catalog_store::links;
use sql_exec::sink::Notice;
use sql_parse::{Generated, IdentityChange, SequenceOption};
use sql_planner::bind::Usage;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::sequence::{self, described};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column;
use crate::errors::{invalid_value, not_supported, skipping, syntax_error};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::Cascade;
use crate::{definition, names};

fn not_ready(table: &TableDescriptor, column: &str, what: &str) -> SqlError {
    let text = format!("column \"{column}\" of relation \"{}\" {what}", table.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
}

/// Returns the default expression of a sequence-backed column.
fn next_value(sequence: TableId) -> String {
    format!("nextval('{}'::regclass)", sequence.0)
}

/// Rejects duplicate or conflicting clauses in a column definition.
pub(super) fn check_spec(table: &TableDescriptor, spec: &sql_parse::ColumnSpec) -> SqlResult<()> {
    let place = format!("column \"{}\" of table \"{}\"", spec.name, table.name);
    let identities = spec.generated.iter().filter(|g| matches!(g, Generated::Identity { .. }));
    let identities = identities.count();
    let is_serial = identities < spec.generated.len();
    let text = match () {
        () if identities > 1 => format!("multiple identity specifications for {place}"),
        () if spec.computed.is_some() && spec.default.is_some() => {
            format!("both default and generation expression specified for {place}")
        }
        () if spec.computed.is_some() && identities > 0 => {
            format!("both identity and generation expression specified for {place}")
        }
        () if identities == 1 && (is_serial || spec.default.is_some()) => {
            format!("both default and identity specified for {place}")
        }
        () if is_serial && spec.default.is_some() => {
            format!("multiple default values specified for {place}")
        }
        () if spec.null && (spec.not_null || !spec.generated.is_empty()) => {
            format!("conflicting NULL/NOT NULL declarations for {place}")
        }
        () => return Ok(()),
    };
    Err(syntax_error(text).at_if(spec.position))
}

/// Creates a new column's sequence, if it needs one. Does not write the table.
pub(crate) async fn generate(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    spec: &sql_parse::ColumnSpec,
) -> SqlResult<()> {
    let Some(generated) = spec.generated.first() else { return Ok(()) };
    let Some(id) = table.columns.iter().find(|c| c.name == spec.name).map(|c| c.id) else {
        return Err(SqlError::internal("column not found"));
    };
    let (identity, options) = match generated {
        Generated::Serial => (None, &[][..]),
        Generated::Identity { always, options } => (Some(of(*always)), options.as_slice()),
    };
    let sequence = sequence_of_column(cx, table, id, identity, options).await?;
    if let Some(at) = table.position(id) {
        let column = &mut table.columns[at];
        column.default = Some(next_value(sequence));
        column.identity = identity;
    }
    Ok(())
}

/// Makes the sequence of a column.
async fn sequence_of_column(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    id: ColumnId,
    identity: Option<Identity>,
    options: &[SequenceOption],
) -> SqlResult<TableId> {
    let at = table.position(id).ok_or_else(|| SqlError::internal("owning column not found"))?;
    let column = &table.columns[at];
    if identity.is_some() {
        check_identity_type(column.ty)?;
    }
    let (mut sequence, state) = described(options, None, column.ty)?;
    let identity = identity.is_some();
    sequence.owner = Some(SequenceOwner { table: table.id, column: id, identity });
    let given = options.iter().find_map(|option| match option {
        SequenceOption::Named(name) => Some(name),
        _ => None,
    });
    let (schema, name) = match given {
        Some(name) => {
            let schema = match name.schema {
                Some(_) => names::target_schema(cx, name).await?,
                None => table.schema.clone(),
            };
            Catalog::of(cx).check_free(&schema, &name.name).await?;
            (schema, name.name.clone())
        }
        None => {
            let taken = std::slice::from_ref(&table.name);
            let name = names::free_name(&mut Catalog::of(cx), table, &[&column.name], "seq", taken)
                .await?;
            (table.schema.clone(), name)
        }
    };
    sequence::make_sequence(cx, (&schema, &name), table.persistence, sequence, state).await
}

/// Binds the defaults and generation expressions of the columns from position `first` on.
pub(super) async fn bind_columns(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    first: usize,
) -> SqlResult<()> {
    let scope = Table::new(table.clone());
    for column in &mut table.columns[first..] {
        if let Some(default) = &mut column.default {
            *default = definition::default(cx, default, column.ty).await?;
        }
        if let Some(text) = &mut column.generated {
            *text = definition::expression(cx, text, Usage::Generated(&scope, column.ty)).await?;
        }
    }
    Ok(())
}

/// Tells event triggers that the statement names a column's default or generation expression.
pub(super) fn report_dropped_default(catalog: &mut Catalog<'_>, table: &Table, column: ColumnId) {
    if let Some(journal) = catalog.store.journal() {
        journal
            .named
            .extend(ObjectAddress::Part(table.clone(), Part::Default(column)).in_catalog());
    }
}

/// DROP EXPRESSION.
pub(super) fn drop_expression(
    catalog: &mut Catalog<'_>,
    old: &Table,
    name: &str,
    if_exists: bool,
    notices: &mut Vec<Notice>,
) -> SqlResult<()> {
    let found = column(old, name)?;
    if found.is_computed_on_read {
        let text = "ALTER TABLE / DROP EXPRESSION is not supported for virtual generated columns";
        return Err(not_supported(text));
    }
    let mut table = (**old).clone();
    let at = table.position(found.id).unwrap_or_default();
    if table.columns[at].generated.take().is_none() {
        let error = not_ready(old, name, "is not a stored generated column");
        if !if_exists {
            return Err(error);
        }
        notices.push(skipping(&error));
    } else {
        report_dropped_default(catalog, old, found.id);
    }
    catalog.update(old, table)
}

/// ADD GENERATED … AS IDENTITY.
pub(super) async fn add_identity(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    name: &str,
    always: bool,
    options: &[SequenceOption],
) -> SqlResult<()> {
    let found = column(old, name)?;
    let id = found.id;
    check_identity_type(found.ty)?;
    if !found.not_null {
        let what = "must be declared NOT NULL before identity can be added";
        return Err(not_ready(old, name, what));
    }
    if found.identity.is_some() {
        return Err(not_ready(old, name, "is already an identity column"));
    }
    if found.default.is_some() || found.generated.is_some() {
        return Err(not_ready(old, name, "already has a default value"));
    }
    let identity = Some(of(always));
    let sequence = sequence_of_column(cx, old, id, identity, options).await?;
    let mut table = (**old).clone();
    if let Some(at) = table.position(id) {
        let column = &mut table.columns[at];
        column.default = Some(next_value(sequence));
        column.identity = identity;
    }
    Catalog::of(cx).update(old, table)
}

/// SET GENERATED, SET with an option of the sequence, RESTART.
pub(super) async fn alter_identity(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    name: &str,
    changes: &[IdentityChange],
) -> SqlResult<()> {
    let found = column(old, name)?;
    let id = found.id;
    if found.identity.is_none() {
        return Err(not_ready(old, name, "is not an identity column"));
    }
    let sequence = sequence_in(found.default.as_deref())?;
    let mut table = (**old).clone();
    let mut options: Vec<SequenceOption> = Vec::new();
    let mut is_set = false;
    for change in changes {
        let is_twice = match change {
            IdentityChange::Always(always) => {
                if let Some(at) = table.position(id) {
                    table.columns[at].identity = Some(of(*always));
                }
                std::mem::replace(&mut is_set, true)
            }
            IdentityChange::Option(option) => {
                let kind = std::mem::discriminant(option);
                let is_twice = options.iter().any(|o| std::mem::discriminant(o) == kind);
                options.push(option.clone());
                is_twice
            }
        };
        if is_twice {
            return Err(syntax_error("conflicting or redundant options"));
        }
    }
    if !options.is_empty() {
        sequence::change_sequence(cx, sequence, &options).await?;
    }
    Catalog::of(cx).update(old, table)
}

/// DROP IDENTITY.
pub(super) async fn drop_identity(
    cx: &mut DataEditor<'_>,
    old: &Table,
    name: &str,
    if_exists: bool,
    notices: &mut Vec<Notice>,
) -> SqlResult<()> {
    let id = column(old, name)?.id;
    if column(old, name)?.identity.is_none() {
        let error = not_ready(old, name, "is not an identity column");
        if !if_exists {
            return Err(error);
        }
        notices.push(skipping(&error));
        return Ok(());
    }
    let mut table = (**old).clone();
    if let Some(at) = table.position(id) {
        (table.columns[at].default, table.columns[at].identity) = (None, None);
    }
    Catalog::of(cx).update(old, table)?;
    let mut gone = Vec::new();
    for (owner, sequence) in links::owned(&mut cx.open.txn, old.place()).await? {
        if owner == id {
            let sequence = Catalog::of(cx).descriptor_by_id(sequence).await?;
            gone.extend(sequence.map(ObjectAddress::Object));
        }
    }
    cx.remove_all(&gone).await
}

/// Fails with 22023 unless sequences support the type.
pub(super) fn check_identity_type(ty: SqlType) -> SqlResult<()> {
    if bounds_of(ty).is_some() {
        return Ok(());
    }
    Err(invalid_value("identity column type must be smallint, integer, or bigint"))
}

fn of(always: bool) -> Identity {
    if always { Identity::Always } else { Identity::ByDefault }
}

pub(super) fn sequence_in(default: Option<&str>) -> SqlResult<TableId> {
    let found = default.map(relations_in).unwrap_or_default();
    let found = found.first().copied();
    found.map(TableId).ok_or_else(|| SqlError::internal("an identity without a sequence"))
}

/// Fails with 42601 for an identity column, whose default and NOT NULL cannot be changed.
pub(super) fn check_no_identity(
    table: &TableDescriptor,
    name: &str,
    drops_default: bool,
) -> SqlResult<()> {
    if column(table, name)?.identity.is_none() {
        return Ok(());
    }
    let text = format!("column \"{name}\" of relation \"{}\" is an identity column", table.name);
    let error = syntax_error(text);
    Err(match drops_default {
        true => error.hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead."),
        false => error,
    })
}
