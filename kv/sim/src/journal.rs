//! A simulated store's journal: checksummed records on a [`SimDisk`].
//!
//! A record is version byte 1, the body length (u32, little endian), a CRC-32 of version, length
//! and body, and the body. A zeroed page has version 0 and is never valid.
//!
//! Opening truncates at the first bad record. Valid records after it are discarded, since they
//! could be stale remnants.

use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::disk::{DiskError, SimDisk};

const VERSION: u8 = 1;
const HEADER: usize = 9;

/// A journal open for appending.
pub(crate) struct Journal {
    disk: Arc<SimDisk>,
    file: &'static str,
}

impl Journal {
    /// Opens the journal, cuts it at its first bad record, and returns the bodies before it.
    pub(crate) fn open(
        disk: Arc<SimDisk>,
        file: &'static str,
    ) -> Result<(Self, Vec<Bytes>), DiskError> {
        let bytes = disk.read_all(file)?;
        let (bodies, valid) = scan(&bytes);
        if valid < bytes.len() {
            tracing::debug!(file, valid, length = bytes.len(), "simulated journal has a torn tail");
            disk.truncate(file, valid)?;
        }
        Ok((Self { disk, file }, bodies))
    }

    /// Appends one record. Not durable before a sync.
    pub(crate) fn append(&self, body: &[u8]) -> Result<(), DiskError> {
        self.disk.append_parts(self.file, &[&header(body), body])
    }

    /// Replaces everything by these records, atomically.
    pub(crate) fn rewrite(&self, bodies: Vec<Vec<u8>>) -> Result<(), DiskError> {
        let len: usize = bodies.iter().map(|body| HEADER + body.len()).sum();
        // Reserve enough to avoid reallocation before the next rewrite.
        let mut bytes = Vec::with_capacity(4 * len);
        for body in bodies {
            bytes.extend(header(&body));
            bytes.extend_from_slice(&body);
        }
        self.disk.replace(self.file, bytes)
    }

    /// Makes all earlier appends durable.
    pub(crate) async fn sync(&self) -> Result<(), DiskError> {
        self.disk.sync(self.file).await
    }

    /// The disk that it is on.
    pub(crate) fn disk(&self) -> &Arc<SimDisk> {
        &self.disk
    }

    /// Bytes in the journal.
    pub(crate) fn len(&self) -> usize {
        self.disk.lengths(self.file).0
    }
}

fn header(body: &[u8]) -> [u8; HEADER] {
    let len = u32::try_from(body.len()).expect("a record is far below 4 GiB").to_le_bytes();
    let mut header = [VERSION; HEADER];
    header[1..5].copy_from_slice(&len);
    header[5..].copy_from_slice(&checksum(len, body).to_le_bytes());
    header
}

fn checksum(len: [u8; 4], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[VERSION]);
    hasher.update(&len);
    hasher.update(body);
    hasher.finalize()
}

/// The bodies before the first bad record, and the length up to there.
fn scan(bytes: &Bytes) -> (Vec<Bytes>, usize) {
    let mut bodies = Vec::new();
    let mut at = 0;
    while let Some(header) = bytes.get(at..at + HEADER) {
        let mut header = header;
        let version = header.get_u8();
        let len = header.get_u32_le();
        let sum = header.get_u32_le();
        let body = at + HEADER..at + HEADER + len as usize;
        if version != VERSION || body.end > bytes.len() {
            break;
        }
        if checksum(len.to_le_bytes(), &bytes[body.clone()]) != sum {
            break;
        }
        at = body.end;
        bodies.push(bytes.slice(body));
    }
    (bodies, at)
}
