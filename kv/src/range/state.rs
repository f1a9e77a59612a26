//! A range's replicated metadata and its storage.
//!
//! Replicas that have applied the same entries have byte-identical state.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use prost::Message;

use crate::clock::Timestamp;
use crate::engine::{EngineBatch, EngineError, EngineSnapshot};
use crate::ids::RangeId;
use crate::keys::{self, Space};
use crate::log::{INITIAL_INDEX, INITIAL_TERM};
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::lease::Lease;
use crate::range::merge::Merging;
use crate::range::nodes::{NodeDescriptor, Nodes};
use crate::range::rejection::Rejection;
use crate::range::segments::Segments;
use crate::range::size::Size;
use crate::range::spans::SpanEntries;

const APPLIED: &[u8] = b"a";
const DESCRIPTOR: &[u8] = b"d";
const LEASE: &[u8] = b"l";
const NEXT_ID: &[u8] = b"i";
const DIRECTORY: &[u8] = b"m";
const NODE: &[u8] = b"n";
const BEHIND_NODES: &[u8] = b"o";
const SEGMENTS: &[u8] = b"s";
const VERSION: u8 = 1;

/// How far a replica has applied its log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppliedState {
    /// Index of the last applied entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Its term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Highest lease index applied.
    #[prost(uint64, tag = "3")]
    pub lease_index: u64,
    /// The GC threshold. Writes at or below it are rejected.
    #[prost(fixed64, tag = "4")]
    pub gc_threshold: u64,
    /// The closed timestamp. No later command writes at or below it.
    #[prost(fixed64, tag = "5")]
    pub closed_ts: u64,
    /// Size of the range's versions and intents.
    #[prost(message, required, tag = "6")]
    pub size: Size,
    /// The size is right, and not a guess: SIZE-1 and SIZE-2.
    ///
    /// Tag 7 is reserved. Stores up to format 9 set it for a size without intents, so their ranges
    /// load as uncounted and are measured again.
    #[prost(bool, tag = "10")]
    pub is_counted: bool,
    /// The merge with a neighbour that is under way.
    #[prost(oneof = "Merging", tags = "8, 9")]
    pub merging: Option<Merging>,
    /// No version of the range is above this timestamp. Range tombstones and intents do not count.
    /// A new lease starts it ([`crate::range::command::LeaseChange::starts_write_bound`]).
    #[prost(fixed64, optional, tag = "11")]
    pub write_bound: Option<u64>,
    /// How many of the last entries the log may lack after a power loss (UNSYNCED-4).
    #[prost(uint64, tag = "12")]
    pub unsynced: u64,
}

impl AppliedState {
    /// Returns true if a log that ends at `last_index` lacks applied entries, but only unsynced ones.
    pub fn explains_gap(&self, last_index: u64) -> bool {
        (1..=self.unsynced).contains(&self.index.saturating_sub(last_index))
    }
}

/// A range's replicated metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeState {
    /// Bounds and members.
    pub descriptor: RangeDescriptor,
    /// The current lease, if there ever was one.
    pub lease: Option<Lease>,
    /// How far the log is applied.
    pub applied: AppliedState,
    next_id: u64,
    /// The meta range's directory, shared with readers by copy-on-write.
    directory: Option<Arc<Directory>>,
    /// The meta range's node registry, also copy-on-write.
    nodes: Arc<Nodes>,
    /// Range tombstones, also copy-on-write.
    pub(crate) spans: Arc<SpanEntries>,
    /// Empty unless the range has been large.
    pub segments: Segments,
}

impl RangeState {
    /// A range at the beginning of its log, without a key.
    pub fn initial(
        descriptor: RangeDescriptor,
        lease: Option<Lease>,
        gc_threshold: Timestamp,
    ) -> Self {
        let applied = AppliedState {
            index: INITIAL_INDEX,
            term: INITIAL_TERM,
            lease_index: 0,
            gc_threshold: gc_threshold.raw(),
            closed_ts: 0,
            size: Size::default(),
            is_counted: true,
            merging: None,
            write_bound: None,
            unsynced: 0,
        };
        let (nodes, spans, segments) = Default::default();
        RangeState {
            descriptor,
            lease,
            applied,
            next_id: 0,
            directory: None,
            nodes,
            spans,
            segments,
        }
    }

    /// Makes this the meta range, with a directory and ID allocation from `next_id`.
    pub fn with_directory(mut self, next_id: u64, entries: &[RangeDescriptor]) -> Self {
        let mut directory = Directory::default();
        for entry in entries {
            directory.load(entry.clone());
        }
        self.next_id = next_id;
        self.directory = Some(Arc::new(directory));
        self
    }

