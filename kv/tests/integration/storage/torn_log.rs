//! A power loss in the middle of raft-engine's log, page by page, and its other hazards.

#![allow(clippy::disallowed_methods, reason = "the crash images are made by hand")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use kv::env::Rng;
use kv::ids::RangeId;
use kv::log::raft_engine::{RaftEngineLog, RaftEngineOptions};
use kv::log::{GroupWrite, LogBatch, LogError, RaftLog};
use kv_sim::rng::Seeded;
use raft::eraftpb::{Entry, HardState};

use crate::common::now;

const PAGE: usize = 4096;

fn entry(index: u64, data: Vec<u8>) -> Entry {
    Entry { index, term: 6, data: data.into(), ..Entry::default() }
}

fn noise(rng: &Seeded, len: usize) -> Vec<u8> {
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

fn append(log: &dyn RaftLog, range: u64, entries: Vec<Entry>, sync: bool) {
    let write = GroupWrite { entries, ..GroupWrite::default() };
    now(log.write(LogBatch { groups: vec![(RangeId(range), write)] }, sync)).unwrap();
}

fn newest(dir: &Path) -> PathBuf {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "raftlog"));
    files.sort();
    files.pop().unwrap()
}

fn data_end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|&byte| byte != 0).unwrap() + 1
}

#[test]
fn any_lost_page_leaves_a_prefix_of_batches() {
    let rng = Seeded::new(1);
    let live = tempfile::tempdir().unwrap();
    let log = RaftEngineLog::open(live.path()).unwrap();
    append(&log, 1, (11..=30).map(|index| entry(index, noise(&rng, 100))).collect(), true);
    let synced_end = data_end(&fs::read(newest(live.path())).unwrap());
    let synced = fs::read(live.path().join("SYNCED")).unwrap();
    let mut next = 31;
    let mut ends = vec![30];
    for size in [100, 7000, 20_000, 10, 9000, 30_000, 50] {
        append(
            &log,
            1,
            vec![entry(next, noise(&rng, size)), entry(next + 1, noise(&rng, size / 2))],
            false,
        );
        next += 2;
        ends.push(next - 1);
    }
    let image = fs::read(newest(live.path())).unwrap();
    let unsynced = data_end(&image) - synced_end;
    let mut seen = vec![0; ends.len()];
    for case in 0..60 {
        let at = synced_end + rng.index(unsynced);
        let mut torn = image.clone();
        match case % 3 {
            0 => torn.truncate(at),
            1 => torn[at..].fill(0),
            _ => {
                let end = (at + 1).next_multiple_of(PAGE).min(torn.len());
                torn[at..end].fill(0);
            }
        }
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(newest(live.path()).file_name().unwrap()), torn).unwrap();
        // A power loss may also tear the record of the synced position.
        let kept = if case % 4 == 0 { rng.index(synced.len()) } else { synced.len() };
        fs::write(dir.path().join("SYNCED"), &synced[..kept]).unwrap();
        for round in 0..2 {
            let log = RaftEngineLog::open(dir.path()).unwrap();
            let last = log.state(RangeId(1)).unwrap().unwrap().last_index - round;
            let whole = ends.iter().position(|end| *end == last);
            let entries = log.entries(RangeId(1), 11, last + 1, u64::MAX).unwrap();
            assert_eq!(
                entries.len() as u64,
                last - 10,
                "case {case}: every entry that is there is readable"
            );
            // Writes after the truncation must survive reopening.
            append(&log, 1, vec![entry(last + round + 1, noise(&rng, 300))], true);
            if round == 0 {
                seen[whole.expect("a prefix of batches")] += 1;
            }
        }
    }
    assert!(seen.iter().filter(|count| **count > 0).count() >= 4, "{seen:?}");
}

#[test]
fn two_logs_read_on_one_thread_keep_their_own_entries() {
    // Use identical file positions, which are the only key of raft-engine's block cache.
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let logs: Vec<_> = dirs.iter().map(|dir| RaftEngineLog::open(dir.path()).unwrap()).collect();
    for index in 11..30 {
        for (n, log) in logs.iter().enumerate() {
            append(log, 1, vec![entry(index, vec![n as u8; 100])], false);
        }
    }
    for index in 11..30 {
        for (n, log) in logs.iter().enumerate() {
            let found = log.entries(RangeId(1), index, index + 1, u64::MAX).unwrap();
            assert_eq!(found, [entry(index, vec![n as u8; 100])]);
        }
    }
}

