//! The identity of a session's parsed settings.

use std::sync::Arc;

/// Equal only to its own clones. Settings get a new one with every change, so equal epochs mean
/// equal values, even among copies that have since been changed apart.
#[derive(Clone, Debug, Default)]
pub struct SettingsEpoch(Arc<()>);

impl PartialEq for SettingsEpoch {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
