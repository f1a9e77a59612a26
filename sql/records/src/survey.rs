//! Finds out with one request which kinds of background work exist, usually none.
//!
//! Every node looks for several kinds of work every few seconds. It scans for one only if the survey
//! has not ruled it out.
//!
//! - SURVEY-1. A survey only delays work, by a bounded time. One that has failed, is old or was
//!   never taken rules out nothing.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use txn::rows::Rows;

use crate::claim::Claims;
use crate::keys;

/// Callers within this time share a survey.
const FRESH: Duration = Duration::from_millis(250);
/// The age up to which a survey rules out work: the period of a node's patrol, with some slack.
const VALID: Duration = Duration::from_secs(8);
/// A survey that meets an open transaction's intent must not hold up the other kinds of work.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The rows that a survey reads of each kind. More schedules than that take a request of their own.
const ROWS: usize = 32;

/// A kind of catalog row that background tasks look for.
#[derive(Clone, Copy, PartialEq)]
pub enum Work {
    /// Schema locks, held or abandoned.
    SchemaLocks,
    /// Active jobs.
    Jobs,
    /// Schedules.
    Schedules,
    /// Heartbeats of staged indexes.
    Staging,
    /// Heartbeats of temporary schemas.
    Temporary,
    /// Pending deletions of dropped objects.
    PendingDrops,
    /// Replication slots, and the databases that still record changes for earlier ones.
    Slots,
}

/// The rows of each kind of work.
fn spans() -> [(Work, (Bytes, Bytes)); 7] {
    [
        (Work::SchemaLocks, keys::schema_locks()),
        (Work::Jobs, keys::jobs(None)),
        (Work::Schedules, keys::schedules()),
        (Work::Staging, keys::staging_heartbeats()),
        (Work::Temporary, keys::all_temporary()),
        (Work::PendingDrops, keys::all_pending_drops()),
        (Work::Slots, keys::recordings_and_slots()),
    ]
}

/// A node's latest survey.
pub struct Survey {
    claims: Arc<Claims>,
    /// Until when the latest survey is fresh. Locked while one is taken.
    fresh_until: tokio::sync::Mutex<Duration>,
    /// The monotonic time at which it began, and the kinds of work that had no row.
    absent: Mutex<(Duration, Vec<Work>)>,
    /// The stored schedules, if it has read them all.
    schedules: Mutex<Option<Rows>>,
}

impl Survey {
    /// Creates a survey that has ruled out nothing yet.
    pub fn new(claims: Arc<Claims>) -> Self {
        Survey {
            claims,
            fresh_until: tokio::sync::Mutex::default(),
            absent: Mutex::default(),
            schedules: Mutex::default(),
        }
    }

    /// Takes a survey, unless another caller has just done so.
    #[txn::boxed]
    pub async fn refresh(&self) {
        let mut fresh_until = self.fresh_until.lock().await;
        let began = self.claims.env.clock.monotonic();
        if began < *fresh_until {
            return;
        }
        let mut txn = self.claims.db.begin(self.claims.with_timeout(TIMEOUT));
        let kinds = spans();
        let asked = kinds.clone().map(|(_, (start, end))| start..end);
        let pages = txn.scan_spans(&asked, ROWS).await.unwrap_or_default();
        let mut absent = Vec::new();
        let mut schedules = None;
        for ((work, _), (rows, unread)) in kinds.into_iter().zip(pages) {
            if rows.is_empty() && unread.is_none() {
                absent.push(work);
            }
            if work == Work::Schedules && unread.is_none() {
                schedules = Some(rows);
            }
        }
        *self.schedules.lock().unwrap_or_else(PoisonError::into_inner) = schedules;
        *self.absent.lock().unwrap_or_else(PoisonError::into_inner) = (began, absent);
        *fresh_until = self.claims.env.clock.monotonic() + FRESH;
    }

    /// Returns the stored values of all schedules, if the latest survey has read them.
    pub fn schedules(&self) -> Option<Vec<Bytes>> {
        let rows = self.schedules.lock().unwrap_or_else(PoisonError::into_inner);
        rows.as_ref().map(|rows| rows.to_vec().into_iter().map(|row| row.value).collect())
    }

    /// Returns false if a recent survey has found no such work (SURVEY-1).
    pub fn may_have(&self, work: Work) -> bool {
        let valid = self.claims.db.reports().patrol_period(VALID);
        let (began, absent) = &*self.absent.lock().unwrap_or_else(PoisonError::into_inner);
        !absent.contains(&work) || *began + valid <= self.claims.env.clock.monotonic()
    }
}
