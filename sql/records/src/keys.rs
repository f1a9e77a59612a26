//! Catalog keys, which live in the system range (first byte `02`).
//!
//! | After `02` | Value |
//! |---|---|
//! | `d` + table id | descriptor |
//! | `n` + schema + `00` + name | named object of any kind; a schema's own schema part is empty |
//! | `i` | next ID |
//! | `g` + cluster id | schema lock of a running schema change |
//! | `h` + cluster id | heartbeat of that change |
//! | `m` + cluster id | cutoff against unleased writers |
//! | `m` + cluster id + `01` | none; a change that adds a child deletes this key (`store::children`) |
//! | `j` + table id + job id | active job |
//! | `r` + job id | heartbeat of its runner |
//! | `k` + job id | finished job |
//! | `q` + database id + name | schedule |
//! | `Q` | next ID of a scheduled run |
//! | `Q` + role | none; a role that creates schedules locks this key |
//! | `T` + kind + name | join tokens and revoked credentials (`credentials`) |
//! | `b` + table id + index number | index build heartbeat of a node without job support |
//! | `x` + key prefix | pending deletion of a dropped object's keys |
//! | `L` + 1, 2 or 3 + owner | spans, heartbeat or pending flag of staged indexes (`staging`) |
//! | `s` + table id | state of a sequence that is not with the data (`sequence`) |
//! | `o` + table id + column + sequence id | a column owns a sequence |
//! | `u` + sequence id + table id + column | a column default uses a sequence |
//! | `z` + milliseconds + 16 bytes + number | a transaction's notifications (`notify`) |
//! | `a` + kind + 8 bytes | none; advisory locks lock this key |
//! | `R` + kind + two IDs + name | none; changes of roles lock this key (`store::role_scope`) |
//! | `c` + oid + column | comment on an object or column |
//! | `v` + table id + view id | a view reads a table or view |
//! | `t` + schema oid | heartbeat of a temporary schema's session |
//! | `l` + cluster id + holder | schema lease; the holder is random per node incarnation |
//! | `y` + a random number | a transaction waits for a schema lock or a lease (`deadlock`) |
//! | `w` + table id + 1 or 2 | row count or column distributions (`statistics`) |
//! | `B` + kind + owner | private state of backups and restores (`sql_backup::state`) |
//! | `D` + kind + round + span | divided work (`division`) |
//! | `E` + slot | an entry of the event log; without a slot, the next slot (`events`) |
//! | `S` + 0 + database id | the database records the order of its changes (`recording`) |
//! | `S` + 1, 2 or 3 + name | definition, progress or heartbeat of a replication slot (`slots`) |
//! | `X` + period + slot | the node and database of a set of transaction IDs (`transaction_ids`) |
//! | `f` + name | database |
//! | `p` + database id + holder | a node has sessions in a database |
//! | `e` + database id + kind + … | `d`, `n`, `s`, `o`, `u`, `v`, `c`, `w` of other databases |
//! | `e` + database id + `i` + name | unused; release 0.3.0 kept the next ID of a colocation group there |
//!
//! IDs are big-endian, so scans return them in order. A cluster id is a table id, which in a copy of a
//! database follows `ff ff ff ff` and the database id.

