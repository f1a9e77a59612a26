//! How descriptors are stored: a version byte, then protobuf. Tags are never reused.

mod cast;
pub(crate) mod earlier;
mod event_trigger;
mod family;
mod index;
mod layout;
mod logins;
mod policy;
mod publication;
mod rights;
mod routine;
mod statistics_object;
mod subobject;
mod text_search;
mod trigger;
mod types;
mod version;
mod view;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::extension::{installed_by, recorded_version};
use sql_catalog::descriptor::foreign_key::{
    ForeignKeyDescriptor, ReferenceDescriptor, ReferentialAction,
};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::{Mark, SequenceDescriptor, SequenceOwner, SequenceState};
use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, ColumnId, Deferral, Descriptor, Format, Header, Identity,
    IndexDescriptor, Object, ObjectDefinition, ObjectDescriptor, ObjectKind, OnCommit, Persistence,
    RelationKind, TableDescriptor, TableId,
};
use sql_rows::row::{decode_datum, encode_datum};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::types::{DatabaseLocale, Datum, Held, UserType};
use txn::db::{TxnError, TxnHandle};
use txn::version::NodeVersion;

use family::{Relatives, decode_family, encode_family};
use index::{Index, StorageOption, decode_index, decode_options, encode_index, encode_options};
use layout::{StoredLayout, decode_layout, encode_layout};
use rights::{
    OwnedTable, StoredRoles, decode_roles, decode_table_rights, encode_roles, encode_table_rights,
};
use routine::{Routine, decode_routine, encode_routine};
use trigger::{Trigger, decode_trigger, encode_trigger};
use types::{
    Collation, Enumeration, StoredUserType, Type, collation_of, decode_collation,
    decode_column_type, decode_enum, decode_made, decode_type, encode_collation, encode_enum,
    encode_type, enum_of, made_of, with_collation,
};
pub use version::check_writable;
use view::{View, decode_view, encode_view};

const VERSION: u8 = 1;

