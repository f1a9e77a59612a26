//! The store's identity file: `version (1) | CRC-32 of the rest (4) | StoreRecord`.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kv::env::Rng;
use kv::ids::NodeId;
use kv::pinned::PinnedPath;
use prost::Message;

use super::proto::StoreRecord;
use super::{Membership, SetupError};
use crate::real::binary::Binary;
use crate::real::store_lock::StoreLock;

const NAME: &str = "meridian.store";
const VERSION: u8 = 1;
/// Marks a secure store. The layout is the same, but a release without TLS refuses to open it.
const SECURE_VERSION: u8 = 2;
/// The mode of a store's directory. It holds rows, password verifiers and keys.
const PRIVATE: u32 = 0o700;

/// A store's bootstrap state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreState {
    /// It waits for its cluster to be created.
    Waiting,
    /// It belongs to a cluster; its initial state may not be written yet.
    Member(NodeId, Membership),
    /// Its initial state was written.
    Founded(NodeId, Membership),
}

/// The identity file and its decoded contents.
#[derive(Debug)]
pub struct StoreFile {
    directory: PinnedPath,
    store_id: u64,
    state: StoreState,
    is_secure: bool,
}

impl StoreFile {
    /// Opens the store's `meridian.store` file. Creates it and its directory if necessary.
    pub fn open(directory: &Path, rng: &dyn Rng) -> Result<StoreFile, SetupError> {
        create_durably(directory).map_err(|error| failed("create", directory, &error))?;
        StoreFile::read(directory.to_owned().into(), rng)
    }

    /// Like [`StoreFile::open`], for a node that is about to run on the store.
    pub(crate) fn lock(
        directory: &Path,
        rng: &dyn Rng,
    ) -> Result<(StoreFile, StoreLock), SetupError> {
        create_durably(directory).map_err(|error| failed("create", directory, &error))?;
        let lock =
            StoreLock::acquire(directory).map_err(|error| failed("lock", directory, &error))?;
        let lock = lock.ok_or_else(|| SetupError::InUse(directory.to_owned()))?;
        Ok((StoreFile::read(lock.store().clone(), rng)?, lock))
    }

    fn read(directory: PinnedPath, rng: &dyn Rng) -> Result<StoreFile, SetupError> {
        warn_if_shared(&directory);
        let bytes = match fs::read(directory.join(NAME)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let store_id = rng.next_u64().max(1);
                let mut file =
                    StoreFile { directory, store_id, state: StoreState::Waiting, is_secure: false };
                file.write(StoreState::Waiting)?;
                return Ok(file);
            }
            Err(error) => {
                let message = format!("cannot read {}: {error}", directory.join(NAME).display());
                return Err(io::Error::new(error.kind(), message).into());
            }
        };
        let (store_id, state) = decode(&bytes).map_err(|why| {
            SetupError::Damaged(format!("{}: {why}", directory.join(NAME).display()))
        })?;
        // Refuse an old binary before it opens the engine, whose recovery rewrites files.
        if let StoreState::Member(_, known) | StoreState::Founded(_, known) = &state {
            Binary::current().supported.check_not_newer(known.version)?;
        }
        let is_secure = bytes.first() == Some(&SECURE_VERSION);
        Ok(StoreFile { directory, store_id, state, is_secure })
    }

    /// Returns the random ID assigned at store creation.
    pub fn store_id(&self) -> u64 {
        self.store_id
    }

    /// Returns the recorded state.
    pub fn state(&self) -> &StoreState {
        &self.state
    }

    /// Whether the store must not run without TLS.
    pub fn is_secure(&self) -> bool {
        self.is_secure
    }

    /// Marks the store as secure, permanently. A waiting store records this only when it joins.
    pub fn set_secure(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.is_secure, true) || self.state == StoreState::Waiting {
            return Ok(());
        }
        self.write(self.state.clone())
    }

    /// Records that the store has joined a cluster.
    pub fn join(&mut self, node_id: NodeId, membership: Membership) -> io::Result<()> {
        self.write(StoreState::Member(node_id, membership))
    }

    /// Persists an updated membership, if the store is bootstrapped.
    pub fn remember(&mut self, membership: Membership) -> io::Result<()> {
        match &self.state {
            StoreState::Founded(_, known) if *known == membership => Ok(()),
            StoreState::Founded(node_id, _) => {
                self.write(StoreState::Founded(*node_id, membership))
            }
            StoreState::Waiting | StoreState::Member(..) => Ok(()),
        }
    }

    /// Records that the initial state is durable.
    pub fn founded(&mut self) -> io::Result<()> {
        match self.state.clone() {
            StoreState::Member(node_id, membership) => {
                self.write(StoreState::Founded(node_id, membership))
            }
            StoreState::Waiting | StoreState::Founded(..) => Ok(()),
        }
    }

    /// Writes the file again if it is damaged. Returns the damage, and whether that succeeded.
    pub(crate) fn repair(&mut self) -> Option<(String, bool)> {
        let bytes = fs::read(self.directory.join(NAME)).map_err(|error| error.to_string());
        let why = bytes.and_then(|bytes| decode(&bytes)).err()?;
        let written = self.write(self.state.clone());
        let outcome = written.as_ref().map_or_else(ToString::to_string, |()| "rewritten".into());
        Some((format!("{NAME}: {why}; {outcome}"), written.is_ok()))
    }

    /// Replaces the file, durably.
    fn write(&mut self, state: StoreState) -> io::Result<()> {
        self.replace(state).map_err(|error| failed("write to", self.directory.name(), &error))
    }

    fn replace(&mut self, state: StoreState) -> io::Result<()> {
        let path = self.directory.join(NAME);
        let new = self.directory.join("meridian.store.new");
        // Another user's process may have left this file behind.
        let _ = fs::remove_file(&new);
        let mut file = File::create(&new)?;
        let version = if self.is_secure { SECURE_VERSION } else { VERSION };
        file.write_all(&encode(version, self.store_id, &state))?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        File::open(&self.directory)?.sync_all()?;
        self.state = state;
        Ok(())
    }
}

