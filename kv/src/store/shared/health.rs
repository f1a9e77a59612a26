//! What a store knows of its own health and of its neighbours': see `store::sickness`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;

use crate::ids::NodeId;
use crate::range::nodes::DiskStatus;
use crate::rpc::{HorizonReport, NodeHealth};

/// A neighbour's answer to the last request for support.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerHealth {
    pub(crate) report: NodeHealth,
    pub(crate) round_trip: Duration,
}

/// The result of `store::slowness`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Speed {
    /// See [`NodeHealth::slowness`].
    pub(crate) slowness: u32,
    /// See [`NodeHealth::is_starved`].
    pub(crate) is_starved: bool,
    /// The slow resource, while the node counts as slow.
    pub(crate) slow: Option<&'static str>,
}

/// The health of a store and its neighbours.
#[derive(Default)]
pub(crate) struct Health {
    /// The neighbours that answer.
    peers: Mutex<BTreeMap<NodeId, PeerHealth>>,
    /// One of them lacks disk space. It spares each write the lock.
    has_short_peer: AtomicBool,
    /// Likewise, one of them paces writers.
    has_pacing_peer: AtomicBool,
    speed: Mutex<Speed>,
    /// The node has become slow, or its disk full.
    pub(crate) fell_sick: Notify,
    /// The duration of the engine's last sync.
    pub(crate) engine_sync_micros: AtomicU64,
    /// The timestamp before which this node uses no lease (HORIZON-6).
    pub(crate) abstains_until: AtomicU64,
    /// The last reports of the nodes that have promised the same.
    abstentions: Mutex<BTreeMap<NodeId, HorizonReport>>,
}

impl Health {
    pub(crate) fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerHealth>> {
        self.peers.lock().expect("lock poisoned")
    }

    /// Lists the neighbours whose report passes `test`.
    pub(crate) fn peers_with(&self, test: impl Fn(&NodeHealth) -> bool) -> Vec<NodeId> {
        self.peers().iter().filter(|(_, peer)| test(&peer.report)).map(|(id, _)| *id).collect()
    }

    /// Adds, replaces or removes neighbours.
    pub(crate) fn change_peers(&self, change: impl FnOnce(&mut BTreeMap<NodeId, PeerHealth>)) {
        let mut peers = self.peers();
        change(&mut peers);
        let is_short = peers.values().any(|peer| peer.report.room() != DiskStatus::Enough);
        self.has_short_peer.store(is_short, Ordering::Relaxed);
        let is_pacing = peers.values().any(|peer| peer.report.pace().is_some());
        self.has_pacing_peer.store(is_pacing, Ordering::Relaxed);
    }

    pub(crate) fn has_short_peer(&self) -> bool {
        self.has_short_peer.load(Ordering::Relaxed)
    }

    pub(crate) fn has_pacing_peer(&self) -> bool {
        self.has_pacing_peer.load(Ordering::Relaxed)
    }

    pub(crate) fn speed(&self) -> MutexGuard<'_, Speed> {
        self.speed.lock().expect("lock poisoned")
    }

    pub(crate) fn abstentions(&self) -> MutexGuard<'_, BTreeMap<NodeId, HorizonReport>> {
        self.abstentions.lock().expect("lock poisoned")
    }
}
