//! Intents: provisional writes that also act as locks.

use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};
use kv::api::{RangeSnapshot, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::Space;
use prost::Message;
use prost::encoding::{self, decode_varint, encode_varint};

use super::layout::{self, Order};
use crate::api::{LockNumbers, LockStrength, NumberedLock, SequenceRange, TxnMeta};
use crate::concurrency::without;

const FORMAT: u8 = 1;
/// The protobuf keys of [`Intent::sequence`] and [`Intent::value`]: a tag and a wire type.
const SEQUENCE_KEY: u8 = 3 << 3;
const VALUE_KEY: u8 = (4 << 3) | 2;
/// Beyond this many locks, an intent drops those that an earlier one covers.
const MAX_LOCKS: usize = 16;
/// The number of a lock that lasts as long as its intent has a write.
pub(crate) const OF_WRITES: u32 = u32::MAX;

/// An earlier write of the same transaction to the same key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EarlierWrite {
    /// Its number within the transaction.
    #[prost(uint32, tag = "1")]
    pub sequence: u32,
    /// The value, or `None` for a deletion.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// The write of an unfinished transaction to a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Intent {
    /// The owner's ID, anchor, start and priority. `write_ts` is the intent's timestamp.
    #[prost(message, required, tag = "1")]
    pub txn: TxnMeta,
    /// The lease holder's clock when it was written.
    #[prost(fixed64, tag = "2")]
    pub local_ts: u64,
    /// Number of the newest write.
    #[prost(uint32, tag = "3")]
    pub sequence: u32,
    /// The newest value; none deletes. A resolution copies it from the end of the stored intent,
    /// so only `history` may follow it there.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub value: Option<Bytes>,
    /// Earlier writes, ascending by sequence.
    #[prost(message, repeated, tag = "5")]
    pub history: Vec<EarlierWrite>,
    /// The locks that it has replaced. They are stored before the writes.
    #[prost(message, repeated, tag = "6")]
    pub locks: Vec<NumberedLock>,
    /// Its owner has had some lock on the key since this timestamp. Stored like `locks`.
    #[prost(fixed64, optional, tag = "7")]
    pub held_since: Option<u64>,
}

/// The locks that a write replaces: see [`Intent::locks`] and [`Intent::held_since`].
#[derive(Default)]
pub(crate) struct ReplacedLocks {
    pub(crate) locks: Vec<NumberedLock>,
    pub(crate) held_since: Option<u64>,
}

impl Intent {
    /// A transaction's first write to a key.
    pub fn new(
        txn: &TxnMeta,
        ts: Timestamp,
        clock: Timestamp,
        sequence: u32,
        value: Option<Bytes>,
    ) -> Self {
        let txn = TxnMeta {
            id: txn.id.clone(),
            anchor: txn.anchor.clone(),
            began: txn.began,
            min_ts: txn.min_ts,
            write_ts: ts.raw(),
            priority: txn.priority,
            ..TxnMeta::default()
        };
        Intent { txn, local_ts: clock.min(ts).raw(), sequence, value, ..Intent::default() }
    }

    /// Returns its strength as a lock. Only an update under FOR NO KEY UPDATE is known to keep the
    /// row's keys.
    pub fn strength(&self) -> LockStrength {
        let deletes = self.value.is_none() || self.history.iter().any(|it| it.value.is_none());
        match self.locks.iter().map(NumberedLock::strength).min() {
            Some(LockStrength::NoKeyUpdate) if !deletes => LockStrength::NoKeyUpdate,
            _ => LockStrength::Update,
        }
    }

    /// Takes the place of its owner's locks.
    pub(crate) fn replace_locks(&mut self, replaced: ReplacedLocks) {
        self.held_since = self.held_since.into_iter().chain(replaced.held_since).min();
        self.locks.extend(replaced.locks);
        self.locks.sort_unstable_by_key(|lock| (lock.number, lock.strength));
        self.locks.dedup_by_key(|lock| lock.number);
        if self.locks.len() > MAX_LOCKS {
            self.locks.dedup_by(|later, earlier| earlier.strength <= later.strength);
        }
    }

    /// Drops the writes and locks that a savepoint rollback has undone. Returns false if no write
    /// remains, in which case only `locks` is meaningful.
    pub(crate) fn roll_back(&mut self, undone: &[SequenceRange], numbers: LockNumbers) -> bool {
        let is_undone = |number| undone.iter().any(|it| (it.first..=it.last).contains(&number));
        self.locks.retain(|lock| !(numbers.first..=numbers.last).contains(&lock.number));
        self.history.retain(|write| !is_undone(write.sequence));
        if is_undone(self.sequence) {
            let Some(last) = self.history.pop() else {
                self.locks.retain(|lock| lock.number != OF_WRITES);
                return false;
            };
            self.sequence = last.sequence;
            self.value = last.value;
        }
        true
    }

