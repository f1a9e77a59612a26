//! A copy of the catalog's durable records, for backups and database copies.
//!
//! An image holds no leases, locks, jobs or other state of running nodes. Names and dependency
//! links are derived from the descriptors again when its contents are written. The sequence states
//! that lie among the data are present only if they were read too ([`Image::state_spans`]).

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::sequence::{SequenceDescriptor, SequenceState};
use sql_catalog::descriptor::subobject::Subobject;
use sql_catalog::descriptor::{Descriptor, Format, Object, ObjectKind, TableId};
use sql_catalog::system::{PUBLIC, is_temporary_schema};
use sql_records::keys::{self, PER_DATABASE, RestoredAs};
use sql_rows::OrSql;
use sql_rows::row::{prefix_span, table_of_key};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Flush, TxnHandle};
use txn::rows::Row;

use crate::comments::{self, Comment, Place, SHARED};
use crate::schedules::Schedule;
use crate::sequence;
use crate::store::{DROPPED, TxnCatalog, names_of};
use crate::{ALL_ROWS, codec, databases, links, salvage, statistics};

/// Exceeds the number of values that one write of a sequence's state reserves without CACHE.
const LARGEST_RESERVATION: u64 = 4_096;

/// The kind of the attachments that are sequence states.
const STATE: u8 = b's';

fn range((start, end): (Bytes, Bytes)) -> Range<Bytes> {
    start..end
}

/// The spans that every image needs: the databases, their comments and the roles.
pub fn shared_spans() -> Vec<Range<Bytes>> {
    vec![range(keys::databases()), range(keys::comments(SHARED)), role_span()]
}

/// The span of the roles, which lies among the first database's descriptors.
pub fn role_span() -> Range<Bytes> {
    prefix_span(&keys::roles())
}

/// The span of the names of a database's schemas.
pub fn schema_span(database: DatabaseId) -> Range<Bytes> {
    range(keys::schemas(database))
}

/// Decodes a key of [`schema_span`].
pub fn schema_name(key: &[u8]) -> SqlResult<String> {
    keys::schema_in(key).ok_or_else(|| SqlError::internal("a schema's key has no name"))
}

/// Decodes a value of [`schema_span`]. Returns `None` for the record that `public` was dropped.
pub fn schema_oid(value: &[u8]) -> SqlResult<Option<u32>> {
    Ok(Some(codec::decode_object(value)?.oid).filter(|oid| *oid != DROPPED))
}

/// The spans of all present and future databases' catalogs.
pub fn cluster_spans() -> Vec<Range<Bytes>> {
    let mut spans = database_spans(DatabaseId::FIRST, None);
    spans.push(range(keys::other_catalogs()));
    spans
}

/// The spans of a database's catalog. Statistics hold sampled values, so `only` omits the records
/// that are attached to other descriptors.
pub fn database_spans(database: DatabaseId, only: Option<&[TableId]>) -> Vec<Range<Bytes>> {
    let mut spans = Vec::new();
    for &(kind, role) in PER_DATABASE {
        match (role, only) {
            (RestoredAs::Derived, _) => {}
            (RestoredAs::Names, _) => spans.push(keys::schemas(database)),
            (RestoredAs::Attachment, Some(ids)) => spans
                .extend(ids.iter().map(|id| keys::all_own(database, kind, &[&id.0.to_be_bytes()]))),
            _ => spans.push(keys::all_own(database, kind, &[])),
        }
    }
    spans.into_iter().map(range).collect()
}

/// The span of a database's descriptors.
pub fn descriptor_span(database: DatabaseId) -> Range<Bytes> {
    range(keys::descriptors(database))
}

/// The span of a database's sequence states in the system range.
pub fn sequence_span(database: DatabaseId) -> Range<Bytes> {
    range(keys::states(database))
}

/// The span of a sequence's state. `None` for other objects.
pub fn state_span(descriptor: &Descriptor) -> Option<Range<Bytes>> {
    sequence::Place::of(descriptor).map(|place| prefix_span(&place.key()))
}

/// The keys of a sequence's descriptor, and of the two places that its state can have.
pub fn sequence_keys(id: QualifiedTableId) -> [Bytes; 3] {
    let state = |is_with_data| sequence::Place { id, is_with_data }.key();
    [keys::descriptor(id.database, id.id), state(false), state(true)]
}

