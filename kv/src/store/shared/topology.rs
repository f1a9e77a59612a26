//! Values derived from the node registry and the directory, which are too large to walk for each
//! message.

use std::sync::{Arc, MutexGuard, Weak};

use crate::range::directory::Directory;
use crate::store::shared::Shared;
use crate::tree::Tree;

#[derive(Default)]
pub(crate) struct Topology {
    /// See `StoreConfig::fan_out`.
    pub(crate) fan_out: usize,
    /// The tree as of a revision of the registry.
    pub(crate) tree: Option<Arc<Tree>>,
    pub(crate) revision: u64,
    /// The fewest voters of any range in a version of the directory.
    fewest_voters: (Weak<Directory>, Option<usize>),
}

impl Shared {
    pub(crate) fn topology(&self) -> MutexGuard<'_, Topology> {
        self.topology.lock().expect("lock poisoned")
    }

    /// Returns the fewest voters of any range, if this node has the directory.
    pub(crate) fn fewest_voters(&self) -> Option<usize> {
        let directory = self.directory();
        // A directory is copied or moved before it changes while a weak reference exists.
        let version = Arc::downgrade(&directory);
        {
            let (known, fewest) = &self.topology().fewest_voters;
            if known.ptr_eq(&version) {
                return *fewest;
            }
        }
        let fewest = directory.from(&[]).map(|range| range.voters().count()).min();
        self.topology().fewest_voters = (version, fewest);
        fewest
    }
}
