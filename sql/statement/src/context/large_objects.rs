//! Executes the large object functions: privileges, descriptors and argument checks.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::function::{LargeObjectRequest as Request, MAX_VALUE_LEN};
use sql_catalog::system::LARGE_OBJECT_COMMENT;
use sql_catalog_store::comments;
use sql_exec::large_object::{Header, LargeObject, MAX_BYTES, undefined};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::Tenant;
use sql_values::types::Datum;
use txn::db::{Txn, TxnOptions, WithPolicy};

use super::roles::authority::denied;
use super::{StatementContext, set_config};
use crate::open_objects::{Descriptor, Replaced};

/// The mode flags of `lo_open`.
const MODE_WRITE: i32 = 0x2_0000;
const MODE_READ: i32 = 0x4_0000;

/// Generated OIDs are random, so creators share no counter and no range. They fit an `integer`.
const GENERATED_OIDS: Range<u64> = (1 << 24)..(1 << 31);

/// Executes one call.
pub(super) async fn run(cx: &mut StatementContext<'_>, request: Request) -> SqlResult<Datum> {
    let settings = cx.open.assignments.current()?;
    let cx = &mut set_config::using(cx, settings.as_deref());
    cx.current_role = cx.current_role().await?;
    let engine = cx.session.engine;
    if engine.limits.checks_sizes()
        && matches!(request, Request::Create(..) | Request::Put(..) | Request::Write(..))
    {
        let tenants = [Tenant::Database(engine.database.0), Tenant::Role(cx.current_role.role)];
        engine.limits.check_size(&tenants, cx.calls.triggers > 0).await?;
    }
    Ok(match request {
        Request::Create(oid, data) => Datum::Oid(create(cx, oid, bytes_of(&data)?).await?),
        Request::Unlink(oid) => {
            cx.check_not_read_only("lo_unlink()")?;
            let object = lock_own_large_object(cx, oid).await?;
            unlink_large_object(cx, object).await?;
            Datum::Int4(1)
        }
        Request::Get(oid, offset, length) => {
            let length = length.map_or(Ok(MAX_BYTES), u64::try_from);
            let length = length.map_err(|_| invalid("requested length cannot be negative"))?;
            // Like any other read of the calling statement, this does not see that statement's writes.
            let pin = cx.calls.pin;
            let mut data = get(&mut cx.with_policy(pin), oid, offset, length).await;
            // Unlike in PostgreSQL, a statement may read an object that it has just created.
            if data.as_ref().is_err_and(|error| error.state == SqlState::UNDEFINED_OBJECT) {
                data = get(cx, oid, offset, length).await;
            }
            Datum::Bytea(data?)
        }
        Request::Put(oid, offset, data) => {
            cx.check_not_read_only("lo_put()")?;
            if let Some(seen) = peek_large_object(cx, oid).await? {
                check_privileges(cx, &seen, Privileges::UPDATE).await?;
            }
            let object = lock_large_object(cx, oid).await?;
            check_privileges(cx, &object, Privileges::UPDATE).await?;
            write(cx, object, checked(offset, "seek")?, bytes_of(&data)?).await?;
            Datum::text("")
        }
        Request::Open(oid, mode) => {
            let opened = open(cx, oid, mode).await?;
            Datum::Int4(cx.open.call_state.lock().large_objects.add(opened)?)
        }
        Request::Close(number) => {
            cx.open.call_state.lock().large_objects.close(number)?;
            Datum::Int4(0)
        }
        Request::Read(number, length) => {
            let from = descriptor(cx, number)?;
            let data = read(cx, from, u64::try_from(length).unwrap_or(0)).await?;
            move_to(cx, number, from.position + data.len() as u64)?;
            Datum::Bytea(data)
        }
        Request::Write(number, data) => {
            let to = writable(cx, number, "lowrite()")?;
            let data = bytes_of(&data)?;
            let object = lock_large_object(cx, to.oid).await?;
            write(cx, object, to.position, data).await?;
            move_to(cx, number, to.position + data.len() as u64)?;
            Datum::Int4(data.len() as i32)
        }
        Request::Truncate(number, size) => {
            let oid = writable(cx, number, "lo_truncate()")?.oid;
            let size = checked(size, "truncation")?;
            let mut object = lock_large_object(cx, oid).await?;
            preserve(cx, &object, size..MAX_BYTES).await?;
            object.resize(&mut cx.open.txn, size, cx.session.interrupt).await?;
            Datum::Int4(0)
        }
        Request::Seek { descriptor: number, offset, whence, is_wide } => {
            match (seek(cx, number, offset, whence).await?, is_wide) {
                (position, true) => Datum::Int8(position as i64),
                (position, false) => Datum::Int4(i32::try_from(position).map_err(|_| {
                    let text =
                        format!("position out of range for large-object descriptor {number}");
                    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text)
                })?),
            }
        }
    })
}