/// Returns the sequence whose state has this key.
pub fn sequence_of(key: &[u8]) -> Option<QualifiedTableId> {
    if let Some(id) = table_of_key(key) {
        return (sequence::Place { id, is_with_data: true }.key() == key).then_some(id);
    }
    let id = keys::table_of(key)?;
    let named = DatabaseId(u32::from_be_bytes(*key.get(2..)?.first_chunk()?));
    let mut databases = [DatabaseId::FIRST, named].into_iter();
    databases.find(|database| keys::state(*database, id) == key).map(|database| database.place(id))
}

/// The span of the schedules of one database, or of all.
pub fn schedule_span(database: Option<DatabaseId>) -> Range<Bytes> {
    database.map_or_else(|| range(keys::schedules()), |id| prefix_span(&keys::schedule(id.0, "")))
}

/// Returns whether `setval` or RESTART, rather than allocations, used up nine tenths of the values
/// that were left. A restore to an earlier time must not inherit that mistake.
fn jumps_to_end(sequence: &SequenceDescriptor, from: SequenceState, to: SequenceState) -> bool {
    let [before, after] = [from, to].map(|state| salvage::remaining(sequence, state));
    let reservation = sequence.cache.unsigned_abs().max(LARGEST_RESERVATION);
    let allocated = to.stamp.saturating_sub(from.stamp).saturating_mul(reservation);
    after < before / 10 && before - after > allocated
}

/// If the record holds the roles, returns it without password verifiers and access rules.
pub fn without_logins(key: &[u8], value: &[u8]) -> SqlResult<Option<Bytes>> {
    if keys::descriptor(DatabaseId::FIRST, ROLES) != key {
        return Ok(None);
    }
    let table = codec::decode_table(value)?;
    let mut roles = table.roles().cloned().unwrap_or_default();
    roles.logins = Logins { database_limits: roles.logins.database_limits, ..Logins::default() };
    Ok(Some(codec::encode_table(&table.with_roles(roles))))
}

/// A record that belongs to one descriptor, such as a sequence's state.
#[derive(Clone)]
pub struct Attachment {
    /// The descriptor.
    pub owner: TableId,
    kind: u8,
    suffix: Bytes,
    value: Bytes,
}

impl Attachment {
    /// Replaces the IDs of the owner and, in column statistics, of the columns' types.
    pub fn renumber(&mut self, map: impl Fn(u32) -> u32) {
        self.owner.0 = map(self.owner.0);
        let place = DatabaseId::FIRST.place(self.owner);
        if self.key(place.database) == keys::column_statistics(place)
            && let Some(columns) = statistics::with_type_oids(&self.value, map)
        {
            self.value = columns;
        }
    }

    fn key(&self, database: DatabaseId) -> Bytes {
        keys::own(database, self.kind, &[&self.owner.0.to_be_bytes(), &self.suffix])
    }
}

/// The permanent objects of one database.
#[derive(Clone, Default)]
pub struct Contents {
    /// Tables, views, sequences, types, routines and collations.
    pub descriptors: BTreeMap<TableId, Descriptor>,
    /// The OIDs of user-defined schemas.
    pub schemas: BTreeMap<String, u32>,
    /// The schema `public` was dropped.
    pub lacks_public: bool,
    /// Comments and zone configurations.
    pub comments: BTreeMap<Place, Comment>,
    /// Sequence states and statistics.
    pub attachments: Vec<Attachment>,
}

/// Catalog records at one timestamp.
#[derive(Default)]
pub struct Image(pub BTreeMap<Bytes, Bytes>);

impl Image {
    /// Returns all databases in ID order.
    pub fn databases(&self) -> SqlResult<Vec<Database>> {
        let rows = self.0.range(range(keys::databases()));
        let rows = rows.map(|(key, value)| Row { key: key.clone(), value: value.clone() });
        databases::decode_all(rows.collect())
    }

    /// Returns the roles.
    pub fn roles(&self) -> SqlResult<Roles> {
        let stored = self.0.get(&keys::descriptor(DatabaseId::FIRST, ROLES));
        let table = stored.map(|bytes| codec::decode_table(bytes)).transpose()?;
        Ok(table.and_then(|table| table.roles().cloned()).unwrap_or_default())
    }

    /// Replaces one of a database's descriptors.
    pub fn replace(&mut self, database: DatabaseId, object: &Descriptor) {
        self.0.insert(keys::descriptor(database, object.id), codec::encode_table(object));
    }

