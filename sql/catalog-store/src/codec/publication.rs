//! The stored form of publications, and of the entries of the tables that they name.

use prost::Message;
use sql_catalog::descriptor::publication::{
    Actions, Publication, PublicationEntry, PublishedSchema,
};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition};
use sql_values::error::SqlResult;

use super::{column_ids, numbers};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredPublications {
    #[prost(message, repeated, tag = "1")]
    all: Vec<StoredPublication>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredPublication {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, tag = "3")]
    owner: u32,
    #[prost(bool, tag = "4")]
    all_tables: bool,
    #[prost(message, repeated, tag = "5")]
    schemas: Vec<StoredSchema>,
    #[prost(uint32, tag = "6")]
    actions: u32,
    #[prost(bool, tag = "7")]
    via_root: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StoredSchema {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredEntry {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    publication: u32,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(string, optional, tag = "4")]
    filter: Option<String>,
    #[prost(uint32, repeated, tag = "5")]
    filter_columns: Vec<u32>,
}

pub(super) fn encode(descriptor: &Descriptor) -> Option<StoredPublications> {
    let ObjectDefinition::Publications(all) = descriptor.definition()? else { return None };
    let stored = all.iter().cloned().map(|publication| {
        let Publication { oid, name, owner, all_tables, schemas, actions, via_root } = publication;
        let schemas = schemas.into_iter().map(|it| StoredSchema { oid: it.oid, name: it.name });
        let schemas = schemas.collect();
        let actions = actions.0.into();
        StoredPublication { oid, name, owner, all_tables, schemas, actions, via_root }
    });
    Some(StoredPublications { all: stored.collect() })
}

pub(super) fn decode(stored: StoredPublications) -> Vec<Publication> {
    let decoded = stored.all.into_iter().map(|stored| {
        let StoredPublication { oid, name, owner, all_tables, schemas, actions, via_root } = stored;
        let schemas = schemas.into_iter().map(|it| PublishedSchema { oid: it.oid, name: it.name });
        let schemas = schemas.collect();
        let actions = Actions(actions as u8);
        Publication { oid, name, owner, all_tables, schemas, actions, via_root }
    });
    decoded.collect()
}

pub(super) fn encode_entry(entry: &PublicationEntry) -> StoredEntry {
    StoredEntry {
        oid: entry.oid,
        publication: entry.publication,
        columns: numbers(&entry.columns),
        filter: entry.filter.clone(),
        filter_columns: numbers(&entry.filter_columns),
    }
}

pub(super) fn decode_entries(stored: Vec<StoredEntry>) -> SqlResult<Vec<PublicationEntry>> {
    let decoded = stored.into_iter().map(|entry| {
        Ok(PublicationEntry {
            oid: entry.oid,
            publication: entry.publication,
            columns: column_ids(&entry.columns)?,
            filter: entry.filter,
            filter_columns: column_ids(&entry.filter_columns)?,
        })
    });
    decoded.collect()
}
