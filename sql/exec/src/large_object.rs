//! Stores large objects as one header and fixed-size chunks, among their database's table keys.
//!
//! ```text
//!  database ‖ 2613 ‖ oid ‖ chunk number  ─▶ 01 bytes    missing bytes read as zeros
//!  database ‖ 2995 ‖ oid                 ─▶ 01 header   owner, privileges and size
//! ```
//!
//! Every write locks and rewrites the header, so an object has one writer at a time. No operation
//! holds more than [`PAGE_CHUNKS`] chunks besides its argument and result.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::{Grant, Privileges, Rights};
use sql_catalog::system::{LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_rows::OrSql;
use sql_rows::row::{self, VALUE_VERSION};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use txn::db::{Access, Flush, TxnHandle};

/// The size of a chunk. Clients write in multiples of it, so their writes read no chunk.
pub(crate) const CHUNK_BYTES: u64 = 8 << 10;

/// The size of a row of `pg_largeobject`.
pub(crate) const ROW_BYTES: u64 = 2 << 10;

/// The size limit, which keeps the row numbers of `pg_largeobject` within an `integer`.
pub const MAX_BYTES: u64 = i32::MAX as u64 * ROW_BYTES;

/// The number of keys that one request reads.
pub const PAGE_CHUNKS: usize = 128;

/// Returns the key prefix of a database's headers or chunks, followed by `numbers`.
fn key(database: DatabaseId, catalog: TableId, numbers: &[u32]) -> Bytes {
    let mut key = row::reserved_prefix(database, catalog);
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key.into()
}

/// Returns the keys of a database's headers or chunks, or those of one object.
pub fn span(database: DatabaseId, catalog: TableId, oid: Option<u32>) -> Range<Bytes> {
    row::prefix_span(&key(database, catalog, oid.as_slice()))
}

fn corrupted() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a large object has an unreadable record")
}

/// Splits the last number off a key.
pub fn last_number(key: &[u8]) -> SqlResult<(&[u8], u32)> {
    let (rest, number) = key.split_last_chunk().ok_or_else(corrupted)?;
    Ok((rest, u32::from_be_bytes(*number)))
}

/// Returns a stored value without its version.
pub(crate) fn payload(value: &[u8]) -> SqlResult<&[u8]> {
    value.strip_prefix(&[VALUE_VERSION]).ok_or_else(corrupted)
}

fn versioned(payload: &[u8]) -> Bytes {
    [&[VALUE_VERSION], payload].concat().into()
}

/// Reads the next page of a span and removes it from the span. An empty page marks the end.
#[txn::boxed]
pub async fn next_page(
    txn: &mut TxnHandle,
    rest: &mut Range<Bytes>,
) -> SqlResult<Vec<txn::rows::Row>> {
    if rest.is_empty() {
        return Ok(Vec::new());
    }
    let page = txn.scan(rest.start.clone(), rest.end.clone(), PAGE_CHUNKS).await.or_sql()?;
    rest.start = match page.last() {
        Some(last) if page.len() == PAGE_CHUNKS => row::after(&last.key),
        _ => rest.end.clone(),
    };
    Ok(page)
}

#[derive(Clone, PartialEq, Message)]
struct StoredHeader {
    #[prost(uint32, tag = "1")]
    owner: u32,
    /// The ACL is explicit, even if empty.
    #[prost(bool, tag = "2")]
    has_acl: bool,
    /// For each grant: the grantee, the grantor, the privileges and the grant options.
    #[prost(uint32, repeated, tag = "3")]
    grants: Vec<u32>,
    #[prost(uint64, tag = "4")]
    size: u64,
    #[prost(fixed64, tag = "5")]
    writer: u64,
}

/// The attributes of a large object.
#[derive(Clone, Debug, Default)]
pub struct Header {
    /// The owner and the ACL.
    pub rights: Rights,
    /// The length in bytes.
    pub size: u64,
    /// The start timestamp of the transaction that last wrote the object, or the mark of a restore.
    pub writer: u64,
}

impl Header {
    /// Decodes a stored header.
    pub fn decode(value: &[u8]) -> SqlResult<Header> {
        let StoredHeader { owner, has_acl, grants, size, writer } =
            StoredHeader::decode(payload(value)?).map_err(|_| corrupted())?;
        let grant = |&[grantee, grantor, privileges, options]: &[u32; 4]| Grant {
            grantee,
            grantor,
            privileges: Privileges::of_bits(privileges),
            options: Privileges::of_bits(options),
        };
        let grants = has_acl.then(|| grants.as_chunks::<4>().0.iter().map(grant).collect());
        Ok(Header { rights: Rights { owner, grants }, size, writer })
    }

    /// Encodes the header for storage.
    pub fn encode(&self) -> Bytes {
        let Header { rights: Rights { owner, ref grants }, size, writer } = *self;
        let numbers =
            |it: &Grant| [it.grantee, it.grantor, it.privileges.bits(), it.options.bits()];
        let has_acl = grants.is_some();
        let grants = grants.iter().flatten().flat_map(numbers).collect();
        versioned(&StoredHeader { owner, has_acl, grants, size, writer }.encode_to_vec())
    }

    /// Reads the next headers of a [`span`], with their OIDs. An empty result marks the end.
    #[txn::boxed]
    pub async fn list(
        txn: &mut TxnHandle,
        rest: &mut Range<Bytes>,
    ) -> SqlResult<Vec<(u32, Header)>> {
        let page = next_page(txn, rest).await?;
        page.iter().map(|row| Ok((last_number(&row.key)?.1, Header::decode(&row.value)?))).collect()
    }
}