use bytes::{BufMut, Bytes, BytesMut};
use sql_catalog::descriptor::database::{ClusterId, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{ColumnId, IndexId, TableId};
use sql_catalog::function::AdvisoryKey;

const SYSTEM: u8 = 0x02;
/// Sorts last, so notifications can have their own range.
const NOTES: u8 = b'z';

fn key(kind: u8, rest: &[&[u8]]) -> Bytes {
    let mut key = BytesMut::with_capacity(2 + rest.iter().map(|part| part.len()).sum::<usize>());
    key.put_u8(SYSTEM);
    key.put_u8(kind);
    for part in rest {
        key.put_slice(part);
    }
    key.freeze()
}

/// Begins the [`ClusterId`] of an object in a copy. No table has this ID.
const IN_COPY: [u8; 4] = [0xff; 4];

/// Builds a cluster-wide key that begins with an object (DATABASE-IDS-2).
fn object_key(kind: &[u8], object: ClusterId, rest: &[u8]) -> Bytes {
    let mut key = BytesMut::with_capacity(13 + kind.len() + rest.len());
    key.put_u8(SYSTEM);
    key.put_slice(kind);
    if let Some(database) = object.copy {
        key.put_slice(&IN_COPY);
        key.put_u32(database.0);
    }
    key.put_u32(object.id.0);
    key.put_slice(rest);
    key.freeze()
}

/// The inverse of [`object_key`], for a key that ends with the object.
fn object_in(kind: &[u8], key: &[u8]) -> Option<ClusterId> {
    let rest = key.strip_prefix(&[SYSTEM])?.strip_prefix(kind)?;
    let (copy, id) = match rest.as_chunks() {
        ([id], []) => (None, id),
        ([IN_COPY, database, id], []) => (Some(DatabaseId(u32::from_be_bytes(*database))), id),
        _ => return None,
    };
    Some(ClusterId { copy, id: TableId(u32::from_be_bytes(*id)) })
}

/// How a restore treats a kind of per-database record (`image`).
#[derive(Clone, Copy)]
pub enum RestoredAs {
    /// A descriptor.
    Descriptor,
    /// The name of an object or a schema.
    Names,
    /// A comment.
    Comment,
    /// Its key starts with a descriptor's ID, and its value is copied unchanged.
    Attachment,
    /// It is computed from the descriptors.
    Derived,
}

/// Every kind of per-database record. Backups and database copies hold exactly these.
pub const PER_DATABASE: &[(u8, RestoredAs)] = &[
    (b'c', RestoredAs::Comment),
    (b'd', RestoredAs::Descriptor),
    (b'n', RestoredAs::Names),
    (b'o', RestoredAs::Derived),
    (b's', RestoredAs::Attachment),
    (b'u', RestoredAs::Derived),
    (b'v', RestoredAs::Derived),
    (b'w', RestoredAs::Attachment),
];

/// Builds a per-database key.
pub fn own(database: DatabaseId, kind: u8, rest: &[&[u8]]) -> Bytes {
    debug_assert!(PER_DATABASE.iter().any(|known| known.0 == kind), "add it to PER_DATABASE");
    if database == DatabaseId::FIRST {
        return key(kind, rest);
    }
    key(b'e', &[&database.0.to_be_bytes(), &[kind], &rest.concat()])
}

/// Returns the span of per-database keys with this prefix.
pub fn all_own(database: DatabaseId, kind: u8, rest: &[&[u8]]) -> (Bytes, Bytes) {
    let span = sql_rows::row::prefix_span(&own(database, kind, rest));
    (span.start, span.end)
}

/// Returns the part of a catalog key after its kind.
fn rest_of(key: &[u8]) -> Option<&[u8]> {
    key.get(if key.get(1) == Some(&b'e') { 7 } else { 2 }..)
}

/// Returns the catalog prefix of a database other than the first.
pub fn catalog_of(database: DatabaseId) -> Bytes {
    key(b'e', &[&database.0.to_be_bytes()])
}

/// The inverse of [`catalog_of`].
pub fn database_of_catalog(prefix: &[u8]) -> Option<DatabaseId> {
    let id = prefix.strip_prefix(&[SYSTEM, b'e'])?.try_into().ok()?;
    Some(DatabaseId(u32::from_be_bytes(id)))
}

/// Returns a span that covers the first database's catalog, which has no prefix of its own.
pub(crate) fn first_catalog() -> (Bytes, Bytes) {
    (key(b'c', &[]), key(b'x', &[]))
}

/// Returns the span of the catalogs of all databases but the first.
pub fn other_catalogs() -> (Bytes, Bytes) {
    (key(b'e', &[]), key(b'f', &[]))
}

/// Returns the key of a private record of backups and restores.
pub fn backup_state(kind: u8, owner: &[u8]) -> Bytes {
    key(b'B', &[&[kind], owner])
}

/// Returns the key of a slot for transaction IDs.
pub(crate) fn transaction_slot(period: u32, slot: u16) -> Bytes {
    key(b'X', &[&period.to_be_bytes(), &slot.to_be_bytes()])
}

/// Decodes the period from that key.
pub(crate) fn period_of_transaction_slot(key: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(*key.get(2..)?.first_chunk()?))
}

