//! Script commands for consistency checks and damage.

use bytes::Bytes;
use kv::engine::{Engine, EngineBatch, FileChoice};
use kv::ids::{NodeId, RangeId};
use kv::keys::{Space, engine_key, engine_span};

use super::{Answer, Line, World};

impl World {
    /// The lease holder of a range compares its replicas.
    pub(super) fn check(&mut self, on: NodeId, range: RangeId) -> Answer<()> {
        let handle = self.node_mut(on)?.handle.clone();
        let check = async move {
            match handle.check(range).await.map(|comparison| comparison.difference) {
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

    /// Runs `flip` or `damage`.
    pub(super) fn corrupt(&mut self, line: &Line, on: NodeId, key: Option<&str>) -> Answer<()> {
        let key = key.ok_or("which key?")?;
        if line.name == "flip" { self.flip(on, key) } else { self.damage(on, key) }
    }

    /// Damages the block of a key, and the ones that extend it, and lets the store discard it.
    fn damage(&mut self, on: NodeId, key: &str) -> Answer<()> {
        let end = format!("{key}~");
        self.disks[&on].damage(engine_span(Space::Data, key.as_bytes(), end.as_bytes()));
        self.node_mut(on)?.watched.check(FileChoice::Below(u64::MAX))?;
        self.settle()
    }

    /// What each store returns for a key.
    pub(super) fn get(&self, key: &str) -> String {
        let key = engine_key(Space::Data, key.as_bytes(), b"");
        let found = self.nodes.iter().map(|(id, node)| match node.watched.snapshot().get(&key) {
            Ok(value) => format!("{id}: {value:?}\n"),
            Err(_) => format!("{id}: lost\n"),
        });
        found.collect()
    }

    /// Corrupts a value on one node.
    fn flip(&mut self, on: NodeId, key: &str) -> Answer<()> {
        let mut batch = EngineBatch::default();
        batch.put(engine_key(Space::Data, key.as_bytes(), b""), Bytes::from_static(b"w"));
        Ok(self.node_mut(on)?.engine.apply(batch)?)
    }
}