#[derive(Clone, PartialEq, Message)]
struct Table {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(string, tag = "3")]
    schema: String,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(message, repeated, tag = "5")]
    columns: Vec<Column>,
    #[prost(message, repeated, tag = "6")]
    indexes: Vec<Index>,
    #[prost(message, repeated, tag = "7")]
    checks: Vec<Check>,
    #[prost(uint32, tag = "8")]
    next_column: u32,
    #[prost(uint32, tag = "9")]
    next_index: u32,
    /// Since version 2.
    #[prost(message, repeated, tag = "10")]
    building: Vec<Index>,
    /// Since version 3: it is a sequence.
    #[prost(message, optional, tag = "11")]
    sequence: Option<Sequence>,
    /// Since version 4.
    #[prost(message, repeated, tag = "12")]
    foreign_keys: Vec<ForeignKey>,
    /// Since version 4: foreign keys that refer to it.
    #[prost(message, repeated, tag = "13")]
    references: Vec<Reference>,
    /// Since version 4: the query of a view.
    #[prost(message, optional, tag = "14")]
    view: Option<View>,
    /// Since version 5: it is an enum.
    #[prost(message, optional, tag = "30")]
    enumeration: Option<Enumeration>,
    /// Index into [`PERSISTENCES`].
    #[prost(uint32, tag = "40")]
    persistence: u32,
    /// Since version 6: a user-defined type other than an enum.
    #[prost(message, optional, tag = "31")]
    made: Option<StoredUserType>,
    /// Since version 8.
    #[prost(message, optional, tag = "50")]
    family: Option<Relatives>,
    /// Since version 9: all overloads of a function name.
    #[prost(message, repeated, tag = "60")]
    routines: Vec<Routine>,
    /// Since version 10.
    #[prost(message, repeated, tag = "70")]
    triggers: Vec<Trigger>,
    #[prost(uint32, repeated, tag = "120")]
    disabled_foreign_keys: Vec<u32>,
    /// Since version 11.
    #[prost(message, optional, tag = "80")]
    rights: Option<OwnedTable>,
    /// Since version 11.
    #[prost(message, optional, tag = "81")]
    roles: Option<StoredRoles>,
    /// `None` means the first database. Single-database builds never read other databases' keys.
    #[prost(uint32, optional, tag = "90")]
    database: Option<u32>,
    /// Since version 13: it is a collation.
    #[prost(message, optional, tag = "91")]
    collation: Option<Collation>,
    /// The name of the extension that the descriptor installs.
    #[prost(string, optional, tag = "92")]
    extension: Option<String>,
    /// Its requested version.
    #[prost(string, optional, tag = "521")]
    extension_version: Option<String>,
    /// The OIDs of the object or of its overloads. Without them, a node of release 0.3.0 would let
    /// the object hide built-in ones from anywhere on the search path.
    #[prost(uint32, repeated, tag = "640")]
    path_ordered: Vec<u32>,
    /// Since version 23.
    #[prost(message, repeated, tag = "645")]
    subobject_oids: Vec<subobject::StoredOid>,
    /// Since version 23: [`DatabaseLocale::names`].
    #[prost(string, repeated, tag = "830")]
    locale: Vec<String>,
    /// Since version 22: it is a cast.
    #[prost(message, optional, tag = "330")]
    cast: Option<cast::StoredCast>,
    /// Since version 23: it is an event trigger.
    #[prost(message, optional, tag = "730")]
    event_trigger: Option<event_trigger::StoredEventTrigger>,
    /// Since version 22: it is a text search configuration or dictionary.
    #[prost(message, optional, tag = "331")]
    search_object: Option<text_search::StoredSearchObject>,
    /// Since version 22.
    #[prost(bool, tag = "332")]
    is_marker: bool,
    /// Since version 15.
    #[prost(message, optional, tag = "100")]
    layout: Option<StoredLayout>,
    /// Since version 17: its definitions are bound.
    #[prost(bool, tag = "101")]
    is_bound: bool,
    /// Index into [`FORMATS`]. A node of release 0.3.0 drops it when it writes the descriptor, which
    /// is then migrated again (MIGRATION-2).
    #[prost(uint32, optional, tag = "900")]
    format: Option<u32>,
    /// Since version 17.
    #[prost(message, repeated, tag = "102")]
    options: Vec<StorageOption>,
    /// Since version 17.
    #[prost(uint32, optional, tag = "110")]
    clustered_index: Option<u32>,
    /// Since version 17.
    #[prost(uint32, optional, tag = "111")]
    replica_identity: Option<u32>,
    /// Since version 17.
    #[prost(uint32, optional, tag = "112")]
    replica_index: Option<u32>,
    /// Since version 18.
    #[prost(message, optional, tag = "140")]
    row_security: Option<policy::StoredRowSecurity>,
    /// Since version 22: it is a statistics object.
    #[prost(message, optional, tag = "260")]
    statistics: Option<statistics_object::StoredStatistics>,
    /// Since version 22: it is the list of a database's publications.
    #[prost(message, optional, tag = "580")]
    publications: Option<publication::StoredPublications>,
    /// Since version 22.
    #[prost(message, repeated, tag = "581")]
    publication_entries: Vec<publication::StoredEntry>,
}