#[test]
fn small_files_are_purged_and_nothing_is_lost() {
    let options = RaftEngineOptions { file_bytes: 64 << 10, purge_above_bytes: 256 << 10 };
    let dir = tempfile::tempdir().unwrap();
    let rng = Seeded::new(5);
    let mut log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    // The last group is never truncated, so that its entries have to be rewritten.
    append(&log, 9, (11..=60).map(|index| entry(index, vec![9; 200])).collect(), false);
    let mut last = [10; 3];
    for round in 0..1500 {
        let mut groups = Vec::new();
        for (n, last) in last.iter_mut().enumerate() {
            let mut write = GroupWrite::default();
            if rng.below(50) == 0 {
                *last = if rng.below(2) == 0 {
                    *last + 20
                } else {
                    *last - rng.below(3).min(*last - 11)
                };
                write.reset = Some((*last, 6));
            }
            write.entries = (*last + 1..*last + 4).map(|i| entry(i, vec![n as u8; 700])).collect();
            *last += 3;
            write.durable_applied = Some(*last);
            write.truncate_to = (rng.below(5) == 0).then_some(*last - 1);
            groups.push((RangeId(n as u64 + 1), write));
        }
        now(log.write(LogBatch { groups }, false)).unwrap();
        log.purge().unwrap();
        if round % 250 == 249 {
            drop(log);
            log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
            for (n, last) in last.iter().enumerate() {
                let range = RangeId(n as u64 + 1);
                let state = log.state(range).unwrap().unwrap();
                assert_eq!(state.last_index, *last);
                let first = state.truncated.0 + 1;
                let found = log.entries(range, first, *last + 1, u64::MAX).unwrap();
                let expected: Vec<_> =
                    (first..=*last).map(|i| entry(i, vec![n as u8; 700])).collect();
                assert_eq!(found, expected);
            }
            let kept = log.entries(RangeId(9), 11, 61, u64::MAX).unwrap();
            assert_eq!(kept, (11..=60).map(|index| entry(index, vec![9; 200])).collect::<Vec<_>>());
            assert_eq!(log.groups(), [1, 2, 3, 9].map(RangeId));
        }
    }
    let bytes: u64 =
        fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes < 4 << 20, "9 MB were written, {bytes} bytes are left");
}

/// Three groups are written and truncated, until the files of before are purged.
fn churn(log: &RaftEngineLog, next: &mut u64) {
    churn_with(log, next, || log.purge().unwrap());
}

fn churn_with(log: &RaftEngineLog, next: &mut u64, after_write: impl Fn()) {
    for _ in 0..400 {
        let write = |n: u64| GroupWrite {
            entries: vec![entry(*next, vec![n as u8; 2_000])],
            durable_applied: Some(*next),
            truncate_to: Some(*next - 1),
            ..GroupWrite::default()
        };
        let groups = (1..4).map(|n| (RangeId(n), write(n))).collect();
        now(log.write(LogBatch { groups }, false)).unwrap();
        after_write();
        *next += 1;
    }
}

#[test]
fn old_files_do_not_resurrect_removed_entries() {
    let options = RaftEngineOptions { file_bytes: 64 << 10, purge_above_bytes: 256 << 10 };
    let dir = tempfile::tempdir().unwrap();
    let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    let (mut next, gone, replaced) = (11, RangeId(9), RangeId(10));
    for range in [gone, replaced] {
        let write = GroupWrite {
            entries: (11..=20).map(|index| entry(index, vec![9; 100])).collect(),
            hard_state: Some(HardState { term: 6, commit: 20, ..HardState::default() }),
            durable_applied: Some(20),
            truncate_to: Some(15),
            ..GroupWrite::default()
        };
        now(log.write(LogBatch { groups: vec![(range, write)] }, true)).unwrap();
    }
    churn(&log, &mut next);
    let removal = GroupWrite { remove: true, replica_floor: Some(4), ..GroupWrite::default() };
    let reset = GroupWrite { reset: Some((500, 6)), ..GroupWrite::default() };
    let groups = vec![(gone, removal), (replaced, reset)];
    now(log.write(LogBatch { groups }, true)).unwrap();
    let states = [gone, replaced].map(|range| log.state(range).unwrap().unwrap());
    for _ in 0..3 {
        churn(&log, &mut next);
    }
    drop(log);
    let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    assert_eq!([gone, replaced].map(|range| log.state(range).unwrap().unwrap()), states);
    append(&log, replaced.0, vec![entry(501, vec![1])], true);
    assert_eq!(log.entries(replaced, 501, 502, u64::MAX).unwrap(), [entry(501, vec![1])]);
    append(&log, gone.0, vec![entry(11, vec![1])], true);
}

