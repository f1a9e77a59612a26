//! Merges a span's committed intents, newest versions and history in one pass.

use std::cmp::Reverse;
use std::iter::Peekable;

use bytes::Bytes;
use kv::engine::EngineError;
use kv::keys::Space;
use kv::store::salvage::Piece;

use super::outcome::{Outcome, Outcomes};
use crate::mvcc::{Order, Version, intent};

type Entry = Result<(Bytes, Version), EngineError>;

/// The versions of one key, newest first.
pub(super) type Versions<'a> = &'a mut dyn Iterator<Item = Result<Version, EngineError>>;

/// Calls `visit` for each key with a committed write, in key order.
pub(super) fn for_each_key(
    Piece { data, is_damaged, .. }: &Piece,
    (start, end): (&Bytes, &Bytes),
    mut outcomes: Outcomes<'_>,
    mut visit: impl FnMut(&Bytes, Versions<'_>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let intents = intent::scan(data, start, end, Order::Ascending).filter_map(move |entry| {
        let resolved = entry.and_then(|(key, intent)| match outcomes.of(&intent)? {
            Outcome::Known(finished) => Ok(finished.version_of(&intent).map(|found| (key, found))),
            Outcome::Unknown { .. } => Ok(None),
        });
        resolved.transpose()
    });
    let stored = |space| {
        data.scan(space, start, end)
            .map(|entry| entry.and_then(|(key, _, value)| Ok((key, Version::decode(value)?))))
    };
    // Each source is older than the one before it (MVCC-1).
    let sources: [Box<dyn Iterator<Item = Entry> + '_>; 3] =
        [Box::new(intents), Box::new(stored(Space::Data)), Box::new(stored(Space::History))];
    let mut sources = sources.map(Iterator::peekable);
    while let Some(key) = lowest_key(&mut sources)? {
        let belongs = |entry: &Entry| !matches!(entry, Ok((other, _)) if *other != key);
        let mut versions = std::iter::from_fn(|| {
            let entry = sources.iter_mut().find_map(|source| source.next_if(belongs))?;
            Some(entry.map(|(_, version)| version))
        });
        if *is_damaged {
            // A lost block reveals replaced entries, which break that order.
            let mut all = versions.collect::<Result<Vec<_>, _>>()?;
            all.sort_by_key(|version| Reverse(version.ts));
            all.dedup_by_key(|version| version.ts);
            visit(&key, &mut all.into_iter().map(Ok))?;
            continue;
        }
        visit(&key, &mut versions)?;
        versions.try_for_each(|unread| unread.map(drop))?;
    }
    Ok(())
}

fn lowest_key(
    sources: &mut [Peekable<impl Iterator<Item = Entry>>],
) -> Result<Option<Bytes>, EngineError> {
    for source in sources.iter_mut() {
        source.next_if(Result::is_err).transpose()?;
    }
    let keys = sources.iter_mut().filter_map(|source| Some(&source.peek()?.as_ref().ok()?.0));
    Ok(keys.min().cloned())
}
