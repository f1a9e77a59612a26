//! Keys of the catalog: the system range, first byte `02`.
//!
//! | after `02` | value |
//! |---|---|
//! | `d` + table id | descriptor |
//! | `n` + schema + `00` + name | what has the name: all kinds of objects share their names. Schemas are in none |
//! | `i` | next id |
//! | `g` + table id | gate: a schema change is under way |
//! | `h` + table id | heartbeat of that change |
//! | `j` + table id + job id | a job that has not ended |
//! | `r` + job id | heartbeat of whoever runs it |
//! | `k` + job id | a job that has ended |
//! | `b` + table id + index number | heartbeat of the build of an index, by a node that knows no jobs |
//! | `x` + what keys begin with | keys of something that was dropped, which must be deleted |
//! | `s` + table id | where a sequence stands |
//! | `o` + table id + column + sequence id | a sequence goes with a table's column |
//! | `u` + sequence id + table id + column | a column's default names a sequence |
//! | `z` + milliseconds + 16 bytes + number | what a transaction has said to who listens (`sql::notify`) |
//! | `a` + kind + 8 bytes | nothing: what advisory locks lock |
//! | `c` + oid + column | what was said about an object, or a column |
//! | `v` + table id + view id | a view reads a table, or another view |
//! | `t` + schema oid | until when the session lives that a temporary schema belongs to |
//! | `l` + table id + holder | a node's lease on a table; the holder is a random number of the node's present life |
//! | `y` + a random number | a transaction waits for a gate or a lease (`deadlock`) |
//! | `f` + name | a database |
//! | `p` + database id + holder | a node has sessions in a database |
//! | `e` + database id + kind + … | what the kinds `d`, `n`, `s`, `o`, `u`, `v` and `c` are for the first database, for another |
//!
//! Ids are big-endian, so that a scan gives them in order.

use bytes::{BufMut, Bytes, BytesMut};
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{ColumnId, IndexId, TableId};
use sql_catalog::function::AdvisoryKey;

const SYSTEM: u8 = 0x02;
/// The last kind: nothing else has to be on one range with it.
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

/// A key of a kind that each database has for itself.
fn own(database: DatabaseId, kind: u8, rest: &[&[u8]]) -> Bytes {
    if database == DatabaseId::FIRST {
        return key(kind, rest);
    }
    key(b'e', &[&database.0.to_be_bytes(), &[kind], &rest.concat()])
}

/// All of them that begin so.
fn all_own(database: DatabaseId, kind: u8, rest: &[&[u8]]) -> (Bytes, Bytes) {
    let span = sql_exec::row::prefix_span(&own(database, kind, rest));
    (span.start, span.end)
}

/// What follows the kind in such a key, or in any other.
fn rest_of(key: &[u8]) -> Option<&[u8]> {
    key.get(if key.get(1) == Some(&b'e') { 7 } else { 2 }..)
}

/// What all keys of a database's catalog begin with. Not of the first.
pub(super) fn catalog_of(database: DatabaseId) -> Bytes {
    key(b'e', &[&database.0.to_be_bytes()])
}

/// How a key ends that is among those of all databases: the first one has no mark.
fn mark(database: DatabaseId) -> Vec<u8> {
    if database == DatabaseId::FIRST { Vec::new() } else { database.0.to_be_bytes().to_vec() }
}

fn marked(mark: &[u8]) -> Option<DatabaseId> {
    match mark {
        [] => Some(DatabaseId::FIRST),
        mark => Some(DatabaseId(u32::from_be_bytes(mark.try_into().ok()?))),
    }
}

/// A database.
pub(super) fn database(name: &str) -> Bytes {
    key(b'f', &[name.as_bytes()])
}

/// All databases.
pub(super) fn databases() -> (Bytes, Bytes) {
    (key(b'f', &[]), key(b'g', &[]))
}

/// A node has sessions in a database.
pub(super) fn presence(database: DatabaseId, holder: u64) -> Bytes {
    key(b'p', &[&database.0.to_be_bytes(), &holder.to_be_bytes()])
}

/// All that have.
pub(super) fn presences(database: DatabaseId) -> (Bytes, Bytes) {
    of_table(b'p', TableId(database.0))
}