#[test]
fn entries_are_read_while_old_files_are_purged() {
    let options = RaftEngineOptions { file_bytes: 64 << 10, purge_above_bytes: 256 << 10 };
    let dir = tempfile::tempdir().unwrap();
    let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    let cold: Vec<_> = (11..=40).map(|index| entry(index, vec![9; 500])).collect();
    append(&log, 9, cold.clone(), false);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let reader = threads.spawn(|| {
            let mut reads = 0;
            while !is_over.load(Ordering::Relaxed) {
                let first = 11 + reads % 10;
                let found = log.entries(RangeId(9), first, 41, u64::MAX).unwrap();
                assert_eq!(found, cold[first as usize - 11..]);
                reads += 1;
            }
        });
        let mut next = 11;
        for _ in 0..8 {
            // They lie in a new file again, to be moved once more.
            append(&log, 9, cold.clone(), false);
            churn(&log, &mut next);
        }
        is_over.store(true, Ordering::Relaxed);
        reader.join().unwrap();
    });
}

#[test]
fn writes_do_not_purge_and_continue_during_a_purge() {
    let options = RaftEngineOptions { file_bytes: 64 << 10, purge_above_bytes: 256 << 10 };
    let dir = tempfile::tempdir().unwrap();
    let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    let cold: Vec<_> = (11..=30).map(|index| entry(index, vec![9; 500])).collect();
    append(&log, 9, cold.clone(), false);
    let (first, mut next) = (newest(dir.path()), 11);
    churn_with(&log, &mut next, || ());
    assert!(first.exists(), "a write purged the log");
    std::thread::scope(|threads| {
        let (wake, woken) = std::sync::mpsc::channel();
        threads.spawn(|| woken.into_iter().for_each(|()| log.purge().unwrap()));
        churn_with(&log, &mut next, move || wake.send(()).unwrap());
    });
    drop(log);
    assert!(!first.exists());
    let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
    assert_eq!(log.entries(RangeId(9), 11, 31, u64::MAX).unwrap(), cold);
    let last = log.entries(RangeId(1), next - 1, next, u64::MAX).unwrap();
    assert_eq!(last, [entry(next - 1, vec![1; 2_000])]);
}

#[test]
fn the_purge_threshold_follows_the_size_of_the_disk() {
    let mib = |gib: u64| RaftEngineOptions::for_disk(gib << 30).purge_above_bytes >> 20;
    assert_eq!([1, 10, 64, 4_000].map(mib), [64, 160, 1_024, 1_024]);
}

#[test]
fn damage_to_synced_batches_is_reported_and_nothing_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let log = RaftEngineLog::open(dir.path()).unwrap();
    (11..15).for_each(|index| append(&log, 1, vec![entry(index, vec![1; 20])], true));
    drop(log);
    let file = newest(dir.path());
    let whole = fs::read(&file).unwrap();
    let is_refused = || matches!(RaftEngineLog::open(dir.path()), Err(LogError::Corrupt(_)));
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 4;
        for damaged in [&flipped, &whole[..at]] {
            fs::write(&file, damaged).unwrap();
            assert!(is_refused(), "byte {at}");
            assert_eq!(fs::read(&file).unwrap(), damaged, "byte {at}");
        }
    }
    fs::remove_file(&file).unwrap();
    assert!(is_refused());
    fs::write(&file, whole).unwrap();
    let log = RaftEngineLog::open(dir.path()).unwrap();
    assert_eq!(log.state(RangeId(1)).unwrap().unwrap().last_index, 14);
}

#[test]
fn an_idle_log_shrinks_to_its_live_records() {
    let (dir, rng) = (tempfile::tempdir().unwrap(), Seeded::new(7));
    let mut log = RaftEngineLog::open(dir.path()).unwrap();
    let write = |log: &RaftEngineLog, range, write| {
        now(log.write(LogBatch { groups: vec![(RangeId(range), write)] }, true)).unwrap();
    };
    let (data, kept) = (noise(&rng, 1 << 20), vec![entry(11, vec![2; 100])]);
    append(&log, 2, kept.clone(), true);
    append(&log, 3, kept.clone(), true);
    for last in [20, 30] {
        append(&log, 1, (last - 9..=last).map(|index| entry(index, data.clone())).collect(), true);
        let (durable_applied, truncate_to) = (Some(last), Some(last - 1));
        write(&log, 1, GroupWrite { durable_applied, truncate_to, ..GroupWrite::default() });
        if last == 30 {
            write(
                &log,
                3,
                GroupWrite { remove: true, replica_floor: Some(4), ..Default::default() },
            );
        }
        (0..40).for_each(|_| log.purge().unwrap());
        let files = fs::read_dir(dir.path()).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(bytes < 5 << 20, "the log takes {bytes} bytes");
        let states = [1, 2, 3].map(|range| log.state(RangeId(range)).unwrap());
        drop(log);
        log = RaftEngineLog::open(dir.path()).unwrap();
        assert_eq!([1, 2, 3].map(|range| log.state(RangeId(range)).unwrap()), states);
        assert_eq!(log.entries(RangeId(2), 11, 12, u64::MAX).unwrap(), kept);
        assert!(log.entries(RangeId(1), last, last + 1, u64::MAX).unwrap()[0].data == data);
    }
}