/// A stored foreign key.
#[derive(Clone, PartialEq, Message)]
struct ForeignKey {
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
struct Reference {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    table: u32,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
}

/// Referential actions, by stored code.
const ACTIONS: [ReferentialAction; 5] = [
    ReferentialAction::NoAction,
    ReferentialAction::Restrict,
    ReferentialAction::Cascade,
    ReferentialAction::SetNull,
    ReferentialAction::SetDefault,
];
/// Deferral modes, by stored code.
const DEFERRALS: [Deferral; 3] = [Deferral::Never, Deferral::Allowed, Deferral::Initially];
/// Persistence modes, by stored code.
const PERSISTENCES: [Persistence; 5] = [
    Persistence::Permanent,
    Persistence::Unlogged,
    Persistence::Temporary(OnCommit::PreserveRows),
    Persistence::Temporary(OnCommit::DeleteRows),
    Persistence::Temporary(OnCommit::Drop),
];

/// The states of the migration, by stored code.
const FORMATS: [Format; 5] =
    [Format::Unbound, Format::Rebound, Format::Earlier, Format::Compatible, Format::Current];

/// Returns the stored code of `one`: its index in `all`.
fn number_of<T: PartialEq>(all: &[T], one: &T) -> u32 {
    all.iter().position(|known| known == one).unwrap_or_default() as u32
}

/// Returns the value for a stored code.
fn numbered<T: Copy>(all: &[T], number: u32) -> SqlResult<T> {
    let known = usize::try_from(number).ok().and_then(|number| all.get(number));
    known.copied().ok_or_else(|| corrupted("an unknown option code"))
}

/// A stored sequence definition.
#[derive(Clone, Copy, PartialEq, Message)]
struct Sequence {
    #[prost(message, optional, tag = "1")]
    ty: Option<Type>,
    #[prost(sint64, tag = "2")]
    start: i64,
    #[prost(sint64, tag = "3")]
    increment: i64,
    #[prost(sint64, tag = "4")]
    min: i64,
    #[prost(sint64, tag = "5")]
    max: i64,
    #[prost(sint64, tag = "6")]
    cache: i64,
    #[prost(bool, tag = "7")]
    cycle: bool,
    #[prost(message, optional, tag = "8")]
    owner: Option<Owner>,
    #[prost(bool, tag = "459")]
    is_with_data: bool,
}

/// The column that owns a sequence.
#[derive(Clone, Copy, PartialEq, Message)]
struct Owner {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, tag = "2")]
    column: u32,
    #[prost(bool, tag = "3")]
    identity: bool,
}

/// A stored sequence state.
#[derive(Clone, Copy, PartialEq, Message)]
struct StoredSequenceState {
    #[prost(sint64, tag = "1")]
    last_value: i64,
    #[prost(bool, tag = "2")]
    is_called: bool,
    /// Changes on every update.
    #[prost(uint64, tag = "3")]
    stamp: u64,
    /// A descriptor version whose definition is still current (SEQUENCE-1).
    #[prost(uint64, optional, tag = "450")]
    mark: Option<u64>,
    /// The stamp of the first state with that mark.
    #[prost(uint64, tag = "490")]
    marked_since: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Column {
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
    made: Option<StoredUserType>,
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
struct Check {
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

/// The counter of ids.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct NextId {
    #[prost(uint32, tag = "1")]
    pub(crate) id: u32,
}

/// Locks a table against writers that hold no schema lease.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Fence {
    /// The owner of the corresponding schema lock.
    #[prost(fixed64, tag = "1")]
    pub(crate) owner: u64,
}

/// A dependency between the two objects named in the key.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Link {}

fn corrupted(what: &str) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("the catalog holds {what}"))
}

/// Encodes a version byte followed by the message.
pub fn encode(message: &impl Message) -> Bytes {
    encode_as(VERSION, message)
}

fn encode_as(version: u8, message: &impl Message) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + message.encoded_len());
    bytes.put_u8(version);
    bytes.put_slice(&message.encode_to_vec());
    bytes.freeze()
}

/// Checks the version byte and decodes the message.
pub fn decode<M: Message + Default>(bytes: &[u8]) -> SqlResult<M> {
    decode_up_to(VERSION, bytes)
}

/// Like [`decode`], for code that returns transaction errors.
pub(crate) fn decode_in_txn<M: Message + Default>(bytes: &[u8]) -> Result<M, TxnError> {
    decode(bytes).map_err(invalid)
}

/// Reads and decodes a record.
pub(crate) async fn get<M: Message + Default>(
    txn: &mut TxnHandle,
    key: Bytes,
) -> Result<Option<M>, TxnError> {
    txn.get(key).await?.map(|bytes| decode_in_txn(&bytes)).transpose()
}