    /// Returns a sequence's definition and position, if the image has both.
    pub fn sequence(
        &self,
        id: QualifiedTableId,
    ) -> SqlResult<Option<(SequenceDescriptor, SequenceState)>> {
        let [table, in_catalog, with_data] = sequence_keys(id).map(|key| self.0.get(&key));
        let (Some(table), Some(state)) = (table, in_catalog.or(with_data)) else { return Ok(None) };
        let table = codec::decode_table(table)?;
        let state = codec::decode_state(state)?;
        Ok(table.sequence().map(|sequence| (*sequence, state)))
    }

    /// Returns the spans of the states that lie among the data, for a database's permanent sequences.
    pub fn state_spans(&self, database: DatabaseId) -> SqlResult<Vec<Range<Bytes>>> {
        let mut spans = Vec::new();
        for (_, value) in self.0.range(descriptor_span(database)) {
            let table = codec::decode_table(value)?;
            if table.sequence().is_some_and(|it| it.is_with_data) && !table.is_temporary() {
                spans.extend(state_span(&table));
            }
        }
        Ok(spans)
    }

    /// Takes a `later` value of a key. If that is a further position of one of the image's
    /// sequences, moves the sequence there and returns true.
    pub fn advance_sequence(&mut self, key: &[u8], later: &[u8]) -> SqlResult<bool> {
        let Some(id) = sequence_of(key) else { return Ok(false) };
        let Some((sequence, state)) = self.sequence(id)? else { return Ok(false) };
        let next = salvage::furthest(&sequence, state, &[codec::decode_state(later)?]);
        let moves = next != state && !jumps_to_end(&sequence, state, next);
        if moves {
            self.0.insert(Bytes::copy_from_slice(key), codec::encode_state(next));
        }
        Ok(moves)
    }

    /// Returns a database's schedules, including those of row-level TTL.
    pub fn schedules(&self, database: DatabaseId) -> SqlResult<Vec<Schedule>> {
        self.0.range(schedule_span(Some(database))).map(|(_, value)| codec::decode(value)).collect()
    }

    /// Decodes a database's objects, except the temporary ones.
    pub fn contents(&self, database: DatabaseId) -> SqlResult<Contents> {
        let malformed = || SqlError::new(SqlState::DATA_CORRUPTED, "malformed catalog key");
        let mut contents = Contents::default();
        for &(kind, role) in PER_DATABASE {
            let span = range(keys::all_own(database, kind, &[]));
            for (key, value) in self.0.range(span.clone()) {
                match role {
                    RestoredAs::Descriptor => {
                        let table = codec::decode_table(value)?;
                        if table.id != ROLES && !is_temporary_schema(&table.schema) {
                            contents.descriptors.insert(table.id, table);
                        }
                    }
                    RestoredAs::Names if range(keys::schemas(database)).contains(key) => {
                        let name = keys::schema_in(key).ok_or_else(malformed)?;
                        let oid = codec::decode_object(value)?.oid;
                        if oid == DROPPED {
                            contents.lacks_public = true;
                        } else if !is_temporary_schema(&name) {
                            contents.schemas.insert(name, oid);
                        }
                    }
                    RestoredAs::Comment => {
                        let comment: Comment = codec::decode(value)?;
                        let place = keys::commented_in(key).ok_or_else(malformed)?;
                        contents.comments.insert(place, comment);
                    }
                    RestoredAs::Attachment => {
                        let rest = key.slice(span.start.len()..);
                        let id = rest.first_chunk().ok_or_else(malformed)?;
                        let owner = TableId(u32::from_be_bytes(*id));
                        let suffix = rest.slice(4..);
                        let value = value.clone();
                        contents.attachments.push(Attachment { owner, kind, suffix, value });
                    }
                    RestoredAs::Names | RestoredAs::Derived => {}
                }
            }
        }
        for table in contents.descriptors.values() {
            let place = sequence::Place::of(table).filter(|place| place.is_with_data);
            if let Some(value) = place.and_then(|place| self.0.get(&place.key())) {
                let owner = table.id;
                let suffix = Bytes::new();
                let value = value.clone();
                contents.attachments.push(Attachment { owner, kind: STATE, suffix, value });
            }
        }
        Ok(contents)
    }
}

