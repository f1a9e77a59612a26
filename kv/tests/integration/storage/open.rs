//! Tests opening stores that have lost synced data.

use std::sync::Arc;

use kv::engine::{Engine, EngineBatch};
use kv::ids::{NodeId, RangeId};
use kv::keys;
use kv::log::{GroupWrite, LogBatch, RaftLog};
use kv::range::bootstrap::{STORE_FORMAT, StoreIdent, bootstrap};
use kv::store::{OpenError, Store, StoreConfig};
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use kv_sim::store::frozen_env;
use raft::eraftpb::HardState;

use crate::common::now;

/// Opens a fresh store after adding `write` to its log.
fn open_with(range: RangeId, write: GroupWrite) -> Result<Store, OpenError> {
    open_changed(range, write, |_| {})
}

/// As [`open_with`], after a change to the engine.
fn open_changed(
    range: RangeId,
    write: GroupWrite,
    change: impl FnOnce(&mut EngineBatch),
) -> Result<Store, OpenError> {
    let disk = SimDisk::new();
    let engine = SimEngine::open(disk.clone()).unwrap();
    let ident = StoreIdent::first(1, NodeId(1));
    now(Box::pin(bootstrap(&engine, &ident, &[1, 2, 3].map(NodeId)))).unwrap();
    let mut batch = EngineBatch::default();
    change(&mut batch);
    engine.apply(batch).unwrap();
    let log = SimLog::open(disk, false).unwrap();
    now(log.write(LogBatch { groups: vec![(range, write)] }, true)).unwrap();
    let engine: Arc<dyn Engine> = Arc::new(engine);
    Store::open(frozen_env(), StoreConfig::recommended(), engine, Arc::new(log))
}

fn durable(index: u64) -> GroupWrite {
    GroupWrite { durable_applied: Some(index), ..GroupWrite::default() }
}

#[test]
fn engine_behind_its_durable_index_is_damaged() {
    assert!(open_with(RangeId(3), durable(10)).is_ok());
    assert!(matches!(open_with(RangeId(3), durable(11)), Err(OpenError::Damaged(_))));
}

#[test]
fn an_engine_that_lost_a_whole_range_is_damaged_unless_it_never_was_durable_with_it() {
    let vote = HardState { term: 6, vote: 2, commit: 10, ..HardState::default() };
    let voted = GroupWrite { hard_state: Some(vote), ..GroupWrite::default() };
    assert!(open_with(RangeId(100), voted).is_ok(), "its left side replays the split");
    assert!(matches!(open_with(RangeId(100), durable(10)), Err(OpenError::Damaged(_))));
}

#[test]
fn unsupported_formats_get_a_clear_error() {
    for found in [1, STORE_FORMAT + 1] {
        let ident = [&[found][..], b"whatever that build wrote"].concat();
        let opened = open_changed(RangeId(3), durable(10), |batch| {
            batch.put(keys::store_key(b"ident"), ident.into());
        });
        let Err(OpenError::Ident(error)) = opened else { panic!("format {found} was opened") };
        assert!(error.to_string().starts_with(&format!("the store has format {found}, and this")));
    }
}

/// Older formats are subsets of the current one. The upgrade keeps old builds from misreading new
/// data.
#[test]
fn stores_of_formats_2_and_3_become_stores_of_the_present_format() {
    let disk = SimDisk::new();
    let engine: Arc<dyn Engine> = Arc::new(SimEngine::open(disk.clone()).unwrap());
    let ident = StoreIdent::first(1, NodeId(1));
    now(Box::pin(bootstrap(&*engine, &ident, &[NodeId(1)]))).unwrap();
    let format = || {
        let ident = engine.snapshot().get(&keys::store_key(b"ident")).unwrap().unwrap();
        (ident[0], ident.slice(1..))
    };
    let (written, rest) = format();
    for former in [2, 3] {
        let mut batch = EngineBatch::default();
        batch.put(keys::store_key(b"ident"), [&[former], &rest[..]].concat().into());
        engine.apply(batch).unwrap();
        let log = Arc::new(SimLog::open(disk.clone(), false).unwrap());
        Store::open(frozen_env(), StoreConfig::recommended(), engine.clone(), log).unwrap();
        assert_eq!(format(), (written, rest.clone()));
    }
}
