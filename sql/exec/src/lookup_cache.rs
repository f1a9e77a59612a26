//! Hash tables that a statement builds once a linear search has been repeated a few times.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_plan::Expr;
use sql_rows::Row;
use sql_values::memory::Reservation;
use sql_values::types::{Form, SqlType};

use crate::keys::KeyTable;

/// Linear searches that run before a table is built.
pub(crate) const FEW_SEARCHES: usize = 4;

/// The values of an IN list or array.
pub(crate) struct ValueSet {
    pub(crate) values: KeyTable,
    pub(crate) has_null: bool,
    pub(crate) held: Reservation,
}

/// The rows of a system table, grouped by the columns that outer rows look up.
pub(crate) struct RowIndex {
    pub(crate) keys: KeyTable,
    /// The rows of each key, by the key's number.
    pub(crate) rows: Vec<Vec<Row>>,
    pub(crate) held: Reservation,
}

/// Tables by the address of their expression or node, which stays fixed while the plan runs.
pub(crate) struct LookupCache<T>(Mutex<Entries<T>>);

/// The number of searches so far, and the table if it was built.
type Entries<T> = BTreeMap<usize, (usize, Option<Arc<T>>)>;

impl<T> LookupCache<T> {
    pub(crate) fn new() -> Self {
        LookupCache(Mutex::default())
    }

    fn entries(&self) -> MutexGuard<'_, Entries<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a search and returns the table, if any. Calls `build` once for each owner, when
    /// `after` searches have run. If that returns `None`, as it does for lack of memory, searches
    /// stay linear.
    pub(crate) fn get<O>(
        &self,
        owner: &O,
        after: usize,
        build: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        let address = std::ptr::from_ref(owner).addr();
        let mut entries = self.entries();
        let (searches, table) = entries.entry(address).or_default();
        *searches += 1;
        if *searches != after + 1 {
            return table.clone();
        }
        // Building evaluates expressions, which may use this cache.
        drop(entries);
        let table = Arc::new(build()?);
        self.entries().entry(address).or_default().1 = Some(table.clone());
        Some(table)
    }
}

/// True if equal values of the two types have equal hashes.
pub(crate) fn hash_alike(left: SqlType, right: SqlType) -> bool {
    use Form as F;
    match (left.form(), right.form()) {
        (F::Record, _) => false,
        (F::Int2 | F::Int4 | F::Int8, F::Int2 | F::Int4 | F::Int8)
        | (F::Text, F::Text)
        | (F::Oid, F::Oid) => true,
        _ => left.base() == right.base(),
    }
}

/// True if the expression has one value throughout the statement.
pub(crate) fn is_invariant(expr: &Expr) -> bool {
    let mut reads_row = false;
    expr.look(&mut |part, depth| {
        reads_row |= match part {
            Expr::Slot(..) => depth == 0,
            Expr::Outer { level, .. } => level + 1 >= depth,
            _ => false,
        };
    });
    !reads_row && !expr.is_volatile()
}