/// Returns the database suffix of a cluster-wide key, empty for the first database.
fn mark(database: DatabaseId) -> Vec<u8> {
    if database == DatabaseId::FIRST { Vec::new() } else { database.0.to_be_bytes().to_vec() }
}

fn marked(mark: &[u8]) -> Option<DatabaseId> {
    match mark {
        [] => Some(DatabaseId::FIRST),
        mark => Some(DatabaseId(u32::from_be_bytes(mark.try_into().ok()?))),
    }
}

/// Returns the key of a slot of the event log.
pub fn event(slot: u32) -> Bytes {
    key(b'E', &[&slot.to_be_bytes()])
}

/// Returns the span of all slots of the event log.
pub fn events() -> (Bytes, Bytes) {
    (event(0), event(u32::MAX))
}

/// Returns the key that holds the next slot of the event log.
pub fn next_event() -> Bytes {
    key(b'E', &[])
}

/// Returns a database's key.
pub fn database(name: &str) -> Bytes {
    key(b'f', &[name.as_bytes()])
}

/// Returns the span of all databases.
pub fn databases() -> (Bytes, Bytes) {
    (key(b'f', &[]), key(b'g', &[]))
}

/// Returns the key that records a node's sessions in a database.
pub fn presence(database: DatabaseId, holder: u64) -> Bytes {
    key(b'p', &[&database.0.to_be_bytes(), &holder.to_be_bytes()])
}

/// Returns the span of a database's presence records.
pub fn presences(database: DatabaseId) -> (Bytes, Bytes) {
    of_table(b'p', TableId(database.0))
}

/// Returns an advisory lock's key.
pub fn advisory(database: DatabaseId, lock: AdvisoryKey) -> Bytes {
    let table = |id| database.place(TableId(id)).cluster_id();
    match lock {
        AdvisoryKey::One(number) => key(b'a', &[&[1], &number.to_be_bytes(), &mark(database)]),
        AdvisoryKey::Table(id) => object_key(b"a\x03", table(id), &[]),
        AdvisoryKey::TableUpkeep(id) => object_key(b"a\x04", table(id), &[]),
        AdvisoryKey::Snapshot(ts) => key(b'a', &[&[5], &ts.to_be_bytes(), &mark(database)]),
        AdvisoryKey::Two(one, other) => {
            key(b'a', &[&[2], &one.to_be_bytes(), &other.to_be_bytes(), &mark(database)])
        }
    }
}

/// Decodes the table from the key of an advisory lock that LOCK TABLE takes.
pub fn locked_table_in(key: &[u8]) -> Option<ClusterId> {
    object_in(b"a\x03", key).or_else(|| object_in(b"a\x04", key))
}

/// Returns the key of the cutoff that LOCK TABLE writes (SCHEMA-LOCK-7).
pub fn cutoff(id: ClusterId) -> Bytes {
    object_key(b"m", id, &[])
}

/// Returns the key that marks a table's new partitions and inheritance children.
pub fn children(id: ClusterId) -> Bytes {
    object_key(b"m", id, &[1])
}

/// Returns the span of all cutoffs and watch keys of new children.
pub fn watch_keys() -> (Bytes, Bytes) {
    (key(b'm', &[]), key(b'n', &[]))
}

/// The keys of all advisory locks.
pub fn all_advisory() -> (Bytes, Bytes) {
    (key(b'a', &[]), key(b'b', &[]))
}

