//! Object ownership and access control lists (ACLs).
//!
//! - RIGHTS-1. The owner controls an object and grants privileges on it. An object without an
//!   explicit ACL has its kind's defaults ([`Securable::of_everybody`]).
//! - RIGHTS-2. Each grant records a grantee and a grantor. REVOKE removes the revoking role's
//!   grants and those that depend on them.

use std::collections::BTreeMap;
use std::fmt;

/// The bootstrap superuser, which owns all objects that no other role created.
pub const BOOTSTRAP_ROLE: u32 = 10;

/// The PUBLIC pseudo-role.
pub const EVERYBODY: u32 = 0;

/// Privileges, as a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Privileges(u32);

/// Each privilege's ACL letter and keyword, in PostgreSQL's display order.
const NAMES: [(char, &str); 13] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('m', "MAINTAIN"),
];

impl Privileges {
    /// The empty set.
    pub const NONE: Privileges = Privileges(0);
    /// INSERT.
    pub const INSERT: Privileges = Privileges(1);
    /// SELECT.
    pub const SELECT: Privileges = Privileges(1 << 1);
    /// UPDATE.
    pub const UPDATE: Privileges = Privileges(1 << 2);
    /// DELETE.
    pub const DELETE: Privileges = Privileges(1 << 3);
    /// TRUNCATE.
    pub const TRUNCATE: Privileges = Privileges(1 << 4);
    /// REFERENCES.
    pub const REFERENCES: Privileges = Privileges(1 << 5);
    /// TRIGGER.
    pub const TRIGGER: Privileges = Privileges(1 << 6);
    /// EXECUTE.
    pub const EXECUTE: Privileges = Privileges(1 << 7);
    /// USAGE.
    pub const USAGE: Privileges = Privileges(1 << 8);
    /// CREATE.
    pub const CREATE: Privileges = Privileges(1 << 9);
    /// TEMPORARY.
    pub const TEMPORARY: Privileges = Privileges(1 << 10);
    /// CONNECT.
    pub const CONNECT: Privileges = Privileges(1 << 11);
    /// MAINTAIN, of PostgreSQL 17. It applies to tables, but is no part of [`Securable::all`], because
    /// PostgreSQL 15 lacks it. An owner needs no grant of it.
    pub const MAINTAIN: Privileges = Privileges(1 << 12);

    /// Returns the union.
    pub const fn and(self, other: Privileges) -> Privileges {
        Privileges(self.0 | other.0)
    }

    /// Returns the intersection.
    pub const fn among(self, other: Privileges) -> Privileges {
        Privileges(self.0 & other.0)
    }

    /// Returns the set difference.
    pub const fn without(self, other: Privileges) -> Privileges {
        Privileges(self.0 & !other.0)
    }

    /// Returns whether `other` is a subset of this set.
    pub const fn has(self, other: Privileges) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the bit mask for storage.
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Decodes a bit mask, ignoring unknown bits.
    pub fn of_bits(bits: u32) -> Privileges {
        Privileges(bits & ((1 << NAMES.len()) - 1))
    }

    /// Parses a privilege keyword, ignoring case.
    pub fn named(word: &str) -> Option<Privileges> {
        let word = if word.eq_ignore_ascii_case("temp") { "TEMPORARY" } else { word };
        let at = NAMES.iter().position(|(_, known)| known.eq_ignore_ascii_case(word))?;
        Some(Privileges(1 << at))
    }

    /// Yields each privilege with its ACL letter and keyword.
    pub fn each(self) -> impl Iterator<Item = (Privileges, char, &'static str)> {
        let all = NAMES.iter().enumerate();
        let one = move |(at, (letter, word)): (usize, &(char, &'static str))| {
            let one = Privileges(1 << at);
            self.has(one).then_some((one, *letter, *word))
        };
        all.filter_map(one)
    }
}

/// A class of object on which privileges are granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Securable {
    /// A table or a view.
    Table,
    /// A table or view column.
    Column,
    /// A sequence.
    Sequence,
    /// A function or a procedure.
    Routine,
    /// A schema.
    Schema,
    /// The database.
    Database,
    /// A large object.
    LargeObject,
    /// A user-defined type or a domain.
    Type,
    /// A language of functions.
    Language,
}

