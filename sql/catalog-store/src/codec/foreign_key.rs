//! How foreign keys are stored, in their own table and in the one that they refer to.

use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::foreign_key::{
    ForeignKeyDescriptor, ReferenceDescriptor, ReferentialAction,
};
use sql_catalog::descriptor::list::List;
use sql_values::error::SqlResult;

use super::pages::{Paged, StoredPages};
use super::{DEFERRALS, column_ids, decode_message, number_of, numbered, numbers};

/// A stored foreign key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ForeignKey {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(uint32, tag = "4")]
    target: u32,
    #[prost(uint32, repeated, tag = "5")]
    target_columns: Vec<u32>,
    #[prost(uint32, tag = "6")]
    target_index: u32,
    #[prost(bool, tag = "7")]
    match_full: bool,
    /// Index into [`ACTIONS`].
    #[prost(uint32, tag = "8")]
    on_delete: u32,
    #[prost(uint32, tag = "9")]
    on_update: u32,
    /// Index into [`DEFERRALS`].
    #[prost(uint32, tag = "10")]
    deferral: u32,
    #[prost(bool, tag = "11")]
    not_valid: bool,
    /// Since version 8.
    #[prost(uint32, optional, tag = "20")]
    parent: Option<u32>,
    /// Since version 9.
    #[prost(uint32, repeated, tag = "21")]
    set_columns: Vec<u32>,
}

/// An incoming foreign key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Reference {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    table: u32,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
}

/// A descriptor with only a page of its incoming foreign keys.
#[derive(Clone, PartialEq, Message)]
struct ReferencePage {
    #[prost(message, repeated, tag = "13")]
    references: Vec<Reference>,
}

pub(super) static REFERENCES: Paged<ReferenceDescriptor> = Paged::new(2, |references| {
    ReferencePage { references: references.iter().map(encode_reference).collect() }.encode_to_vec()
});

/// Referential actions, by stored code.
const ACTIONS: [ReferentialAction; 5] = [
    ReferentialAction::NoAction,
    ReferentialAction::Restrict,
    ReferentialAction::Cascade,
    ReferentialAction::SetNull,
    ReferentialAction::SetDefault,
];

pub(super) fn encode_foreign_key(key: &ForeignKeyDescriptor) -> ForeignKey {
    ForeignKey {
        oid: key.oid,
        name: key.name.clone(),
        columns: numbers(&key.columns),
        target: key.target.0,
        target_columns: numbers(&key.target_columns),
        target_index: key.target_index,
        match_full: key.match_full,
        on_delete: number_of(&ACTIONS, &key.on_delete),
        on_update: number_of(&ACTIONS, &key.on_update),
        deferral: number_of(&DEFERRALS, &key.deferral),
        not_valid: !key.validated,
        parent: key.parent,
        set_columns: numbers(&key.set_columns),
    }
}

pub(super) fn decode_foreign_key(key: ForeignKey) -> SqlResult<ForeignKeyDescriptor> {
    Ok(ForeignKeyDescriptor {
        oid: key.oid,
        name: key.name,
        columns: column_ids(&key.columns)?,
        target: TableId(key.target),
        target_columns: column_ids(&key.target_columns)?,
        target_index: key.target_index,
        match_full: key.match_full,
        on_delete: numbered(&ACTIONS, key.on_delete)?,
        on_update: numbered(&ACTIONS, key.on_update)?,
        deferral: numbered(&DEFERRALS, key.deferral)?,
        validated: !key.not_valid,
        parent: key.parent,
        set_columns: column_ids(&key.set_columns)?,
    })
}

pub(super) fn encode_reference(reference: &ReferenceDescriptor) -> Reference {
    let columns = numbers(&reference.columns);
    Reference { oid: reference.oid, table: reference.table.0, columns }
}

fn decode_reference(reference: &Reference) -> SqlResult<ReferenceDescriptor> {
    let columns = column_ids(&reference.columns)?;
    Ok(ReferenceDescriptor { oid: reference.oid, table: TableId(reference.table), columns })
}

/// Decodes the incoming foreign keys, of which the descriptor's own message has the `last` ones.
pub(super) fn decode_references(
    last: &[Reference],
    pages: &mut StoredPages<'_>,
) -> SqlResult<List<ReferenceDescriptor>> {
    let mut all: List<_> = last.iter().map(decode_reference).collect::<SqlResult<_>>()?;
    REFERENCES.read(pages, &mut all, &[], |page| {
        decode_message::<ReferencePage>(page)?.references.iter().map(decode_reference).collect()
    })?;
    Ok(all)
}