/// The advisory lock of a key.
pub fn advisory_of(key: &[u8]) -> Option<(DatabaseId, AdvisoryKey)> {
    let (kind, rest) = key.get(2..)?.split_first()?;
    let (number, mark) = rest.split_first_chunk()?;
    let number = i64::from_be_bytes(*number);
    let database = marked(mark)?;
    match kind {
        1 => Some((database, AdvisoryKey::One(number))),
        2 => Some((database, AdvisoryKey::Two((number >> 32) as i32, number as i32))),
        _ => None,
    }
}

/// The number of buckets of notifications.
pub const NOTE_BUCKETS: u8 = 16;

/// The bucket replaces the first byte of the time, which is zero.
fn bucket_and_time(bucket: u8, millis: u64) -> [u8; 8] {
    let mut bytes = millis.to_be_bytes();
    bytes[0] = bucket;
    bytes
}

/// Returns the key of one part of a transaction's notifications. `millis` is the Unix time at which
/// its commit began.
pub fn notes(bucket: u8, millis: u64, txn: [u64; 2], part: u32) -> Bytes {
    let [one, other] = txn.map(u64::to_be_bytes);
    key(NOTES, &[&bucket_and_time(bucket, millis), &one, &other, &part.to_be_bytes()])
}

/// Returns the span of a bucket's notifications from `millis` on.
pub fn notes_since(bucket: u8, millis: u64) -> (Bytes, Bytes) {
    (key(NOTES, &[&bucket_and_time(bucket, millis)]), key(NOTES, &[&[bucket + 1]]))
}

/// Returns the span of all notifications. It ends the system range, so it can be split off.
pub fn all_notes() -> (Bytes, Bytes) {
    (key(NOTES, &[]), Bytes::from_static(&[SYSTEM + 1]))
}

/// Returns a descriptor's key.
pub fn descriptor(database: DatabaseId, id: TableId) -> Bytes {
    // All databases share the roles.
    own(if id == ROLES { DatabaseId::FIRST } else { database }, b'd', &[&id.0.to_be_bytes()])
}

/// Returns the key that is locked for a part of the roles descriptor.
pub fn role_lock(kind: u8, [one, other]: [u32; 2], name: &str) -> Bytes {
    key(b'R', &[&[kind], &one.to_be_bytes(), &other.to_be_bytes(), name.as_bytes()])
}

/// Returns the key of the roles descriptor.
pub fn roles() -> Bytes {
    descriptor(DatabaseId::FIRST, ROLES)
}

/// Returns the span of all descriptors.
pub fn descriptors(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'd', &[])
}

/// Returns a name's key. Names, like all text, contain no zero byte.
pub fn name(database: DatabaseId, schema: &str, name: &str) -> Bytes {
    own(database, b'n', &[schema.as_bytes(), &[0], name.as_bytes()])
}

/// Returns a schema's key.
pub fn schema(database: DatabaseId, schema: &str) -> Bytes {
    name(database, "", schema)
}

/// Returns the span of user-defined schemas.
pub fn schemas(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'n', &[&[0]])
}

/// Returns the span of a schema's names.
pub fn names_in(database: DatabaseId, schema: &str) -> (Bytes, Bytes) {
    all_own(database, b'n', &[schema.as_bytes(), &[0]])
}

/// Returns a temporary schema's heartbeat key.
pub fn temporary(database: DatabaseId, schema: u32) -> Bytes {
    key(b't', &[&schema.to_be_bytes(), &mark(database)])
}

/// Decodes the database and schema from that heartbeat key.
pub fn temporary_in(key: &[u8]) -> Option<(DatabaseId, u32)> {
    let (schema, mark) = key.get(2..)?.split_first_chunk()?;
    Some((marked(mark)?, u32::from_be_bytes(*schema)))
}

/// Returns the span of temporary schema heartbeats.
pub fn all_temporary() -> (Bytes, Bytes) {
    (key(b't', &[]), key(b'u', &[]))
}

/// Decodes the name from a schema key.
pub fn schema_in(key: &[u8]) -> Option<String> {
    std::str::from_utf8(rest_of(key)?.get(1..)?).ok().map(str::to_owned)
}

/// The counter of ids.
pub fn next_id() -> Bytes {
    key(b'i', &[])
}

