//! Finds the stored entries of many ascending keys by merging them with a scan.
//!
//! A scan passes an entry in a fraction of the time of a lookup. Where the keys are much sparser
//! than the stored ones, the merge changes to lookups for a while, so its work is proportional to
//! the number of keys.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::engine::EngineError;
use kv::keys::{Space, successor};

/// Other entries that a scan may pass for each key: about the cost of a lookup.
const ENTRIES_PER_KEY: usize = 4;
/// The allowance with which a scan begins, and the most that it can save up.
const FIRST_CREDIT: usize = 16;
const MAX_CREDIT: usize = 256;
/// The keys that are looked up before the next scan. It doubles while scans end early.
const FIRST_LOOKUPS: usize = 32;
/// A scan that answers this many keys has paid for its seek.
const RUN_KEYS: usize = 12;

/// Calls `found`, in order, with the position and the stored value of each key that has an entry in
/// `space`, until it breaks. Returns the number of keys examined. The keys must strictly ascend.
pub(crate) fn find_each(
    snapshot: &RangeSnapshot,
    space: Space,
    keys: &[Bytes],
    mut found: impl FnMut(usize, &[u8]) -> Result<ControlFlow<()>, EngineError>,
) -> Result<usize, EngineError> {
    let Some(end) = keys.last().map(|last| successor(last)) else { return Ok(0) };
    let mut at = 0;
    let mut lookups = FIRST_LOOKUPS;
    while at < keys.len() {
        let from = at;
        let mut credit = FIRST_CREDIT;
        let mut is_sparse = false;
        let mut is_stopped = false;
        snapshot.visit(space, (&keys[from], &end), false, &mut |key, stored| {
            let passed = keys[at..].iter().take_while(|next| &next[..] < key).count();
            at += passed;
            credit = MAX_CREDIT.min(credit + passed * ENTRIES_PER_KEY);
            if keys.get(at).is_some_and(|next| &next[..] == key) {
                is_stopped = found(at, stored)?.is_break();
                (at, credit) = (at + 1, credit + ENTRIES_PER_KEY);
            } else {
                credit -= 1;
                is_sparse = credit == 0;
            }
            Ok(match is_sparse || is_stopped {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            })
        })?;
        if !is_sparse {
            return Ok(if is_stopped { at } else { keys.len() });
        }
        // The keys after a run, as in the next table of a commit, are probably another run.
        if at - from >= RUN_KEYS {
            lookups = FIRST_LOOKUPS;
            continue;
        }
        lookups *= 2;
        for key in keys.iter().skip(at).take(lookups) {
            at += 1;
            if let Some(stored) = snapshot.get(space, key, &[])?
                && found(at - 1, &stored)?.is_break()
            {
                return Ok(at);
            }
        }
    }
    Ok(at)
}
