//! The rows and columns that system tables have in PostgreSQL 18 but not in 15.

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, Descriptor, RelationKind};
use sql_catalog::function::EvalContext;
use sql_catalog::system::{not_null_name, not_null_oid};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Form, UserType};

use super::{Builder, letter, lookup, text};

/// Derives a column's value from the one in version 15.
pub(super) fn convert(column: &ColumnDescriptor, value: &mut Datum) {
    *value = match (column.name.as_str(), &*value) {
        ("conenforced", _) => Datum::Bool(true),
        ("attstattarget" | "stxstattarget", Datum::Int4(-1)) => Datum::Null,
        (_, Datum::Int4(number)) if column.ty.form() == Form::Int2 => {
            Datum::Int2(i16::try_from(*number).unwrap_or(i16::MAX))
        }
        _ => return,
    };
}

/// Adds the NOT NULL constraints of tables and domains to `pg_constraint`.
pub(super) fn not_null_constraints(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for owner in lookup::descriptors(rows, ctx)? {
        if matches!(owner.user_type(), Some(UserType::Domain(domain)) if domain.get().not_null) {
            let own = [("contypid", Datum::Oid(owner.id.0)), ("conislocal", Datum::Bool(true))];
            not_null(rows, &owner, ColumnId(0), "", &own);
        }
        let Some(table) = owner.relation() else { continue };
        if !matches!(table.kind, RelationKind::Table) || !rows.may_want(table) {
            continue;
        }
        let parents = rows.parents(table);
        for column in table.columns.iter().filter(|column| column.not_null && !column.hidden) {
            let above = parents.iter().filter(|parent| {
                parent.columns.iter().any(|own| own.name == column.name && own.not_null)
            });
            let above = above.count();
            let own = [
                ("conrelid", Datum::Oid(owner.id.0)),
                ("conkey", Datum::Array([Datum::Int2(column.id.0 as i16)].into())),
                ("conislocal", Datum::Bool(above == 0 || !column.inherited)),
                ("coninhcount", Datum::Int2(above as i16)),
            ];
            not_null(rows, &owner, column.id, &column.name, &own);
        }
    }
    Ok(())
}

fn not_null(
    rows: &mut Builder<'_>,
    owner: &Descriptor,
    column: ColumnId,
    name: &str,
    own: &[(&str, Datum)],
) {
    let common = [
        ("oid", Datum::Oid(not_null_oid(owner, column))),
        ("conname", text(not_null_name(owner, name))),
        ("connamespace", rows.schema_of(owner)),
        ("contype", letter('n')),
        ("convalidated", Datum::Bool(true)),
        ("confupdtype", letter(' ')),
        ("confdeltype", letter(' ')),
        ("confmatchtype", letter(' ')),
    ];
    rows.add(&[&common[..], own].concat());
}