/// A table's schema lock.
pub fn schema_lock(id: ClusterId) -> Bytes {
    object_key(b"g", id, &[])
}

/// The record of a wait for a schema lock or a lease.
pub fn waiter(id: u64) -> Bytes {
    key(b'y', &[&id.to_be_bytes()])
}

/// All records of such waits.
pub fn waiters() -> (Bytes, Bytes) {
    (key(b'y', &[]), key(b'z', &[]))
}

/// A key that is never written. Reading it binds a transaction to its snapshot and cannot conflict.
pub fn never_written() -> Bytes {
    cutoff(ClusterId::original(TableId(0)))
}

/// All schema locks.
pub fn schema_locks() -> (Bytes, Bytes) {
    (key(b'g', &[]), key(b'h', &[]))
}

/// Returns the spans of all schema leases and of all presence records.
pub(crate) fn node_claims() -> [(Bytes, Bytes); 2] {
    b"lp".map(|kind| (key(kind, &[]), key(kind + 1, &[])))
}

/// Returns the span of schema lock heartbeats.
pub fn heartbeats() -> (Bytes, Bytes) {
    (key(b'h', &[]), key(b'i', &[]))
}

/// Decodes the table from a schema lock's key.
pub fn schema_lock_of(key: &[u8]) -> Option<ClusterId> {
    object_in(b"g", key)
}

/// Decodes the table ID from the key of a descriptor or a sequence's state.
pub fn table_of(key: &[u8]) -> Option<TableId> {
    let id = rest_of(key)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(id)))
}

/// Returns a schema lock's heartbeat key.
pub fn heartbeat(id: ClusterId) -> Bytes {
    object_key(b"h", id, &[])
}

/// Returns an active job's key.
pub(crate) fn job(table: TableId, id: u32) -> Bytes {
    key(b'j', &[&table.0.to_be_bytes(), &id.to_be_bytes()])
}

/// Returns the span of all active jobs, or of those whose table, in any database, has this ID.
pub(crate) fn jobs(table: Option<TableId>) -> (Bytes, Bytes) {
    table.map_or_else(|| (key(b'j', &[]), key(b'k', &[])), |table| of_table(b'j', table))
}

/// Returns a finished job's key.
pub fn ended_job(id: u32) -> Bytes {
    key(b'k', &[&id.to_be_bytes()])
}

/// Returns the span of finished jobs.
pub(crate) fn ended_jobs() -> (Bytes, Bytes) {
    (key(b'k', &[]), key(b'l', &[]))
}

/// Returns a schedule's key.
pub fn schedule(database: u32, name: &str) -> Bytes {
    key(b'q', &[&database.to_be_bytes(), name.as_bytes()])
}

/// Returns the span of all schedules.
pub fn schedules() -> (Bytes, Bytes) {
    (key(b'q', &[]), key(b'r', &[]))
}

/// Returns the key of the counter of scheduled runs.
pub fn next_run_id() -> Bytes {
    key(b'Q', &[])
}

/// Returns the key that serializes the creation of a role's schedules.
pub fn schedule_quota(role: u32) -> Bytes {
    key(b'Q', &[&role.to_be_bytes()])
}

/// Returns the key of a record about credentials.
pub(crate) fn credential(kind: u8, name: &str) -> Bytes {
    key(b'T', &[&[kind], name.as_bytes()])
}

/// Returns a job runner's heartbeat key.
pub(crate) fn runner(job: u32) -> Bytes {
    key(b'r', &[&job.to_be_bytes()])
}

/// Returns the span of the heartbeats of index builds without a job, which only `migration` reads.
pub fn builds() -> (Bytes, Bytes) {
    (key(b'b', &[]), key(b'c', &[]))
}

/// Decodes the table and index from a key of [`builds`].
pub fn build_in(key: &[u8]) -> Option<(TableId, IndexId)> {
    let (table, index) = key.get(2..)?.split_first_chunk()?;
    Some((TableId(u32::from_be_bytes(*table)), IndexId(u32::from_be_bytes(index.try_into().ok()?))))
}

