//! [`Engine::check_file`] for fjall. File 0 stands for the journals and manifests, and the others
//! are the tables.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::ops::{ControlFlow, Range};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use fjall::{AbstractTree, PersistMode};
use kv::engine::{Engine, EngineError, FileCheck, FileChoice, RecordLoss};
use kv::keys::Space;
use kv::pinned::shown;
use lsm_tree::table::BlockOffset;
use lsm_tree::{Table, TableId};
use xxhash_rust::xxh3::Xxh3Default;

use super::FjallEngine;
use crate::table::{Repair, is_tail, read_from, tail_start};
use crate::{manifest, repair};

const FLUSH_POLL: Duration = Duration::from_millis(5);
/// Far fewer keys than one block of a filter covers.
const KEYS_PER_PROBE: usize = 64;

/// The state of repairs.
#[derive(Default)]
pub(super) struct Repairs {
    /// Held while a file is repaired.
    turn: Mutex<()>,
    /// The tail of each table, about 2 KiB that nothing else could reconstruct.
    tails: Mutex<BTreeMap<TableId, Bytes>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}

/// Returns a table's size, and whether it is exactly as fjall wrote it.
fn verify(table: &Table) -> io::Result<(u64, bool)> {
    let mut file = File::open(&*table.path)?;
    let mut hasher = Xxh3Default::new();
    let mut buffer = vec![0; 256 << 10];
    let mut size = 0;
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((size, hasher.digest128() == table.checksum().into_u128())),
            read => {
                hasher.update(&buffer[..read]);
                size += read as u64;
            }
        }
    }
}

impl FjallEngine {
    pub(super) fn check(
        &self,
        choice: FileChoice,
        record: &mut RecordLoss<'_>,
    ) -> Result<Option<FileCheck>, EngineError> {
        self.remember_tails()?;
        let table = match choice {
            FileChoice::Suspect => self.suspects.take(),
            FileChoice::Below(0) => None,
            FileChoice::Below(number) => {
                let version = self.space.tree.current_version();
                let below = version.iter_tables().filter(|table| table.id() + 1 < number);
                match below.max_by_key(|table| table.id()) {
                    Some(table) => Some(table.clone()),
                    None => return self.check_structures().map(Some),
                }
            }
        };
        table.map(|table| self.check_table(&table, record)).transpose()
    }

    /// Corrects the blocks of the store's and the ranges' own records, as far as that loses
    /// nothing. They are read before a store exists that could record a loss.
    pub(super) fn correct_metadata(&self) -> Result<(), EngineError> {
        let metadata = Bytes::from_static(&[Space::Store as u8])
            ..Bytes::from_static(&[Space::RangeLocal as u8]);
        // Only a point read uses the filters. One of an absent key asks every table.
        let view = self.snapshot();
        let mut seen = 0_usize;
        let mut probes = vec![vec![Space::Store as u8, b'~', b'?']];
        let visited = view.visit(metadata, false, &mut |key: &[u8], _: &[u8]| {
            probes.extend(seen.is_multiple_of(KEYS_PER_PROBE).then(|| key.to_vec()));
            seen += 1;
            Ok(ControlFlow::Continue(()))
        });
        match visited.and_then(|()| probes.iter().try_for_each(|key| view.get(key).map(drop))) {
            Err(EngineError::Unreadable(_)) => {}
            result => return result,
        }
        let mut refuse = |_: &[Range<Bytes>]| Err(EngineError::Unreadable(String::new()));
        loop {
            match self.check(FileChoice::Suspect, &mut refuse) {
                Ok(Some(FileCheck { damage: Some(what), .. })) => {
                    tracing::warn!(what, "found damage in the store");
                }
                Ok(Some(_)) | Err(EngineError::Unreadable(_)) => {}
                result => return result.map(drop),
            }
        }
    }

    fn remember_tails(&self) -> io::Result<()> {
        let version = self.space.tree.current_version();
        let mut tails = lock(&self.repairs.tails);
        let mut current = BTreeMap::new();
        for table in version.iter_tables() {
            let tail = match tails.remove(&table.id()) {
                Some(tail) => Some(tail),
                None => Some(read_from(&table.path, tail_start(table))?.into())
                    .filter(|tail: &Bytes| is_tail(table, tail)),
            };
            current.extend(tail.map(|tail| (table.id(), tail)));
        }
        *tails = current;
        Ok(())
    }