fn decode_up_to<M: Message + Default>(newest: u8, mut bytes: impl bytes::Buf) -> SqlResult<M> {
    match bytes.try_get_u8() {
        Ok(version) if (VERSION..=newest).contains(&version) => {
            M::decode(bytes).map_err(|_| corrupted("an unreadable record"))
        }
        _ => Err(corrupted("a record of an unknown version")),
    }
}

/// Returns whether `bytes` decodes as a descriptor, name record or sequence state.
pub fn is_readable(bytes: &[u8]) -> bool {
    decode_table(bytes).is_ok() | decode_object(bytes).is_ok() | decode_state(bytes).is_ok()
}

/// Encodes a descriptor.
pub fn encode_table(descriptor: &Descriptor) -> Bytes {
    encode_without(descriptor, Lists::default())
}

/// Selects the lists of a table that grow with the number of other tables.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lists {
    pub(crate) children: bool,
    pub(crate) references: bool,
}

/// Encodes a descriptor as if the `omitted` lists were empty, for comparisons.
pub(crate) fn encode_without(descriptor: &Descriptor, omitted: Lists) -> Bytes {
    let version_byte = version::byte_of(descriptor);
    // All kinds share one message, in which other objects have the fields of an empty table.
    let empty = TableDescriptor::new(descriptor.id, "", "", RelationKind::Table);
    let table = descriptor.relation().map_or(&empty, |table| &**table);
    let columns = table.columns.iter().map(|column| Column {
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
    });
    let checks = table.checks.iter().map(|check| Check {
        oid: check.oid,
        name: check.name.clone(),
        expr: check.expr.clone(),
        columns: numbers(&check.columns),
        not_valid: !check.validated,
        inherited: check.inherited,
        no_inherit: check.no_inherit,
    });
    let made = descriptor.user_type().and_then(|ty| made_of(ty.ty()));
    let children = if omitted.children { &[] } else { table.family.children.as_slice() };
    let references = if omitted.references { &[] } else { table.references.as_slice() };
    let family = encode_family(&table.family, children);
    let rights = encode_table_rights(&descriptor.rights);
    let roles = descriptor.roles().map(encode_roles);
    let layout = encode_layout(&table.layout);
    let table = Table {
        id: descriptor.id.0,
        version: descriptor.version,
        schema: descriptor.schema.clone(),
        name: descriptor.name.clone(),
        columns: columns.collect(),
        indexes: table.indexes.iter().map(encode_index).collect(),
        checks: checks.collect(),
        next_column: table.next_column.into(),
        next_index: table.next_index,
        building: table.building.iter().map(encode_index).collect(),
        is_bound: descriptor.format != Format::Unbound,
        format: Some(number_of(&FORMATS, &descriptor.format)),
        path_ordered: descriptor
            .routines()
            .iter()
            .map(|it| it.oid)
            .chain([descriptor.id.0])
            .collect(),
        subobject_oids: subobject::encode(&descriptor.subobject_oids),
        row_security: policy::encode(&table.row_security),
        statistics: descriptor.statistics_object().map(|(_, it)| statistics_object::encode(it)),
        publications: publication::encode(descriptor),
        publication_entries: table.publications.iter().map(publication::encode_entry).collect(),
        options: encode_options(&table.options),
        clustered_index: table.clustered_index,
        replica_identity: table.replica_identity.map(u32::from),
        replica_index: table.replica_index,
        sequence: table.sequence().map(encode_sequence),
        foreign_keys: table.foreign_keys.iter().map(encode_foreign_key).collect(),
        references: references.iter().map(encode_reference).collect(),
        view: table.view().map(|view| encode_view(view, table.is_stored())),
        enumeration: descriptor.user_type().and_then(|ty| enum_of(ty.ty())).map(encode_enum),
        persistence: number_of(&PERSISTENCES, &table.persistence),
        made,
        family,
        layout,
        locale: table.locale.names().to_vec(),
        routines: descriptor.routines().iter().map(encode_routine).collect(),
        triggers: table.triggers.iter().map(encode_trigger).collect(),
        disabled_foreign_keys: table.disabled_foreign_keys.clone(),
        rights,
        roles,
        collation: descriptor.collation().map(|collation| encode_collation(collation)),
        cast: descriptor.cast().map(cast::encode),
        event_trigger: descriptor.event_trigger().map(|(_, it)| event_trigger::encode(it)),
        search_object: descriptor.search_object().map(|(_, it)| text_search::encode(it)),
        is_marker: matches!(descriptor.definition(), Some(ObjectDefinition::Marker)),
        extension: installed_by(descriptor).map(|extension| extension.name().to_owned()),
        extension_version: recorded_version(descriptor).map(str::to_owned),
        database: Some(descriptor.database).filter(|id| *id != DatabaseId::FIRST).map(|id| id.0),
    };
    encode_as(version_byte, &table)
}

