//! A one-phase commit, and the batch that carries it between nodes.

use std::cmp::Reverse;

use bytes::Bytes;
use kv::clock::Timestamp;

use super::{
    BatchRequest, CheckVersion, DeleteSpan, EndTxn, Put, Receipt, Refresh, Request, RequestKind,
    Response, Restock, Ticket, TxnMeta, TxnRecord,
};

/// All writes of a transaction, and all that must hold for it to commit them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Commit {
    /// The transaction.
    pub txn: TxnMeta,
    /// Ascending, one for each key.
    pub writes: Vec<Put>,
    /// Spans to delete. They exclude all other changes.
    pub deletions: Vec<DeleteSpan>,
    /// The provisional versions that the writes build on.
    pub versions: Vec<CheckVersion>,
    /// The stocks of written counters.
    pub restock: Vec<Restock>,
    /// The keys that are locked and not written.
    pub locked: Vec<Bytes>,
    /// See [`BatchRequest::checks`].
    pub checks: Vec<Refresh>,
    /// See [`EndTxn::deadline`].
    pub deadline: u64,
    /// See [`EndTxn::receipt`].
    pub receipt: Option<Box<Receipt>>,
    /// See [`BatchRequest::can_forward`].
    pub can_forward: bool,
    /// See [`BatchRequest::is_joint`].
    pub is_joint: bool,
    /// See [`BatchRequest::max_wait_ms`].
    pub max_wait_ms: Option<u32>,
    /// See [`BatchRequest::tickets`].
    pub tickets: Vec<Ticket>,
    /// A power loss may undo the commit. Only the gateway's own node learns this.
    pub is_expendable: bool,
}

impl Commit {
    /// Returns the position of a key's write.
    pub fn position_of(&self, key: &[u8]) -> Option<usize> {
        self.writes.binary_search_by(|put| put.key[..].cmp(key)).ok()
    }

    /// Encodes the commit for another node.
    pub fn to_batch(&self) -> BatchRequest {
        let end = EndTxn {
            commit: true,
            one_phase: true,
            keys: self.locked.clone(),
            deadline: self.deadline,
            receipt: self.receipt.clone(),
            ..EndTxn::default()
        };
        let kinds = (self.deletions.iter().cloned().map(RequestKind::DeleteSpan))
            .chain(self.writes.iter().cloned().map(RequestKind::Put))
            .chain(self.versions.iter().cloned().map(RequestKind::CheckVersion))
            .chain(self.restock.iter().cloned().map(RequestKind::Restock))
            .chain([RequestKind::EndTxn(end)]);
        BatchRequest {
            txn: Some(self.txn.clone()),
            requests: kinds.map(|kind| Request { kind: Some(kind) }).collect(),
            checks: self.checks.clone(),
            can_forward: self.can_forward,
            is_joint: self.is_joint,
            max_wait_ms: self.max_wait_ms,
            tickets: self.tickets.clone(),
            ..BatchRequest::default()
        }
    }

    /// Decodes a batch, if it ends with a one-phase commit. Errors are human-readable.
    pub fn from_batch(batch: &BatchRequest) -> Option<Result<Commit, String>> {
        match batch.requests.split_last()? {
            (Request { kind: Some(RequestKind::EndTxn(end)) }, others) if end.one_phase => {
                Some(Commit::decode(batch, others, end))
            }
            _ => None,
        }
    }

    fn decode(batch: &BatchRequest, requests: &[Request], end: &EndTxn) -> Result<Commit, String> {
        if !end.commit || !end.resolve.is_empty() {
            return Err("a one-phase commit that aborts or resolves intents".into());
        }
        let mut commit = Commit {
            txn: batch.txn.clone().ok_or("request requires a transaction")?,
            writes: Vec::with_capacity(requests.len()),
            locked: end.keys.clone(),
            checks: batch.checks.clone(),
            deadline: end.deadline,
            receipt: end.receipt.clone(),
            can_forward: batch.can_forward,
            is_joint: batch.is_joint,
            max_wait_ms: batch.max_wait_ms,
            tickets: batch.tickets.clone(),
            ..Commit::default()
        };
        for request in requests {
            match request.kind.clone() {
                Some(RequestKind::Put(put)) => commit.writes.push(put),
                Some(RequestKind::DeleteSpan(deletion)) => commit.deletions.push(deletion),
                Some(RequestKind::CheckVersion(version)) => commit.versions.push(version),
                Some(RequestKind::Restock(restock)) => commit.restock.push(restock),
                Some(other) => return Err(format!("{} within a one-phase commit", other.name())),
                None => return Err("a request of an unknown kind".into()),
            }
        }
        // A key gets one version per commit: that of its last write.
        let writes = &mut commit.writes;
        writes.sort_by(|a, b| (&a.key, Reverse(a.sequence)).cmp(&(&b.key, Reverse(b.sequence))));
        writes.dedup_by(|earlier, last| earlier.key == last.key);
        Ok(commit)
    }

    /// Returns the answers to a batch that has committed at `ts`.
    pub fn responses(batch: &BatchRequest, ts: Timestamp) -> Vec<Response> {
        let mut answers = vec![Response::default(); batch.requests.len()];
        if let Some(last) = answers.last_mut() {
            last.record = Some(Box::new(TxnRecord::committed(ts)));
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, sequence: u32) -> Put {
        Put { key: key.into(), value: Some(sequence.to_string().into()), sequence, lock: None }
    }

    #[test]
    fn a_commit_survives_its_encoding_with_the_last_write_of_each_key() {
        let commit = Commit {
            writes: vec![put("a", 3), put("b", 2)],
            versions: vec![CheckVersion { key: "a".into(), ts: 4 }],
            restock: vec![Restock { key: "b".into(), ..Restock::default() }],
            locked: vec!["c".into()],
            checks: vec![Refresh { from_ts: 5, ..Refresh::default() }],
            deadline: 6,
            receipt: Some(Box::default()),
            can_forward: true,
            is_joint: true,
            max_wait_ms: Some(7),
            tickets: vec![Ticket { key: "a".into(), number: 8 }],
            ..Commit::default()
        };
        let mut batch = commit.to_batch();
        batch.requests.insert(2, Request { kind: Some(RequestKind::Put(put("a", 1))) });
        assert_eq!(Commit::from_batch(&batch), Some(Ok(commit)));
    }
}
