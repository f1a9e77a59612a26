//! The record that leads from a name to its object.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::{Object, ObjectKind, TableId};
use sql_values::error::SqlResult;

use super::{corrupted, decode, encode};

/// The object that a name resolves to.
#[derive(Clone, Copy, PartialEq, Message)]
struct NameRecord {
    /// The object's OID.
    #[prost(uint32, tag = "1")]
    oid: u32,
    /// The table: itself, or the index's.
    #[prost(uint32, tag = "2")]
    table: u32,
    /// [`TABLE_OR_INDEX`], [`SEQUENCE`] or another kind, possibly unknown to this build.
    #[prost(uint32, tag = "3")]
    kind: u32,
}

/// The table itself if it has the same oid, or else an index of it.
const TABLE_OR_INDEX: u32 = 0;
const SEQUENCE: u32 = 1;
const VIEW: u32 = 2;
const SCHEMA: u32 = 4;
const MATERIALIZED_VIEW: u32 = 5;
const TYPE: u32 = 3;
const ROUTINES: u32 = 6;
const COLLATION: u32 = 7;
const UNSCOPED: u32 = 330;
const EVENT_TRIGGER: u32 = 730;
const SEARCH_CONFIGURATION: u32 = 331;
const SEARCH_DICTIONARY: u32 = 332;
const EXTENSION: u32 = 8;
const STATISTICS: u32 = 9;

/// Encodes a name record.
pub(crate) fn encode_object(object: Object) -> Bytes {
    let kind = match object.kind {
        ObjectKind::Table | ObjectKind::Index => TABLE_OR_INDEX,
        ObjectKind::Sequence => SEQUENCE,
        ObjectKind::View => VIEW,
        ObjectKind::Schema => SCHEMA,
        ObjectKind::MaterializedView => MATERIALIZED_VIEW,
        ObjectKind::Type => TYPE,
        ObjectKind::Routines => ROUTINES,
        ObjectKind::Collation => COLLATION,
        ObjectKind::Unscoped => UNSCOPED,
        ObjectKind::EventTrigger => EVENT_TRIGGER,
        ObjectKind::SearchConfiguration => SEARCH_CONFIGURATION,
        ObjectKind::SearchDictionary => SEARCH_DICTIONARY,
        ObjectKind::Extension => EXTENSION,
        ObjectKind::Statistics => STATISTICS,
    };
    encode(&NameRecord { oid: object.oid, table: object.table.0, kind })
}

/// See [`encode_object`].
pub(crate) fn decode_object(bytes: &[u8]) -> SqlResult<Object> {
    let NameRecord { oid, table, kind } = decode(bytes)?;
    let kind = match kind {
        TABLE_OR_INDEX if oid == table => ObjectKind::Table,
        TABLE_OR_INDEX => ObjectKind::Index,
        SEQUENCE => ObjectKind::Sequence,
        VIEW => ObjectKind::View,
        SCHEMA => ObjectKind::Schema,
        MATERIALIZED_VIEW => ObjectKind::MaterializedView,
        TYPE => ObjectKind::Type,
        ROUTINES => ObjectKind::Routines,
        COLLATION => ObjectKind::Collation,
        UNSCOPED => ObjectKind::Unscoped,
        EVENT_TRIGGER => ObjectKind::EventTrigger,
        SEARCH_CONFIGURATION => ObjectKind::SearchConfiguration,
        SEARCH_DICTIONARY => ObjectKind::SearchDictionary,
        EXTENSION => ObjectKind::Extension,
        STATISTICS => ObjectKind::Statistics,
        _ => return Err(corrupted("an unknown object kind")),
    };
    Ok(Object { kind, oid, table: TableId(table) })
}
