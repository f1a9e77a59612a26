//! Locks the rows that a statement has selected, and decides what happens to a row that has changed
//! since: the statement uses it, tests it again, skips it or restarts. Scans and operators only say
//! which rows they want.
//!
//! | The statement selects rows by | It calls |
//! |---|---|
//! | one key | [`Lookup`] |
//! | keys or a span, without a filter | [`lock_keys`] or [`lock_page`], and then [`used_rows`] |
//! | a filter | [`Selected`] |
//! | a join | [`JoinLocks`] |
//!
//! All of them lock through [`locking`], learn from [`moves`] which keys have lost their rows, and
//! take the meaning of a new version from [`outcome`]. At READ COMMITTED these rules apply:
//!
//! - RECHECK-1. A statement uses a row only if its snapshot has the row, and both that version and
//!   the locked one satisfy its conditions. Other tables and subqueries stay at the snapshot.
//! - RECHECK-2. A scan tests its own spans and filter. If a column has changed by which a node
//!   above selects rows, that node would test only the new version. The statement then restarts if
//!   it can, and otherwise stays at its snapshot.
//! - RECHECK-3. A row that has moved to another primary key or partition restarts the statement,
//!   and one that another row has replaced is skipped (`moves`). A statement that cannot restart
//!   follows a row that has only changed its tenant (`relocated`).
//! - RECHECK-4. A `ctid` that the statement has read stands for one version, but encodes only the
//!   key. A newer version therefore restarts the statement.
//! - RECHECK-5. FOR KEY SHARE admits updates that keep the keys, so it uses the snapshot's version
//!   of such a row. After a wait for FOR UPDATE, it uses what that lock's holder has written.
//! - RECHECK-6. The pages from which a locking scan selects rows are in the snapshot's read set. The
//!   snapshot therefore advances only if they are unchanged, and never includes part of a transaction.

mod join;
mod locking;
mod lookup;
mod moves;
mod outcome;
mod relocated;
mod scan;
mod selected;
mod sources;

pub(crate) use locking::{found, lock_keys, lock_page, of_row, with_last};
pub(crate) use lookup::Lookup;
pub use moves::MAX_WATCHED_ATTEMPTS;
pub(crate) use moves::{check_watched, record_move, record_reuse, watch};
pub(crate) use outcome::{keys_of, tracks_pages};
pub(crate) use scan::{row_of_recheck, used_rows, without_own_changes};
pub(crate) use selected::Selected;
pub(crate) use sources::JoinLocks;