#[test]
fn a_file_error_in_a_rewrite_stops_the_log_without_a_panic_or_a_loss() {
    let shrink = |log: &RaftEngineLog| (0..1000).try_for_each(|_| log.purge());
    for (file, is_checkpoint) in [("raftlog", true), ("raftlog", false), ("rewrite", false)] {
        let (dir, rng) = (tempfile::tempdir().unwrap(), Seeded::new(1));
        let options = RaftEngineOptions::for_disk(u64::MAX);
        let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
        let data = noise(&rng, 1 << 20);
        (11..=30).for_each(|index| append(&log, 1, vec![entry(index, data.clone())], true));
        // The log cannot create its next file where a directory has that name.
        let obstacle = dir.path().join("0000000000000002").with_extension(file);
        fs::create_dir(&obstacle).unwrap();
        let result = if is_checkpoint { log.checkpoint() } else { shrink(&log) };
        assert!(matches!(result, Err(LogError::Io(_))), "{file}: {result:?}");
        let write = GroupWrite { entries: vec![entry(31, vec![1])], ..GroupWrite::default() };
        let later = now(log.write(LogBatch { groups: vec![(RangeId(1), write)] }, true));
        assert!(matches!(later, Err(LogError::Io(_))), "{file}: {later:?}");
        drop(log);
        fs::remove_dir(obstacle).unwrap();
        let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
        let stored = log.entries(RangeId(1), 11, 31, u64::MAX).unwrap();
        assert_eq!(stored.iter().filter(|entry| entry.data == data).count(), 20, "{file}");
    }
}

#[test]
fn a_destroyed_page_of_an_open_log_is_found_and_replaced() {
    let rng = Seeded::new(2);
    let options = RaftEngineOptions { file_bytes: 16 << 10, purge_above_bytes: 1 << 30 };
    let entries: Vec<_> = (11..=50).map(|index| entry(index, noise(&rng, 1_000))).collect();
    let mut truncations = 0;
    for page in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
        append(&log, 2, entries[..9].to_vec(), true);
        // Moves them to the rewrite queue.
        log.rewrite().unwrap();
        entries.iter().for_each(|entry| append(&log, 1, vec![entry.clone()], true));
        assert_eq!(log.check().unwrap().damage, None);

        let mut files: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().path()).collect();
        files.retain(|path| path.extension().is_some());
        files.sort();
        let mut pages = files.iter().flat_map(|path| {
            (0..data_end(&fs::read(path).unwrap())).step_by(PAGE).map(move |at| (path, at))
        });
        let Some((path, at)) = pages.nth(page) else { break };
        let mut bytes = fs::read(path).unwrap();
        bytes[at..].iter_mut().take(PAGE).for_each(|byte| *byte = 0);
        fs::write(path, bytes).unwrap();

        let found = log.check().unwrap();
        assert!(found.damage.is_some(), "{path:?} at {at}");
        log.rewrite().unwrap();
        assert_eq!(log.check().unwrap().damage.is_none(), found.unreadable.is_empty());
        for &(range, index) in &found.unreadable {
            let write = GroupWrite {
                durable_applied: Some(index),
                truncate_to: Some(index),
                truncated_term: Some(6),
                ..GroupWrite::default()
            };
            log.append(LogBatch { groups: vec![(range, write)] }).unwrap();
            truncations += 1;
        }
        log.rewrite().unwrap();
        assert_eq!(log.check().unwrap().damage, None);
        drop(log);
        let log = RaftEngineLog::open_with(dir.path(), &options).unwrap();
        for (range, last) in [(RangeId(1), 50), (RangeId(2), 19)] {
            let cut = found.unreadable.iter().find(|it| it.0 == range).map_or(10, |it| it.1);
            let kept = log.entries(range, cut + 1, last + 1, u64::MAX).unwrap();
            assert_eq!(kept, entries[cut as usize - 10..last as usize - 10]);
        }
    }
    assert!(truncations > 10, "{truncations}");
}