async fn get(
    cx: &mut StatementContext<'_>,
    oid: u32,
    offset: i64,
    length: u64,
) -> SqlResult<Bytes> {
    let opened = open(cx, oid, MODE_READ).await?;
    let position = checked(offset, "seek")?;
    read(cx, Descriptor { position, ..opened }, length).await
}

/// Locks an object for a change, or fails with 42704.
#[txn::boxed]
pub async fn lock_large_object(cx: &mut StatementContext<'_>, oid: u32) -> SqlResult<LargeObject> {
    let found = LargeObject::find(&mut cx.open.txn, cx.session.engine.database, oid, true).await?;
    found.ok_or_else(|| undefined(oid))
}

/// Returns the object on which to check privileges before it is locked. Returns `None` for a
/// superuser, and for an object that is not in the snapshot.
#[txn::boxed]
pub async fn peek_large_object(
    cx: &mut StatementContext<'_>,
    oid: u32,
) -> SqlResult<Option<LargeObject>> {
    if cx.current_role.bound.is_none() {
        return Ok(None);
    }
    LargeObject::find(&mut cx.open.txn, cx.session.engine.database, oid, false).await
}

/// Like [`lock_large_object`], but fails with 42501 unless the current role owns the object.
#[txn::boxed]
pub async fn lock_own_large_object(
    cx: &mut StatementContext<'_>,
    oid: u32,
) -> SqlResult<LargeObject> {
    let what = format!("large object {oid}");
    if let Some(seen) = peek_large_object(cx, oid).await? {
        cx.current_role.check_owner(&seen.header.rights, &what)?;
    }
    let object = lock_large_object(cx, oid).await?;
    cx.current_role.check_owner(&object.header.rights, &what)?;
    Ok(object)
}

/// Deletes a locked object with its comment, and closes its descriptors.
#[txn::boxed]
pub async fn unlink_large_object(
    cx: &mut StatementContext<'_>,
    object: LargeObject,
) -> SqlResult<()> {
    cx.open.call_state.lock().large_objects.close_object(object.oid);
    let place = (object.oid, LARGE_OBJECT_COMMENT);
    comments::remove_existing(&mut cx.open.txn, object.database, place).await?;
    object.delete(&mut cx.open.txn, cx.session.interrupt).await
}

async fn create(cx: &mut StatementContext<'_>, wanted: u32, data: &[u8]) -> SqlResult<u32> {
    cx.check_not_read_only("lo_create()")?;
    let env = &cx.session.engine.env;
    let database = cx.session.engine.database;
    let oid = loop {
        let Range { start, end } = GENERATED_OIDS;
        let oid = if wanted == 0 { (start + env.rng.below(end - start)) as u32 } else { wanted };
        match LargeObject::find(&mut cx.open.txn, database, oid, true).await? {
            None => break oid,
            Some(_) if wanted == 0 => cx.session.interrupt.spend(1)?,
            Some(_) => {
                let text = format!("large object {oid} already exists");
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, text));
            }
        }
    };
    let rights = Rights { owner: cx.current_role.role, grants: None };
    cx.open.catalog.name_role(rights.owner);
    let header = Header { rights, ..Header::default() };
    write(cx, LargeObject { database, oid, header }, 0, data).await.map(|()| oid)
}

