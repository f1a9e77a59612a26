//! Partitioning and inheritance. A partitioned table stores no rows: each row is in the partition
//! whose bound contains its key. An inheritance parent stores rows and also exposes its children's.
//!
//! - FAMILY-1. A parent records its children and their bounds; a child records only its parents.
//!   Both descriptors change together.
//! - FAMILY-2. Partitions are sorted by bound, with the default last, and do not overlap.
//! - FAMILY-3. Bounds use the order of the key's operators, unless the stored rows were placed by
//!   another ([`Partitioning::has_key_order`]).

use std::cmp::Ordering;
use std::ops::Range;

use sql_values::types::{Datum, SqlType, partition_hash};

use super::list::List;
use super::{ColumnId, TableId};

/// A table's inheritance and partitioning relationships.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Family {
    /// The tables that it inherits from, in the order in which they were named. A partition has one.
    pub parents: Vec<TableId>,
    /// True if the table is a partition.
    pub is_partition: bool,
    /// The tables that inherit from it; if it is partitioned, its partitions.
    pub children: List<Child>,
    /// How its rows are divided among partitions.
    pub partitioning: Option<Partitioning>,
    /// How many partitions have ever begun to leave.
    pub departures: u32,
}

/// A partition or inheritance child.
#[derive(Clone, Debug, PartialEq)]
pub struct Child {
    /// The table.
    pub table: TableId,
    /// The partition bound, or `None` for an inheritance child.
    pub bound: Option<Bound>,
    /// DETACH CONCURRENTLY has begun, so queries and writes of the parent omit the partition.
    pub is_leaving: bool,
}

impl Child {
    /// Returns the modulus and the remainder of a hash partition.
    fn hash_bound(&self) -> Option<(u32, u32)> {
        match self.bound {
            Some(Bound::Hash { modulus, remainder }) => Some((modulus, remainder)),
            _ => None,
        }
    }
}

/// A partitioning scheme.
#[derive(Clone, Debug, PartialEq)]
pub struct Partitioning {
    /// The partitioning method.
    pub strategy: Strategy,
    /// The partition key, never empty.
    pub key: Vec<KeyPart>,
    /// The stored rows were placed by the order of index keys ([`SqlType::compare_keys`]), which
    /// differs from that of the key's operators. Only the migration clears this, by moving them.
    pub has_key_order: bool,
}

/// The order of one part of a partition key (FAMILY-3).
#[derive(Clone, Copy)]
pub struct PartOrder {
    /// The part's type.
    pub ty: SqlType,
    /// See [`Partitioning::has_key_order`].
    pub has_key_order: bool,
}

impl PartOrder {
    /// Compares two values that are not NULL.
    pub fn compare(self, a: &Datum, b: &Datum) -> Ordering {
        if self.has_key_order { self.ty.compare_keys(a, b) } else { self.ty.compare(a, b) }
    }
}

/// A partitioning method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// PARTITION BY RANGE.
    Range,
    /// PARTITION BY LIST.
    List,
    /// PARTITION BY HASH.
    Hash,
}

impl Strategy {
    /// Returns the code used in `pg_partitioned_table`.
    pub fn letter(self) -> char {
        match self {
            Strategy::Range => 'r',
            Strategy::List => 'l',
            Strategy::Hash => 'h',
        }
    }

    /// Returns the SQL keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            Strategy::Range => "RANGE",
            Strategy::List => "LIST",
            Strategy::Hash => "HASH",
        }
    }
}

/// A part of a partition key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyPart {
    /// The column or expression.
    pub of: KeySource,
    /// The value type.
    pub ty: SqlType,
}

/// The source of a partition key part.
#[derive(Clone, Debug, PartialEq)]
pub enum KeySource {
    /// A column.
    Column(ColumnId),
    /// An expression over columns, as bound SQL.
    Expression(String),
}

/// Which keys a partition holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Bound {
    /// All keys outside the other partitions.
    Default,
    /// The listed values, which may include NULL.
    List(Vec<Datum>),
    /// An inclusive lower bound and an exclusive upper bound.
    Range(Vec<BoundValue>, Vec<BoundValue>),
    /// Keys whose hash modulo `modulus` equals `remainder`.
    Hash {
        /// Greater than zero.
        modulus: u32,
        /// Less than the modulus.
        remainder: u32,
    },
}