    /// Writes the whole state.
    pub fn save(&self, batch: &mut EngineBatch) {
        let range = self.descriptor.id();
        self.save_applied(batch);
        self.save_descriptor(batch);
        self.save_lease(batch);
        if let Some(directory) = &self.directory {
            batch.put(keys::range_id_key(range, NEXT_ID), encode(&self.next_id));
            for entry in directory.from(&[]) {
                batch.put(directory_key(range, &entry.end), encode(entry));
            }
            for node in self.nodes.iter() {
                batch.put(node_key(range, node), encode(node));
            }
        }
    }

    /// The ranges that have state in the engine, ascending.
    pub fn load_all(engine: &dyn EngineSnapshot) -> Result<Vec<RangeState>, EngineError> {
        let mut machines = Vec::new();
        let mut from = RangeId(0);
        loop {
            let end = Bytes::from(vec![Space::RangeId as u8 + 1]);
            let Some(first) = engine.scan(keys::range_id_key(from, &[])..end).next() else {
                return Ok(machines);
            };
            let (key, _) = first?;
            let id = key.get(1..9).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes);
            let range = RangeId(id.ok_or_else(|| damaged("range id key", from))?);
            machines.extend(Self::load(engine, range)?);
            from = RangeId(range.0 + 1);
        }
    }

    /// Reads a range's applied state from an engine snapshot. Fails if the range is absent.
    pub(crate) fn applied_in(
        engine: &dyn EngineSnapshot,
        range: RangeId,
    ) -> Result<AppliedState, EngineError> {
        let applied = engine.get(&keys::range_id_key(range, APPLIED))?;
        let applied = applied.ok_or_else(|| damaged("missing applied state", range))?;
        decode(&applied, range)
    }

    /// A range's state in the engine, if it has one.
    pub fn load(
        engine: &dyn EngineSnapshot,
        range: RangeId,
    ) -> Result<Option<RangeState>, EngineError> {
        let read = |suffix| engine.get(&keys::range_id_key(range, suffix));
        if engine.scan(keys::range_id_span(range)).next().is_none() {
            return Ok(None);
        }
        let applied = read(APPLIED)?.ok_or_else(|| damaged("missing applied state", range))?;
        let descriptor = read(DESCRIPTOR)?.ok_or_else(|| damaged("missing descriptor", range))?;
        let lease = read(LEASE)?.map(|bytes| decode(&bytes, range)).transpose()?;
        let next_id: Option<u64> = read(NEXT_ID)?.map(|bytes| decode(&bytes, range)).transpose()?;
        let mut directory = next_id.map(|_| Directory::default());
        let mut nodes = Nodes::default();
        if let Some(directory) = &mut directory {
            let span = keys::range_id_key(range, DIRECTORY)..keys::range_id_key(range, NODE);
            for entry in engine.scan(span) {
                directory.load(decode(&entry?.1, range)?);
            }
            let span = keys::range_id_key(range, NODE)..keys::range_id_key(range, BEHIND_NODES);
            for entry in engine.scan(span) {
                nodes.learn(decode(&entry?.1, range)?);
            }
        }
        let descriptor: RangeDescriptor = decode(&descriptor, range)?;
        let spans = SpanEntries::load(engine, (&descriptor.start, &descriptor.end))?;
        Ok(Some(RangeState {
            descriptor,
            lease,
            applied: decode(&applied, range)?,
            next_id: next_id.unwrap_or(0),
            directory: directory.map(Arc::new),
            nodes: Arc::new(nodes),
            spans: Arc::new(spans),
            segments: Segments::load(engine, range)?,
        }))
    }

    /// The directory, if this is the meta range.
    pub fn directory(&self) -> Option<&Arc<Directory>> {
        self.directory.as_ref()
    }

    /// The cluster's nodes, if this is the meta range.
    pub fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    /// Returns the range tombstones.
    pub fn spans(&self) -> &Arc<SpanEntries> {
        &self.spans
    }

    /// Writes the lease.
    pub(super) fn save_lease(&self, batch: &mut EngineBatch) {
        if let Some(lease) = &self.lease {
            batch.put(keys::range_id_key(self.descriptor.id(), LEASE), encode(lease));
        }
    }

    /// Writes the descriptor.
    pub(super) fn save_descriptor(&self, batch: &mut EngineBatch) {
        let key = keys::range_id_key(self.descriptor.id(), DESCRIPTOR);
        batch.put(key, encode(&self.descriptor));
    }

    /// Writes how far the log is applied.
    pub fn save_applied(&self, batch: &mut EngineBatch) {
        batch.put(keys::range_id_key(self.descriptor.id(), APPLIED), encode(&self.applied));
    }

    /// Rejects changes to bounds or members during a merge.
    pub(super) fn ensure_apart(&self) -> Result<(), Rejection> {
        if self.applied.merging.is_none() { Ok(()) } else { Err(Rejection::Merging) }
    }

    /// Rewrites span entries clipped to the range's end, since the right range may have removed its
    /// part.
    pub(super) fn keep_spans_within(&self, batch: &mut EngineBatch) {
        for entry in self.spans.up_to(&self.descriptor.end) {
            let place = keys::engine_key(Space::Erased, &entry.start, &entry.suffix);
            batch.put(place, entry.stored());
        }
    }

    /// Merges the right range's metadata into this range and deletes it (MERGE-6).
    pub fn absorb(&mut self, right: &RangeState, batch: &mut EngineBatch) {
        let range = right.descriptor.id();
        for name in [APPLIED, DESCRIPTOR, LEASE, SEGMENTS] {
            batch.delete(keys::range_id_key(range, name));
        }
        let applied = &mut self.applied;
        applied.gc_threshold = applied.gc_threshold.max(right.applied.gc_threshold);
        applied.write_bound =
            applied.write_bound.zip(right.applied.write_bound).map(|(left, right)| left.max(right));
        applied.size += right.applied.size;
        applied.is_counted &= right.applied.is_counted;
        self.spans = Arc::new(self.spans.with(&right.spans));
    }

    /// Puts an entry into the directory.
    ///
    /// # Errors
    /// When this is not the meta range.
    pub(super) fn upsert(
        &mut self,
        entry: RangeDescriptor,
        batch: &mut EngineBatch,
    ) -> Result<(), EngineError> {
        let range = self.descriptor.id();
        let directory = self
            .directory
            .as_mut()
            .ok_or_else(|| damaged("directory change on another range", range))?;
        // Most upserts change nothing, so avoid the copy.
        if let Some(displaced) = directory.displaced(&entry) {
            Arc::make_mut(directory).upsert(entry.clone());
            for old in displaced {
                batch.delete(directory_key(range, &old.end));
            }
            batch.put(directory_key(range, &entry.end), encode(&entry));
        }
        Ok(())
    }

    /// Makes a change of a node, if it is the next one.
    ///
    /// # Errors
    /// When this is not the meta range.
    pub(super) fn change_node(
        &mut self,
        next: NodeDescriptor,
        batch: &mut EngineBatch,
    ) -> Result<bool, EngineError> {
        let range = self.descriptor.id();
        if self.directory.is_none() {
            return Err(damaged("a node's change on another range", range));
        }
        let entry = (node_key(range, &next), encode(&next));
        let is_next = next.revision == self.nodes.revision() + 1;
        let applies = is_next && Arc::make_mut(&mut self.nodes).change(next);
        if applies {
            batch.put(entry.0, entry.1);
        }
        Ok(applies)
    }

    /// Allocates `count` IDs and returns the first.
    pub(super) fn allocate(&mut self, count: u64, batch: &mut EngineBatch) -> u64 {
        let first = self.next_id;
        self.next_id = first.checked_add(count).expect("2^64 ranges are never allocated");
        batch.put(keys::range_id_key(self.descriptor.id(), NEXT_ID), encode(&self.next_id));
        first
    }
}