fn failed(action: &str, directory: &Path, error: &io::Error) -> io::Error {
    let message = format!("cannot {action} the store directory {}: {error}", directory.display());
    io::Error::new(error.kind(), message)
}

fn warn_if_shared(directory: &PinnedPath) {
    let mode = directory.metadata().map_or(PRIVATE, |found| found.mode() & 0o777);
    if mode & !PRIVATE != 0 {
        let path = directory.display();
        tracing::warn!(
            "other users of this machine can access the store (mode {mode:04o}): run chmod 700 {path}"
        );
    }
}

/// Creates a directory and its ancestors, and returns the directories that it synced. A new
/// entry survives a power loss only if its parent is synced.
pub(super) fn create_durably(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if directory.join(NAME).exists() {
        return Ok(Vec::new());
    }
    DirBuilder::new().recursive(true).mode(PRIVATE).create(directory)?;
    // A directory with other contents may have other users, and a mount point another owner. Both
    // keep their mode and get a warning.
    let is_foreign = |entry: io::Result<fs::DirEntry>| {
        !entry.is_ok_and(|entry| entry.file_name() == "lost+found")
    };
    if !fs::read_dir(directory)?.any(is_foreign) {
        let _ = fs::set_permissions(directory, Permissions::from_mode(PRIVATE));
    }
    // The operator, or an interrupted start, may have just created any of the ancestors.
    let directory = directory.canonicalize()?;
    let device = directory.metadata()?.dev();
    let mut synced = Vec::new();
    for parent in directory.ancestors().skip(1) {
        let file = match File::open(parent) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
            file => file?,
        };
        if file.metadata()?.dev() != device {
            break;
        }
        file.sync_all()?;
        synced.push(parent.to_owned());
    }
    Ok(synced)
}

fn encode(version: u8, store_id: u64, state: &StoreState) -> Vec<u8> {
    let (member, founded) = match state {
        StoreState::Waiting => (None, false),
        StoreState::Member(node_id, membership) => (Some((node_id, membership)), false),
        StoreState::Founded(node_id, membership) => (Some((node_id, membership)), true),
    };
    let record = StoreRecord {
        store_id,
        membership: member.map(|(_, membership)| membership.to_proto()),
        node_id: member.map_or(0, |(node_id, _)| node_id.0),
        founded,
    };
    let body = record.encode_to_vec();
    let mut bytes = vec![version];
    bytes.extend(checksum(version, &body));
    bytes.extend(body);
    bytes
}

/// A secure store's checksum also covers the version, so that damage cannot make it insecure.
fn checksum(version: u8, body: &[u8]) -> [u8; 4] {
    let prefix: &[u8] = if version == SECURE_VERSION { &[SECURE_VERSION] } else { &[] };
    crc32fast::hash(&[prefix, body].concat()).to_be_bytes()
}

fn decode(bytes: &[u8]) -> Result<(u64, StoreState), String> {
    match bytes.first() {
        Some(&(VERSION | SECURE_VERSION)) => {}
        Some(other) => {
            return Err(format!(
                "version {other} is not known, only {VERSION} and {SECURE_VERSION}"
            ));
        }
        None => return Err("the file is empty".to_owned()),
    }
    let (Some(sum), Some(body)) = (bytes.get(1..5), bytes.get(5..)) else {
        return Err("the file is too short".to_owned());
    };
    if checksum(bytes[0], body) != sum {
        return Err("wrong checksum".to_owned());
    }
    let record = StoreRecord::decode(body).map_err(|error| error.to_string())?;
    let Some(membership) = record.membership else {
        return Ok((record.store_id, StoreState::Waiting));
    };
    let membership =
        Membership::from_proto(membership).ok_or_else(|| "invalid membership".to_owned())?;
    let node_id = NodeId(record.node_id);
    if membership.get(node_id).is_none() {
        return Err(format!("{node_id} is not a member"));
    }
    let state = if record.founded { StoreState::Founded } else { StoreState::Member };
    Ok((record.store_id, state(node_id, membership)))
}
