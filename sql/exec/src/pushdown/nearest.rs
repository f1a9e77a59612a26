//! Merges the nearest entries of each range of a vector index.

use prost::Message;
use sql_plan::search::TermKind;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::db::ScanStream;
use txn::processor::Output;

use super::entries::EntryReader;
use super::searches::{Neighbours, WireSearch};
use crate::context::Run;
use crate::search::key::{RowKey, TermSpace};
use crate::search::vector::{Closest, Effort, Neighbour, Target};

/// The result of one pass over an index.
pub(crate) struct Nearest {
    /// Ordered by the upper ends of the scores.
    pub(crate) closest: Closest<RowKey>,
    /// Every entry was scored.
    pub(crate) is_exhaustive: bool,
}

impl Nearest {
    /// Finds up to `capacity` entries. The gateway itself scores those that a leaseholder declines.
    /// Returns `None` if a distance fails or memory is short.
    pub(crate) async fn find(
        space: &TermSpace,
        (kind, to): (TermKind, &Datum),
        (effort, capacity): (Effort, usize),
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Nearest>> {
        let start = space.start.len();
        let pool = run.ctx.eval.memory;
        let program = WireSearch::of_vectors(start, kind, to, effort);
        let mut reader = EntryReader::new(space.span(&[]), start, true);
        let mut found = Nearest { closest: Closest::new(capacity), is_exhaustive: true };
        let mut target = None;
        let mut has_failed = false;
        let mut held = run.shared.pool.reserve();
        let mut read_ahead = pool.reserve();
        while !reader.is_done() {
            let mut offer = |key: &[u8], value: &[u8]| match target
                .get_or_insert_with(|| Target::new(kind, to.clone()))
                .score(value)
            {
                Some(bounds) => found.closest.offer(bounds, || RowKey::new(key)),
                None => has_failed = true,
            };
            let output = reader.search(program.as_ref(), run, &mut offer).await?;
            if let Some(output) = &output {
                let malformed = || SqlError::internal("a node returned malformed neighbours");
                found.merge(output).ok_or_else(malformed)?;
            }
            let bytes = |it: &Neighbour<RowKey>| size_of::<[f64; 2]>() + it.key.bytes();
            if has_failed || held.set(found.closest.kept.iter().map(bytes).sum()).is_err() {
                return Ok(None);
            }
            // The index has further ranges, which can search at the same time.
            if output.is_some()
                && !reader.is_done()
                && let Some(stream) = reader.stream()
                && (read_ahead.bytes() == 0 || stream.wants_wider_window())
                && !pool.must_spill(pool.spill_allowance() + 1)
                && read_ahead.grow(ScanStream::READ_AHEAD_BYTES).is_ok()
            {
                stream.allow_read_ahead();
            } else if reader.stream().is_none() {
                read_ahead = pool.reserve();
            }
        }
        found.closest.sort();
        Ok(Some(found))
    }

    fn merge(&mut self, output: &Output) -> Option<()> {
        let decoded;
        let neighbours = match output.local::<Neighbours>() {
            Some(local) => local,
            None => {
                decoded = Neighbours::decode(output.encoded().clone()).ok()?;
                &decoded
            }
        };
        let mut keys = &neighbours.keys[..];
        for (at, length) in neighbours.key_lengths.iter().enumerate() {
            let key = keys.split_off(..*length as usize)?;
            let [low, high] = neighbours.bounds.as_chunks::<2>().0.get(at)?;
            self.closest.offer((*low, *high), || RowKey::new(key));
        }
        self.closest.dropped = self.closest.dropped.min(neighbours.dropped);
        self.is_exhaustive &= neighbours.skipped_rows == 0;
        Some(())
    }
}