impl Contents {
    /// Reads a database's descriptors and schemas.
    #[txn::boxed]
    pub async fn read(txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<Contents> {
        let mut image = Image::default();
        for (start, end) in [keys::descriptors(database), keys::schemas(database)] {
            let rows = txn.scan(start, end, ALL_ROWS).await.or_sql()?;
            image.0.extend(rows.into_iter().map(|row| (row.key, row.value)));
        }
        image.contents(database)
    }

    /// Removes the statistics, which hold sampled values.
    pub fn forget_statistics(&mut self) {
        self.attachments.retain(|attachment| attachment.kind == STATE);
    }

    /// Fails with 42P07 if one of these objects has the name of another, or of an existing one.
    pub fn check_names(&self, existing: &Contents) -> SqlResult<()> {
        let mut taken: BTreeMap<_, _> = existing.descriptors.values().flat_map(names_of).collect();
        for (name, object) in self.descriptors.values().flat_map(names_of) {
            if taken.insert(name.clone(), object).is_some() {
                let shown = name.1.split('\0').next().unwrap_or_default();
                let text = format!("relation \"{shown}\" already exists");
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, text));
            }
        }
        Ok(())
    }

    /// Allocates OIDs for the subobjects that were stored without any. Those derived from the new IDs
    /// could be in use (SUBOBJECT-1).
    #[txn::boxed]
    pub async fn number_subobjects(
        &mut self,
        txn: &mut TxnHandle,
        catalog: &TxnCatalog,
        database: DatabaseId,
    ) -> SqlResult<()> {
        let count: usize = self.descriptors.values().map(|it| Subobject::derived(it).len()).sum();
        if count == 0 {
            return Ok(());
        }
        let mut next = catalog.allocate_in(txn, database, count as u32).await?;
        for owner in self.descriptors.values_mut() {
            for subobject in Subobject::derived(owner) {
                if matches!(subobject, Subobject::Check(_))
                    && let Some(comment) = self.comments.remove(&(subobject.oid(owner), 0))
                {
                    self.comments.insert((next, 0), comment);
                }
                subobject.set_oid(owner, next);
                next += 1;
            }
        }
        Ok(())
    }

    /// Makes the commit start the migration of a database, if these objects may need it.
    pub fn request_migration(&self, catalog: &mut TxnCatalog, database: DatabaseId) {
        if self.descriptors.values().any(|it| it.format < Format::Current) {
            catalog.staged.restored.insert(database);
        }
    }

    /// Adds the objects to a database. Their IDs must be new, and their names free.
    #[txn::boxed]
    pub async fn write(&self, txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<()> {
        let schemas = self.schemas.iter().map(|(name, oid)| (name.as_str(), *oid));
        for (name, oid) in schemas.chain(self.lacks_public.then_some((PUBLIC, DROPPED))) {
            let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
            txn.put(keys::schema(database, name), codec::encode_object(object)).or_sql()?;
        }
        if self.descriptors.values().any(|table| table.schema == PUBLIC) {
            txn.delete(keys::schema(database, PUBLIC)).or_sql()?;
        }
        let is_recorded =
            txn.read(keys::recording(database), Access::Peek).await.or_sql()?.is_some();
        for table in self.descriptors.values() {
            // The target's slots decide this, and not the source's.
            let table = &crate::store::with_recording(table, is_recorded);
            codec::check_writable(None, table, txn.gateway().version())?;
            for ((schema, name), object) in names_of(table) {
                let key = keys::name(database, &schema, &name);
                txn.put(key, codec::encode_object(object)).or_sql()?;
            }
            links::write(txn, None, Some(table))?;
            txn.put(keys::descriptor(database, table.id), codec::encode_table(table)).or_sql()?;
            txn.flush(Flush::IfFull).await.or_sql()?;
        }
        for (place, comment) in &self.comments {
            comments::put(txn, database, *place, Some(comment.clone()))?;
            txn.flush(Flush::IfFull).await.or_sql()?;
        }
        for attachment in &self.attachments {
            let owner = self.descriptors.get(&attachment.owner).and_then(Descriptor::sequence);
            match owner.filter(|_| attachment.kind == STATE) {
                // The state's mark refers to the source's descriptor.
                Some(definition) => {
                    let place = sequence::Place::new(database.place(attachment.owner), definition);
                    sequence::put(txn, place, codec::decode_state(&attachment.value)?).or_sql()?;
                }
                None => txn.put(attachment.key(database), attachment.value.clone()).or_sql()?,
            }
            txn.flush(Flush::IfFull).await.or_sql()?;
        }
        Ok(())
    }
}