impl Securable {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Securable; 9] = [
        Securable::Table,
        Securable::Column,
        Securable::Sequence,
        Securable::Routine,
        Securable::Schema,
        Securable::Database,
        Securable::LargeObject,
        Securable::Type,
        Securable::Language,
    ];

    /// Returns all privileges that apply to this class.
    pub const fn all(self) -> Privileges {
        const COLUMN: Privileges = Privileges::SELECT
            .and(Privileges::INSERT)
            .and(Privileges::UPDATE)
            .and(Privileges::REFERENCES);
        match self {
            Securable::Column => COLUMN,
            Securable::LargeObject => Privileges::SELECT.and(Privileges::UPDATE),
            Securable::Table => {
                let rows = COLUMN.and(Privileges::DELETE).and(Privileges::TRUNCATE);
                rows.and(Privileges::TRIGGER)
            }
            Securable::Sequence => {
                Privileges::SELECT.and(Privileges::UPDATE).and(Privileges::USAGE)
            }
            Securable::Routine => Privileges::EXECUTE,
            Securable::Type | Securable::Language => Privileges::USAGE,
            Securable::Schema => Privileges::USAGE.and(Privileges::CREATE),
            Securable::Database => {
                Privileges::CREATE.and(Privileges::TEMPORARY).and(Privileges::CONNECT)
            }
        }
    }

    /// Returns the default privileges of PUBLIC.
    pub const fn of_everybody(self) -> Privileges {
        match self {
            Securable::Routine => Privileges::EXECUTE,
            Securable::Database => Privileges::TEMPORARY.and(Privileges::CONNECT),
            Securable::Type | Securable::Language => Privileges::USAGE,
            _ => Privileges::NONE,
        }
    }

    /// Returns the noun used in error messages.
    pub const fn noun(self) -> &'static str {
        match self {
            Securable::Table => "table",
            Securable::Column => "column",
            Securable::Sequence => "sequence",
            Securable::Routine => "function",
            Securable::Schema => "schema",
            Securable::Database => "database",
            Securable::LargeObject => "large object",
            Securable::Type => "type",
            Securable::Language => "language",
        }
    }
}

/// An ACL entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The receiving role; [`EVERYBODY`] is PUBLIC.
    pub grantee: u32,
    /// The granting role.
    pub grantor: u32,
    /// The granted privileges.
    pub privileges: Privileges,
    /// The subset granted WITH GRANT OPTION.
    pub options: Privileges,
}

/// An object's owner and ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The owner.
    pub owner: u32,
    /// The explicit ACL, or `None` for the defaults.
    pub grants: Option<Vec<Grant>>,
}

impl Default for Rights {
    fn default() -> Self {
        Rights { owner: BOOTSTRAP_ROLE, grants: None }
    }
}

/// Error: dependent grants prevent a revoke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DependentGrants;

impl Rights {
    /// Returns the default ACL.
    pub fn beginning(owner: u32, kind: Securable) -> Vec<Grant> {
        let grant = |grantee, privileges| Grant {
            grantee,
            grantor: owner,
            privileges,
            options: Privileges::NONE,
        };
        let everybody = grant(EVERYBODY, kind.of_everybody());
        let own = match kind {
            // Table privileges already cover the columns.
            Securable::Column => Privileges::NONE,
            kind => kind.all(),
        };
        let all = [everybody, grant(owner, own)].into_iter();
        all.filter(|grant| !grant.privileges.is_empty()).collect()
    }

    /// Returns the effective ACL.
    pub fn present(&self, kind: Securable) -> Vec<Grant> {
        self.grants.clone().unwrap_or_else(|| Rights::beginning(self.owner, kind))
    }