    /// Its timestamp. The transaction commits at it or later.
    pub fn ts(&self) -> Timestamp {
        Timestamp::from_raw(self.txn.write_ts)
    }

    /// The lease holder's clock when it was written.
    pub fn local_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.local_ts)
    }

    /// Returns the newest write up to `sequence` that is not in `ignored`, with its sequence
    /// number.
    pub fn visible_at(
        &self,
        sequence: u32,
        ignored: &[SequenceRange],
    ) -> Option<(u32, Option<Bytes>)> {
        let is_seen = |number: u32| {
            let is_ignored = ignored.iter().any(|r| r.first <= number && number <= r.last);
            number <= sequence && !is_ignored
        };
        if is_seen(self.sequence) {
            return Some((self.sequence, self.value.clone()));
        }
        let earlier = self.history.iter().rev().find(|e| is_seen(e.sequence))?;
        Some((earlier.sequence, earlier.value.clone()))
    }

    /// Returns whether the intent holds this write or a later one.
    pub(crate) fn has(&self, sequence: u32) -> bool {
        sequence <= self.sequence
    }

    /// Adds a write of the same transaction, tolerating duplicate and late delivery. The superseded
    /// write stays in the history if its number is at most `keep`.
    ///
    /// The timestamp does not change. This is safe because the intent has excluded other
    /// transactions since the first write. It is also necessary: a gateway that misses the response
    /// (after a cancelled or failed statement) commits at the timestamp it knows, and an intent
    /// above that would be discarded.
    pub fn add(&mut self, (sequence, value): (u32, Option<Bytes>), keep: u32) {
        if sequence == self.sequence || self.history.iter().any(|e| e.sequence == sequence) {
            return;
        }
        if sequence > self.sequence {
            let superseded = EarlierWrite { sequence: self.sequence, value: self.value.take() };
            // Keep only the writes that a savepoint rollback could restore.
            if superseded.sequence <= keep {
                self.history.push(superseded);
            }
            self.sequence = sequence;
            self.value = value;
        } else {
            // A delayed earlier write must not replace the newer value.
            let at = self.history.partition_point(|e| e.sequence < sequence);
            self.history.insert(at, EarlierWrite { sequence, value });
        }
    }

    /// The length of its stored value.
    pub(crate) fn stored_len(&self) -> usize {
        1 + self.encoded_len()
    }

    pub(crate) fn decode_stored(stored: Bytes) -> Result<Self, EngineError> {
        match stored.first() {
            Some(&FORMAT) => Intent::decode(stored.slice(1..))
                .map_err(|e| EngineError::Corrupt(format!("undecodable intent: {e}"))),
            other => Err(EngineError::Corrupt(format!("intent of unknown format {other:?}"))),
        }
    }
}

/// An intent's owner, timestamps and locks, with their stored form. The intents of a run have these in
/// common, and so share the work of encoding and decoding them.
pub(crate) struct Template {
    intent: Intent,
    stored: Vec<u8>,
}

impl Template {
    /// Keeps the fields of an intent that precede its writes.
    pub(crate) fn of(intent: &Intent) -> Self {
        let txn = intent.txn.clone();
        let local_ts = intent.local_ts;
        let locks = intent.locks.clone();
        let held_since = intent.held_since;
        let intent = Intent { txn, local_ts, locks, held_since, ..Intent::default() };
        let mut stored = vec![FORMAT];
        intent.encode(&mut stored).expect("a Vec grows");
        Template { intent, stored }
    }

    /// Returns whether its intents have this timestamp and these locks.
    pub(crate) fn has(&self, ts: Timestamp, replaced: &ReplacedLocks) -> bool {
        self.intent.ts() == ts
            && self.intent.locks == replaced.locks
            && self.intent.held_since == replaced.held_since
    }

    /// Returns the stored form of the intent with one write, whose number must not be zero.
    pub(crate) fn encode(&self, sequence: u32, value: Option<&[u8]>) -> Bytes {
        let field = |number: usize| 1 + prost::length_delimiter_len(number);
        let value_len = value.map_or(0, |value| field(value.len()) + value.len());
        // An exact capacity saves `Bytes` a second allocation.
        let mut out = Vec::with_capacity(self.stored.len() + field(sequence as usize) + value_len);
        out.extend_from_slice(&self.stored);
        out.push(SEQUENCE_KEY);
        encode_varint(sequence.into(), &mut out);
        if let Some(value) = value {
            out.push(VALUE_KEY);
            encode_varint(value.len() as u64, &mut out);
            out.extend_from_slice(value);
        }
        out.into()
    }