fn directory_key(range: RangeId, end: &[u8]) -> Bytes {
    let mut suffix = DIRECTORY.to_vec();
    suffix.extend_from_slice(end);
    keys::range_id_key(range, &suffix)
}

fn node_key(range: RangeId, node: &NodeDescriptor) -> Bytes {
    keys::range_id_key(range, &[NODE, &node.node_id.to_be_bytes()].concat())
}

impl Segments {
    /// Reads a range's segments.
    pub(crate) fn load(view: &dyn EngineSnapshot, range: RangeId) -> Result<Self, EngineError> {
        let stored = view.get(&keys::range_id_key(range, SEGMENTS))?;
        stored.map_or_else(|| Ok(Segments::default()), |bytes| decode(&bytes, range))
    }

    pub(super) fn save(&self, range: RangeId, batch: &mut EngineBatch) {
        batch.put(keys::range_id_key(range, SEGMENTS), encode(self));
    }
}

fn encode(message: &impl Message) -> Bytes {
    crate::transient::build(1 + message.encoded_len(), |out| {
        out.put_u8(VERSION);
        // `encode` would first measure the message again.
        message.encode_raw(out);
    })
}

fn decode<M: Message + Default>(bytes: &[u8], range: RangeId) -> Result<M, EngineError> {
    match bytes.split_first() {
        Some((&VERSION, body)) => M::decode(body).map_err(|_| damaged("undecodable state", range)),
        _ => Err(damaged("state of an unknown version", range)),
    }
}

pub(super) fn damaged(what: &str, range: RangeId) -> EngineError {
    EngineError::Corrupt(format!("{what} of {range}"))
}
