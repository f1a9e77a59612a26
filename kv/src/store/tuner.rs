//! Changes the settings of a running store.

use super::handle::StoreHandle;
use super::shared::SharedRef;
use crate::placement::ResolvedZoneConfig;
use crate::tuning::Overrides;

/// Write access to a store's settings. It does not keep the engine open.
pub struct Tuner(SharedRef);

impl Tuner {
    /// Creates a tuner for `store`.
    pub fn new(store: &StoreHandle) -> Self {
        Tuner(store.shared())
    }

    /// Replaces the settings. The default zone configuration applies from the next reload of the
    /// zone configurations.
    pub fn apply(&self, overrides: Overrides, default_zone: ResolvedZoneConfig) {
        *self.0.overrides.lock().expect("lock poisoned") = overrides;
        self.0.set_default_zone_config(default_zone);
        self.0.scrub.due.notify_one();
    }
}
