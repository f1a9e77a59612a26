//! Verifies fjall's lists of tables, and adjusts its stored options, before it opens them.
//!
//! Each keyspace has a file `current` with the number (8 bytes, little endian) and the XXH3-128 (16)
//! of its manifest, and a zero. lsm-tree 3.1.10 ignores that checksum, although the manifest decides
//! which tables exist and which of two versions is the newer.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Buf;
use kv::engine::EngineError;
use kv::pinned::shown;
use lsm_tree::{AbstractTree, Config, Guard, SeqNo, SequenceNumberCounter};
use xxhash_rust::xxh3::xxh3_128;

/// Level 0 tables and table size of a strategy that never merges, for fjall's worker.
pub(crate) const IDLE: (u8, u64) = (u8::MAX, 1 << 50);
const CURRENT: &str = "current";
/// The keyspace in which fjall stores the options of the others.
pub(crate) const OPTIONS_KEYSPACE: &str = "keyspaces/0";

/// The directories of the store's keyspaces. One without a manifest was never completed.
pub(crate) fn keyspaces(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir.join("keyspaces")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    found.retain(|keyspace| keyspace.join(CURRENT).exists());
    Ok(found)
}

/// Fails unless every manifest matches its checksum.
pub(crate) fn verify(dir: &Path) -> Result<(), EngineError> {
    for keyspace in keyspaces(dir)? {
        let current = fs::read(keyspace.join(CURRENT))?;
        let mut rest = &current[..];
        let (number, checksum) = (rest.try_get_u64_le(), rest.try_get_u128_le());
        let is_intact = match (number, checksum, rest) {
            (Ok(number), Ok(checksum), [0]) => {
                match fs::read(keyspace.join(format!("v{number}"))) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                    manifest => xxh3_128(&manifest?) == checksum,
                }
            }
            _ => false,
        };
        if !is_intact {
            let what = format!("the manifest in {} fails its checksum", shown(&keyspace));
            return Err(EngineError::Corrupt(what));
        }
    }
    Ok(())
}

/// Gives fjall's worker the strategy that never merges, in a store that was created with another.
/// fjall has no call that changes a stored option. Earlier releases compact on their own threads
/// too, so they work with either.
pub(crate) fn make_worker_idle(dir: &Path) -> Result<(), fjall::Error> {
    let path = dir.join(OPTIONS_KEYSPACE);
    if !path.join(CURRENT).exists() {
        return Ok(());
    }
    let sequence = SequenceNumberCounter::default();
    let tree = Config::new(path, sequence.clone(), SequenceNumberCounter::default()).open()?;
    sequence.set(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    let options: [(&[u8], &[u8]); 2] =
        [(b"leveled_l0_threshold", &[IDLE.0]), (b"leveled_target_size", &IDLE.1.to_le_bytes())];
    for entry in tree.prefix(b"c", SeqNo::MAX, None).collect::<Vec<_>>() {
        let (key, stored) = entry.into_inner()?;
        let differs = |(name, value): &&(&[u8], &[u8])| key.ends_with(name) && *stored != **value;
        if let Some((_, value)) = options.iter().find(differs) {
            tree.insert(key.clone(), *value, sequence.next());
        }
    }
    Ok(tree.flush_active_memtable(0)?)
}