/// A large object as a transaction sees it.
pub struct LargeObject {
    /// The database.
    pub database: DatabaseId,
    /// The OID, which is unique among the database's large objects.
    pub oid: u32,
    /// The attributes.
    pub header: Header,
}

/// Returns the error for a missing object (42704).
pub fn undefined(oid: u32) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("large object {oid} does not exist"))
}

impl LargeObject {
    /// Reads an object's header. A change requires `lock`, which also reserves an unused OID.
    #[txn::boxed]
    pub async fn find(
        txn: &mut TxnHandle,
        database: DatabaseId,
        oid: u32,
        lock: bool,
    ) -> SqlResult<Option<LargeObject>> {
        let key = key(database, LARGE_OBJECT_HEADERS, &[oid]);
        let value = match lock {
            true => txn.read(key, Access::FOR_UPDATE).await,
            false => Box::pin(txn.get(key)).await,
        };
        let header = value.or_sql()?.map(|value| Header::decode(&value)).transpose()?;
        Ok(header.map(|header| LargeObject { database, oid, header }))
    }

    /// Writes the header.
    #[txn::boxed]
    pub async fn save(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.header.writer = txn.meta().began().raw();
        let key = key(self.database, LARGE_OBJECT_HEADERS, &[self.oid]);
        txn.put(key, self.header.encode()).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()
    }

    fn chunk_key(&self, number: u64) -> Bytes {
        key(self.database, LARGE_OBJECT_PAGES, &[self.oid, number as u32])
    }

    async fn chunk(&self, txn: &mut TxnHandle, number: u64) -> SqlResult<Vec<u8>> {
        if number * CHUNK_BYTES >= self.header.size {
            return Ok(Vec::new());
        }
        let value = txn.get(self.chunk_key(number)).await.or_sql()?;
        value.map_or(Ok(Vec::new()), |value| payload(&value).map(<[u8]>::to_vec))
    }

    /// Reads a range of bytes that lies within the object.
    pub async fn read(
        &self,
        txn: &mut TxnHandle,
        Range { start, end }: Range<u64>,
        interrupt: &Interrupt,
    ) -> SqlResult<Bytes> {
        if start >= end {
            return Ok(Bytes::new());
        }
        let mut result = vec![0; (end - start) as usize];
        let mut rest =
            self.chunk_key(start / CHUNK_BYTES)..self.chunk_key(end.div_ceil(CHUNK_BYTES));
        while !rest.is_empty() {
            for row in next_page(txn, &mut rest).await? {
                let chunk = payload(&row.value)?;
                let at = u64::from(last_number(&row.key)?.1) * CHUNK_BYTES;
                let from = chunk.get(start.saturating_sub(at) as usize..).unwrap_or_default();
                let to = &mut result[at.saturating_sub(start) as usize..];
                let length = from.len().min(to.len());
                to[..length].copy_from_slice(&from[..length]);
                interrupt.spend_bytes(length)?;
            }
        }
        Ok(result.into())
    }

    /// Writes bytes that end at or before [`MAX_BYTES`].
    #[txn::boxed]
    pub async fn write(
        &mut self,
        txn: &mut TxnHandle,
        mut offset: u64,
        mut data: &[u8],
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        while !data.is_empty() {
            let number = offset / CHUNK_BYTES;
            let within = (offset % CHUNK_BYTES) as usize;
            let (part, rest) = data.split_at(data.len().min(CHUNK_BYTES as usize - within));
            let mut chunk = match part.len() as u64 {
                CHUNK_BYTES => Vec::new(),
                _ => self.chunk(txn, number).await?,
            };
            chunk.resize(chunk.len().max(within + part.len()), 0);
            chunk[within..within + part.len()].copy_from_slice(part);
            txn.put(self.chunk_key(number), versioned(&chunk)).or_sql()?;
            txn.flush(Flush::IfFull).await.or_sql()?;
            interrupt.spend_bytes(part.len())?;
            (offset, data) = (offset + part.len() as u64, rest);
            self.header.size = self.header.size.max(offset);
        }
        self.save(txn).await
    }

    /// Cuts the object, or extends it with zeros, to at most [`MAX_BYTES`].
    #[txn::boxed]
    pub async fn resize(
        &mut self,
        txn: &mut TxnHandle,
        size: u64,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        let kept = size.div_ceil(CHUNK_BYTES);
        let mut rest = self.chunk_key(kept)..self.chunk_key(self.header.size.div_ceil(CHUNK_BYTES));
        while !rest.is_empty() {
            for row in next_page(txn, &mut rest).await? {
                interrupt.spend_bytes(row.value.len())?;
                // A slice of the page would keep all its chunks in memory.
                txn.delete(Bytes::copy_from_slice(&row.key)).or_sql()?;
            }
            txn.flush(Flush::IfFull).await.or_sql()?;
        }
        if let Some(last) = kept.checked_sub(1) {
            let mut chunk = self.chunk(txn, last).await?;
            chunk.resize((size - last * CHUNK_BYTES) as usize, 0);
            txn.put(self.chunk_key(last), versioned(&chunk)).or_sql()?;
        }
        self.header.size = size;
        self.save(txn).await
    }

    /// Deletes the header and all chunks.
    pub async fn delete(mut self, txn: &mut TxnHandle, interrupt: &Interrupt) -> SqlResult<()> {
        self.resize(txn, 0, interrupt).await?;
        txn.delete(key(self.database, LARGE_OBJECT_HEADERS, &[self.oid])).or_sql()
    }
}