/// Returns the key of a sequence's state, if that is in the system range.
pub fn state(database: DatabaseId, id: TableId) -> Bytes {
    own(database, b's', &[&id.0.to_be_bytes()])
}

/// Returns the span of sequence states.
pub fn states(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b's', &[])
}

/// Returns the key that links a column to a sequence it owns.
pub fn owned(database: DatabaseId, table: TableId, column: ColumnId, sequence: TableId) -> Bytes {
    own(
        database,
        b'o',
        &[&table.0.to_be_bytes(), &column.0.to_be_bytes(), &sequence.0.to_be_bytes()],
    )
}

/// Returns the span of a table's `owned` keys.
pub fn all_owned(database: DatabaseId, table: TableId) -> (Bytes, Bytes) {
    all_own(database, b'o', &[&table.0.to_be_bytes()])
}

/// Decodes the column and sequence from an `owned` key.
pub fn owned_in(key: &[u8]) -> Option<(ColumnId, TableId)> {
    let column = rest_of(key)?.get(4..6)?.try_into().ok()?;
    let sequence = rest_of(key)?.get(6..)?.try_into().ok()?;
    Some((ColumnId(u16::from_be_bytes(column)), TableId(u32::from_be_bytes(sequence))))
}

/// Returns the key that links a sequence to a default that uses it.
pub fn used(database: DatabaseId, sequence: TableId, table: TableId, column: ColumnId) -> Bytes {
    own(
        database,
        b'u',
        &[&sequence.0.to_be_bytes(), &table.0.to_be_bytes(), &column.0.to_be_bytes()],
    )
}

/// Returns the span of a sequence's `used` keys.
pub fn all_used(database: DatabaseId, sequence: TableId) -> (Bytes, Bytes) {
    all_own(database, b'u', &[&sequence.0.to_be_bytes()])
}

/// Decodes the table and column from a `used` key.
pub fn used_in(key: &[u8]) -> Option<(TableId, ColumnId)> {
    let table = rest_of(key)?.get(4..8)?.try_into().ok()?;
    let column = rest_of(key)?.get(8..)?.try_into().ok()?;
    Some((TableId(u32::from_be_bytes(table)), ColumnId(u16::from_be_bytes(column))))
}

/// Returns the key of a table's row count.
pub fn table_statistics(table: QualifiedTableId) -> Bytes {
    own(table.database, b'w', &[&table.id.0.to_be_bytes(), &[1]])
}

/// Returns the key of a table's column distributions.
pub fn column_statistics(table: QualifiedTableId) -> Bytes {
    own(table.database, b'w', &[&table.id.0.to_be_bytes(), &[2]])
}

/// Returns a comment's key.
pub fn comment(database: DatabaseId, oid: u32, column: u16) -> Bytes {
    own(database, b'c', &[&oid.to_be_bytes(), &column.to_be_bytes()])
}

/// Returns the span of comments on an object and its columns.
pub fn comments_on(database: DatabaseId, oid: u32) -> (Bytes, Bytes) {
    all_own(database, b'c', &[&oid.to_be_bytes()])
}

/// Returns the span of all comments.
pub fn comments(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'c', &[])
}

/// Decodes the OID and column from a comment key.
pub fn commented_in(key: &[u8]) -> Option<(u32, u16)> {
    let oid = rest_of(key)?.get(..4)?.try_into().ok()?;
    let column = rest_of(key)?.get(4..)?.try_into().ok()?;
    Some((u32::from_be_bytes(oid), u16::from_be_bytes(column)))
}

/// Returns the key that links a table to a dependent view.
pub fn viewed(database: DatabaseId, table: TableId, view: TableId) -> Bytes {
    own(database, b'v', &[&table.0.to_be_bytes(), &view.0.to_be_bytes()])
}

/// All views that read a table.
pub fn all_viewed(database: DatabaseId, table: TableId) -> (Bytes, Bytes) {
    all_own(database, b'v', &[&table.0.to_be_bytes()])
}