/// Checks the privileges for a mode. As in PostgreSQL, the write mode also allows reading.
async fn open(cx: &mut StatementContext<'_>, oid: u32, mode: i32) -> SqlResult<Descriptor> {
    if mode & (MODE_READ | MODE_WRITE) == 0 {
        return Err(invalid(format!("invalid flags for opening a large object: {mode}")));
    }
    let is_writable = mode & MODE_WRITE != 0;
    let replaced = cx.open.call_state.lock().large_objects.replaced.len();
    let mut opened = Descriptor { oid, position: 0, is_writable, snapshot: None, replaced };
    let (object, _) = visible(cx, opened).await?;
    let update = if is_writable { Privileges::UPDATE } else { Privileges::NONE };
    check_privileges(cx, &object, update).await?;
    opened.snapshot = (!is_writable).then(|| (cx.open.txn.read_ts(), object.header.writer));
    Ok(opened)
}

/// Requires SELECT and `more`. A historical read also needs them on the current object or, if that
/// has been deleted, ownership of the old one.
async fn check_privileges(
    cx: &mut StatementContext<'_>,
    object: &LargeObject,
    more: Privileges,
) -> SqlResult<()> {
    let Some(role) = cx.current_role.bound.clone() else { return Ok(()) };
    let mut rights = object.header.rights.clone();
    let then = super::privileges::history::authority_then(cx.open, &role).await?;
    let was_allowed = then.privileges(&rights, Securable::LargeObject).has(Privileges::SELECT);
    if cx.open.past().is_some() {
        let mut now = Box::new(cx.session.engine.db.begin(TxnOptions::default()));
        // An object with another owner may only have reused the OID.
        let current = LargeObject::find(&mut now, object.database, object.oid, false).await?;
        let current = current.map(|it| it.header.rights).filter(|it| it.owner == rights.owner);
        rights.grants = current.and_then(|current| current.grants);
    }
    let held = role.privileges(&rights, Securable::LargeObject);
    match was_allowed && held.has(Privileges::SELECT.and(more)) {
        true => Ok(()),
        false => Err(denied(format!("permission denied for large object {}", object.oid))),
    }
}

/// Returns the object that a descriptor sees. If it has changed, a read-only descriptor continues
/// with the committed version that it opened, in the returned transaction. For an uncommitted version,
/// see [`preserve`].
async fn visible(
    cx: &mut StatementContext<'_>,
    from: Descriptor,
) -> SqlResult<(LargeObject, Option<Box<Txn>>)> {
    let (engine, Descriptor { oid, snapshot, .. }) = (cx.session.engine, from);
    let mut found = LargeObject::find(&mut cx.open.txn, engine.database, oid, false).await?;
    let mut past = None;
    if let Some((opened_at, writer)) = snapshot
        && found.as_ref().is_none_or(|found| found.header.writer != writer)
    {
        let txn = past.insert(Box::new(engine.db.begin(TxnOptions::default())));
        txn.look_back(opened_at).or_sql()?;
        found = LargeObject::find(txn, engine.database, oid, false).await?;
    }
    let mut object = found.ok_or_else(|| undefined(oid))?;
    if past.is_none()
        && let Some(first) = cx.open.call_state.lock().large_objects.replaced_since(from).next()
    {
        object.header.size = first.size;
    }
    Ok((object, past))
}

/// Copies the bytes that a write is about to replace, if a read-only descriptor has opened an
/// uncommitted version of the object. No timestamp identifies such a version.
async fn preserve(
    cx: &mut StatementContext<'_>,
    object: &LargeObject,
    written: Range<u64>,
) -> SqlResult<()> {
    let oid = object.oid;
    let size = object.header.size;
    let own = cx.open.txn.meta().began().raw();
    let offset = written.start.min(size);
    let end = written.end.min(size);
    {
        let objects = &mut cx.open.call_state.lock().large_objects;
        if !objects.is_reading(oid, own) {
            return Ok(());
        }
        let memory = &cx.session.engine.memory;
        let held = objects.held.get_or_insert_with(|| memory.statement(usize::MAX).reserve());
        held.grow((end - offset) as usize + size_of::<Replaced>())?;
    }
    let bytes = object.read(&mut cx.open.txn, offset..end, cx.session.interrupt).await?;
    cx.open.call_state.lock().large_objects.replaced.push(Replaced { oid, size, offset, bytes });
    Ok(())
}