/// One component of a range bound.
#[derive(Clone, Debug, PartialEq)]
pub enum BoundValue {
    /// MINVALUE: before all values.
    Least,
    /// A value.
    Value(Datum),
    /// MAXVALUE: after all values.
    Greatest,
}

/// A query's constraint on the partition key: an equality prefix, then bounds on the next part. A
/// bound's flag is true if it is inclusive.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyRestriction {
    /// Values of the first parts.
    pub equal: Vec<Datum>,
    /// The next part's lower bound.
    pub lower: Option<(Datum, bool)>,
    /// The next part's upper bound.
    pub upper: Option<(Datum, bool)>,
}

impl BoundValue {
    /// Compares `value` with this bound component.
    fn of_value(&self, value: &Datum, ty: PartOrder) -> Ordering {
        match self {
            BoundValue::Least => Ordering::Greater,
            BoundValue::Value(edge) => ty.compare(value, edge),
            BoundValue::Greatest => Ordering::Less,
        }
    }

    fn compare(&self, other: &BoundValue, ty: PartOrder) -> Ordering {
        match (self, other) {
            (BoundValue::Least, BoundValue::Least)
            | (BoundValue::Greatest, BoundValue::Greatest) => Ordering::Equal,
            (BoundValue::Least, _) | (_, BoundValue::Greatest) => Ordering::Less,
            (_, BoundValue::Least) | (BoundValue::Greatest, _) => Ordering::Greater,
            (BoundValue::Value(a), BoundValue::Value(b)) => ty.compare(a, b),
        }
    }
}

