//! Fills the cache of descriptors ahead of use. With several regions, a lookup can cost a statement
//! a round trip to the meta range's region.

use bytes::Bytes;

use super::{LOOKUP_TIMEOUT, Router};
use crate::api::Protocol;
use crate::range::bootstrap::{KEYSPACE_END, SYSTEM_PREFIX};
use crate::range::directory::Directory;

/// Later ranges are looked up only when they are used.
const PREFETCHED_RANGES_MAX: usize = 1_024;

impl<P: Protocol> Router<P> {
    /// Starts a lookup of the first keys that the cache lacks. A complete cache costs no request.
    pub(crate) fn prefetch(&self) {
        let env = &self.0.env;
        if !env.regions.are_several() {
            return;
        }
        let Some(key) = first_gap(&self.state().directory) else { return };
        let router = self.clone();
        let deadline = env.clock.monotonic() + 2 * LOOKUP_TIMEOUT;
        let fill = async move {
            router.ask_directory(&key, deadline, |known| known.lookup(&key).is_some()).await;
        };
        env.tasks.spawn("prefetch", Box::pin(fill));
    }
}

/// Returns the first key after the meta range that no known range holds.
fn first_gap(known: &Directory) -> Option<Bytes> {
    let mut key = Bytes::from_static(&[SYSTEM_PREFIX]);
    for _ in 0..PREFETCHED_RANGES_MAX {
        match known.lookup(&key) {
            None => return Some(key),
            Some(range) if range.end == KEYSPACE_END => break,
            Some(range) => key = range.end.clone(),
        }
    }
    None
}
