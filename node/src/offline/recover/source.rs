//! Opens working copies of the surviving stores.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv::clock::Timestamp;
use kv::log::raft_engine::{RaftEngineLog, missing_files};
use kv::log::{LogError, RaftLog};
use kv::range::bootstrap::StoreIdent;
use kv::store::salvage::Survivor;
use kv::version::ClusterVersion;

use super::{RecoverOptions, Result, engine, refuse, within};
use crate::offline::staging::{IDENTITY_FILE, Staging, copy_tree, find_stores, lock_store};
use crate::pki::CertsDir;
use crate::real::os_rng;
use crate::rpc::Address;
use crate::setup::{SetupError, StoreFile, StoreSecrets, StoreState};

/// The original of a survivor.
pub(super) struct SourceDirectory {
    pub(super) path: PathBuf,
    pub(super) address: Address,
    pub(super) is_secure: bool,
    /// The damage that opening it has overcome.
    pub(super) findings: Vec<String>,
    _lock: File,
}

/// The contents of a store's identity file.
struct Identity {
    ident: StoreIdent,
    address: Address,
    is_secure: bool,
}

impl Identity {
    /// Returns `None` if the file is damaged or names no cluster. A start replaces a missing file
    /// with one of the latter kind.
    fn read(store: &Path, copy: &Path) -> Result<Option<Identity>> {
        match copy_tree(&store.join(IDENTITY_FILE), &copy.join(IDENTITY_FILE)) {
            Err(why) if is_lost(&why) => return Ok(None),
            copied => copied?,
        }
        let file = match StoreFile::open(copy, &*os_rng()?) {
            Err(SetupError::Damaged(_)) => return Ok(None),
            file => file?,
        };
        let (StoreState::Member(node, known) | StoreState::Founded(node, known)) = file.state()
        else {
            return Ok(None);
        };
        Ok(known.get(*node).map(|member| Identity {
            ident: StoreIdent::first(known.cluster_id, *node).at_version(known.version),
            address: member.advertised,
            is_secure: file.is_secure(),
        }))
    }
}

fn is_lost(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || engine::is_unreadable(error)
}

/// One or more different stores of one cluster. Both lists have the same order.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) survivors: Vec<Survivor>,
    pub(super) directories: Vec<SourceDirectory>,
}

pub(super) fn find_all(given: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for path in given {
        paths.extend(find_stores(path).map_err(within(path))?);
    }
    if paths.is_empty() { refuse("no store was given") } else { Ok(paths) }
}

impl Sources {
    pub(super) fn open(
        paths: &[PathBuf],
        staging: &Staging,
        options: &RecoverOptions,
    ) -> Result<Sources> {
        // Refuse a running node before spending time on copies.
        let locks = paths.iter().map(|path| lock_store(path).map_err(within(path)));
        let locks = locks.collect::<Result<Vec<File>>>()?;
        let mut sources = Sources::default();
        for (index, (path, lock)) in paths.iter().zip(locks).enumerate() {
            let copy = staging.scratch(&format!("old{index}"));
            sources.add(path, &copy, lock, options).map_err(within(path))?;
        }
        Ok(sources)
    }

    fn add(
        &mut self,
        path: &Path,
        copy: &Path,
        lock: File,
        options: &RecoverOptions,
    ) -> Result<()> {
        fs::create_dir(copy)?;
        let identity = Identity::read(path, copy)?;
        let log = match copy_tree(&path.join("log"), &copy.join("log")) {
            Ok(()) => RaftEngineLog::open(copy.join("log")),
            Err(why) if is_lost(&why) => Err(LogError::Io(why.to_string())),
            Err(error) => return Err(error.into()),
        };
        let log = log.map(|log| Arc::new(log) as Arc<dyn RaftLog>);
        let ident = identity.as_ref().map(|identity| identity.ident.clone());
        let (survivor, finding) = engine::open(&path.join("data"), copy, (log, ident), options)?;
        let mut findings = Vec::from_iter(finding);
        findings.extend(missing_files(&path.join("log")));
        let (address, is_secure) = match identity {
            Some(identity) => (identity.address, identity.is_secure),
            None => {
                // Every secure store has this directory, even with a separate `--certs-dir`.
                let is_secure = StoreSecrets::of(path).directory().0.exists();
                let mode = if is_secure { "secure" } else { "insecure" };
                findings.push(format!("{IDENTITY_FILE} is lost, so it is taken to be {mode}"));
                (Address::Ip((Ipv4Addr::LOCALHOST, 1).into()), is_secure)
            }
        };
        for (other, directory) in self.survivors.iter().zip(&self.directories) {
            let other_path = directory.path.display();
            if other.ident.cluster_id != survivor.ident.cluster_id {
                return refuse(format!("this store and {other_path} belong to different clusters"));
            }
            if other.node() == survivor.node() {
                return refuse(format!("{other_path} is also a store of {}", other.node()));
            }
        }
        self.survivors.push(survivor);
        self.directories.push(SourceDirectory {
            path: path.to_owned(),
            address,
            is_secure,
            findings,
            _lock: lock,
        });
        Ok(())
    }

    /// The newest cluster version whose formats the data may use.
    pub(super) fn version(&self) -> ClusterVersion {
        let versions = self.survivors.iter().map(|store| store.ident.newest_version());
        versions.max().unwrap_or(ClusterVersion::BASE)
    }

    pub(super) fn clock_bound(&self) -> Timestamp {
        self.survivors.iter().map(|store| store.clock_bound).max().unwrap_or_default()
    }

    /// Copies the certificates of the first store that has a key, so that clients keep theirs.
    pub(super) fn copy_certificates(&self, store: &Path) -> io::Result<()> {
        let certs = |store: &Path| StoreSecrets::of(store).directory().clone();
        let has_key =
            |dir: &CertsDir| [CertsDir::CA, CertsDir::NODE].iter().any(|of| dir.key(of).exists());
        let mut all = self.directories.iter().map(|source| certs(&source.path));
        let Some(CertsDir(from)) = all.find(has_key) else { return Ok(()) };
        let CertsDir(to) = certs(store);
        DirBuilder::new().mode(0o700).create(&to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            if entry.path().is_file() {
                fs::copy(entry.path(), to.join(entry.file_name()))?;
            }
        }
        Ok(())
    }
}
