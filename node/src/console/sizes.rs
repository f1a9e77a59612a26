//! The sizes of tables and databases, measured as SQL's size functions do.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use txn::db::{Db, TxnOptions, bytes_in};

/// A refresh starts no batch of a group after this time. The next one continues with the oldest sizes.
const REFRESH_TIME: Duration = Duration::from_secs(1);
const BATCH_SPANS: usize = 256;
/// Lets a refresh end before `Cached` abandons it, also if a range is unavailable.
const BATCH_TIMEOUT: Duration = Duration::from_millis(3_500);

/// The size of each span, and when it was measured. The key is the span's start and end.
#[derive(Default)]
pub(super) struct Sizes(BTreeMap<(Bytes, Bytes), (Instant, u64)>);

impl Sizes {
    fn entry(&self, span: &Range<Bytes>) -> Option<(Instant, u64)> {
        self.0.get(&(span.start.clone(), span.end.clone())).copied()
    }

    /// Returns a span's last known size.
    pub(super) fn of(&self, span: &Range<Bytes>) -> Option<u64> {
        self.entry(span).map(|(_, bytes)| bytes)
    }

    /// Measures groups of disjoint spans again, as far as the time allows, and forgets all others. A
    /// span keeps its size if the measurement fails.
    pub(super) async fn refreshed(
        self: Arc<Self>,
        db: Db,
        groups: [Vec<Range<Bytes>>; 2],
    ) -> Sizes {
        let mut new = Sizes::default();
        for mut spans in groups {
            spans.sort_by_cached_key(|span| self.entry(span).map(|(measured, _)| measured));
            let deadline = Instant::now() + REFRESH_TIME;
            for batch in spans.chunks(BATCH_SPANS) {
                let mut sizes = Vec::new();
                if Instant::now() < deadline {
                    let mut txn = db.begin(TxnOptions::default());
                    let measured =
                        tokio::time::timeout(BATCH_TIMEOUT, bytes_in(&mut txn, batch)).await;
                    sizes = measured.ok().and_then(Result::ok).unwrap_or_default();
                }
                for (at, span) in batch.iter().enumerate() {
                    let entry = sizes.get(at).map(|bytes| (Instant::now(), *bytes));
                    let key = (span.start.clone(), span.end.clone());
                    new.0.extend(entry.or(self.entry(span)).map(|entry| (key, entry)));
                }
            }
        }
        new
    }
}
