//! Connects [`crate::lineage`] to a running store: transports check peers here.

use std::sync::MutexGuard;

use crate::engine::{Engine, EngineError};
use crate::failure::Failure;
use crate::ids::NodeId;
use crate::lineage::{Handshake, Lineage, Mismatch, Stamp};
use crate::store::handle::StoreHandle;
use crate::store::shared::Shared;

impl Shared {
    pub(super) fn lineage(&self) -> MutexGuard<'_, Lineage> {
        self.lineage.lock().expect("lock poisoned")
    }
}

/// Syncs the engine, and advances the store's stamp with that sync.
pub(super) async fn sync_with_stamp(
    engine: &dyn Engine,
    shared: &Shared,
) -> Result<(), EngineError> {
    let prepared = shared.lineage().prepare();
    let Some((records, stamp)) = prepared else { return engine.sync().await };
    engine.apply(records)?;
    engine.sync().await?;
    shared.lineage().publish(stamp);
    Ok(())
}

impl StoreHandle {
    /// The stamp for outgoing messages.
    pub fn stamp(&self) -> Stamp {
        self.shared.lineage().stamp()
    }

    /// The latest stamp seen from each peer.
    pub fn peer_stamps(&self) -> Vec<(NodeId, Stamp)> {
        self.shared.lineage().seen()
    }

    /// The handshake for a connection with `peer`.
    pub fn handshake(&self, peer: NodeId) -> Handshake {
        let mut handshake = self.shared.lineage().handshake(peer);
        handshake.versions = Some(self.versions());
        handshake
    }

    /// Checks a peer's handshake. Stops this store if the handshake proves it outdated.
    pub fn admit_peer(&self, peer: NodeId, handshake: &Handshake) -> Result<(), Mismatch> {
        let own = self.versions();
        let theirs = handshake.versions.unwrap_or_default();
        own.check_peer(&theirs).map_err(|error| Mismatch::Version(self.node(), error))?;
        theirs.check_peer(&own).map_err(|error| Mismatch::Version(peer, error))?;
        if let Err(error) = self.env.clock.retire_watermark() {
            let failure = Failure::from(&EngineError::from(error));
            self.shared.fail(failure.clone());
            return Err(Mismatch::Own(failure));
        }
        let result = self.shared.lineage().admit(peer, handshake);
        match &result {
            // The first stamp of a run outdates every copy taken while the node was stopped.
            Ok(()) if self.stamp().progress == 0 => self.shared.sync_due.notify_one(),
            Err(Mismatch::Own(failure)) => self.shared.fail(failure.clone()),
            _ => {}
        }
        result
    }

    /// Notes the stamp of an incoming message. Returns false if that run is not admitted.
    pub fn observe_peer(&self, peer: NodeId, run: u64, progress: u64) -> bool {
        self.shared.lineage().observe(peer, run, progress)
    }
}
