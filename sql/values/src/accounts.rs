//! The accounts for the [loaded](crate::loaded) definitions of types, collations and functions.
//!
//! Three rules keep the memory small and fairly shared:
//!
//! - ACCOUNTS-1. Equal definitions are stored once. The table holds a fingerprint instead of a key,
//!   and a definition refers to the ones that it contains.
//! - ACCOUNTS-2. A new definition is charged to the role whose statement needs it ([`Payer`]). A
//!   role that has used its share fails alone.
//! - ACCOUNTS-3. Decoding a stored definition is never refused ([`stored`]), because its creator
//!   has paid for it, possibly on another node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use crate::error::{SqlError, SqlResult, SqlState};

/// The share of one role.
pub const MAX_ROLE_BYTES: usize = 64 << 20;
/// The limit for all roles together, and separately for [`Payer::Node`].
const MAX_TOTAL_BYTES: usize = 512 << 20;
/// What a role may use even if the others have reached the limit for all.
const MIN_ROLE_BYTES: usize = 1 << 20;
/// The table's overhead for one definition.
const ENTRY_BYTES: usize = 80;
const FULL: &str = "too many type and function definitions on this node";

/// The account that new definitions are charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Payer {
    /// The bootstrap role and the node's background work.
    Node,
    /// Any other role, by OID.
    Role(u32),
    /// Stored definitions, which have no limit (ACCOUNTS-3).
    Catalog,
}

thread_local! {
    /// Set for the duration of a poll, so it follows a task from thread to thread.
    static PAYER: Cell<Payer> = const { Cell::new(Payer::Node) };
}

impl Payer {
    /// Runs `run` and charges its new definitions to this account.
    pub fn within<T>(self, run: impl FnOnce() -> T) -> T {
        // Restores the outer account, also after a panic.
        let _outer = std::mem::DropGuard::new(PAYER.replace(self), |outer| PAYER.set(outer));
        run()
    }

    /// Returns the bytes that this account has used on this node.
    pub fn used(self) -> usize {
        accounts().of(self)
    }
}

/// Runs `decode` without charging the current role (ACCOUNTS-3).
pub fn stored<T>(decode: impl FnOnce() -> T) -> T {
    Payer::Catalog.within(decode)
}

#[derive(Default)]
struct Accounts {
    used: BTreeMap<Payer, usize>,
    of_all_roles: usize,
}

impl Accounts {
    fn of(&self, payer: Payer) -> usize {
        self.used.get(&payer).copied().unwrap_or(0)
    }

    fn charge(&mut self, payer: Payer, bytes: usize) -> SqlResult<()> {
        let used = self.of(payer).saturating_add(bytes);
        let (whose, limit) = match payer {
            Payer::Role(_) if used > MAX_ROLE_BYTES => ("This role has", MAX_ROLE_BYTES),
            Payer::Role(_)
                if used > MIN_ROLE_BYTES && self.of_all_roles + bytes > MAX_TOTAL_BYTES =>
            {
                ("The ordinary roles have", MAX_TOTAL_BYTES)
            }
            Payer::Node if used > MAX_TOTAL_BYTES => ("The bootstrap role has", MAX_TOTAL_BYTES),
            _ => {
                self.used.insert(payer, used);
                self.of_all_roles += if matches!(payer, Payer::Role(_)) { bytes } else { 0 };
                return Ok(());
            }
        };
        Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, FULL)
            .detail(format!("{whose} loaded {} MiB of definitions.", limit >> 20))
            .hint("End the transaction, and close cursors and prepared statements, to free types."))
    }

    fn refund(&mut self, payer: Payer, bytes: usize) {
        match self.of(payer).saturating_sub(bytes) {
            0 => self.used.remove(&payer),
            left => self.used.insert(payer, left),
        };
        self.of_all_roles -= if matches!(payer, Payer::Role(_)) { bytes } else { 0 };
    }
}

/// True if the error says that an account is full.
pub fn is_full(error: &SqlError) -> bool {
    error.state == SqlState::PROGRAM_LIMIT_EXCEEDED && error.message == FULL
}

/// The charge for a definition, which is refunded when this is dropped.
pub struct Charge {
    payer: Payer,
    bytes: usize,
}

impl Charge {
    /// Charges the current account. Fails with 54000 if it is full.
    pub fn new(bytes: usize) -> SqlResult<Charge> {
        let payer = PAYER.get();
        let bytes = bytes + ENTRY_BYTES;
        accounts().charge(payer, bytes)?;
        Ok(Charge { payer, bytes })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        accounts().refund(self.payer, self.bytes);
    }
}

fn accounts() -> MutexGuard<'static, Accounts> {
    static ACCOUNTS: LazyLock<Mutex<Accounts>> = LazyLock::new(Mutex::default);
    // Nothing panics under this lock.
    ACCOUNTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Estimates the heap size of a string, with the allocator's overhead.
pub fn string_bytes(text: &str) -> usize {
    text.len() + 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_that_has_used_its_share_fails_alone() {
        let charge = |payer: Payer, bytes: usize| payer.within(|| Charge::new(bytes));
        let (greedy, other) = (Payer::Role(1), Payer::Role(2));
        let share = charge(greedy, MAX_ROLE_BYTES - 100).unwrap();
        assert!(charge(greedy, 0).is_err_and(|error| is_full(&error)));
        assert!(charge(other, 0).is_ok());
        assert!(greedy.within(|| stored(|| Charge::new(1_000))).is_ok());
        drop(share);
        assert!(charge(greedy, 0).is_ok());
        assert_eq!(PAYER.get(), Payer::Node);
    }

    #[test]
    fn all_roles_together_leave_room_for_each_role() {
        let mut accounts = Accounts::default();
        let fits = |role: &u32| accounts.charge(Payer::Role(*role), MAX_ROLE_BYTES).is_ok();
        assert_eq!((0..100).filter(fits).count(), MAX_TOTAL_BYTES / MAX_ROLE_BYTES);
        accounts.charge(Payer::Role(99), MIN_ROLE_BYTES).unwrap();
        accounts.charge(Payer::Role(99), 1).unwrap_err();
        accounts.charge(Payer::Node, MAX_TOTAL_BYTES).unwrap();
        accounts.charge(Payer::Node, 1).unwrap_err();
    }
}