/// What an advisory lock locks.
pub(crate) fn advisory(database: DatabaseId, lock: AdvisoryKey) -> Bytes {
    match lock {
        AdvisoryKey::One(number) => key(b'a', &[&[1], &number.to_be_bytes(), &mark(database)]),
        AdvisoryKey::Table(id) => key(b'a', &[&[3], &id.to_be_bytes()]),
        AdvisoryKey::TableUpkeep(id) => key(b'a', &[&[4], &id.to_be_bytes()]),
        AdvisoryKey::Snapshot(ts) => key(b'a', &[&[5], &ts.to_be_bytes(), &mark(database)]),
        AdvisoryKey::Two(one, other) => {
            key(b'a', &[&[2], &one.to_be_bytes(), &other.to_be_bytes(), &mark(database)])
        }
    }
}

/// Has the owner of a table's gate while that has locked the table (B7 of `gate`).
pub(crate) fn fence(id: TableId) -> Bytes {
    key(b'm', &[&id.0.to_be_bytes()])
}

/// The keys of all advisory locks.
pub(crate) fn all_advisory() -> (Bytes, Bytes) {
    (key(b'a', &[]), key(b'b', &[]))
}

/// The advisory lock of a key.
pub(crate) fn advisory_of(key: &[u8]) -> Option<(DatabaseId, AdvisoryKey)> {
    let (kind, rest) = key.get(2..)?.split_first()?;
    let (number, mark) = rest.split_first_chunk()?;
    let (number, database) = (i64::from_be_bytes(*number), marked(mark)?);
    match kind {
        1 => Some((database, AdvisoryKey::One(number))),
        2 => Some((database, AdvisoryKey::Two((number >> 32) as i32, number as i32))),
        _ => None,
    }
}

/// What a transaction has said whose commit began so many milliseconds after 1970; in parts.
pub(crate) fn notes(millis: u64, txn: [u64; 2], part: u32) -> Bytes {
    let [one, other] = txn.map(u64::to_be_bytes);
    key(NOTES, &[&millis.to_be_bytes(), &one, &other, &part.to_be_bytes()])
}

/// The same of all commits that began then, or later.
pub(crate) fn notes_since(millis: u64) -> (Bytes, Bytes) {
    (key(NOTES, &[&millis.to_be_bytes()]), all_notes().1)
}

/// All that was said: the end of the system range, so that it can be a range of its own.
pub(crate) fn all_notes() -> (Bytes, Bytes) {
    (key(NOTES, &[]), Bytes::from_static(&[SYSTEM + 1]))
}

/// A table's descriptor.
pub(super) fn descriptor(database: DatabaseId, id: TableId) -> Bytes {
    // All databases share the roles.
    own(if id == ROLES { DatabaseId::FIRST } else { database }, b'd', &[&id.0.to_be_bytes()])
}

/// All descriptors.
pub(super) fn descriptors(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'd', &[])
}

/// What has a name. Names have no zero byte: text never has one.
pub(super) fn name(database: DatabaseId, schema: &str, name: &str) -> Bytes {
    own(database, b'n', &[schema.as_bytes(), &[0], name.as_bytes()])
}

/// A schema.
pub(super) fn schema(database: DatabaseId, schema: &str) -> Bytes {
    name(database, "", schema)
}

/// All schemas that users have made.
pub(super) fn schemas(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'n', &[&[0]])
}

/// What has a name in a schema.
pub(super) fn names_in(database: DatabaseId, schema: &str) -> (Bytes, Bytes) {
    all_own(database, b'n', &[schema.as_bytes(), &[0]])
}

/// The sign of life of a temporary schema's session.
pub(super) fn temporary(database: DatabaseId, schema: u32) -> Bytes {
    key(b't', &[&schema.to_be_bytes(), &mark(database)])
}

/// The database and the schema.
pub(super) fn temporary_in(key: &[u8]) -> Option<(DatabaseId, u32)> {
    let (schema, mark) = key.get(2..)?.split_first_chunk()?;
    Some((marked(mark)?, u32::from_be_bytes(*schema)))
}

