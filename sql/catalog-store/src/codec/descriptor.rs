//! How a descriptor is stored. All kinds of objects share one message.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::extension::{installed_by, recorded_version};
use sql_catalog::descriptor::family::Child;
use sql_catalog::descriptor::foreign_key::ReferenceDescriptor;
use sql_catalog::descriptor::{
    Descriptor, Format, Header, IndexDescriptor, ObjectDefinition, ObjectDescriptor, OnCommit,
    Persistence, RelationKind, TableDescriptor, TableId,
};
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{DatabaseLocale, Held, UserType};
use txn::version::NodeVersion;

use super::column::{Check, Column, decode_check, decode_column, encode_check, encode_column};
use super::distribution::{StoredDistribution, decode_distribution, encode_distribution};
use super::family::{CHILDREN, Relatives, decode_family, encode_family};
use super::foreign_key::{
    ForeignKey, REFERENCES, Reference, decode_foreign_key, decode_references, encode_foreign_key,
    encode_reference,
};
use super::index::{
    Index, StorageOption, decode_index, decode_options, encode_index, encode_options,
};
use super::layout::{StoredLayout, decode_layout, encode_layout};
use super::pages::{StoredPages, last_page};
use super::rights::{
    OwnedTable, StoredRoles, decode_roles, decode_table_rights, encode_roles, encode_table_rights,
    write_role_pages,
};
use super::routine::{Routine, decode_routine, encode_routine};
use super::sequence::{Sequence, decode_sequence, encode_sequence};
use super::trigger::{Trigger, decode_trigger, encode_trigger};
use super::types::{
    Collation, Enumeration, StoredUserType, decode_collation, decode_enum, decode_made,
    encode_collation, encode_enum, enum_of, made_of,
};
use super::view::{View, decode_view, encode_view};
use super::{
    cast, column_id, corrupted, decode_message, earlier, event_trigger, message_of, number_of,
    numbered, policy, publication, statistics_object, subobject, text_search, version,
};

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
    is_feature_flag: bool,
    /// Since version 24: it is a database's distribution.
    #[prost(message, optional, tag = "1310")]
    distribution: Option<StoredDistribution>,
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
    // Tag 950 marks a page (`pages`).
}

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

/// Encodes a descriptor.
pub fn encode_table(descriptor: &Descriptor) -> Bytes {
    let mut record = vec![version::byte_of(descriptor)];
    let (mut children, mut references): (&[Child], &[ReferenceDescriptor]) = (&[], &[]);
    if let Some(table) = descriptor.relation() {
        CHILDREN.write(&table.family.children, &mut record);
        REFERENCES.write(&table.references, &mut record);
        children = last_page(&table.family.children);
        references = last_page(&table.references);
    }
    if let Some(roles) = descriptor.roles() {
        write_role_pages(roles, &mut record);
    }
    record.extend(message(descriptor, children, references).encode_to_vec());
    // A buffered write would otherwise keep the spare capacity.
    record.into_boxed_slice().into()
}

/// Encodes a descriptor without its children and the foreign keys that refer to it, for comparisons.
pub(crate) fn encode_without_lists(descriptor: &Descriptor) -> Bytes {
    match descriptor.relation() {
        Some(_) => message(descriptor, &[], &[]).encode_to_vec().into(),
        None => encode_table(descriptor),
    }
}

