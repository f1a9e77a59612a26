//! Detects a node that runs on an old copy or a clone of its store.
//!
//! Such a store has forgotten votes and acknowledged entries, so a majority that includes it can
//! lose committed writes. Each store counts its engine syncs. A [`Stamp`] is that count together
//! with the *run* (the process) that reached it. Every message carries its sender's stamp, and the
//! receiver stores the latest one. When two nodes connect, each checks that the other's history of
//! runs includes the stamp that it remembers. A copy cannot catch up by running for long, because
//! it counts under a different run.
//!
//! - LINEAGE-1. A node announces only durable stamps, so a crash or power loss never causes a
//!   refusal.
//! - LINEAGE-2. A node accepts messages only from the run of a peer that last passed the check.
//! - LINEAGE-3. A node stops only after checking a peer's stamp against its own current history. A
//!   delayed handshake can cost a connection, but never a node.
//! - LINEAGE-4. If that stamp is from a run that started after this one, this node is the original
//!   and the peer has met a clone. The node stops only if most of its peers have followed the
//!   clone.
//!
//! A copy goes undetected while no reachable peer remembers a later stamp, and when the stamps
//! that they remember are more than [`RUNS_MAX`] runs older than the copy.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::engine::{EngineBatch, EngineError, EngineSnapshot};
use crate::failure::{Failure, FailureKind};
use crate::ids::NodeId;
use crate::keys::store_key;
use crate::version::{StoreVersions, UnsupportedVersion};

/// Earlier runs that a store remembers. A handshake carries all of them.
pub const RUNS_MAX: usize = 64;
/// More syncs than the original can have made since a copy was taken.
const OVERRIDE_SYNCS: u64 = 1 << 40;

/// The [`History`] before the latest run.
const HISTORY_KEY: &[u8] = b"lineage/history";
/// The latest run's [`Stamp`].
const STAMP_KEY: &[u8] = b"lineage/stamp";
/// Followed by a node ID (big endian): the latest [`Stamp`] seen from that peer.
const PEER_PREFIX: &[u8] = b"lineage/peer/";

/// How far a store has come.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Stamp {
    /// A random number that identifies the run.
    #[prost(fixed64, tag = "1")]
    pub run: u64,
    /// When the run started, in Unix milliseconds.
    #[prost(uint64, tag = "2")]
    pub started_ms: u64,
    /// The store's sync count over all runs. Zero until this run has made a stamp durable.
    #[prost(uint64, tag = "3")]
    pub progress: u64,
}

/// The finished runs of a store.
#[derive(Clone, PartialEq, Message)]
struct History {
    /// The last stamp of each run, oldest first.
    #[prost(message, repeated, tag = "1")]
    runs: Vec<Stamp>,
    /// Stamps up to this progress are too old to be checked.
    #[prost(uint64, tag = "2")]
    forgotten: u64,
}

impl History {
    fn progress(&self) -> u64 {
        self.runs.last().map_or(self.forgotten, |last| last.progress)
    }

    /// Whether a store with this history, now at `current`, has passed through `seen`.
    fn includes(&self, current: &Stamp, seen: &Stamp) -> bool {
        let reaches = |own: &Stamp| own.run == seen.run && own.progress >= seen.progress;
        seen.progress <= self.forgotten || reaches(current) || self.runs.iter().any(reaches)
    }
}

/// What a node sends to a peer when they connect.
#[derive(Clone, PartialEq, Message)]
pub struct Handshake {
    #[prost(message, required, tag = "1")]
    history: History,
    #[prost(message, required, tag = "2")]
    current: Stamp,
    /// The receiver's latest stamp that the sender has seen.
    #[prost(message, required, tag = "3")]
    seen: Stamp,
    /// The sender's versions. The store fills in and checks this field.
    #[prost(message, optional, tag = "4")]
    pub(crate) versions: Option<StoreVersions>,
}

/// Why two nodes must not exchange messages.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The peer's store is behind what this node has seen of it.
    #[error("{0} runs on an outdated or cloned store")]
    Peer(NodeId),
    /// A later message of the same run overtook the handshake, or the peer's memory was restored
    /// with its disk. Only the peer can tell which (LINEAGE-3).
    #[error("the handshake of {0} is older than its last message")]
    Overtaken(NodeId),
    /// The peer has accepted a clone of this node's store (LINEAGE-4).
    #[error("{0} has accepted a clone of this node's store: stop the clone, and replace {0}")]
    Cloned(NodeId),
    /// The named node, which may be this one, does not support the other's cluster version.
    #[error("{0} runs an incompatible binary: {1}")]
    Version(NodeId, UnsupportedVersion),
    /// This node's store is outdated, and must stop.
    #[error(transparent)]
    Own(Failure),
}

#[derive(Default)]
struct Peer {
    seen: Stamp,
    is_unsaved: bool,
    /// The run that last passed the check.
    admitted: Option<Stamp>,
    /// Whether the peer accepts this store; `None` before the first handshake.
    accepts: Option<bool>,
}

/// A store's own history, and the stamps that it has seen from its peers.
#[derive(Default)]
pub struct Lineage {
    history: History,
    current: Stamp,
    peers: BTreeMap<NodeId, Peer>,
}

