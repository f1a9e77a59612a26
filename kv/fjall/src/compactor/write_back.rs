//! Syncs table files in small steps while flushes and compactions write them.
//!
//! lsm-tree syncs a table once, at its end. The Raft log's syncs would wait behind all of that data, for
//! about 100 ms for each 64 MB on an ordinary disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use fjall::{AbstractTree, Keyspace};

/// A file is synced once it has grown by this much.
const STEP_BYTES: u64 = 2 << 20;

/// The table files that the tree does not have yet.
pub(super) struct WriteBack {
    /// The first table that has not been seen.
    next: u64,
    /// The synced length of each file, by its table.
    synced: BTreeMap<u64, u64>,
}

impl WriteBack {
    pub(super) fn new(space: &Keyspace) -> Self {
        WriteBack { next: space.tree.next_table_id(), synced: BTreeMap::new() }
    }

    /// Syncs the files that have grown by a step, and returns their number.
    pub(super) fn step(&mut self, space: &Keyspace) -> io::Result<usize> {
        let next = space.tree.next_table_id();
        self.synced.extend((std::mem::replace(&mut self.next, next)..next).map(|id| (id, 0)));
        if self.synced.is_empty() {
            return Ok(0);
        }
        for table in space.tree.current_version().iter_tables() {
            self.synced.remove(&table.id());
        }
        let mut count = 0;
        for (id, mut synced) in std::mem::take(&mut self.synced) {
            let path = space.path().join("tables").join(id.to_string());
            // Its writer has removed it, or will sync it in any case.
            let Ok(file) = File::options().write(true).open(path) else { continue };
            let length = file.metadata()?.len();
            if length >= synced + STEP_BYTES {
                file.sync_data()?;
                (synced, count) = (length, count + 1);
            }
            self.synced.insert(id, synced);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use fjall::Database;

    use super::*;

    #[test]
    fn a_table_is_synced_as_it_grows_and_forgotten_once_the_tree_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let db = Database::builder(dir.path()).open().unwrap();
        let space = db.keyspace("test", Default::default).unwrap();
        let mut write_back = WriteBack::new(&space);
        let mut tables = space.tree.ingestion().unwrap();
        let hashes = (0..STEP_BYTES / 4).map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()));
        let noise: Vec<u8> = hashes.flat_map(u64::to_le_bytes).collect();
        for key in ["a", "b"] {
            assert_eq!(write_back.step(&space).unwrap(), 0);
            tables.write(key, &noise[..]).unwrap();
            // The next key completes the block.
            tables.write(format!("{key}z").as_str(), "").unwrap();
            assert_eq!(write_back.step(&space).unwrap(), 1);
        }
        tables.finish().unwrap();
        assert_eq!((write_back.step(&space).unwrap(), write_back.synced.len()), (0, 0));
    }
}