    /// Grants privileges, WITH GRANT OPTION if `option` is set.
    pub fn grant(
        &mut self,
        kind: Securable,
        grantee: u32,
        grantor: u32,
        privileges: Privileges,
        option: bool,
    ) {
        let mut all = self.present(kind);
        let options = if option { privileges } else { Privileges::NONE };
        match all.iter_mut().find(|one| (one.grantee, one.grantor) == (grantee, grantor)) {
            Some(known) => {
                known.privileges = known.privileges.and(privileges);
                known.options = known.options.and(options);
            }
            None => all.push(Grant { grantee, grantor, privileges, options }),
        }
        self.grants = Some(all);
    }

    /// Revokes privileges, or only their grant option. `cascade` also revokes dependent grants.
    pub fn revoke(
        &mut self,
        kind: Securable,
        grantee: u32,
        grantor: u32,
        privileges: Privileges,
        only_option: bool,
        cascade: bool,
    ) -> Result<(), DependentGrants> {
        let mut all = self.present(kind);
        let mut left = vec![(grantee, grantor, privileges, only_option)];
        // Terminates because iterations only remove privileges.
        while let Some((grantee, grantor, privileges, only_option)) = left.pop() {
            let Some(at) =
                all.iter().position(|one| (one.grantee, one.grantor) == (grantee, grantor))
            else {
                continue;
            };
            let known = &mut all[at];
            let lost = known.options.among(privileges);
            known.options = known.options.without(privileges);
            if !only_option {
                known.privileges = known.privileges.without(privileges);
            }
            if known.privileges.is_empty() {
                all.remove(at);
            }
            // The owner needs no grant option.
            if lost.is_empty() || grantee == self.owner {
                continue;
            }
            let still = all.iter().filter(|one| one.grantee == grantee);
            let still = still.fold(Privileges::NONE, |still, one| still.and(one.options));
            let lost = lost.without(still);
            let given = all.iter().filter(|one| one.grantor == grantee);
            let given = given.filter(|one| !one.privileges.among(lost).is_empty());
            let given: Vec<u32> = given.map(|one| one.grantee).collect();
            if !given.is_empty() && !cascade {
                return Err(DependentGrants);
            }
            left.extend(given.into_iter().map(|other| (other, grantee, lost, false)));
        }
        self.grants = Some(all);
        Ok(())
    }

    /// Transfers ownership, along with grants to and by the previous owner.
    pub fn give_to(&mut self, owner: u32) {
        let last = std::mem::replace(&mut self.owner, owner);
        let Some(all) = &mut self.grants else { return };
        let mut merged: Vec<Grant> = Vec::with_capacity(all.len());
        for mut grant in std::mem::take(all) {
            for role in [&mut grant.grantee, &mut grant.grantor] {
                if *role == last {
                    *role = owner;
                }
            }
            let is_same =
                |one: &&mut Grant| (one.grantee, one.grantor) == (grant.grantee, grant.grantor);
            match merged.iter_mut().find(is_same) {
                Some(known) => {
                    known.privileges = known.privileges.and(grant.privileges);
                    known.options = known.options.and(grant.options);
                }
                None => merged.push(grant),
            }
        }
        *all = merged;
    }

    fn intersect(&mut self, other: &Rights, kind: Securable) {
        if self == other {
            return;
        }
        let mut grants = self.present(kind);
        let others = other.present(kind);
        grants.retain_mut(|grant| {
            let same = others.iter().filter(|other| other.grantee == grant.grantee);
            let held = same.fold(Privileges::NONE, |held, other| held.and(other.privileges));
            grant.privileges = grant.privileges.among(held);
            grant.options = grant.options.among(held);
            !grant.privileges.is_empty()
        });
        self.grants = Some(grants);
    }

    /// Removes all grants to or by `role`.
    pub fn forget(&mut self, role: u32) {
        if let Some(grants) = &mut self.grants {
            grants.retain(|grant| grant.grantee != role && grant.grantor != role);
        }
    }

    /// Returns whether `role` is the owner, a grantee or a grantor.
    pub fn names(&self, role: u32) -> bool {
        let mut grants = self.grants.iter().flatten();
        self.owner == role || grants.any(|grant| grant.grantee == role || grant.grantor == role)
    }
}

