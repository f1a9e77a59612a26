//! Script commands for consistency checks.

use bytes::Bytes;

use super::{Answer, World};
use crate::engine::{Engine, EngineBatch};
use crate::ids::{NodeId, RangeId};
use crate::keys::{Space, engine_key};

impl World {
    /// The lease holder of a range compares its replicas.
    pub(super) fn check(&mut self, on: NodeId, range: RangeId) -> Answer<()> {
        let handle = self.node_mut(on)?.handle.clone();
        let check = async move {
            match handle.check(range).await {
                Ok(None) => "all hold the same".into(),
                Ok(Some(difference)) => format!("{difference:?}"),
                Err(why) => why.to_string(),
            }
        };
        self.busy.push((format!("{on}: {range} compared"), Box::pin(check)));
        self.settle()
    }

    /// Which stores have stopped, and why.
    pub(super) fn failures(&self) -> String {
        let failures =
            self.nodes.iter().filter_map(|(id, node)| Some((id, node.handle.failure()?)));
        failures.map(|(id, why)| format!("{id} has stopped: {why}\n")).collect()
    }

    /// Corrupts a value on one node.
    pub(super) fn flip(&mut self, on: NodeId, key: &str) -> Answer<()> {
        let mut batch = EngineBatch::default();
        batch.put(engine_key(Space::Data, key.as_bytes(), b""), Bytes::from_static(b"w"));
        Ok(self.node_mut(on)?.engine.apply(batch)?)
    }
}
