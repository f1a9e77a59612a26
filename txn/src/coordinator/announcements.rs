//! Withdraws the *announcements* of rows that a READ COMMITTED block has locked for a write, and not written.
//!
//! A leaseholder knows a buffered write only by its lock, so an insert of the row's key waits for that
//! ([`LockCondition::IfAbsent`]). If the write did not happen, or was rolled back, it should not.
//!
//! - ANNOUNCEMENTS-1. An announcement is withdrawn only between statements. A later write locks its row again, which
//!   renews the announcement.
//! - ANNOUNCEMENTS-2. An announcement that stays costs only a wait, so a failed withdrawal is ignored.

use std::time::Duration;

use bytes::Bytes;

use super::row_lock::RowLock;
use super::sender::request;
use super::wait::LockWait;
use super::{Isolation, Txn, TxnHandle};
use crate::api::{
    Announcement, BatchRequest, Get, LockCondition, LockMode, LockStrength, RequestKind, WaitPolicy,
};

/// A transaction with more locks does not look through them after each statement.
const MAX_LOCKS: usize = 256;

impl TxnHandle {
    /// Records that a read has locked an existing row.
    pub(super) fn note_announcement(&mut self, key: &[u8], lock: RowLock) {
        let announces = !lock.is_query && lock.strength.conflicts(LockStrength::Share);
        if announces && let Some(held) = self.locks.keys.get_mut(key) {
            // An upsert also locks the entry by which it finds its row, and never writes that.
            let is_scanned = lock.condition == LockCondition::IfPresent;
            held.announcement = held.announcement.max(if is_scanned {
                Announcement::Doubtful
            } else {
                Announcement::Certain
            });
        }
    }

    /// Call if the transaction may not write some of the rows that it has locked for that.
    pub(super) fn doubt_announcements(&mut self) {
        if self.locks.keys.len() <= MAX_LOCKS {
            let all = self.locks.keys.values_mut();
            all.filter(|it| it.announcement == Announcement::Certain)
                .for_each(|it| it.announcement = Announcement::Doubtful);
        }
    }

    fn idle_claims(&self) -> impl Iterator<Item = &Bytes> {
        let applies = self.isolation == Isolation::ReadCommitted
            && self.phase.is_open()
            && self.locks.keys.len() <= MAX_LOCKS;
        let doubtful = self.locks.keys.iter().take_while(move |_| applies);
        let doubtful =
            doubtful.filter(|(_, held)| held.announcement == Announcement::Doubtful).map(|it| it.0);
        doubtful.filter(|key| {
            self.buffer.get_sealed(key, u32::MAX).is_none() && !self.is_in_flight(key)
        })
    }
}

impl Txn {
    /// Turns the locks of rows that the transaction has not written into those of a query (ANNOUNCEMENTS-1).
    pub async fn withdraw_announcements(&mut self) {
        if self.idle_claims().next().is_some() {
            self.send_withdrawals().await;
        }
    }

    #[kv::boxed]
    async fn send_withdrawals(&mut self) {
        let keys = Vec::from_iter(self.idle_claims().cloned());
        for key in &keys {
            self.locks
                .keys
                .entry(key.clone())
                .and_modify(|held| held.announcement = Announcement::None);
        }
        // A kept response would spare the next write its request.
        self.locks.early = None;
        // A leaseholder that does not know the field answers like a look, which never waits.
        let policy = WaitPolicy::Skip as i32;
        let mode = Some(LockMode { policy, withdraws_announcement: true, ..LockMode::default() });
        let gets = keys.into_iter().map(|key| Get { key, lock: false, mode }).collect();
        let blank =
            LockWait::default().complete(self.state.fixed_batch(Vec::new()), Duration::ZERO);
        let batch = |gets: &[Get]| BatchRequest {
            requests: gets.iter().cloned().map(RequestKind::Get).map(request).collect(),
            ..blank.clone()
        };
        // ANNOUNCEMENTS-2.
        let sent = self.sender.fan_out(gets, self.fan_out_deadline(), batch);
        self.sender.env.clock.timeout(Duration::from_secs(1), sent).await;
    }
}