async fn read(cx: &mut StatementContext<'_>, from: Descriptor, length: u64) -> SqlResult<Bytes> {
    let (object, mut past) = visible(cx, from).await?;
    let length = length.min(object.header.size.saturating_sub(from.position));
    if length > MAX_VALUE_LEN as u64 {
        let text = "large object read request is too large";
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    let memory = cx.memory();
    memory.add_scratch(length as usize)?;
    let txn = past.as_deref_mut().unwrap_or(&mut cx.open.txn);
    let Range { start, end } = from.position..from.position + length;
    let data = object.read(txn, start..end, cx.session.interrupt).await?;
    if past.is_some() {
        return Ok(data);
    }
    let mut data = Vec::from(data);
    let state = cx.open.call_state.lock();
    // The oldest part is applied last, so that it prevails.
    for part in state.large_objects.replaced_since(from).rev() {
        cx.session.interrupt.spend(1)?;
        let first = part.offset.max(start);
        let last = end.min(part.offset + part.bytes.len() as u64);
        if first < last {
            let within = |origin: u64| (first - origin) as usize..(last - origin) as usize;
            data[within(start)].copy_from_slice(&part.bytes[within(part.offset)]);
        }
    }
    Ok(data.into())
}

async fn write(
    cx: &mut StatementContext<'_>,
    mut object: LargeObject,
    offset: u64,
    data: &[u8],
) -> SqlResult<()> {
    if offset + data.len() as u64 > MAX_BYTES {
        return Err(invalid(format!("invalid large object write request size: {}", data.len())));
    }
    preserve(cx, &object, offset..offset + data.len() as u64).await?;
    object.write(&mut cx.open.txn, offset, data, cx.session.interrupt).await
}

async fn seek(
    cx: &mut StatementContext<'_>,
    number: i32,
    offset: i64,
    whence: i32,
) -> SqlResult<u64> {
    let opened = descriptor(cx, number)?;
    let origin = match whence {
        0 => 0,
        1 => opened.position,
        2 => visible(cx, opened).await?.0.header.size,
        _ => return Err(invalid(format!("invalid whence setting: {whence}"))),
    };
    let position = checked(offset.saturating_add_unsigned(origin), "seek")?;
    move_to(cx, number, position).map(|()| position)
}

fn descriptor(cx: &StatementContext<'_>, number: i32) -> SqlResult<Descriptor> {
    cx.open.call_state.lock().large_objects.get(number).copied()
}

fn writable(cx: &StatementContext<'_>, number: i32, function: &str) -> SqlResult<Descriptor> {
    cx.check_not_read_only(function)?;
    Some(descriptor(cx, number)?).filter(|opened| opened.is_writable).ok_or_else(|| {
        let text = format!("large object descriptor {number} was not opened for writing");
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
    })
}

fn move_to(cx: &StatementContext<'_>, number: i32, position: u64) -> SqlResult<()> {
    cx.open.call_state.lock().large_objects.get(number)?.position = position;
    Ok(())
}

/// Checks that an offset is within the size limit.
fn checked(offset: i64, operation: &str) -> SqlResult<u64> {
    let valid = u64::try_from(offset).ok().filter(|offset| *offset <= MAX_BYTES);
    valid.ok_or_else(|| invalid(format!("invalid large object {operation} target: {offset}")))
}

fn bytes_of(data: &Datum) -> SqlResult<&[u8]> {
    let Datum::Bytea(bytes) = data else { return Err(SqlError::internal("expected a bytea")) };
    Ok(bytes)
}

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}
