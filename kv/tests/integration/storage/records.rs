//! Decoding of damaged log records.

use bytes::Bytes;
use kv::ids::RangeId;
use kv::log::codec::{decode_hard_state, decode_numbers, encode_hard_state, encode_numbers};
use kv::log::{GroupWrite, LogBatch};
use kv_sim::damage::damaged;
use kv_sim::log::record::{decode_batch, encode_batch};
use raft::eraftpb::{Entry, HardState};

#[test]
fn damaged_records_decode_without_panic() {
    let hard_state = HardState { term: 3, vote: 2, commit: 300, ..HardState::default() };
    let entry = Entry { term: 3, index: 301, data: vec![1, 2, 3].into(), ..Entry::default() };
    let write = GroupWrite {
        remove: true,
        replica_floor: Some(4),
        reset: Some((300, 3)),
        entries: vec![entry],
        hard_state: Some(hard_state.clone()),
        durable_applied: Some(300),
        truncate_to: Some(200),
        truncated_term: None,
    };
    let records = [
        encode_batch(&LogBatch { groups: vec![(RangeId(7), write)] }),
        encode_hard_state(&hard_state),
        Ok(encode_numbers(&[1, 2])),
    ];
    for whole in records.map(|record| record.expect("it is small")) {
        let is_read = |bytes: Bytes| {
            decode_batch(bytes.clone()).is_ok()
                | decode_hard_state(bytes.to_vec()).is_ok()
                | decode_numbers::<2>(bytes.to_vec()).is_ok()
        };
        assert!(is_read(whole.clone().into()));
        assert!(damaged(&whole).filter(|bytes| !is_read(bytes.clone())).count() > 0);
    }
}
