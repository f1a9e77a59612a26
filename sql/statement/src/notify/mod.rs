//! Cluster-wide LISTEN and NOTIFY.
//!
//! A listener on any node receives each committed notification on its channels exactly once, and no
//! uncommitted one. All listeners see the same commit order.
//!
//! ```text
//!  NOTIFY, pg_notify ─▶ notes (per transaction) ─ commit ─▶ rows in the system range
//!                                                              │ one feed per listening node
//!  client ◀─ between transactions ◀─ listening (per session) ◀─ log (per node)
//! ```
//!
//! - NOTIFY-1. The notifying transaction writes the notification, so it exists exactly if that
//!   commits.
//! - NOTIFY-2. LISTEN first prevents further commits at or below its timestamp. The session
//!   receives all later commits, however old their transactions are.
//! - NOTIFY-3. A row's key holds the time its commit began, and the commit completes within
//!   [`hub::MAX_COMMIT`]. Nodes therefore scan only recent rows.
//! - NOTIFY-4. As in PostgreSQL, a client receives its own notifications before ReadyForQuery.
//!   Clients such as psql do not check again until the next query.
//! - NOTIFY-5. A session that falls far enough behind to miss a notification is terminated.
//! - NOTIFY-6. A transaction writes to one random bucket, so that ranges can divide the writes of
//!   even a single channel. A feed reads all buckets, also before it learns that their gate is
//!   open.
//!
//! Rows are deleted after a minute ([`hub`]). Their MVCC history is kept for ten more, so a
//! partitioned node can catch up. They have their own ranges, with a shorter GC TTL than the
//! catalog.

mod actions;
mod hub;
mod listening;
pub mod log;

pub use actions::{ChannelMessage, NotifyActions};
pub use hub::Hub;
pub use listening::Listening;

/// A notification delivered to a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notification {
    /// The sender's connection ID.
    pub pid: i32,
    /// The channel name.
    pub channel: String,
    /// The payload text.
    pub payload: String,
}

impl Notification {
    /// Returns the approximate size in memory.
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.channel.len() + self.payload.len()
    }
}
