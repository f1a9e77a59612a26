//! Raft snapshots, for replicas that need truncated log entries.
//!
//! ```text
//!  leader's store                       receiving store
//!  core ─▶ send loop                    apply loop                          core
//!          one view ═ part ═══════════▶ stage
//!                   ◀═ acknowledged ═══
//!                   ═ last part ══════▶ fully staged ─ engine sync ───────▶ needed? no lease?
//!                                       mark, wipe, copy, mark ◀─ install ─ group paused
//!                                        └──────────── engine sync ───────▶ reset log, reopen
//!  replication resumes ◀═ installed ═══════════════════════════════════════
//! ```
//!
//! - STORE-SNAPSHOT-1. All parts come from one engine snapshot, at one applied index.
//! - STORE-SNAPSHOT-2. Parts are checksummed and staged by number. The replica is unchanged until
//!   all are durable, so a broken stream wastes only the transfer.
//! - STORE-SNAPSHOT-3. Installation writes a record, wipes the old and new spans, copies the parts
//!   and marks completion, in separate batches. After a crash, the store either has the old replica
//!   or resumes from the staged parts. A batch that deletes the parts that it copies records that
//!   in the record.
//! - STORE-SNAPSHOT-4. The log belongs to the old replica until the completion record is durable.
//!   It is then reset, and the record deleted.
//! - STORE-SNAPSHOT-5. A replica accepts a snapshot only if its last entry is beyond the commit
//!   index and absent from the log. Resetting the log then loses no acknowledged data (Raft section
//!   7). A damaged replica also accepts other snapshots, but then keeps its log (DAMAGE-4).
//! - STORE-SNAPSHOT-6. A snapshot must not overlap another local replica, at staging or
//!   installation. Replicas that it proves were merged away are removed (MERGE-7 and MERGE-8).
//! - STORE-SNAPSHOT-7. A leaseholder is never replaced, and a replica is unpublished during
//!   installation. Earlier reads have their own engine snapshot, and new reads recheck after taking
//!   theirs (`Shared::hidden`).
//! - STORE-SNAPSHOT-8. A replica exchanges no messages during installation. Pending proposals get
//!   an unknown outcome, since the snapshot may include them.
//! - STORE-SNAPSHOT-9. Lost parts are resent from the same view, and duplicates are ignored. A
//!   stream survives a link failure until the receiver may have given up its staging slot.
//! - STORE-SNAPSHOT-10. A lease that arrives in a snapshot lacks its read summary and is left to
//!   expire. Treating all keys as read until its end would push writes into the future, hidden from
//!   later readers.
//! - STORE-SNAPSHOT-11. Installations that run together touch no common key, and the later one
//!   removes no replica that the earlier one may still merge with.
//! - STORE-SNAPSHOT-12. The leader keeps the log after a snapshot for as long as the receiver
//!   answers that it is installing (TRUNCATION-2).
//! - STORE-SNAPSHOT-13. A large snapshot that replaces no replica stages only the range's state, and
//!   writes its other entries in place. A record precedes them, and goes only with the start of the
//!   installation or after their removal, which blocks other snapshots (REMOVAL-4).
//!
//! A store has two slots for sending and two for receiving: one for ranges of several segments, which
//! take minutes, and one for the others. Together they send at most
//! [`crate::store::StoreConfig::snapshot_bytes_per_second`], each with up to 16 parts of about 512 KiB
//! (or one entry) in flight. Staged parts go directly to table files. Both engine syncs are requested
//! immediately, because other snapshots wait for them.
//!
//! Not supported: resuming a stream after a restart, and senders other than the leader.

mod in_place;
pub(crate) mod install;
mod send;
mod stage;

pub use send::OutgoingSnapshot;
pub(crate) use send::send_loop;
pub use stage::Stage;
pub(crate) use stage::{Staging, WINDOW, check};
