//! The messages of read leases. All require `Gate::ReadLeases`.

use kv::keys::successor;

use super::{Get, Refresh, Request, RequestKind, Scan, Span};

impl Request {
    /// Returns the keys of a read or refresh that neither takes nor examines locks.
    pub fn plain_read(&self) -> Option<Span> {
        match self.kind.as_ref()? {
            RequestKind::Get(Get { key, lock: false, mode: None }) => {
                Some(Span { start: key.clone(), end: successor(key) })
            }
            RequestKind::Scan(Scan { span, lock: false, mode: None, .. })
            | RequestKind::Refresh(Refresh { span, is_kept: false, lock: None, .. }) => {
                Some(span.clone())
            }
            RequestKind::ProcessScan(scan) => Some(scan.span.clone()),
            _ => None,
        }
    }
}
