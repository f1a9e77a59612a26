//! Updates that build on a version which is not durable yet (`server::provisional`).
//!
//! - TXN-PROVISIONAL-1. A provisional value is returned only to a *blind* update: one that writes
//!   only that key, and before its commit reports only what it would for the key's durable value.
//! - TXN-PROVISIONAL-2. A later read of the key first *confirms* the version: it waits until that
//!   is durable. Until then the key's write stays in the buffer, which refuses to return it.
//! - TXN-PROVISIONAL-3. The transaction commits only if the version does. A one-phase commit that
//!   writes the key carries the check. Any other commit confirms the version first.
//! - TXN-PROVISIONAL-4. A lost version fails the whole transaction, at every isolation level.

use std::sync::Arc;

use bytes::Bytes;
use kv::mutant::Mutant;

use super::error::TxnError;
use super::row_lock::RowLock;
use super::sender::request;
use super::{Access, Operation, TxnHandle};
use crate::api::{CheckVersion, MAX_ONE_PHASE_WRITES, Provisional, RequestKind};

/// The most unconfirmed versions. Further updates wait for durable ones.
const MAX_UNCONFIRMED: usize = 16;

/// A transaction's reads of provisional versions.
#[derive(Default)]
pub(super) struct ProvisionalReads {
    /// From the last response to a read.
    pub(super) offered: Option<Box<Provisional>>,
    pub(super) unconfirmed: Vec<CheckVersion>,
}

impl TxnHandle {
    /// Like [`crate::db::Access::Lock`], but may return a value whose commit is not durable yet.
    ///
    /// `is_blind` is called only then, with that value and the durable one. It must return true
    /// only if the caller would do nothing with either but compute the key's next value, without
    /// an error (TXN-PROVISIONAL-1).
    pub async fn get_for_blind_update(
        &mut self,
        key: Bytes,
        lock: RowLock,
        is_blind: &(dyn Fn([&Bytes; 2]) -> bool + Sync),
    ) -> Result<Option<Bytes>, TxnError> {
        self.begin_read(Access::Lock(lock), [&key])?;
        self.provisional.offered = None;
        // A read log would show the value's size. A shared snapshot cannot advance to the version.
        if self.provisional.unconfirmed.len() < MAX_UNCONFIRMED
            && self.read_log.is_none()
            && self.state.may_advance()
        {
            self.operation = Operation::Blind;
        }
        let read = self.read_key(key.clone(), Some(lock)).await;
        let value = self.settle(read)?;
        let Some(offered) = self.provisional.offered.take() else { return Ok(value) };
        let is_blind = value.as_ref().is_some_and(|value| is_blind([value, &offered.durable]));
        if is_blind || self.mutation(Mutant::UpdateRevealsProvisional) {
            self.buffer.sealed.push(key.clone());
            self.provisional.unconfirmed.push(CheckVersion { key, ts: offered.ts });
            return Ok(value);
        }
        // Nothing depends on the value, so its loss need not fail the transaction.
        self.read(key, Access::Lock(lock)).await
    }

    /// True if a read of some keys must first confirm a version (TXN-PROVISIONAL-2).
    pub(super) fn is_unconfirmed(&self, is_read: impl Fn(&Bytes) -> bool) -> bool {
        self.provisional.unconfirmed.iter().any(|it| is_read(&it.key))
    }

    /// Confirms the versions of the keys that a read is about to return (TXN-PROVISIONAL-2).
    pub(super) async fn confirm_before_read(
        &mut self,
        is_read: impl Fn(&Bytes) -> bool,
    ) -> Result<(), TxnError> {
        while let Some(at) = self.provisional.unconfirmed.iter().position(|it| is_read(&it.key)) {
            if self.mutation(Mutant::OwnWriteRevealsProvisional) {
                self.buffer.sealed.clear();
                break;
            }
            Box::pin(self.confirm(at)).await?;
        }
        Ok(())
    }

    /// Confirms the versions whose check the commit cannot carry (TXN-PROVISIONAL-3).
    pub(super) async fn confirm_before_commit(&mut self, one_phase: bool) -> Result<(), TxnError> {
        if !one_phase || self.buffer.len() + MAX_UNCONFIRMED > MAX_ONE_PHASE_WRITES {
            return self.confirm_all().await;
        }
        // A savepoint rollback may have undone the write.
        while let Some(at) =
            self.provisional.unconfirmed.iter().position(|it| self.buffer.get(&it.key).is_none())
        {
            Box::pin(self.confirm(at)).await?;
        }
        Ok(())
    }

    /// Confirms every version, so that the buffered writes may become intents (TXN-PROVISIONAL-2,
    /// TXN-PROVISIONAL-3).
    pub(super) async fn confirm_all(&mut self) -> Result<(), TxnError> {
        while !self.provisional.unconfirmed.is_empty() {
            Box::pin(self.confirm(0)).await?;
        }
        Ok(())
    }

    async fn confirm(&mut self, at: usize) -> Result<(), TxnError> {
        let check = self.provisional.unconfirmed[at].clone();
        let key = check.key.clone();
        let batch = self.state.fixed_batch(vec![request(RequestKind::CheckVersion(check))]);
        let sent = self.sender.send_to_key(&key, Arc::new(batch), true, self.op_deadline());
        let answer = self.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
        // Unlike `TxnHandle::refusal`, this does not let the statement be repeated (TXN-PROVISIONAL-4).
        if let Some(error) = &answer.response.error {
            return Err(TxnError::from_server(error));
        }
        self.provisional.unconfirmed.swap_remove(at);
        self.buffer.sealed.retain(|sealed| *sealed != key);
        Ok(())
    }
}
