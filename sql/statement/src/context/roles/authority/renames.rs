//! The new names of a session's roles, from the statement that notices them until the session adopts
//! them.

use std::sync::OnceLock;

/// A list that only grows, so that a statement can add to it while it borrows a name.
#[derive(Default)]
pub(super) struct Renames(OnceLock<Box<Rename>>);

struct Rename {
    role: u32,
    name: String,
    later: Renames,
}

impl Renames {
    fn entries(&self) -> impl Iterator<Item = &Rename> {
        std::iter::successors(self.0.get(), |it| it.later.0.get()).map(|it| &**it)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.get().is_none()
    }

    /// Returns each role with a new name, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &str)> {
        self.entries().map(|it| (it.role, it.name.as_str()))
    }

    /// Returns a role's latest name. `role` is called only if the list has an entry.
    pub(super) fn name_of(&self, role: impl Fn() -> Option<u32>) -> Option<&str> {
        self.iter().filter(|(known, _)| Some(*known) == role()).last().map(|(_, name)| name)
    }

    pub(super) fn push(&self, role: u32, name: &str) {
        let end = self.entries().last().map_or(self, |last| &last.later);
        // If two calls race, the next statement notices the lost name again.
        end.0.get_or_init(|| Box::new(Rename { role, name: name.into(), later: Self::default() }));
    }
}
