//! Keeps a cascade from deleting data that does not depend on the dropped object.
//!
//! If the type of one field is dropped, so is that field. Where the cascade reaches the
//! composite type as a whole, it would drop each column of it, with the values of all other fields.

use sql_catalog::descriptor::{Descriptor, table_of_row_type};
use sql_catalog::system;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{SqlType, UserType};
use txn::db::TxnHandle;

use crate::object_address::{ObjectAddress, Part};
use crate::{rows, type_users};

/// Fails with 0A000 if dropping `gone` for the sake of `named` would delete such values.
pub(crate) async fn check(
    txn: &mut TxnHandle,
    named: &[ObjectAddress],
    gone: &[ObjectAddress],
) -> SqlResult<()> {
    for address in gone.iter().skip(named.len()) {
        let ObjectAddress::Part(table, Part::Column(id)) = address else { continue };
        let Some(at) = table.position(*id) else { continue };
        let column = &table.columns[at];
        if column.generated.is_none()
            && !has_object(gone, table.id.0)
            && loses_only_a_field(column.ty, named, gone)
            && rows::has_more_rows_than(txn, table, 0).await?
        {
            let what =
                format!("a cascade to one field of column \"{}.{}\"", table.name, column.name);
            return Err(SqlError::unsupported(what)
                .hint("Drop that attribute, or the whole column, first."));
        }
    }
    Ok(())
}

/// Returns whether `ty` goes with the type `dropped`. The composite types in `kept` lose only fields.
pub(crate) fn is_lost(ty: SqlType, dropped: u32, kept: &[u32]) -> bool {
    ty.holds(dropped)
        && match ty.uncollated() {
            own if own.oid() == dropped => true,
            SqlType::Array(element) => is_lost(element.scalar(), dropped, kept),
            SqlType::Domain(domain) => is_lost(domain.get().over, dropped, kept),
            SqlType::Composite(row) => {
                !kept.contains(&row.oid())
                    && row.get().fields.iter().any(|field| is_lost(field.ty, dropped, kept))
            }
            SqlType::Range(range) | SqlType::Multirange(range) => {
                let range = range.get();
                !range.subtype.holds(dropped) || is_lost(range.subtype, dropped, kept)
            }
            _ => true,
        }
}

/// Returns the composite types and row types of the `users` of a type that lose only fields with it.
pub(crate) fn kept_types(users: &[Descriptor]) -> SqlResult<Vec<u32>> {
    let mut kept = Vec::new();
    let types: Vec<Descriptor> = users.iter().filter(|user| user.is_type()).cloned().collect();
    for user in users {
        if matches!(user.user_type(), Some(UserType::Composite(_))) {
            kept.push(user.id.0);
        } else if let Some(table) = user.relation().filter(|table| table.view().is_none()) {
            let rows = system::row_type(table);
            let is_held =
                types.iter().filter_map(Descriptor::user_type).any(|it| it.ty().holds(rows));
            if !is_held || !type_users::is_any_behind(&types, system::type_of_rows(table)?) {
                kept.push(rows);
            }
        }
    }
    Ok(kept)
}

fn has_object(all: &[ObjectAddress], id: u32) -> bool {
    all.iter().any(|it| matches!(it, ObjectAddress::Object(object) if object.id.0 == id))
}

/// Returns whether PostgreSQL would keep a type that the cascade has reached.
fn loses_only_a_field(ty: SqlType, named: &[ObjectAddress], gone: &[ObjectAddress]) -> bool {
    let is_named = |schema: &str| {
        has_object(named, ty.oid())
            || named.iter().any(|it| matches!(it, ObjectAddress::Schema(name, _) if name == schema))
    };
    match ty.uncollated() {
        SqlType::Array(element) => loses_only_a_field(element.scalar(), named, gone),
        SqlType::Domain(domain) => {
            let domain = domain.get();
            !is_named(&domain.identity.schema) && loses_only_a_field(domain.over, named, gone)
        }
        SqlType::Composite(row) => match table_of_row_type(row.oid()) {
            Some((table, _)) => !has_object(gone, table),
            None => !is_named(&row.get().identity.schema),
        },
        _ => false,
    }
}