impl Lineage {
    /// Reads the records of a store. A store without records has an empty history.
    pub fn load(view: &dyn EngineSnapshot) -> Result<Lineage, EngineError> {
        let mut history: History = decode(view.get(&store_key(HISTORY_KEY))?.unwrap_or_default())?;
        if let Some(last) = view.get(&store_key(STAMP_KEY))? {
            history.runs.push(decode(last)?);
        }
        if history.runs.len() > RUNS_MAX {
            history.forgotten = history.runs.remove(0).progress;
        }
        let mut peers = BTreeMap::new();
        for entry in view.scan(peer_key(NodeId(0))..peer_key(NodeId(u64::MAX))) {
            let (key, value) = entry?;
            let id = key.last_chunk().expect("the prefix alone has eight bytes");
            let peer = Peer { seen: decode(value)?, ..Peer::default() };
            peers.insert(NodeId(u64::from_be_bytes(*id)), peer);
        }
        Ok(Lineage { history, current: Stamp::default(), peers })
    }

    /// Starts a run.
    pub(crate) fn start(self, run: u64, started_ms: u64) -> Lineage {
        Lineage { current: Stamp { run, started_ms, progress: 0 }, ..self }
    }

    /// The stamp for outgoing messages.
    pub(crate) fn stamp(&self) -> Stamp {
        self.current
    }

    /// The latest stamp seen from each peer.
    pub(crate) fn seen(&self) -> Vec<(NodeId, Stamp)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.seen)).collect()
    }

    /// Checks this store against the stamp that `witness` remembers of it.
    pub fn verify(&self, witness: NodeId, seen: &Stamp) -> Result<(), Failure> {
        if self.history.includes(&self.current, seen) {
            return Ok(());
        }
        let what = format!(
            "the store is outdated or cloned: {witness} has seen this node in a state that this \
             store never reached"
        );
        Err(Failure::new(FailureKind::Outdated, what))
    }

    /// The handshake for a connection with `peer`.
    pub(crate) fn handshake(&self, peer: NodeId) -> Handshake {
        let seen = self.peers.get(&peer).map(|peer| peer.seen).unwrap_or_default();
        Handshake { history: self.history.clone(), current: self.current, seen, versions: None }
    }

    /// Checks both stores against a peer's handshake.
    pub(crate) fn admit(&mut self, node: NodeId, theirs: &Handshake) -> Result<(), Mismatch> {
        let own = self.verify(node, &theirs.seen);
        let peer = self.peers.entry(node).or_default();
        // First, because a copy of a whole cluster must not stop the nodes of the original.
        if !theirs.history.includes(&theirs.current, &peer.seen) {
            let is_same_run = theirs.current.run == peer.seen.run;
            return Err(if is_same_run { Mismatch::Overtaken(node) } else { Mismatch::Peer(node) });
        }
        peer.accepts = Some(own.is_ok());
        peer.admitted = own.is_ok().then_some(theirs.current);
        own.map_err(|failure| {
            let count = |answer| self.peers.values().filter(|p| p.accepts == Some(answer)).count();
            let is_original = theirs.seen.started_ms > self.current.started_ms;
            match is_original && count(true) >= count(false) {
                true => Mismatch::Cloned(node),
                false => Mismatch::Own(failure),
            }
        })
    }

    /// Notes the stamp of an incoming message. Returns whether the message may be used (LINEAGE-2).
    pub(crate) fn observe(&mut self, node: NodeId, run: u64, progress: u64) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let Some(admitted) = peer.admitted.filter(|admitted| admitted.run == run) else {
            return false;
        };
        if progress > peer.seen.progress {
            peer.seen = Stamp { progress, ..admitted };
            peer.is_unsaved = true;
        }
        true
    }

    /// The records to write before the next sync, and the stamp to [`Lineage::publish`] after it.
    /// A run that has admitted no peer records nothing, so restarting a refused store again and
    /// again does not push the evidence out of its history.
    pub(crate) fn prepare(&mut self) -> Option<(EngineBatch, Stamp)> {
        self.peers.values().find_map(|peer| peer.admitted)?;
        let mut batch = EngineBatch::default();
        if self.current.progress == 0 {
            batch.put(store_key(HISTORY_KEY), self.history.encode_to_vec().into());
        }
        let progress = self.current.progress.max(self.history.progress()) + 1;
        let next = Stamp { progress, ..self.current };
        batch.put(store_key(STAMP_KEY), next.encode_to_vec().into());
        for (node, peer) in &mut self.peers {
            if std::mem::take(&mut peer.is_unsaved) {
                batch.put(peer_key(*node), peer.seen.encode_to_vec().into());
            }
        }
        Some((batch, next))
    }

    /// Starts announcing a stamp that is now durable (LINEAGE-1).
    pub(crate) fn publish(&mut self, stamp: Stamp) {
        self.current = stamp;
    }

    /// The batch that makes peers accept this store although it is outdated.
    pub fn override_batch(&self) -> EngineBatch {
        let forgotten = self.history.progress() + OVERRIDE_SYNCS;
        let history = History { runs: Vec::new(), forgotten };
        let mut batch = EngineBatch::default();
        batch.put(store_key(HISTORY_KEY), history.encode_to_vec().into());
        batch.delete(store_key(STAMP_KEY));
        batch
    }
}

fn peer_key(node: NodeId) -> Bytes {
    store_key(&[PEER_PREFIX, &node.0.to_be_bytes()].concat())
}

fn decode<M: Message + Default>(value: Bytes) -> Result<M, EngineError> {
    M::decode(value).map_err(|error| EngineError::Corrupt(format!("lineage record: {error}")))
}

#[cfg(test)]
mod tests;