impl Partitioning {
    fn types(&self) -> impl Iterator<Item = SqlType> + '_ {
        self.key.iter().map(|part| part.ty)
    }

    /// Returns the order of each part of the key.
    pub fn orders(&self) -> impl Iterator<Item = PartOrder> + '_ {
        (0..self.key.len()).map(|at| self.order_at(at))
    }

    fn order_at(&self, at: usize) -> PartOrder {
        let ty = self.key.get(at).map_or(SqlType::Unknown, |part| part.ty);
        PartOrder { ty, has_key_order: self.has_key_order }
    }

    /// Returns whether [`Self::has_key_order`] can change the partition of a row.
    pub fn depends_on_order(&self) -> bool {
        match self.strategy {
            Strategy::Range => !self.types().all(SqlType::has_ordered_keys),
            Strategy::List => !self.types().all(SqlType::has_canonical_keys),
            Strategy::Hash => false,
        }
    }

    /// Returns the hash that chooses a key's partition.
    fn hash(&self, key: &[Datum]) -> u64 {
        if !self.types().any(SqlType::hashes_trimmed) {
            return partition_hash(key);
        }
        let part = |(value, ty): (&Datum, SqlType)| match value {
            Datum::Text(text) if ty.hashes_trimmed() => Datum::text(text.trim_end_matches(' ')),
            other => other.clone(),
        };
        partition_hash(&key.iter().zip(self.types()).map(part).collect::<Vec<_>>())
    }

    /// Compares two range bounds, ignoring components after an infinite one.
    pub fn compare_edges(&self, a: &[BoundValue], b: &[BoundValue]) -> Ordering {
        for ((a, b), ty) in a.iter().zip(b).zip(self.orders()) {
            let order = a.compare(b, ty);
            if order.is_ne() || !matches!(a, BoundValue::Value(_)) {
                return order;
            }
        }
        Ordering::Equal
    }

    /// Compares a key without NULLs with a range bound.
    fn beside_edge(&self, key: &[Datum], edge: &[BoundValue]) -> Ordering {
        let parts = key.iter().zip(edge).zip(self.orders());
        let mut orders = parts.map(|((value, edge), ty)| edge.of_value(value, ty));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Returns whether `bound` contains `key`. False for the default bound, which depends on its
    /// siblings.
    fn holds(&self, bound: &Bound, key: &[Datum]) -> bool {
        match bound {
            Bound::Default => false,
            Bound::List(values) => {
                let (Some(key), Some(ty)) = (key.first(), self.orders().next()) else {
                    return false;
                };
                values.iter().any(|value| match (value.is_null(), key.is_null()) {
                    (false, false) => ty.compare(value, key).is_eq(),
                    (value, key) => value && key,
                })
            }
            Bound::Range(from, to) => {
                !key.iter().any(Datum::is_null)
                    && self.beside_edge(key, from).is_ge()
                    && self.beside_edge(key, to).is_lt()
            }
            Bound::Hash { modulus, remainder } => {
                self.hash(key) % u64::from((*modulus).max(1)) == u64::from(*remainder)
            }
        }
    }

    /// Compares bounds in partition order, with the default last (FAMILY-2).
    pub fn order(&self, a: &Bound, b: &Bound) -> Ordering {
        let least = |values: &[Datum], ty: PartOrder| -> Option<Datum> {
            let values = values.iter().filter(|value| !value.is_null());
            values.min_by(|a, b| ty.compare(a, b)).cloned()
        };
        match (a, b) {
            (Bound::Default, Bound::Default) => Ordering::Equal,
            (Bound::Default, _) => Ordering::Greater,
            (_, Bound::Default) => Ordering::Less,
            (Bound::Range(a, _), Bound::Range(b, _)) => self.compare_edges(a, b),
            (Bound::List(a), Bound::List(b)) => {
                let ty = self.order_at(0);
                match (least(a, ty), least(b, ty)) {
                    (Some(a), Some(b)) => ty.compare(&a, &b),
                    (a, b) => a.is_none().cmp(&b.is_none()),
                }
            }
            (
                Bound::Hash { modulus: a, remainder: rest },
                Bound::Hash { modulus: b, remainder: other },
            ) => (a, rest).cmp(&(b, other)),
            _ => Ordering::Equal,
        }
    }

    /// Returns whether two bounds can contain the same key.
    pub fn overlap(&self, a: &Bound, b: &Bound) -> bool {
        match (a, b) {
            (Bound::Default, Bound::Default) => true,
            (Bound::List(a), b @ Bound::List(_)) => {
                a.iter().any(|value| self.holds(b, std::slice::from_ref(value)))
            }
            (Bound::Range(a, to_a), Bound::Range(b, to_b)) => {
                self.compare_edges(a, to_b).is_lt() && self.compare_edges(b, to_a).is_lt()
            }
            (
                Bound::Hash { modulus: a, remainder: rest },
                Bound::Hash { modulus: b, remainder: other },
            ) => {
                // One modulus divides the other.
                let least = (*a).min(*b).max(1);
                rest % least == other % least
            }
            _ => false,
        }
    }

    /// Returns whether `bound` may contain a key that satisfies `asked`.
    fn may_hold(&self, bound: &Bound, asked: &KeyRestriction) -> bool {
        if asked.equal.iter().any(Datum::is_null) {
            return false;
        }
        if asked.equal.len() == self.key.len() {
            return self.holds(bound, &asked.equal);
        }
        let inside = |value: &Datum, ty: PartOrder| {
            let above = asked.lower.as_ref().is_none_or(|(lower, included)| {
                let order = ty.compare(value, lower);
                order.is_gt() || *included && order.is_eq()
            });
            let below = asked.upper.as_ref().is_none_or(|(upper, included)| {
                let order = ty.compare(value, upper);
                order.is_lt() || *included && order.is_eq()
            });
            !value.is_null() && above && below
        };
        match bound {
            Bound::Default | Bound::Hash { .. } => true,
            Bound::List(values) => {
                let ty = self.order_at(0);
                let is_bounded = asked.lower.is_some() || asked.upper.is_some();
                !is_bounded || values.iter().any(|value| inside(value, ty))
            }
            Bound::Range(from, to) => {
                let next = asked.equal.len();
                let ty = self.order_at(next);
                // Keys at or above the upper bound are outside the partition.
                let before = match self.beside_edge(&asked.equal, &to[..next]) {
                    Ordering::Less => true,
                    Ordering::Greater => false,
                    Ordering::Equal => match (&asked.lower, &to[next]) {
                        (_, BoundValue::Least) => false,
                        (None, _) => true,
                        (Some((lower, _)), edge) => {
                            let order = edge.of_value(lower, ty);
                            order.is_lt() || order.is_eq() && next + 1 < self.key.len()
                        }
                    },
                };
                let behind = match self.beside_edge(&asked.equal, &from[..next]) {
                    Ordering::Less => false,
                    Ordering::Greater => true,
                    Ordering::Equal => match (&asked.upper, &from[next]) {
                        (_, BoundValue::Greatest) => false,
                        (None, _) => true,
                        (Some((upper, included)), edge) => {
                            let order = edge.of_value(upper, ty);
                            order.is_gt() || order.is_eq() && *included
                        }
                    },
                };
                before && behind
            }
        }
    }
}

