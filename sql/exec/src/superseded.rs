//! The versions that a statement has selected, and that changed before it had their locks.

use bytes::Bytes;
use sql_rows::Row;

/// The most versions that a statement keeps.
const MAX_VERSIONS: usize = 64;

#[derive(Clone)]
pub(crate) struct OldVersion {
    pub(crate) key: Bytes,
    pub(crate) stored: Bytes,
    /// The address of the node that has locked it as part of a join, and the row of that join.
    pub(crate) joined: Option<(usize, Row)>,
}

#[derive(Default)]
pub(crate) struct Superseded(pub(crate) Vec<OldVersion>);

impl Superseded {
    /// Keeps and returns the `old` version of a key, if the locked one differs.
    pub(crate) fn note(
        &mut self,
        key: &[u8],
        old: Option<&[u8]>,
        locked: Option<&[u8]>,
    ) -> Option<&mut OldVersion> {
        let old = old.filter(|_| old != locked && self.0.len() < MAX_VERSIONS)?;
        let key = Bytes::copy_from_slice(key);
        let stored = Bytes::copy_from_slice(old);
        self.0.push(OldVersion { key, stored, joined: None });
        self.0.last_mut()
    }
}