    /// The inverse of [`Template::encode`]. Returns `None` for any other intent.
    pub(crate) fn decode(&self, stored: &[u8]) -> Option<Intent> {
        let mut rest = stored.strip_prefix(&self.stored[..])?.strip_prefix(&[SEQUENCE_KEY])?;
        let sequence = u32::try_from(decode_varint(&mut rest).ok()?).ok()?;
        let mut value = None;
        if !rest.is_empty() {
            rest = rest.strip_prefix(&[VALUE_KEY])?;
            // A history would follow the value.
            decode_varint(&mut rest).ok().filter(|length| *length == rest.len() as u64)?;
            value = Some(Bytes::copy_from_slice(rest));
        }
        Some(Intent { sequence, value, ..self.intent.clone() })
    }
}

/// Returns the transaction ID of a stored intent, without decoding the rest.
pub(crate) fn owner(stored: &[u8]) -> Result<&[u8], EngineError> {
    /// Returns the contents of a message's first field, which must have tag 1 and a length.
    fn first_field(message: &[u8]) -> Option<&[u8]> {
        let mut rest = message.strip_prefix(&[0x0a])?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        rest.get(..length)
    }
    let id = stored.strip_prefix(&[FORMAT]).and_then(first_field).and_then(first_field);
    id.ok_or_else(|| EngineError::Corrupt("undecodable intent".into()))
}

/// The intent on a key.
pub fn get(snapshot: &RangeSnapshot, key: &[u8]) -> Result<Option<Intent>, EngineError> {
    snapshot.get(Space::Lock, key, &[])?.map(Intent::decode_stored).transpose()
}

/// The intents of a span, in key order. Lazy.
pub(crate) fn scan<'s>(
    snapshot: &'s RangeSnapshot,
    start: &[u8],
    end: &[u8],
    order: Order,
) -> layout::Entries<'s, Intent> {
    if layout::is_key(start, end) {
        return layout::one(start, get(snapshot, start));
    }
    order.entries(snapshot, Space::Lock, (start, end), Intent::decode_stored)
}

/// Like [`scan`], but skips the ascending `dead` spans, which contain no intents.
pub(crate) fn scan_all<'s>(
    snapshot: &'s RangeSnapshot,
    (start, end): &(Bytes, Bytes),
    dead: &[(Bytes, Bytes)],
    order: Order,
) -> layout::Entries<'s, Intent> {
    if dead.is_empty() {
        return scan(snapshot, start, end, order);
    }
    let mut rest = without(vec![(start.clone(), end.clone())], dead);
    if order == Order::Descending {
        rest.reverse();
    }
    Box::new(rest.into_iter().flat_map(move |(from, to)| scan(snapshot, &from, &to, order)))
}

/// Like [`scan_all`] in ascending order, but passes over the intents of one transaction without
/// decoding them. Returns the value with which `visit` breaks.
pub(super) fn visit_foreign<T>(
    snapshot: &RangeSnapshot,
    (start, end): (&[u8], &[u8]),
    dead: &[(Bytes, Bytes)],
    own_id: &[u8],
    mut visit: impl FnMut(&[u8], Intent) -> ControlFlow<T>,
) -> Result<Option<T>, EngineError> {
    let whole = vec![(Bytes::copy_from_slice(start), Bytes::copy_from_slice(end))];
    let mut result = None;
    for (start, end) in without(whole, dead) {
        let mut each = |key: &[u8], stored: &[u8]| -> Result<ControlFlow<()>, EngineError> {
            if owner(stored)? == own_id {
                return Ok(ControlFlow::Continue(()));
            }
            let found = Intent::decode_stored(Bytes::copy_from_slice(stored))?;
            Ok(visit(key, found).map_break(|value| result = Some(value)))
        };
        if !layout::is_key(&start, &end) {
            snapshot.visit(Space::Lock, (&start, &end), false, &mut each)?;
        } else if let Some(stored) = snapshot.get(Space::Lock, &start, &[])? {
            let _ = each(&start, &stored)?;
        }
        if result.is_some() {
            break;
        }
    }
    Ok(result)
}

