//! Dependency links: columns that own sequences, defaults that use them, and views that read
//! tables. They are written with the descriptors, so DROP need not scan the catalog.

use std::collections::BTreeSet;

use bytes::Bytes;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_catalog::descriptor::definition::{Site, references};
use sql_catalog::descriptor::policy::Policy;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::relations_in;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog::system::table_of_row_type;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, TxnHandle};

use crate::{MAX_TABLES, codec};

/// Returns the link keys implied by a descriptor.
pub(crate) fn links_of(table: &Descriptor) -> BTreeSet<Bytes> {
    let owner = table.sequence().and_then(|sequence| sequence.owner);
    let owned = owner.map(|owner| keys::owned(table.database, owner.table, owner.column, table.id));
    let used = table.columns().iter().flat_map(|column| {
        let relations = column.default.as_deref().map(relations_in).unwrap_or_default();
        relations.into_iter().map(|id| keys::used(table.database, TableId(id), table.id, column.id))
    });
    let viewed = named_by(table).into_iter().map(|id| keys::viewed(table.database, id, table.id));
    owned.into_iter().chain(used).chain(viewed).collect()
}

/// Returns the relations and types that a descriptor names, except the relations in its defaults.
pub(crate) fn named_by(table: &Descriptor) -> Vec<TableId> {
    let names = table.view().into_iter().flat_map(|view| &view.names);
    let policies = table.relation().into_iter().flat_map(|table| &table.row_security.policies);
    let names = names.chain(policies.flat_map(Policy::relations));
    let mentioned = table.definitions().into_iter().flat_map(|(site, text)| {
        let types = references(text).into_iter().filter(|object| object.routine.is_none());
        // The relations in a default have links of their own.
        let relations =
            if matches!(site, Site::Default(_)) { Vec::new() } else { relations_in(text) };
        types.map(|object| object.descriptor).chain(relations.into_iter().map(TableId))
    });
    let viewed = names.map(|name| name.table).chain(mentioned);
    let viewed = viewed.chain(table.statistics_object().map(|(_, object)| object.table));
    let viewed = viewed.chain(table.cast().into_iter().flat_map(|cast| cast.relations()));
    // A view's column types follow from its query.
    let own = table.columns().iter().filter(|_| table.view().is_none()).map(|column| column.ty);
    let types = table.routines().iter().flat_map(RoutineDescriptor::types).chain(own);
    let named = types.filter_map(|ty| {
        let (named, _) = table_of_row_type(ty.element().unwrap_or(ty).oid())?;
        Some(TableId(named))
    });
    viewed.chain(named).collect()
}

/// Returns the links from a type to the row types that it contains. They are under the row type's OID,
/// because such a type is none of the table's dependents.
fn row_type_links(user: &Descriptor) -> Vec<Bytes> {
    let parts = user.user_type().into_iter().flat_map(|made| made.ty().user_types());
    let rows = parts.map(|part| part.oid()).filter(|oid| table_of_row_type(*oid).is_some());
    rows.map(|oid| keys::viewed(user.database, TableId(oid), user.id)).collect()
}

/// Updates the links when `new` replaces `old`.
pub(crate) fn write(
    txn: &mut TxnHandle,
    old: Option<&Descriptor>,
    new: Option<&Descriptor>,
) -> SqlResult<()> {
    let links = |table: Option<&Descriptor>| -> BTreeSet<Bytes> {
        table
            .into_iter()
            .flat_map(|it| links_of(it).into_iter().chain(row_type_links(it)))
            .collect()
    };
    let gone = links(old);
    let here = links(new);
    for link in gone.difference(&here) {
        txn.delete(link.clone()).or_sql()?;
    }
    for link in here.difference(&gone) {
        txn.put(link.clone(), codec::encode(&codec::Link {})).or_sql()?;
    }
    Ok(())
}

/// Returns whether a type contains a table's row type.
pub fn has_row_type(user: &Descriptor) -> bool {
    !row_type_links(user).is_empty()
}

/// Writes the links to row types that a type lacks, for the migration.
#[txn::boxed]
pub async fn add_row_type_links(txn: &mut TxnHandle, ty: QualifiedTableId) -> SqlResult<()> {
    let stored = txn.get(keys::descriptor(ty.database, ty.id)).await.or_sql()?;
    let Some(stored) = stored else { return Ok(()) };
    let ty = codec::decode_table(&stored)?;
    let links = row_type_links(&ty);
    for (link, found) in links.iter().zip(txn.read_many(&links, Access::Plain).await.or_sql()?) {
        if found.is_none() {
            txn.put(link.clone(), codec::encode(&codec::Link {})).or_sql()?;
        }
    }
    Ok(())
}

async fn scan(txn: &mut TxnHandle, (start, end): (Bytes, Bytes)) -> SqlResult<Vec<Bytes>> {
    let rows = txn.scan(start, end, MAX_TABLES + 1).await.or_sql()?;
    if rows.len() > MAX_TABLES {
        let text = format!("object has more than {MAX_TABLES} dependents");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    Ok(rows.into_iter().map(|row| row.key).collect())
}

/// Returns the sequences that a table's columns own, in column order.
#[txn::boxed]
pub async fn owned(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
) -> SqlResult<Vec<(ColumnId, TableId)>> {
    let links = scan(txn, keys::all_owned(table.database, table.id)).await?;
    Ok(links.iter().filter_map(|link| keys::owned_in(link)).collect())
}

/// The columns whose defaults name a sequence.
#[txn::boxed]
pub async fn users(
    txn: &mut TxnHandle,
    sequence: QualifiedTableId,
) -> SqlResult<Vec<(TableId, ColumnId)>> {
    let links = scan(txn, keys::all_used(sequence.database, sequence.id)).await?;
    Ok(links.iter().filter_map(|link| keys::used_in(link)).collect())
}

/// Returns a relation's dependents: views that read it, functions and tables that use its row type,
/// tables whose definitions name it, and its statistics objects.
#[txn::boxed]
pub async fn views(txn: &mut TxnHandle, table: QualifiedTableId) -> SqlResult<Vec<TableId>> {
    let links = scan(txn, keys::all_viewed(table.database, table.id)).await?;
    Ok(links.iter().filter_map(|link| keys::viewed_in(link)).collect())
}
