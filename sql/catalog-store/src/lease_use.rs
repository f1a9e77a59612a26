//! The reference by which a transaction counts as one user of a lease.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use txn::db::CommitDeadline;

/// The counted reference, or `None` once a clone has taken it away.
type Reference = Option<Arc<CommitDeadline>>;

/// One use of a lease. Clones share it.
pub(crate) struct Use(Mutex<Place>);

/// Most uses never have a clone, so only the first clone moves the reference to the heap.
enum Place {
    Inline(Reference),
    Shared(Arc<Mutex<Reference>>),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Use {
    pub(crate) fn new(users: Arc<CommitDeadline>) -> Self {
        Use(Mutex::new(Place::Inline(Some(users))))
    }

    fn with_reference<T>(&self, visit: impl FnOnce(&mut Reference) -> T) -> T {
        match &mut *lock(&self.0) {
            Place::Inline(reference) => visit(reference),
            Place::Shared(shared) => visit(&mut lock(shared)),
        }
    }

    /// Takes the reference away from all clones.
    pub(crate) fn into_sole(self) -> Self {
        Use(Mutex::new(Place::Inline(self.with_reference(Option::take))))
    }

    /// True if a clone has taken the reference away.
    pub(crate) fn is_surrendered(&self) -> bool {
        self.with_reference(|reference| reference.is_none())
    }
}

impl Clone for Use {
    fn clone(&self) -> Self {
        let mut place = lock(&self.0);
        let shared = match &mut *place {
            Place::Inline(reference) => Arc::new(Mutex::new(reference.take())),
            Place::Shared(shared) => shared.clone(),
        };
        *place = Place::Shared(shared.clone());
        Use(Mutex::new(Place::Shared(shared)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, CommitDeadline, Use};

    #[test]
    fn clones_count_as_one_user_until_one_of_them_takes_the_use_away() {
        let users = Arc::<CommitDeadline>::default();
        let first = Use::new(users.clone());
        let second = first.clone();
        let third = first.clone();
        drop(third);
        assert_eq!((Arc::strong_count(&users), first.is_surrendered()), (2, false));

        let sole = second.into_sole();
        assert!(first.is_surrendered() && !sole.is_surrendered());
        assert_eq!(Arc::strong_count(&users), 2);
        drop(sole);
        assert_eq!(Arc::strong_count(&users), 1);
    }
}