/// Encodes one routine of a descriptor, for comparisons.
pub(crate) fn encode_overload(routine: &RoutineDescriptor) -> Vec<u8> {
    encode_routine(routine).encode_to_vec()
}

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

fn encode_sequence(sequence: &SequenceDescriptor) -> Sequence {
    let owner = sequence.owner.map(|owner| Owner {
        table: owner.table.0,
        column: owner.column.0.into(),
        identity: owner.identity,
    });
    Sequence {
        ty: Some(encode_type(sequence.ty)),
        start: sequence.start,
        increment: sequence.increment,
        min: sequence.min,
        max: sequence.max,
        cache: sequence.cache,
        cycle: sequence.cycle,
        owner,
        is_with_data: sequence.is_with_data,
    }
}

fn decode_sequence(sequence: Sequence) -> SqlResult<SequenceDescriptor> {
    if sequence.increment == 0 || sequence.min >= sequence.max {
        return Err(corrupted("a sequence without values"));
    }
    let owner = sequence.owner.map(|owner| {
        let column = column_id(owner.column)?;
        Ok(SequenceOwner { table: TableId(owner.table), column, identity: owner.identity })
    });
    Ok(SequenceDescriptor {
        ty: decode_type(sequence.ty.unwrap_or_default())?,
        start: sequence.start,
        increment: sequence.increment,
        min: sequence.min,
        max: sequence.max,
        cache: sequence.cache,
        cycle: sequence.cycle,
        owner: owner.transpose()?,
        is_with_data: sequence.is_with_data,
    })
}

/// Encodes a sequence state.
pub(crate) fn encode_state(state: SequenceState) -> Bytes {
    encode_marked_state(state, None)
}

/// Encodes a sequence state with a mark (SEQUENCE-1).
pub(crate) fn encode_marked_state(state: SequenceState, mark: Option<Mark>) -> Bytes {
    let SequenceState { last_value, is_called, stamp } = state;
    let (mark, marked_since) = (mark.map(|it| it.version), mark.map_or(0, |it| it.since));
    encode(&StoredSequenceState { last_value, is_called, stamp, mark, marked_since })
}

/// See [`encode_state`].
pub(crate) fn decode_state(bytes: &[u8]) -> SqlResult<SequenceState> {
    decode_marked_state(bytes).map(|(state, _)| state)
}

/// See [`encode_marked_state`].
pub(crate) fn decode_marked_state(bytes: &[u8]) -> SqlResult<(SequenceState, Option<Mark>)> {
    let StoredSequenceState { last_value, is_called, stamp, mark, marked_since } = decode(bytes)?;
    let mark = mark.map(|version| Mark { version, since: marked_since });
    Ok((SequenceState { last_value, is_called, stamp }, mark))
}

fn encode_missing(value: &Datum) -> Bytes {
    encode_datum(value).expect("checked when the column was added")
}

fn numbers(columns: &[ColumnId]) -> Vec<u32> {
    columns.iter().map(|column| column.0.into()).collect()
}

fn column_ids(numbers: &[u32]) -> SqlResult<Vec<ColumnId>> {
    numbers.iter().map(|number| column_id(*number)).collect()
}

