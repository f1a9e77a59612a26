//! Six-byte aliases for long `ctid` values, which drivers cannot decode.
//!
//! No function of 48 bits can tell all keys apart. So a node remembers which `ctid` it has sent
//! under each alias, and never has one alias for two. Aliases are private to a login role, because
//! they disclose keys. An alias is a hash, so that a node does not mistake another node's for its own.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::types::{Datum, TypeId};

/// The size of a generation of aliases. A node keeps two.
const GENERATION_BYTES: usize = 64 << 20;
/// The memory of an entry besides its key.
const ENTRY_BYTES: usize = 96;
/// The top two bits of the block and of the offset, and their value in an alias. No page of
/// PostgreSQL has such an offset, and both numbers fit signed integers.
const MARK_BITS: u64 = 0xc000_0000_c000;
const MARK: u64 = 0x4000_0000_4000;
/// The top bit of the block and of the offset.
const SIGN_BITS: u64 = 0x8000_0000_8000;

/// A node's aliases, as one role sees them.
#[derive(Clone, Default)]
pub struct RowAliases {
    role: u32,
    shared: Arc<Mutex<Generations>>,
}

#[derive(Default)]
struct Generations {
    /// By role and alias.
    recent: BTreeMap<(u32, u64), Datum>,
    recent_bytes: usize,
    older: BTreeMap<(u32, u64), Datum>,
    /// The roles that have lost aliases.
    forgotten: BTreeSet<u32>,
}

impl Generations {
    fn get(&self, key: (u32, u64)) -> Option<&Datum> {
        self.recent.get(&key).or_else(|| self.older.get(&key))
    }
}

/// Returns whether a `tid` has the form of an alias.
pub fn is_alias(tid: &Datum) -> bool {
    super::number_of(tid).is_some_and(|number| number & MARK_BITS == MARK)
}

fn long_bytes(tid: &Datum) -> Option<&[u8]> {
    match tid {
        Datum::Packed(TypeId::Tid, bytes) if bytes.len() > super::LONG.len() => Some(bytes),
        _ => None,
    }
}

fn candidate(bytes: &[u8], attempt: u32) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u32(attempt);
    hasher.write(bytes);
    (hasher.finish() >> 16) & !MARK_BITS | MARK
}

impl RowAliases {
    /// Returns the same node's aliases for a role.
    pub fn of_role(&self, role: u32) -> RowAliases {
        RowAliases { role, shared: Arc::clone(&self.shared) }
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the alias of a long `tid`, and any other value unchanged.
    pub fn shorten(&self, tid: &Datum) -> Datum {
        long_bytes(tid).map_or_else(|| tid.clone(), |bytes| self.alias(tid, bytes))
    }

    /// Like [`RowAliases::shorten`], but also replaces an address whose block or offset is negative
    /// as a signed number. DuckDB reads them so from COPY, and would then write to another row.
    pub fn shorten_for_copy(&self, tid: &Datum) -> Datum {
        match super::number_of(tid) {
            Some(number) if number & SIGN_BITS != 0 => self.alias(tid, &number.to_be_bytes()),
            _ => self.shorten(tid),
        }
    }

    fn alias(&self, tid: &Datum, bytes: &[u8]) -> Datum {
        let (mut known, mut attempt) = (self.lock(), 0);
        let alias = loop {
            let alias = candidate(bytes, attempt);
            if known.get((self.role, alias)).is_none_or(|owner| owner == tid) {
                break alias;
            }
            attempt += 1;
        };
        if known.recent_bytes >= GENERATION_BYTES {
            let recent = std::mem::take(&mut known.recent);
            let lost = std::mem::replace(&mut known.older, recent);
            known.forgotten.extend(lost.keys().map(|(role, _)| *role));
            known.recent_bytes = 0;
        }
        if known.recent.insert((self.role, alias), tid.clone()).is_none() {
            known.recent_bytes += ENTRY_BYTES + bytes.len();
        }
        super::short(alias)
    }

    /// Returns whether the node has forgotten any of the role's aliases.
    pub fn has_forgotten(&self) -> bool {
        self.lock().forgotten.contains(&self.role)
    }

    /// Returns the `tid` that was sent under an alias, unless the node has forgotten it.
    pub fn resolve(&self, alias: &Datum) -> Option<Datum> {
        let alias = super::number_of(alias)?;
        self.lock().get((self.role, alias)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::tid::of_key;

    #[test]
    fn a_taken_alias_is_not_given_to_another_row() {
        let aliases = RowAliases::default();
        let (one, other) = (of_key(&[Datum::text("a")]), of_key(&[Datum::text("b")]));
        let wanted = candidate(long_bytes(&other).unwrap(), 0);
        aliases.lock().recent.insert((0, wanted), one.clone());
        let alias = aliases.shorten(&other);
        assert!(is_alias(&alias));
        assert_eq!(aliases.resolve(&alias), Some(other));
        assert_eq!(aliases.resolve(&super::super::short(wanted)), Some(one));
        assert_eq!(aliases.of_role(1).resolve(&alias), None);
    }

    #[test]
    fn the_oldest_aliases_are_forgotten() {
        let aliases = RowAliases::default();
        let wide =
            |number: usize| of_key(&[Datum::text(format!("{number}{}", " ".repeat(1 << 20)))]);
        let sent: Vec<_> = (0..130).map(|number| aliases.shorten(&wide(number))).collect();
        assert_eq!(aliases.resolve(&sent[0]), None);
        assert!(aliases.has_forgotten() && !aliases.of_role(1).has_forgotten());
        assert_eq!(aliases.resolve(&sent[66]), Some(wide(66)));
    }
}