/// Those of all temporary schemas.
pub(super) fn all_temporary() -> (Bytes, Bytes) {
    (key(b't', &[]), key(b'u', &[]))
}

/// The name of a schema.
pub(super) fn schema_in(key: &[u8]) -> Option<String> {
    std::str::from_utf8(rest_of(key)?.get(1..)?).ok().map(str::to_owned)
}

/// The counter of ids.
pub(super) fn next_id() -> Bytes {
    key(b'i', &[])
}

/// A table's gate.
pub(super) fn gate(id: TableId) -> Bytes {
    key(b'g', &[&id.0.to_be_bytes()])
}

/// The record of a wait for a gate or a lease.
pub(super) fn waiter(id: u64) -> Bytes {
    key(b'y', &[&id.to_be_bytes()])
}

/// All records of such waits.
pub(super) fn waiters() -> (Bytes, Bytes) {
    (key(b'y', &[]), key(b'z', &[]))
}

/// A key that is never written. Reading it binds a transaction to its snapshot and cannot conflict.
pub(crate) fn never_written() -> Bytes {
    fence(TableId(0))
}

/// All gates.
pub(super) fn gates() -> (Bytes, Bytes) {
    (key(b'g', &[]), key(b'h', &[]))
}

/// All signs of life.
pub(super) fn beats() -> (Bytes, Bytes) {
    (key(b'h', &[]), key(b'i', &[]))
}

/// The table that a gate or a sign of life is of.
pub(super) fn table_of(key: &[u8]) -> Option<TableId> {
    let id = rest_of(key)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(id)))
}

/// The sign of life of the change that has closed a table's gate.
pub(super) fn beat(id: TableId) -> Bytes {
    key(b'h', &[&id.0.to_be_bytes()])
}

/// A job that has not ended.
pub(super) fn job(table: TableId, id: u32) -> Bytes {
    key(b'j', &[&table.0.to_be_bytes(), &id.to_be_bytes()])
}

/// Those of a table, or all.
pub(super) fn jobs(table: Option<TableId>) -> (Bytes, Bytes) {
    table.map_or_else(|| (key(b'j', &[]), key(b'k', &[])), |table| of_table(b'j', table))
}

/// A job that has ended.
pub(super) fn ended_job(id: u32) -> Bytes {
    key(b'k', &[&id.to_be_bytes()])
}

/// All that have.
pub(super) fn ended_jobs() -> (Bytes, Bytes) {
    (key(b'k', &[]), key(b'l', &[]))
}

/// The sign of life of whoever runs a job.
pub(super) fn runner(job: u32) -> Bytes {
    key(b'r', &[&job.to_be_bytes()])
}

/// The signs of life of all builds without a job.
pub(super) fn builds() -> (Bytes, Bytes) {
    (key(b'b', &[]), key(b'c', &[]))
}

/// The table and the index.
pub(super) fn build_in(key: &[u8]) -> Option<(TableId, IndexId)> {
    let (table, index) = key.get(2..)?.split_first_chunk()?;
    Some((TableId(u32::from_be_bytes(*table)), IndexId(u32::from_be_bytes(index.try_into().ok()?))))
}

/// The sign of life of an index's build without a job.
pub(super) fn build(id: TableId, index: IndexId) -> Bytes {
    key(b'b', &[&id.0.to_be_bytes(), &index.0.to_be_bytes()])
}

/// Where a sequence stands.
pub(super) fn state(database: DatabaseId, id: TableId) -> Bytes {
    own(database, b's', &[&id.0.to_be_bytes()])
}

/// Where all sequences stand.
pub(super) fn states(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b's', &[])
}

/// A sequence goes with a column.
pub(super) fn owned(
    database: DatabaseId,
    table: TableId,
    column: ColumnId,
    sequence: TableId,
) -> Bytes {
    own(
        database,
        b'o',
        &[&table.0.to_be_bytes(), &column.0.to_be_bytes(), &sequence.0.to_be_bytes()],
    )
}

/// All that go with a table's columns.
pub(super) fn all_owned(database: DatabaseId, table: TableId) -> (Bytes, Bytes) {
    all_own(database, b'o', &[&table.0.to_be_bytes()])
}