/// Decodes the view from a `viewed` key.
pub fn viewed_in(key: &[u8]) -> Option<TableId> {
    let view = rest_of(key)?.get(4..)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(view)))
}

/// Returns the key of a pending deletion.
pub fn pending_drops(prefix: &[u8]) -> Bytes {
    key(b'x', &[prefix])
}

/// Returns the span of pending deletions.
pub fn all_pending_drops() -> (Bytes, Bytes) {
    (key(b'x', &[]), key(b'y', &[]))
}

/// Decodes the prefix to delete.
pub fn prefix_of_pending_drop(key: &Bytes) -> Bytes {
    key.slice(2.min(key.len())..)
}

/// The rows of an owner of staged indexes.
#[derive(Clone, Copy)]
pub enum StagingRow {
    /// The spans that it fills.
    Spans = 1,
    /// Its claim.
    Heartbeat = 2,
    /// Present while the staged rows are not yet in the table.
    Pending = 3,
}

/// Returns the key of a row of an owner of staged indexes.
pub fn staging(row: StagingRow, owner: u64) -> Bytes {
    key(b'L', &[&[row as u8], &owner.to_be_bytes()])
}

/// Returns the span of the heartbeats of all such owners.
pub fn staging_heartbeats() -> (Bytes, Bytes) {
    (staging(StagingRow::Heartbeat, 0), staging(StagingRow::Pending, 0))
}

/// A node's lease on a table.
pub fn lease(id: ClusterId, holder: u64) -> Bytes {
    object_key(b"l", id, &holder.to_be_bytes())
}

/// All leases on a table.
pub fn leases(id: ClusterId) -> (Bytes, Bytes) {
    let span = sql_rows::row::prefix_span(&object_key(b"l", id, &[]));
    (span.start, span.end)
}

/// All keys of a kind that begin with an id.
fn of_table(kind: u8, id: TableId) -> (Bytes, Bytes) {
    let end = id.0.checked_add(1);
    let end = end.map_or_else(|| key(kind + 1, &[]), |next| key(kind, &[&next.to_be_bytes()]));
    (key(kind, &[&id.0.to_be_bytes()]), end)
}

/// Returns the key of a row of divided work.
pub(crate) fn division(kind: u8, ids: &[u64]) -> Bytes {
    key(b'D', &[&[kind], &ids.iter().flat_map(|id| id.to_be_bytes()).collect::<Vec<u8>>()])
}

/// The rows of a replication slot.
#[derive(Clone, Copy)]
pub(crate) enum SlotRow {
    Definition = 1,
    Progress = 2,
    Heartbeat = 3,
}

pub(crate) fn slot(row: SlotRow, name: &str) -> Bytes {
    key(b'S', &[&[row as u8], name.as_bytes()])
}

/// Returns the span of all rows of all slots.
pub fn all_slots() -> (Bytes, Bytes) {
    (key(b'S', &[]), key(b'T', &[]))
}

/// Returns the key that says that a database records its changes.
pub fn recording(database: DatabaseId) -> Bytes {
    key(b'S', &[&[0], &database.0.to_be_bytes()])
}

/// Returns the span of all such keys, and of the definitions of slots.
pub(crate) fn recordings_and_slots() -> (Bytes, Bytes) {
    (all_slots().0, slot_definitions().1)
}

/// Returns the span of the definitions of all slots.
pub fn slot_definitions() -> (Bytes, Bytes) {
    (slot(SlotRow::Definition, ""), slot(SlotRow::Progress, ""))
}

/// Decodes the kind of row and the slot's name, if `key` belongs to a slot.
pub(crate) fn slot_in(key: &[u8]) -> Option<(SlotRow, &str)> {
    let [SYSTEM, b'S', kind, name @ ..] = key else { return None };
    let rows = [SlotRow::Definition, SlotRow::Progress, SlotRow::Heartbeat];
    Some((rows.into_iter().find(|row| *row as u8 == *kind)?, std::str::from_utf8(name).ok()?))
}