/// Writes an intent. `replaced` is the stored length of the intent that the key already has.
pub fn put(batch: &mut WriteBatch, key: Bytes, intent: &Intent, replaced: Option<usize>) {
    let mut out = BytesMut::with_capacity(intent.stored_len());
    out.put_u8(FORMAT);
    // The derived encoding would put the locks after the value.
    let Intent { txn, local_ts, sequence, value, history, locks, held_since } = intent;
    encoding::message::encode(1, txn, &mut out);
    if *local_ts != 0 {
        encoding::fixed64::encode(2, local_ts, &mut out);
    }
    encoding::message::encode_repeated(6, locks, &mut out);
    if let Some(since) = held_since {
        encoding::fixed64::encode(7, since, &mut out);
    }
    if *sequence != 0 {
        encoding::uint32::encode(3, sequence, &mut out);
    }
    if let Some(value) = value {
        encoding::bytes::encode(4, value, &mut out);
    }
    encoding::message::encode_repeated(5, history, &mut out);
    match replaced {
        Some(old) => batch.replace(Space::Lock, key, Bytes::new(), out.freeze(), old),
        None => batch.put(Space::Lock, key, Bytes::new(), out.freeze()),
    }
}

/// Removes the intent that is stored on a key.
pub fn remove(batch: &mut WriteBatch, key: Bytes, intent: &Intent) {
    batch.remove(Space::Lock, key, Bytes::new(), intent.stored_len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_encodes_and_recognizes_exactly_the_intents_with_one_write() {
        let ts = Timestamp::from_raw;
        let txn = TxnMeta { id: "id".into(), anchor: "anchor".into(), ..TxnMeta::default() };
        let stored = |intent: &Intent| {
            let mut batch = WriteBatch::default();
            put(&mut batch, Bytes::from_static(b"k"), intent, None);
            batch.ops[0].value.clone().unwrap()
        };
        let locked = |sequence, value| Intent {
            locks: vec![NumberedLock { number: 3, strength: 1 }],
            held_since: Some(4),
            ..Intent::new(&txn, ts(6), ts(5), sequence, value)
        };
        let template = Template::of(&locked(9, Some("other".into())));
        for (sequence, value) in
            [(2, None), (127, Some(&[][..])), (128, Some(&[7; 127][..])), (2, Some(&[7; 128][..]))]
        {
            let copy = value.map(Bytes::copy_from_slice);
            let mut intent = locked(sequence, copy);
            assert_eq!(intent.stored_len(), stored(&intent).len());
            assert_eq!(template.encode(sequence, value), stored(&intent));
            assert_eq!(template.decode(&stored(&intent)).as_ref(), Some(&intent));
            assert_eq!(template.decode(&stored(&Intent { local_ts: 4, ..intent.clone() })), None);
            intent.add((1, None), 1);
            assert_eq!(template.decode(&stored(&intent)), None, "it has a history");
        }
    }

    #[test]
    fn a_read_sees_the_newest_own_write_at_or_below_its_sequence() {
        let ts = Timestamp::from_raw;
        let value = |v: &'static str| Some(Bytes::from(v));
        let mut intent = Intent::new(&TxnMeta::default(), ts(5), ts(5), 2, value("two"));
        intent.add((5, None), 4);
        // Late, and out of order.
        intent.add((4, value("four")), 4);
        let before = intent.clone();
        intent.add((2, value("again")), 4);
        assert_eq!((&intent, intent.ts()), (&before, ts(5)), "delivered twice");
        assert_eq!(intent.visible_at(1, &[]), None);
        assert_eq!(intent.visible_at(3, &[]), Some((2, value("two"))));
        assert_eq!(intent.visible_at(4, &[]), Some((4, value("four"))));
        assert_eq!(intent.visible_at(9, &[]), Some((5, None)));
        let ignored = |first, last| [SequenceRange { first, last }];
        assert_eq!(intent.visible_at(9, &ignored(5, 5)), Some((4, value("four"))));
        assert_eq!(intent.visible_at(9, &ignored(3, 9)), Some((2, value("two"))));
        assert_eq!(intent.visible_at(9, &ignored(1, 9)), None);
        // No rollback can restore a write made after the latest savepoint.
        let mut pruned = intent.clone();
        pruned.add((7, value("seven")), 4);
        assert_eq!(pruned.visible_at(6, &[]), Some((4, value("four"))));
        let stored = {
            let mut batch = WriteBatch::default();
            put(&mut batch, Bytes::from_static(b"k"), &intent, None);
            batch.ops[0].value.clone().unwrap()
        };
        assert_eq!(Intent::decode_stored(stored.clone()).unwrap(), intent);
        assert!(Intent::decode_stored(stored.slice(1..)).is_err());
    }
}
