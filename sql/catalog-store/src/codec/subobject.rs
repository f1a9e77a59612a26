//! The stored OIDs of defaults, rules and NOT NULL constraints.

use std::collections::BTreeMap;

use prost::Message;
use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::subobject::Subobject;
use sql_values::error::{SqlError, SqlResult, SqlState};

const DEFAULT: u32 = 0;
const NOT_NULL: u32 = 1;
const RULE: u32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredOid {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint32, tag = "2")]
    column: u32,
    #[prost(uint32, tag = "3")]
    oid: u32,
}

pub(super) fn encode(oids: &BTreeMap<Subobject, u32>) -> Vec<StoredOid> {
    let stored = oids.iter().filter_map(|(subobject, oid)| {
        let (kind, column) = match subobject {
            Subobject::Default(column) => (DEFAULT, column.0),
            Subobject::NotNull(column) => (NOT_NULL, column.0),
            Subobject::Rule => (RULE, 0),
            Subobject::Check(_) => return None,
        };
        Some(StoredOid { kind, column: column.into(), oid: *oid })
    });
    stored.collect()
}

pub(super) fn decode(stored: &[StoredOid]) -> SqlResult<BTreeMap<Subobject, u32>> {
    let entry = |stored: &StoredOid| match (stored.kind, u16::try_from(stored.column)) {
        (DEFAULT, Ok(column)) => Ok((Subobject::Default(ColumnId(column)), stored.oid)),
        (NOT_NULL, Ok(column)) => Ok((Subobject::NotNull(ColumnId(column)), stored.oid)),
        (RULE, _) => Ok((Subobject::Rule, stored.oid)),
        _ => Err(SqlError::new(SqlState::DATA_CORRUPTED, "malformed OID entry in a descriptor")),
    };
    stored.iter().map(entry).collect()
}