/// Owners and ACLs of a relation or routine group and its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableRights {
    /// The owner and ACL of the object itself.
    pub own: Rights,
    /// Explicit entries for columns (by ID) or functions (by OID).
    pub parts: BTreeMap<u32, Rights>,
}

impl TableRights {
    /// Returns a function's owner and ACL.
    pub fn of_routine(&self, oid: u32) -> Rights {
        self.parts.get(&oid).cloned().unwrap_or_default()
    }

    /// Keeps only the privileges that `other`, a later version, also grants to the same role.
    pub fn intersect(&mut self, other: &TableRights, kind: Securable) {
        let of_parts = if kind == Securable::Routine { kind } else { Securable::Column };
        // A missing entry stands for the defaults, which `other` may have restricted.
        for number in other.parts.keys() {
            self.parts.entry(*number).or_default();
        }
        for (number, part) in &mut self.parts {
            part.intersect(&other.of_routine(*number), of_parts);
        }
        self.own.intersect(&other.own, kind);
    }

    /// Returns whether any entry mentions `role`.
    pub fn names(&self, role: u32) -> bool {
        self.own.names(role) || self.parts.values().any(|part| part.names(role))
    }
}

/// Grants as PostgreSQL writes them: `reader=r/ann`.
pub struct AclDisplay<'a, N: Fn(u32) -> String> {
    /// The grant to display.
    pub grant: &'a Grant,
    /// The names of roles.
    pub name: N,
}

impl<N: Fn(u32) -> String> fmt::Display for AclDisplay<'_, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |role: u32| {
            let name = (self.name)(role);
            match name.chars().all(|c| c.is_alphanumeric() || c == '_') {
                true => name,
                false => format!("\"{}\"", name.replace('"', "\"\"")),
            }
        };
        if self.grant.grantee != EVERYBODY {
            f.write_str(&quoted(self.grant.grantee))?;
        }
        f.write_str("=")?;
        for (one, letter, _) in self.grant.privileges.each() {
            let star = if self.grant.options.has(one) { "*" } else { "" };
            write!(f, "{letter}{star}")?;
        }
        write!(f, "/{}", quoted(self.grant.grantor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: u32 = 20_001;
    const BEN: u32 = 20_002;
    const CAL: u32 = 20_003;

    fn shown(rights: &Rights, kind: Securable) -> Vec<String> {
        let name = |role| match role {
            BOOTSTRAP_ROLE => "root".to_owned(),
            ANN => "ann".to_owned(),
            BEN => "ben".to_owned(),
            _ => "c a l".to_owned(),
        };
        let present = rights.present(kind);
        present.iter().map(|grant| AclDisplay { grant, name }.to_string()).collect()
    }

    #[test]
    fn what_is_given_on_goes_with_what_it_rests_on() {
        let table = Securable::Table;
        let mut rights = Rights::default();
        assert_eq!(shown(&rights, table), ["root=arwdDxt/root"]);
        rights.grant(table, ANN, BOOTSTRAP_ROLE, Privileges::SELECT, true);
        rights.grant(table, BEN, ANN, Privileges::SELECT, true);
        rights.grant(table, CAL, BEN, Privileges::SELECT, false);
        let all = ["root=arwdDxt/root", "ann=r*/root", "ben=r*/ann", "\"c a l\"=r/ben"];
        assert_eq!(shown(&rights, table), all);
        let before = rights.clone();
        let select = Privileges::SELECT;
        let result = rights.revoke(table, ANN, BOOTSTRAP_ROLE, select, false, false);
        assert_eq!((result, &rights), (Err(DependentGrants), &before));
        rights.revoke(table, ANN, BOOTSTRAP_ROLE, select, false, true).unwrap();
        assert_eq!(shown(&rights, table), ["root=arwdDxt/root"]);
    }

    #[test]
    fn a_new_owner_has_what_the_last_one_had() {
        let mut rights = Rights::default();
        rights.grant(Securable::Routine, ANN, BOOTSTRAP_ROLE, Privileges::EXECUTE, false);
        rights.give_to(ANN);
        assert_eq!(shown(&rights, Securable::Routine), ["=X/ann", "ann=X/ann"]);
    }
}