impl Family {
    /// Returns the position in `children` of the partition for `key`.
    pub fn place(&self, key: &[Datum]) -> Option<usize> {
        let partitioning = self.partitioning.as_ref()?;
        let default = self.default_partition().map(|_| self.children.len() - 1);
        if partitioning.strategy == Strategy::Range && !key.iter().any(Datum::is_null) {
            // Partitions are sorted, so only the last one starting at or before the key can contain
            // it.
            let begins = |child: &Child| match &child.bound {
                Some(Bound::Range(from, _)) => partitioning.beside_edge(key, from).is_ge(),
                _ => false,
            };
            let at = self.children.partition_point(begins).checked_sub(1);
            let holds = |at: &usize| match &self.children[*at].bound {
                Some(bound) => partitioning.holds(bound, key),
                None => false,
            };
            return at.filter(holds).or(default);
        }
        if partitioning.strategy == Strategy::Hash {
            let hash = partitioning.hash(key);
            return self.moduli().find_map(|(modulus, _)| self.hash_partition(modulus, hash));
        }
        let holds = |child: &Child| {
            child.bound.as_ref().is_some_and(|bound| partitioning.holds(bound, key))
        };
        self.children.iter().position(holds).or(default)
    }

    /// Returns each modulus of the hash partitions in ascending order, with the positions of its
    /// partitions (FAMILY-2). Each modulus divides the next, so there are at most 32.
    pub fn moduli(&self) -> impl Iterator<Item = (u32, Range<usize>)> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let (modulus, _) = self.children.get(end)?.hash_bound()?;
            let start = end;
            let is_within = |child: &Child| child.hash_bound().is_some_and(|it| it.0 <= modulus);
            end = self.children.partition_point(is_within).max(start + 1);
            Some((modulus, start..end))
        })
    }

    /// Returns the position of the partition with this modulus that contains `hash`.
    fn hash_partition(&self, modulus: u32, hash: u64) -> Option<usize> {
        let wanted = Some((modulus, (hash % u64::from(modulus.max(1))) as u32));
        let at = self.children.partition_point(|child| child.hash_bound() < wanted);
        (self.children.get(at)?.hash_bound() == wanted).then_some(at)
    }

    /// Returns whether partition `at` may have rows that satisfy `asked`.
    pub fn may_have(&self, at: usize, asked: &KeyRestriction) -> bool {
        let (Some(partitioning), Some(child)) = (&self.partitioning, self.children.get(at)) else {
            return true;
        };
        // Equal values with different keys may lie in different partitions.
        if partitioning.has_key_order && !partitioning.types().all(SqlType::has_canonical_keys) {
            return true;
        }
        match &child.bound {
            Some(Bound::Default) if asked.equal.len() == partitioning.key.len() => {
                !asked.equal.iter().any(Datum::is_null) && self.place(&asked.equal) == Some(at)
            }
            Some(bound) => partitioning.may_hold(bound, asked),
            None => true,
        }
    }

    /// Identifies the children that queries see. It rises when one joins or begins to leave, and
    /// falls only in a change that waits for all users of the parent.
    pub fn generation(&self) -> usize {
        self.present().count() + 2 * self.departures as usize
    }

    /// Returns the children that queries see.
    pub fn present(&self) -> impl Iterator<Item = &Child> {
        self.children.iter().filter(|child| !child.is_leaving)
    }

    /// Returns the partition whose concurrent detach is pending. There is at most one.
    pub fn leaving(&self) -> Option<TableId> {
        self.children.iter().find(|child| child.is_leaving).map(|child| child.table)
    }

    /// The default partition.
    pub fn default_partition(&self) -> Option<TableId> {
        let last = self.children.last()?;
        matches!(last.bound, Some(Bound::Default)).then_some(last.table)
    }

    /// Returns the first partition that may contain a key within `bound`.
    pub fn overlapping(&self, bound: &Bound) -> Option<TableId> {
        let by = self.partitioning.as_ref()?;
        let overlaps =
            |child: &&Child| child.bound.as_ref().is_some_and(|it| by.overlap(it, bound));
        let found = match bound {
            // The ranges ascend, so only the first that ends above the new one's start can matter.
            Bound::Range(from, _) => {
                let at = self.children.partition_point(|child| match &child.bound {
                    Some(Bound::Range(_, to)) => by.compare_edges(to, from).is_le(),
                    _ => false,
                });
                self.children.get(at).filter(overlaps)
            }
            Bound::Hash { modulus, remainder } => self.moduli().find_map(|(other, positions)| {
                if other <= *modulus {
                    return self.children.get(self.hash_partition(other, (*remainder).into())?);
                }
                positions.map(|at| &self.children[at]).find(overlaps)
            }),
            // A list may hold any value above its least one.
            _ => self.children.iter().find(overlaps),
        };
        found.map(|child| child.table)
    }

    /// Adds a partition that overlaps no other, at its place in the order (FAMILY-2).
    pub fn add_partition(&mut self, table: TableId, bound: Bound) {
        let at = self.children.partition_point(|child| match (&self.partitioning, &child.bound) {
            (Some(by), Some(other)) => by.order(other, &bound).is_le(),
            _ => true,
        });
        self.children.insert(at, Child { table, bound: Some(bound), is_leaving: false });
    }

    /// The bound of one of its partitions.
    pub fn bound_of(&self, table: TableId) -> Option<&Bound> {
        self.children.iter().find(|child| child.table == table)?.bound.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn int(value: i32) -> Datum {
        Datum::Int4(value)
    }

    fn family(strategy: Strategy, parts: usize, bounds: Vec<Bound>) -> Family {
        let part = |number| KeyPart { of: KeySource::Column(ColumnId(number)), ty: SqlType::Int4 };
        let key = (1..=parts as u16).map(part).collect();
        let child =
            |(bound, id)| Child { table: TableId(id), bound: Some(bound), is_leaving: false };
        Family {
            children: bounds.into_iter().zip(1..).map(child).collect(),
            partitioning: Some(Partitioning { strategy, key, has_key_order: false }),
            ..Family::default()
        }
    }

    fn range(from: i32, to: i32) -> Bound {
        Bound::Range(vec![BoundValue::Value(int(from))], vec![BoundValue::Value(int(to))])
    }

    #[test]
    fn a_key_has_one_partition() {
        let family = family(
            Strategy::Range,
            1,
            vec![range(0, 10), range(10, 20), range(30, 40), Bound::Default],
        );
        let place = |value| family.place(&[value]);
        assert_eq!(place(int(0)), Some(0));
        assert_eq!(place(int(10)), Some(1));
        assert_eq!(place(int(20)), Some(3));
        assert_eq!(place(int(39)), Some(2));
        assert_eq!(place(int(-1)), Some(3));
        assert_eq!(place(Datum::Null), Some(3));
    }

    #[test]
    fn a_new_partition_meets_its_first_overlap_or_takes_its_place() {
        let mut family = family(Strategy::Range, 1, vec![Bound::Default]);
        for number in (0..100).map(|step| step * 37 % 100) {
            let bound = range(number * 10, number * 10 + 5);
            assert_eq!(family.overlapping(&bound), None);
            family.add_partition(TableId(100 + number as u32), bound);
        }
        assert!(family.children.iter().map(|child| child.table.0).eq((100..200).chain([1])));
        assert_eq!(family.overlapping(&range(315, 320)), None);
        assert_eq!(family.overlapping(&range(314, 320)), Some(TableId(131)));
        assert_eq!(family.overlapping(&range(315, 900)), Some(TableId(132)));
        assert_eq!(family.overlapping(&range(995, 2_000)), None);
        assert_eq!(family.overlapping(&Bound::Default), Some(TableId(1)));
        assert_eq!((family.place(&[int(644)]), family.place(&[int(645)])), (Some(64), Some(100)));
    }

    #[test]
    fn searches_among_hash_partitions_agree_with_a_test_of_each() {
        let hash = |modulus, remainder| Bound::Hash { modulus, remainder };
        let mut family = family(Strategy::Hash, 1, Vec::new());
        let by = family.partitioning.clone().unwrap();
        for step in 0..600 {
            let modulus = [256, 16, 256, 64, 256][step % 5];
            let bound = hash(modulus, (step as u32 * 89) % modulus);
            let mut all = family.children.iter();
            let first = all.find(|it| by.overlap(it.bound.as_ref().unwrap(), &bound));
            assert_eq!(family.overlapping(&bound), first.map(|it| it.table));
            if first.is_none() {
                family.add_partition(TableId(step as u32), bound);
            }
            let key = [int(step as i32)];
            let holds = |it: &Child| by.holds(it.bound.as_ref().unwrap(), &key);
            assert_eq!(family.place(&key), family.children.iter().position(holds));
        }
        assert!(family.moduli().map(|(modulus, _)| modulus).eq([16, 64, 256]));
    }

    #[test]
    fn what_is_asked_leaves_partitions_out() {
        let ranges = family(Strategy::Range, 1, vec![range(0, 10), range(10, 20), range(20, 30)]);
        let left = |asked: KeyRestriction| -> Vec<usize> {
            (0..3).filter(|at| ranges.may_have(*at, &asked)).collect()
        };
        let from = |value, included| KeyRestriction {
            lower: Some((int(value), included)),
            ..KeyRestriction::default()
        };
        assert_eq!(left(from(10, true)), [1, 2]);
        assert_eq!(left(from(9, false)), [0, 1, 2]);
        let to = |value, included| KeyRestriction {
            upper: Some((int(value), included)),
            ..KeyRestriction::default()
        };
        assert_eq!(left(to(10, false)), [0]);
        assert_eq!(left(to(10, true)), [0, 1]);
        assert_eq!(left(KeyRestriction { equal: vec![int(25)], ..KeyRestriction::default() }), [2]);
        assert_eq!(
            left(KeyRestriction { equal: vec![Datum::Null], ..KeyRestriction::default() }),
            [0; 0]
        );
    }

    #[test]
    fn ranges_of_several_parts_are_read_in_their_order() {
        let edge = |a, b| vec![BoundValue::Value(int(a)), b];
        let first = Bound::Range(edge(1, BoundValue::Least), edge(1, BoundValue::Value(int(5))));
        let second =
            Bound::Range(edge(1, BoundValue::Value(int(5))), edge(2, BoundValue::Greatest));
        let family = family(Strategy::Range, 2, vec![first, second]);
        assert_eq!(family.place(&[int(1), int(4)]), Some(0));
        assert_eq!(family.place(&[int(1), int(5)]), Some(1));
        assert_eq!(family.place(&[int(2), int(1_000)]), Some(1));
        assert_eq!(family.place(&[int(3), int(0)]), None);
        let one = KeyRestriction { equal: vec![int(1)], ..KeyRestriction::default() };
        assert!(family.may_have(0, &one) && family.may_have(1, &one));
        let two = KeyRestriction { equal: vec![int(2)], ..KeyRestriction::default() };
        assert!(!family.may_have(0, &two) && family.may_have(1, &two));
    }

    #[test]
    fn list_partitions_hold_null_only_if_it_is_listed() {
        let family = family(
            Strategy::List,
            1,
            vec![Bound::List(vec![int(1), Datum::Null]), Bound::List(vec![int(2)])],
        );
        assert_eq!(family.place(&[Datum::Null]), Some(0));
        assert_eq!(family.place(&[int(2)]), Some(1));
        assert_eq!(family.place(&[int(3)]), None);
        let bounded = KeyRestriction { lower: Some((int(1), false)), ..KeyRestriction::default() };
        assert!(!family.may_have(0, &bounded) && family.may_have(1, &bounded));
    }
}