fn encode_foreign_key(key: &ForeignKeyDescriptor) -> ForeignKey {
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

fn decode_foreign_key(key: ForeignKey) -> SqlResult<ForeignKeyDescriptor> {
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

fn encode_reference(reference: &ReferenceDescriptor) -> Reference {
    let columns = numbers(&reference.columns);
    Reference { oid: reference.oid, table: reference.table.0, columns }
}

fn decode_reference(reference: &Reference) -> SqlResult<ReferenceDescriptor> {
    let columns = column_ids(&reference.columns)?;
    Ok(ReferenceDescriptor { oid: reference.oid, table: TableId(reference.table), columns })
}

fn column_id(id: u32) -> SqlResult<ColumnId> {
    u16::try_from(id).map(ColumnId).map_err(|_| corrupted("a column number out of range"))
}

/// Decodes a descriptor, unless its version is too new for `node`.
pub fn read_table(bytes: &[u8], node: &NodeVersion) -> SqlResult<Descriptor> {
    version::check_readable(bytes, node)?;
    decode_table(bytes)
}

/// Decodes a descriptor of any version that this build knows.
pub fn decode_table(bytes: &[u8]) -> SqlResult<Descriptor> {
    let (descriptor, types) = Held::collect(|| decode_current(bytes));
    let mut descriptor = descriptor?;
    descriptor.types = types;
    Ok(descriptor)
}

/// Takes the definition out of a stored object that is not a relation.
fn take_definition(stored: &mut Table) -> SqlResult<Option<ObjectDefinition>> {
    Ok(Some(if let Some(collation) = stored.collation.take() {
        ObjectDefinition::Collation(decode_collation(collation)?)
    } else if let Some(cast) = stored.cast.take() {
        ObjectDefinition::Cast(cast::decode(cast)?)
    } else if let Some(trigger) = stored.event_trigger.take() {
        ObjectDefinition::EventTrigger(event_trigger::decode(trigger)?)
    } else if let Some(object) = stored.search_object.take() {
        ObjectDefinition::TextSearch(text_search::decode(object))
    } else if let Some(all) = stored.publications.take() {
        ObjectDefinition::Publications(publication::decode(all))
    } else if stored.is_marker {
        ObjectDefinition::Marker
    } else if let Some(name) = &stored.extension {
        let extension = Extension::named(name).ok_or_else(|| corrupted("an unknown extension"))?;
        ObjectDefinition::Extension(extension, stored.extension_version.take())
    } else if let Some(object) = stored.statistics.take() {
        ObjectDefinition::Statistics(statistics_object::decode(object))
    } else if let Some(ty) = stored.made.take() {
        ObjectDefinition::Type(decode_made(ty)?)
    } else if let Some(ty) = stored.enumeration.take() {
        ObjectDefinition::Type(UserType::Enum(decode_enum(ty)?))
    } else if let Some(roles) = stored.roles.take() {
        ObjectDefinition::Roles(Box::new(decode_roles(roles)?))
    } else if !stored.routines.is_empty() {
        // A routine descriptor is dropped with its last overload.
        let routines = stored.routines.drain(..).map(decode_routine);
        ObjectDefinition::Routines(routines.collect::<SqlResult<_>>()?)
    } else {
        return Ok(None);
    }))
}

fn decode_current(bytes: &[u8]) -> SqlResult<Descriptor> {
    // The values in partition bounds then share one copy, instead of having one each.
    let mut stored: Table = decode_up_to(version::NEWEST_BYTE, Bytes::copy_from_slice(bytes))?;
    if stored.format.is_some() {
        return decode_fields(stored);
    }
    // Each user of a domain has a copy of it, which is the one that its writes obey.
    let is_bound = stored.is_bound;
    let renew = |text: &mut String| {
        if let Some(new) = earlier::renewed(text, is_bound) {
            *text = new;
        }
    };
    let made = stored.columns.iter_mut().map(|column| &mut column.made).chain([&mut stored.made]);
    made.flatten().for_each(|ty| ty.edit_texts(&renew));
    let of_routines = stored.routines.iter_mut().flat_map(Routine::types_mut);
    let of_key = stored.family.iter_mut().flat_map(Relatives::types_mut);
    of_routines.chain(of_key).for_each(|ty| ty.edit_texts(&renew));
    let mut descriptor = decode_fields(stored)?;
    earlier::renew(&mut descriptor)?;
    Ok(descriptor)
}

fn decode_fields(mut table: Table) -> SqlResult<Descriptor> {
    let definition = take_definition(&mut table)?;
    let header = Header {
        id: TableId(table.id),
        version: table.version,
        database: table.database.map_or(DatabaseId::FIRST, DatabaseId),
        schema: table.schema,
        name: table.name,
        rights: decode_table_rights(table.rights),
        types: Held::default(),
        format: match table.format {
            Some(number) => numbered(&FORMATS, number)?,
            None if table.is_bound => Format::Earlier,
            None => Format::Unbound,
        },
        subobject_oids: subobject::decode(&table.subobject_oids)?,
    };
    if let Some(definition) = definition {
        return Ok(ObjectDescriptor { header, definition }.into());
    }
    let columns = table.columns.into_iter().map(|column| {
        let ty = column.ty.unwrap_or_default();
        let ty = with_collation(
            decode_column_type(ty, column.enumeration, column.made)?,
            column.collation,
        )?;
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
            tuning: sql_catalog::descriptor::ColumnTuning {
                storage: column.storage.and_then(char::from_u32),
                compression: column.compression.and_then(char::from_u32),
                statistics: column.statistics,
                options: column.option_names.into_iter().zip(column.option_values).collect(),
            },
            inherited: column.inherited,
        })
    });
    let decoded = |indexes: Vec<Index>| -> SqlResult<Vec<IndexDescriptor>> {
        indexes.into_iter().map(decode_index).collect()
    };
    let checks = table.checks.into_iter().map(|check| {
        Ok(CheckDescriptor {
            oid: check.oid,
            columns: column_ids(&check.columns)?,
            validated: !check.not_valid,
            inherited: check.inherited,
            no_inherit: check.no_inherit,
            name: check.name,
            expr: check.expr,
        })
    });
    let kind = match (table.sequence, table.view) {
        (Some(sequence), _) => RelationKind::Sequence(decode_sequence(sequence)?),
        (None, Some(view)) if view.materialized => {
            RelationKind::MaterializedView(decode_view(view)?)
        }
        (None, Some(view)) => RelationKind::View(decode_view(view)?),
        (None, None) => RelationKind::Table,
    };
    let mut relation = TableDescriptor {
        header,
        kind,
        family: decode_family(table.family)?,
        row_security: policy::decode(table.row_security)?,
        layout: decode_layout(table.layout)?,
        locale: DatabaseLocale::of_stored(&table.locale)?,
        triggers: table.triggers.into_iter().map(decode_trigger).collect::<SqlResult<_>>()?,
        disabled_foreign_keys: table.disabled_foreign_keys,
        persistence: numbered(&PERSISTENCES, table.persistence)?,
        columns: columns.collect::<SqlResult<_>>()?,
        indexes: decoded(table.indexes)?,
        building: decoded(table.building)?,
        checks: checks.collect::<SqlResult<_>>()?,
        foreign_keys: table
            .foreign_keys
            .into_iter()
            .map(decode_foreign_key)
            .collect::<SqlResult<_>>()?,
        references: table.references.iter().map(decode_reference).collect::<SqlResult<_>>()?,
        next_column: column_id(table.next_column)?.0,
        options: decode_options(table.options),
        clustered_index: table.clustered_index,
        replica_identity: table.replica_identity.and_then(char::from_u32),
        replica_index: table.replica_index,
        publications: publication::decode_entries(table.publication_entries)?,
        next_index: table.next_index,
    };
    relation.adopt_collation_version();
    Ok(relation.into())
}

/// Converts a decoding error to a transaction error.
pub(crate) fn invalid(error: SqlError) -> TxnError {
    TxnError::Invalid(error.message)
}