    fn check_table(
        &self,
        table: &Table,
        record: &mut RecordLoss<'_>,
    ) -> Result<FileCheck, EngineError> {
        let (bytes, is_unchanged) = verify(table)?;
        let mut check = FileCheck { number: table.id() + 1, bytes, ..FileCheck::default() };
        if is_unchanged {
            return Ok(check);
        }
        // The file may only have been repaired before. The checksums of its blocks decide.
        let _turn = lock(&self.repairs.turn);
        let tail = lock(&self.repairs.tails).get(&table.id()).cloned();
        let repair = Repair::of(table, tail.as_deref())?;
        let corrected = repair.corrected.len();
        let discarded = repair.discarded.len();
        if corrected > 0 {
            repair.write(&table.path, repair.corrected.iter())?;
        }
        if discarded > 0 {
            self.discard(table, &repair, record)?;
        }
        if corrected + discarded > 0 || repair.is_unrepaired {
            let file = shown(&table.path);
            let what = format!("{file}: {corrected} blocks corrected, {discarded} discarded");
            check.damage = Some(what);
            check.is_unrepaired = repair.is_unrepaired;
            self.suspects.repaired();
        }
        Ok(check)
    }

    /// Records the lost spans, and then writes the placeholders (KV-ENGINE-4).
    fn discard(
        &self,
        table: &Table,
        repair: &Repair,
        record: &mut RecordLoss<'_>,
    ) -> Result<(), EngineError> {
        let spans: Vec<_> = repair.discarded.iter().map(|(_, keys)| keys.clone()).collect();
        self.apply(record(&spans)?)?;
        // Not the journal: damage to its end would look like a torn tail, and drop the record.
        self.flush()?;
        repair.write(&table.path, repair.discarded.iter().map(|(at, _)| at))?;
        // A cached copy of the old block would hide keys from the deletion of its span, and they
        // would reappear after its eviction.
        let id = (self.space.tree.id(), table.id()).into();
        for (at, _) in &repair.discarded {
            if let Some(block) = repair.block(at.clone(), table.metadata.data_block_compression) {
                table.cache.insert_block(id, BlockOffset(at.start as u64), block);
            }
        }
        // Likewise for the other caches. Skipping a batch number empties the span cache.
        let _applying = self.applying();
        let batches = self.present().batches + 1;
        self.rows.invalidate_all(batches);
        self.publish(batches);
        Ok(())
    }

    /// Writes all applied batches to a table, which also replaces the manifest.
    fn flush(&self) -> Result<(), EngineError> {
        let last = self.commit_empty(&mut self.applying())?;
        self.space.rotate_memtable().map_err(|error| self.explain(error))?;
        while self.space.tree.get_highest_persisted_seqno() < last {
            // Fails if the flush has.
            self.db.persist(PersistMode::Buffer).map_err(|error| self.explain(error))?;
            std::thread::sleep(FLUSH_POLL);
        }
        Ok(())
    }

    fn verify_structures(&self) -> Result<(), EngineError> {
        {
            // Keeps flushes and compactions from replacing the manifest.
            let _versions = self.space.tree.get_version_history_lock();
            manifest::verify(&self.path)?;
        }
        let written = self.applying().sequence;
        self.db.persist(PersistMode::Buffer).map_err(|error| self.explain(error))?;
        repair::verify(&self.path, written)
    }

    /// Verifies the files that only a restart reads. Their contents are in memory, so it suffices
    /// to make fjall replace them.
    fn check_structures(&self) -> Result<FileCheck, EngineError> {
        let _turn = lock(&self.repairs.turn);
        let restored = self.fixed_files.repair()?;
        // A journal's first batch looks damaged while it is half written, so look twice.
        let what = match self.verify_structures().or_else(|_| self.verify_structures()) {
            Err(EngineError::Corrupt(what)) => what,
            result => {
                return result.map(|()| FileCheck { damage: restored, ..FileCheck::default() });
            }
        };
        self.flush()?;
        if self.verify_structures().is_err() {
            self.fill_journal(0)?;
            // One flush seals the journal, and fjall deletes it at the next.
            self.flush()?;
            self.flush()?;
        }
        let is_unrepaired = self.verify_structures().is_err();
        Ok(FileCheck { damage: Some(what), is_unrepaired, ..FileCheck::default() })
    }
}