/// The column and the sequence.
pub(super) fn owned_in(key: &[u8]) -> Option<(ColumnId, TableId)> {
    let column = rest_of(key)?.get(4..6)?.try_into().ok()?;
    let sequence = rest_of(key)?.get(6..)?.try_into().ok()?;
    Some((ColumnId(u16::from_be_bytes(column)), TableId(u32::from_be_bytes(sequence))))
}

/// A column's default names a sequence.
pub(super) fn used(
    database: DatabaseId,
    sequence: TableId,
    table: TableId,
    column: ColumnId,
) -> Bytes {
    own(
        database,
        b'u',
        &[&sequence.0.to_be_bytes(), &table.0.to_be_bytes(), &column.0.to_be_bytes()],
    )
}

/// All whose defaults name it.
pub(super) fn all_used(database: DatabaseId, sequence: TableId) -> (Bytes, Bytes) {
    all_own(database, b'u', &[&sequence.0.to_be_bytes()])
}

/// The table and the column.
pub(super) fn used_in(key: &[u8]) -> Option<(TableId, ColumnId)> {
    let table = rest_of(key)?.get(4..8)?.try_into().ok()?;
    let column = rest_of(key)?.get(8..)?.try_into().ok()?;
    Some((TableId(u32::from_be_bytes(table)), ColumnId(u16::from_be_bytes(column))))
}

/// What was said about an object, or a column of it.
pub(crate) fn comment(database: DatabaseId, oid: u32, column: u16) -> Bytes {
    own(database, b'c', &[&oid.to_be_bytes(), &column.to_be_bytes()])
}

/// All that was said about an object and its columns.
pub(super) fn comments_on(database: DatabaseId, oid: u32) -> (Bytes, Bytes) {
    all_own(database, b'c', &[&oid.to_be_bytes()])
}

/// All that was said.
pub(super) fn comments(database: DatabaseId) -> (Bytes, Bytes) {
    all_own(database, b'c', &[])
}

/// What it was said about.
pub(super) fn commented_in(key: &[u8]) -> Option<(u32, u16)> {
    let oid = rest_of(key)?.get(..4)?.try_into().ok()?;
    let column = rest_of(key)?.get(4..)?.try_into().ok()?;
    Some((u32::from_be_bytes(oid), u16::from_be_bytes(column)))
}

/// A view reads a table.
pub(super) fn viewed(database: DatabaseId, table: TableId, view: TableId) -> Bytes {
    own(database, b'v', &[&table.0.to_be_bytes(), &view.0.to_be_bytes()])
}

/// All views that read a table.
pub(super) fn all_viewed(database: DatabaseId, table: TableId) -> (Bytes, Bytes) {
    all_own(database, b'v', &[&table.0.to_be_bytes()])
}

/// The view.
pub(super) fn viewed_in(key: &[u8]) -> Option<TableId> {
    let view = rest_of(key)?.get(4..)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(view)))
}

/// Keys to delete.
pub(super) fn debris(prefix: &[u8]) -> Bytes {
    key(b'x', &[prefix])
}

/// All keys to delete.
pub(super) fn all_debris() -> (Bytes, Bytes) {
    (key(b'x', &[]), key(b'y', &[]))
}

/// What the keys to delete begin with.
pub(super) fn prefix_of_debris(key: &Bytes) -> Bytes {
    key.slice(2.min(key.len())..)
}

/// A node's lease on a table.
pub(super) fn lease(id: TableId, holder: u64) -> Bytes {
    key(b'l', &[&id.0.to_be_bytes(), &holder.to_be_bytes()])
}

/// All leases on a table.
pub(super) fn leases(id: TableId) -> (Bytes, Bytes) {
    of_table(b'l', id)
}

/// All keys of a kind that begin with an id.
fn of_table(kind: u8, id: TableId) -> (Bytes, Bytes) {
    let end = id.0.checked_add(1);
    let end = end.map_or_else(|| key(kind + 1, &[]), |next| key(kind, &[&next.to_be_bytes()]));
    (key(kind, &[&id.0.to_be_bytes()]), end)
}
