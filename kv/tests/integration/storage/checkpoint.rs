//! Tests of the checkpoint with which a single node's engine closes.

#![allow(clippy::disallowed_methods, reason = "these tests examine real files")]

use std::fs;

use bytes::Bytes;
use kv::engine::{Engine, EngineBatch};
use kv_fjall::FjallEngine;

#[test]
fn a_complete_or_interrupted_checkpoint_keeps_every_batch() {
    let (dir, aside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let key = |number: u32| kv::keys::store_key(&number.to_be_bytes());
    let journal = |number: u8| dir.path().join(format!("{number}.jnl"));
    for round in 0..4_u8 {
        let engine = FjallEngine::open(dir.path()).unwrap();
        let mut batch = EngineBatch::default();
        for number in 0..600 {
            let found = engine.snapshot().get(&key(number)).unwrap();
            assert_eq!(found.map(|value| value[0]), round.checked_sub(1));
            batch.put(key(number), Bytes::from(vec![round; 2_000]));
        }
        engine.apply(batch).unwrap();
        let kept = aside.path().join(round.to_string());
        fs::hard_link(journal(round), &kept).unwrap();
        engine.checkpoint_on_close();
        drop(engine);
        assert!(!journal(round).exists());
        assert_eq!(journal(round + 1).metadata().unwrap().len(), 0);
        if round == 1 {
            // A crash before the last step leaves the old journal.
            fs::rename(kept, journal(round)).unwrap();
        }
    }
}
