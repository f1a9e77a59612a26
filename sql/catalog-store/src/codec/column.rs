//! How a table's columns and check constraints are stored.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::{CheckDescriptor, ColumnDescriptor, ColumnTuning, Identity};
use sql_rows::row::{decode_datum, encode_datum};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::types::{
    Collation, Enumeration, StoredUserType, Type, collation_of, decode_column_type, encode_enum,
    encode_type, enum_of, made_of, with_collation,
};
use super::{column_id, column_ids, corrupted, numbers};

#[derive(Clone, PartialEq, Message)]
pub(super) struct Column {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(message, optional, tag = "3")]
    ty: Option<Type>,
    #[prost(bool, tag = "4")]
    not_null: bool,
    #[prost(string, optional, tag = "5")]
    default: Option<String>,
    #[prost(bool, tag = "6")]
    hidden: bool,
    /// Since version 2. A datum as in rows.
    #[prost(bytes = "bytes", optional, tag = "7")]
    missing: Option<Bytes>,
    /// Since version 3: an identity column, [`ALWAYS`] or [`BY_DEFAULT`].
    #[prost(uint32, tag = "8")]
    identity: u32,
    /// Since version 4.
    #[prost(string, optional, tag = "9")]
    generated: Option<String>,
    /// Since version 22. Without the next field, rows store the value, so the column reads as STORED.
    #[prost(bool, tag = "310")]
    is_virtual: bool,
    /// Since version 23.
    #[prost(bool, tag = "311")]
    is_computed_on_read: bool,
    /// Since version 22.
    #[prost(string, optional, tag = "411")]
    not_null_name: Option<String>,
    /// Since version 22: a letter, as in `attstorage`.
    #[prost(uint32, optional, tag = "790")]
    storage: Option<u32>,
    /// Since version 22: a letter, as in `attcompression`.
    #[prost(uint32, optional, tag = "791")]
    compression: Option<u32>,
    /// Since version 22.
    #[prost(int32, optional, tag = "792")]
    statistics: Option<i32>,
    /// Since version 22.
    #[prost(string, repeated, tag = "793")]
    option_names: Vec<String>,
    /// Since version 22: one for each name.
    #[prost(string, repeated, tag = "794")]
    option_values: Vec<String>,
    /// Since version 5: the column's enum type or enum element type.
    #[prost(message, optional, tag = "20")]
    enumeration: Option<Enumeration>,
    /// Since version 6: any other user-defined type or element type.
    #[prost(message, optional, tag = "21")]
    pub(super) made: Option<StoredUserType>,
    /// Since version 8.
    #[prost(bool, tag = "30")]
    inherited: bool,
    /// Since version 13.
    #[prost(message, optional, tag = "40")]
    collation: Option<Collation>,
}

const ALWAYS: u32 = 1;
const BY_DEFAULT: u32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Check {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    expr: String,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(bool, tag = "4")]
    not_valid: bool,
    /// Since version 8.
    #[prost(bool, tag = "10")]
    inherited: bool,
    /// Since version 8.
    #[prost(bool, tag = "11")]
    no_inherit: bool,
    /// Since version 23.
    #[prost(uint32, optional, tag = "7")]
    oid: Option<u32>,
}

fn encode_missing(value: &Datum) -> Bytes {
    encode_datum(value).expect("checked when the column was added")
}

pub(super) fn encode_column(column: &ColumnDescriptor) -> Column {
    Column {
        id: column.id.0.into(),
        name: column.name.clone(),
        ty: Some(encode_type(column.ty)),
        not_null: column.not_null,
        default: column.default.clone(),
        hidden: column.hidden,
        missing: column.missing.as_ref().map(encode_missing),
        identity: match column.identity {
            None => 0,
            Some(Identity::Always) => ALWAYS,
            Some(Identity::ByDefault) => BY_DEFAULT,
        },
        generated: column.generated.clone(),
        is_virtual: column.is_computed_on_read,
        is_computed_on_read: column.is_computed_on_read,
        not_null_name: column.not_null_name.clone(),
        storage: column.tuning.storage.map(u32::from),
        compression: column.tuning.compression.map(u32::from),
        statistics: column.tuning.statistics,
        option_names: column.tuning.options.iter().map(|(name, _)| name.clone()).collect(),
        option_values: column.tuning.options.iter().map(|(_, value)| value.clone()).collect(),
        enumeration: enum_of(column.ty).map(encode_enum),
        made: made_of(column.ty),
        collation: collation_of(column.ty),
        inherited: column.inherited,
    }
}

pub(super) fn decode_column(column: Column) -> SqlResult<ColumnDescriptor> {
    let ty = column.ty.unwrap_or_default();
    let ty =
        with_collation(decode_column_type(ty, column.enumeration, column.made)?, column.collation)?;
    Ok(ColumnDescriptor {
        id: column_id(column.id)?,
        name: column.name,
        ty,
        not_null: column.not_null,
        default: column.default,
        hidden: column.hidden,
        missing: column.missing.map(|b| Ok(ty.adopt(decode_datum(&b)?))).transpose()?,
        identity: match column.identity {
            0 => None,
            ALWAYS => Some(Identity::Always),
            BY_DEFAULT => Some(Identity::ByDefault),
            _ => return Err(corrupted("an unknown identity kind")),
        },
        generated: column.generated,
        is_computed_on_read: column.is_computed_on_read,
        not_null_name: column.not_null_name,
        tuning: ColumnTuning {
            storage: column.storage.and_then(char::from_u32),
            compression: column.compression.and_then(char::from_u32),
            statistics: column.statistics,
            options: column.option_names.into_iter().zip(column.option_values).collect(),
        },
        inherited: column.inherited,
    })
}

pub(super) fn encode_check(check: &CheckDescriptor) -> Check {
    Check {
        oid: check.oid,
        name: check.name.clone(),
        expr: check.expr.clone(),
        columns: numbers(&check.columns),
        not_valid: !check.validated,
        inherited: check.inherited,
        no_inherit: check.no_inherit,
    }
}

pub(super) fn decode_check(check: Check) -> SqlResult<CheckDescriptor> {
    Ok(CheckDescriptor {
        oid: check.oid,
        columns: column_ids(&check.columns)?,
        validated: !check.not_valid,
        inherited: check.inherited,
        no_inherit: check.no_inherit,
        name: check.name,
        expr: check.expr,
    })
}
