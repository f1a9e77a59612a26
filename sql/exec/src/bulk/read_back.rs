//! Reads a staged index in parallel parts, to check what was stored.

use std::ops::Range;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use sql_rows::from_txn;
use sql_rows::pages::{Pages, snapshot};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use txn::db::{Db, TxnError, TxnHandle};
use txn::ingest::Checksum;
use txn::{Env, Timestamp};

/// Parts that are read at a time.
const TASKS: usize = 4;
/// A task ends after this many pages, so that the statement can notice a cancellation.
const TASK_PAGES: usize = 8;
const MAX_CUTS: usize = 64;
/// The fewest entries for each cut.
const MIN_STRIDE: u64 = 1_024;

/// A sample of an index's keys, at equal intervals of their arrival.
#[derive(Default)]
pub(super) struct Cuts {
    keys: Vec<Bytes>,
    /// The number of times that the interval has doubled.
    doublings: u32,
}

impl Cuts {
    /// Samples the key of the entry with this number, counted from one.
    pub(super) fn note(&mut self, key: &[u8], number: u64) {
        if number.is_multiple_of(MIN_STRIDE << self.doublings) {
            self.keys.push(Bytes::copy_from_slice(key));
            if self.keys.len() == MAX_CUTS {
                self.keys = self.keys.iter().skip(1).step_by(2).cloned().collect();
                self.doublings += 1;
            }
        }
    }

    /// Returns non-empty parts that cover one of the index's spans.
    pub(super) fn divide(&self, span: Range<Bytes>) -> Vec<Range<Bytes>> {
        let mut bounds: Vec<Bytes> =
            self.keys.iter().filter(|it| span.contains(*it)).cloned().collect();
        bounds.extend([span.start, span.end]);
        bounds.sort_unstable();
        bounds.dedup();
        bounds.windows(2).map(|pair| pair[0].clone()..pair[1].clone()).collect()
    }
}

/// Returns the count and the checksum of the entries in `parts` at `ts`.
pub(super) async fn totals(
    (env, db): (&Env, &Db),
    parts: Vec<Range<Bytes>>,
    ts: Timestamp,
    interrupt: &Interrupt,
) -> SqlResult<(u64, Checksum)> {
    // This snapshot holds back garbage collection between those of the tasks.
    let _protection = snapshot(db, ts);
    let mut unread: Vec<_> = parts.into_iter().rev().map(Pages::new).collect();
    let mut tasks = FuturesUnordered::new();
    let mut totals = (0, Checksum::default());
    loop {
        while tasks.len() < TASKS
            && let Some(pages) = unread.pop()
        {
            let (sender, receiver) = oneshot::channel();
            let task = read(env.clone(), snapshot(db, ts), pages).map(|it| drop(sender.send(it)));
            env.tasks.spawn("index check", task.boxed());
            tasks.push(receiver);
        }
        let Some(result) = tasks.next().await else { return Ok(totals) };
        // A task ends without a result only when the node stops.
        let (count, checksum, rest) = result.map_err(|_| from_txn(TxnError::Unavailable))??;
        totals.0 += count;
        totals.1.merge(checksum);
        unread.extend(rest);
        interrupt.give_way().await?;
    }
}

/// Returns the count and the checksum of the next pages, and the rest of the part.
async fn read(
    env: Env,
    mut txn: TxnHandle,
    mut pages: Pages,
) -> SqlResult<(u64, Checksum, Option<Pages>)> {
    let mut count = 0;
    let mut checksum = Checksum::default();
    for _ in 0..TASK_PAGES {
        let Some(page) = pages.next(&mut txn).await? else { return Ok((count, checksum, None)) };
        count += page.len() as u64;
        page.iter().for_each(|(key, value)| checksum.add(key, value));
        env.pace().await;
    }
    Ok((count, checksum, Some(pages)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_cover_the_span_and_stay_few() {
        let (mut cuts, span) = (Cuts::default(), Bytes::from("a")..Bytes::from("c"));
        assert_eq!(cuts.divide(span.clone()), std::slice::from_ref(&span));
        for number in 1..=200_000_u64 {
            cuts.note(&[b'b', (number * 7_919 % 37) as u8], number);
        }
        let parts = cuts.divide(span.clone());
        assert!((16..=MAX_CUTS).contains(&parts.len()), "{}", parts.len());
        assert_eq!((&parts[0].start, &parts[parts.len() - 1].end), (&span.start, &span.end));
        assert!(parts.windows(2).all(|it| it[0].start < it[0].end && it[0].end == it[1].start));
    }
}
