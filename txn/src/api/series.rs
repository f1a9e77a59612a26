//! The state that consecutive direct reads share.

use kv::api::PausedRead;

/// Carries one read's admission to the next (FAST-READ-4).
#[derive(Default)]
pub struct ReadSeries {
    /// With whether its snapshot may have intents.
    pub(crate) last: Option<(PausedRead, bool)>,
}
