//! System tables about sequences and identity columns.

use std::sync::Arc;

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::sequence::{SequenceDescriptor, relations_in};
use sql_catalog::descriptor::{ColumnDescriptor, Identity, TableDescriptor, TableId};
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::dependencies::dependencies;
use super::{Builder, SystemTables, all_tables, text};

/// Every sequence.
fn sequences(ctx: &EvalContext<'_>) -> SqlResult<Vec<(Arc<TableDescriptor>, SequenceDescriptor)>> {
    let tables = super::without_others_temporary(all_tables(ctx)?, ctx).into_iter();
    let sequence = |table: Arc<TableDescriptor>| {
        let sequence = *table.sequence()?;
        Some((table, sequence))
    };
    Ok(tables.filter_map(sequence).collect())
}

/// Returns the identity fields of `information_schema.columns`.
pub(super) fn identity(
    ctx: &EvalContext<'_>,
    column: &ColumnDescriptor,
) -> SqlResult<Vec<(&'static str, Datum)>> {
    let no = vec![("is_identity", text("NO")), ("identity_cycle", text("NO"))];
    let Some(identity) = column.identity else { return Ok(no) };
    let found = column.default.as_deref().map(relations_in).unwrap_or_default();
    let Some(id) = found.first() else { return Ok(no) };
    let table = ctx.catalog.table_by_id(TableId(*id))?;
    let Some(sequence) = table.as_ref().and_then(|table| table.sequence()) else { return Ok(no) };
    Ok(vec![
        ("is_identity", text("YES")),
        (
            "identity_generation",
            text(match identity {
                Identity::Always => "ALWAYS",
                Identity::ByDefault => "BY DEFAULT",
            }),
        ),
        ("identity_start", number(sequence.start)),
        ("identity_increment", number(sequence.increment)),
        ("identity_maximum", number(sequence.max)),
        ("identity_minimum", number(sequence.min)),
        ("identity_cycle", text(if sequence.cycle { "YES" } else { "NO" })),
    ])
}

fn number(value: i64) -> Datum {
    text(value.to_string())
}

/// Fills `information_schema.sequences`, which omits identity sequences.
pub(super) fn information(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for (table, sequence) in sequences(ctx)? {
        let role = &rows.known.own;
        let rights = &table.rights.own;
        let is_hidden =
            !role.owns(rights) && role.privileges(rights, Securable::Sequence).is_empty();
        if is_hidden || sequence.owner.is_some_and(|owner| owner.identity) {
            continue;
        }
        let bits = match sequence.ty {
            SqlType::Int2 => 16,
            SqlType::Int4 => 32,
            _ => 64,
        };
        rows.add(&[
            ("sequence_catalog", text(ctx.catalog.database())),
            ("sequence_schema", text(table.schema.as_str())),
            ("sequence_name", text(table.name.as_str())),
            ("data_type", text(sequence.ty.name())),
            ("numeric_precision", Datum::Int4(bits)),
            ("numeric_precision_radix", Datum::Int4(2)),
            ("numeric_scale", Datum::Int4(0)),
            ("start_value", number(sequence.start)),
            ("minimum_value", number(sequence.min)),
            ("maximum_value", number(sequence.max)),
            ("increment", number(sequence.increment)),
            ("cycle_option", text(if sequence.cycle { "YES" } else { "NO" })),
        ]);
    }
    Ok(())
}

impl SystemTables<'_> {
    /// Fills a system table about sequences. Returns false for other tables.
    pub(super) fn sequences(
        &self,
        rows: &mut Builder<'_>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        match rows.table.name.as_str() {
            "pg_sequence" => {
                for table in
                    super::without_others_temporary(super::lookup::relations(rows, ctx)?, ctx)
                {
                    let Some(sequence) = table.sequence() else { continue };
                    rows.add(&[
                        ("seqrelid", Datum::Oid(table.id.0)),
                        ("seqtypid", Datum::Oid(sequence.ty.oid())),
                        ("seqstart", Datum::Int8(sequence.start)),
                        ("seqincrement", Datum::Int8(sequence.increment)),
                        ("seqmax", Datum::Int8(sequence.max)),
                        ("seqmin", Datum::Int8(sequence.min)),
                        ("seqcache", Datum::Int8(sequence.cache)),
                        ("seqcycle", Datum::Bool(sequence.cycle)),
                    ]);
                }
            }
            "pg_sequences" => {
                for (table, sequence) in sequences(ctx)? {
                    let held = rows.known.own.privileges(&table.rights.own, Securable::Sequence);
                    let may_read = held.has(Privileges::SELECT) || held.has(Privileges::USAGE);
                    let state =
                        self.states.get(&table.id).filter(|state| state.is_called && may_read);
                    rows.add(&[
                        ("schemaname", text(table.schema.as_str())),
                        ("sequencename", text(table.name.as_str())),
                        ("sequenceowner", rows.known.owner(&table.rights.own)),
                        ("data_type", Datum::Oid(sequence.ty.oid())),
                        ("start_value", Datum::Int8(sequence.start)),
                        ("min_value", Datum::Int8(sequence.min)),
                        ("max_value", Datum::Int8(sequence.max)),
                        ("increment_by", Datum::Int8(sequence.increment)),
                        ("cycle", Datum::Bool(sequence.cycle)),
                        ("cache_size", Datum::Int8(sequence.cache)),
                        (
                            "last_value",
                            state.map_or(Datum::Null, |state| Datum::Int8(state.last_value)),
                        ),
                    ]);
                }
            }
            "pg_depend" => {
                for object in super::lookup::dependents(rows, ctx)? {
                    dependencies(rows, &object, ctx)?;
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
