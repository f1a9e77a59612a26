//! The parts of a descriptor that a transaction can depend on, and that a change can alter.
//!
//! | level | a lease at this level is held | a change at this level waits for |
//! |---|---|---|
//! | `Structure` | by each transaction that uses the table | readers and writers |
//! | `Writes` | by each transaction that writes to it | writers |
//! | `Privileges` | only by the node's cache, which each statement consults | no transaction |
//!
//! A lease covers its own level and those above it in the table. A change may alter its own level
//! and those below.
//!
//! A descriptor's version has one bit field per level. A change increments the field of its level
//! and clears the lower bits, so two versions agree at a level exactly if their *epochs*, the bits
//! down to that field, are equal. An overflow carries into the next field, which can cause a retry
//! but never hides a change.

use sql_catalog::descriptor::TableDescriptor;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Level {
    /// Everything that a query depends on: names, columns, indexes, the storage layout.
    Structure = 0,
    /// Foreign keys and triggers.
    Writes = 1,
    /// Privileges and roles.
    Privileges = 2,
}

impl Level {
    pub(crate) const ALL: [Level; 3] = [Level::Structure, Level::Writes, Level::Privileges];

    fn shift(self) -> u32 {
        match self {
            Level::Structure => 32,
            Level::Writes => 16,
            Level::Privileges => 0,
        }
    }

    /// The part of a version that a lease at this level keeps constant.
    pub(crate) fn epoch(self, version: u64) -> u64 {
        version >> self.shift()
    }

    /// Whether two versions of a table are the same at this level.
    pub(crate) fn agrees(self, one: &TableDescriptor, other: &TableDescriptor) -> bool {
        self.epoch(one.version) == self.epoch(other.version)
    }

    /// The version after a change at this level.
    pub(crate) fn next_version(self, version: u64) -> u64 {
        (self.epoch(version) + 1) << self.shift()
    }

    /// The widest lease that a change at this level leaves valid.
    pub(crate) fn unaffected(self) -> Option<Level> {
        Level::ALL.into_iter().rfind(|level| *level < self)
    }

    /// The leases that a change at this level must wait for.
    pub(crate) fn affected(self) -> impl Iterator<Item = Level> {
        Level::ALL.into_iter().filter(move |level| *level >= self)
    }

    /// Whether a change at this level may turn `old` into `new`.
    pub(crate) fn permits(self, old: &TableDescriptor, new: &TableDescriptor) -> bool {
        if self == Level::Structure {
            return true;
        }
        let mut expected =
            TableDescriptor { version: new.version, rights: new.rights.clone(), ..old.clone() };
        if let Some(roles) = new.roles() {
            expected = expected.with_roles(roles.clone());
        }
        if self == Level::Writes {
            expected.foreign_keys.clone_from(&new.foreign_keys);
            expected.references.clone_from(&new.references);
            expected.triggers.clone_from(&new.triggers);
        }
        // Compares the stored form, because a NaN default is not equal to itself.
        crate::codec::encode_table(&expected) == crate::codec::encode_table(new)
    }
}
