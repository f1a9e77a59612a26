//! The engine snapshots of a running store. A read fails on reaching a lost span
//! (DAMAGE-1), and reports any other error to the store.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::engine::{EngineError, EngineIter, EngineSnapshot, FoundValue, Visit};
use crate::keys;
use crate::store::shared::{LossCount, LostSpans, Shared, SharedRef};

/// A snapshot without its lost spans.
pub(super) struct ReadableSnapshot {
    snapshot: Arc<dyn EngineSnapshot>,
    /// The lost spans from before the snapshot was taken. A later refill does not change it.
    lost: Arc<LostSpans>,
    /// A later loss does, since blocks are discarded in place.
    losses: LossCount,
    /// Weak to avoid a cycle: the store holds snapshots ([`Shared::views`]).
    shared: Weak<Shared>,
}

impl ReadableSnapshot {
    /// `is_blind` is a deliberate bug: it ignores the lost spans.
    pub(super) fn new(
        shared: &SharedRef,
        is_blind: bool,
        take: impl FnOnce() -> Arc<dyn EngineSnapshot>,
    ) -> Self {
        let (lost, losses) = shared.damage.watch();
        let lost = if is_blind { Arc::default() } else { lost };
        ReadableSnapshot { snapshot: take(), lost, losses, shared: Arc::downgrade(shared) }
    }

    /// Passes on the result of a read that has just ended.
    fn watch<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        if self.losses.has_grown() {
            return Err(EngineError::Unreadable("a block was discarded during the read".into()));
        }
        result.inspect_err(|error| {
            if let Some(shared) = self.shared.upgrade() {
                shared.read_failed(error);
            }
        })
    }

    fn check_key(&self, key: &[u8]) -> Result<(), EngineError> {
        let lost = &self.lost.entries;
        match lost.is_empty() || lost.overlapping(key, &keys::successor(key)).is_empty() {
            true => Ok(()),
            false => Err(EngineError::Lost(Bytes::copy_from_slice(key))),
        }
    }

    /// Cuts a scan short of the first lost span in its direction. Returns the error for reaching it.
    fn clip(&self, span: &mut Range<Bytes>, reverse: bool) -> Option<EngineError> {
        let lost = self.lost.entries.overlapping(&span.start, &span.end);
        let next = if reverse { lost.last() } else { lost.first() }?;
        let first = next.start.clone().max(span.start.clone());
        match reverse {
            true => span.start = next.end.clone().min(span.end.clone()),
            false => span.end = first.clone(),
        }
        Some(EngineError::Lost(first))
    }

    fn entries(&self, mut span: Range<Bytes>, reverse: bool) -> EngineIter<'_> {
        let mut lost = self.clip(&mut span, reverse);
        let mut entries = match reverse {
            true => self.snapshot.scan_reverse(span),
            false => self.snapshot.scan(span),
        };
        let mut is_over = false;
        Box::new(std::iter::from_fn(move || {
            if is_over {
                return None;
            }
            // The end of the scan is a result too.
            let next = self.watch(entries.next().transpose()).transpose();
            let next = next.or_else(|| lost.take().map(Err));
            is_over = !matches!(next, Some(Ok(_)));
            next
        }))
    }
}

impl EngineSnapshot for ReadableSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check_key(key)?;
        self.watch(self.snapshot.get(key))
    }

    fn get_each(&self, keys: &[&[u8]], found: &mut FoundValue<'_>) -> Result<(), EngineError> {
        keys.iter().try_for_each(|key| self.check_key(key))?;
        self.watch(self.snapshot.get_each(keys, found))
    }

    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
        self.entries(range, false)
    }

    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
        self.entries(range, true)
    }

    fn visit(
        &self,
        mut range: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let Some(lost) = self.clip(&mut range, reverse) else {
            return self.watch(self.snapshot.visit(range, reverse, visit));
        };
        let mut flow = ControlFlow::Continue(());
        self.watch(self.snapshot.visit(range, reverse, &mut |key, value| {
            flow = visit(key, value)?;
            Ok(flow)
        }))?;
        if flow.is_break() { Ok(()) } else { Err(lost) }
    }
}