/// Returns a descriptor's message, with only these items of a table's lists.
fn message(
    descriptor: &Descriptor,
    children: &[Child],
    references: &[ReferenceDescriptor],
) -> Table {
    // Other objects have the fields of an empty table.
    let empty = TableDescriptor::new(descriptor.id, "", "", RelationKind::Table);
    let table = descriptor.relation().map_or(&empty, |table| &**table);
    let made = descriptor.user_type().and_then(|ty| made_of(ty.ty()));
    let family = encode_family(&table.family, children);
    let rights = encode_table_rights(&descriptor.rights);
    let roles = descriptor.roles().map(encode_roles);
    let layout = encode_layout(&table.layout);
    Table {
        id: descriptor.id.0,
        version: descriptor.version,
        schema: descriptor.schema.clone(),
        name: descriptor.name.clone(),
        columns: table.columns.iter().map(encode_column).collect(),
        indexes: table.indexes.iter().map(encode_index).collect(),
        checks: table.checks.iter().map(encode_check).collect(),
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
        is_feature_flag: matches!(descriptor.definition(), Some(ObjectDefinition::FeatureFlag)),
        distribution: descriptor.distribution().map(encode_distribution),
        extension: installed_by(descriptor).map(|extension| extension.name().to_owned()),
        extension_version: recorded_version(descriptor).map(str::to_owned),
        database: Some(descriptor.database).filter(|id| *id != DatabaseId::FIRST).map(|id| id.0),
    }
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
fn take_definition(
    stored: &mut Table,
    pages: &mut StoredPages<'_>,
) -> SqlResult<Option<ObjectDefinition>> {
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
    } else if let Some(distribution) = stored.distribution.take() {
        ObjectDefinition::Distribution(decode_distribution(distribution)?)
    } else if stored.is_feature_flag {
        ObjectDefinition::FeatureFlag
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
        ObjectDefinition::Roles(Box::new(decode_roles(roles, pages)?))
    } else if !stored.routines.is_empty() {
        // A routine descriptor is dropped with its last overload.
        let routines = stored.routines.drain(..).map(decode_routine);
        ObjectDefinition::Routines(routines.collect::<SqlResult<_>>()?)
    } else {
        return Ok(None);
    }))
}

fn decode_current(bytes: &[u8]) -> SqlResult<Descriptor> {
    let mut message = message_of(version::NEWEST_BYTE, bytes)?;
    let pages = StoredPages::take(&mut message)?;
    // The values in partition bounds then share one copy, instead of having one each.
    let mut stored: Table = decode_message(Bytes::copy_from_slice(message))?;
    if stored.format.is_some() {
        return decode_fields(stored, pages);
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
    let mut descriptor = decode_fields(stored, pages)?;
    earlier::renew(&mut descriptor)?;
    Ok(descriptor)
}

fn decode_fields(mut table: Table, mut pages: StoredPages<'_>) -> SqlResult<Descriptor> {
    let definition = take_definition(&mut table, &mut pages)?;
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
        pages.finish()?;
        return Ok(ObjectDescriptor { header, definition }.into());
    }
    let decoded = |indexes: Vec<Index>| -> SqlResult<Vec<IndexDescriptor>> {
        indexes.into_iter().map(decode_index).collect()
    };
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
        family: decode_family(table.family, &mut pages)?,
        row_security: policy::decode(table.row_security)?,
        layout: decode_layout(table.layout)?,
        locale: DatabaseLocale::of_stored(&table.locale)?,
        triggers: table.triggers.into_iter().map(decode_trigger).collect::<SqlResult<_>>()?,
        disabled_foreign_keys: table.disabled_foreign_keys,
        persistence: numbered(&PERSISTENCES, table.persistence)?,
        columns: table.columns.into_iter().map(decode_column).collect::<SqlResult<_>>()?,
        indexes: decoded(table.indexes)?,
        building: decoded(table.building)?,
        checks: table.checks.into_iter().map(decode_check).collect::<SqlResult<_>>()?,
        foreign_keys: table
            .foreign_keys
            .into_iter()
            .map(decode_foreign_key)
            .collect::<SqlResult<_>>()?,
        references: decode_references(&table.references, &mut pages)?,
        next_column: column_id(table.next_column)?.0,
        options: decode_options(table.options),
        clustered_index: table.clustered_index,
        replica_identity: table.replica_identity.and_then(char::from_u32),
        replica_index: table.replica_index,
        publications: publication::decode_entries(table.publication_entries)?,
        next_index: table.next_index,
    };
    pages.finish()?;
    relation.adopt_collation_version();
    Ok(relation.into())
}
