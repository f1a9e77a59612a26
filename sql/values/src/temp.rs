//! Temporary files for operators that spill. The node injects the storage, and this module enforces
//! the quota.

use std::io;
use std::sync::Arc;

use crate::error::{SqlError, SqlResult, SqlState};
use crate::shares::{Holding, Limit, Refusal, Share};

/// The quota of temporary files that are simulated in memory.
const IN_MEMORY_QUOTA: u64 = 1 << 30;

/// Creates temporary files.
pub trait TempStorage: Send + Sync {
    /// Creates an empty file, which is deleted when it is dropped.
    fn create(&self) -> io::Result<Box<dyn RawFile>>;
}

/// An append-only file that need not survive a restart.
pub trait RawFile: Send + Sync {
    /// Appends all of `bytes`.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Fills `buffer` with the bytes at `offset`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// Keeps temporary files in memory, for tests and the simulator.
pub struct InMemory;

impl TempStorage for InMemory {
    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        Ok(Box::new(Vec::new()))
    }
}

impl RawFile for Vec<u8> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut self.get(offset as usize..).unwrap_or_default(), buffer)
    }
}

/// A node's temporary storage and its quota. Clones share both.
#[derive(Clone)]
pub struct TempSpace {
    storage: Arc<dyn TempStorage>,
    share: Share,
}

impl TempSpace {
    /// Allows `quota` bytes of files in `storage`.
    pub fn new(storage: impl TempStorage + 'static, quota: u64) -> Self {
        TempSpace { storage: Arc::new(storage), share: Share::new(quota) }
    }

    /// Returns a handle whose files count against a role and a database.
    pub(crate) fn of(&self, role: u32, database: u32) -> Self {
        TempSpace { storage: self.storage.clone(), share: self.share.of(role, database) }
    }

    /// Returns the share that its files count against.
    pub fn share(&self) -> &Share {
        &self.share
    }

    /// Returns a space that keeps its files in memory.
    pub fn in_memory() -> Self {
        TempSpace::new(InMemory, IN_MEMORY_QUOTA)
    }

    /// Returns the quota in bytes.
    pub fn quota(&self) -> u64 {
        self.share.capacity()
    }

    /// Changes the quota. Existing files are kept.
    pub fn set_quota(&self, bytes: u64) {
        self.share.set_capacity(bytes);
    }

    /// Returns the size of all files that exist.
    pub fn used(&self) -> u64 {
        self.share.used()
    }

    /// Creates an empty file.
    pub fn create(&self) -> SqlResult<TempFile> {
        let raw = self.storage.create().map_err(|error| failed("create", &error))?;
        Ok(TempFile { raw, held: self.share.holding() })
    }
}

/// A temporary file. Dropping it deletes the file and returns its bytes to the quota.
pub struct TempFile {
    raw: Box<dyn RawFile>,
    /// The file's length.
    held: Holding,
}

impl TempFile {
    /// Appends bytes and returns their offset. The file is unusable after an error.
    pub fn append(&mut self, bytes: &[u8]) -> SqlResult<u64> {
        let offset = self.held.amount();
        self.held.set(offset + bytes.len() as u64).map_err(|refusal| match refusal {
            Refusal::Limited(tenant, limit) => Limit::TempStorage.reached(tenant, limit),
            Refusal::Full => {
                let quota = self.held.share().capacity();
                let text = format!("temporary files exceed this node's quota of {quota} bytes");
                SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, text)
                    .hint("Run fewer large statements at a time, or raise --sql-temp-storage.")
            }
        })?;
        self.raw.append(bytes).map_err(|error| failed("write", &error))?;
        Ok(offset)
    }

    /// Reads `len` bytes at `offset`.
    pub fn read(&self, offset: u64, len: usize) -> SqlResult<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.raw.read_at(offset, &mut bytes).map_err(|error| failed("read", &error))?;
        Ok(bytes)
    }
}

fn failed(action: &str, error: &io::Error) -> SqlError {
    let state = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => SqlState::DISK_FULL,
        _ => SqlState::IO_ERROR,
    };
    SqlError::new(state, format!("could not {action} temporary file: {error}"))
}
