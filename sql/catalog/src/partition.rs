//! Formats partition bounds as SQL clauses and as row constraints, and finds global keys.

use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TextFormat};

use crate::descriptor::definition::{is_call, type_reference, without_ids};
use crate::descriptor::family::{Bound, BoundValue, KeyPart, KeySource, PartOrder, Partitioning};
use crate::descriptor::{IndexDescriptor, TableDescriptor};

impl TableDescriptor {
    /// Returns the *global keys*: the unique indexes of a partitioned table that lack its partition
    /// key. Writers enforce them across partitions (`sql_exec::write::global_key`).
    pub fn global_keys(&self) -> impl Iterator<Item = &IndexDescriptor> {
        let lacks_partition_key = move |index: &IndexDescriptor| {
            let mut parts = self.family.partitioning.iter().flat_map(|by| &by.key);
            parts.any(|part| index.key.iter().all(|(id, _)| part.of != KeySource::Column(*id)))
        };
        let is_row_id = move |id| self.position(id).is_some_and(|at| self.columns[at].is_row_id());
        self.indexes.iter().filter(move |index| {
            index.unique
                && lacks_partition_key(index)
                && !index.key.iter().any(|(id, _)| is_row_id(*id))
        })
    }

    /// Returns whether the table has one of [`Self::global_keys`].
    pub fn has_global_keys(&self) -> bool {
        self.global_keys().next().is_some()
    }

    /// Returns a partition's part of an index of its parent.
    pub fn part_of(&self, whole: &IndexDescriptor) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.parent == Some(whole.oid))
    }
}

/// A value as a constant, without its type.
pub fn constant(value: &Datum, ty: SqlType) -> String {
    let text = value.to_text(ty, &TextFormat::UTC);
    let is_number = text.bytes().next().is_some_and(|first| first.is_ascii_digit());
    match ty.underlying() {
        _ if value.is_null() => "NULL".to_owned(),
        SqlType::Bool => (if text == "t" { "true" } else { "false" }).to_owned(),
        SqlType::Int4 if is_number => text,
        SqlType::Numeric(_) if is_number && text.contains(['.', 'e']) => text,
        _ => format!("'{}'", text.replace('\'', "''")),
    }
}

/// A value as a constant that has the type.
fn typed(value: &Datum, ty: SqlType) -> String {
    let text = constant(value, ty);
    let needs_none = matches!(ty, SqlType::Bool) || !text.starts_with('\'') && !value.is_null();
    if needs_none { text } else { format!("{text}::{}", type_reference(ty)) }
}

fn list(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}

fn name_of(table: &TableDescriptor, part: &KeyPart) -> String {
    match &part.of {
        KeySource::Column(id) => {
            let column = table.position(*id).map(|at| &table.columns[at]);
            column.map_or(String::new(), |column| quoted_identifier(&column.name))
        }
        KeySource::Expression(text) => match is_call(text) {
            true => text.clone(),
            false => format!("({text})"),
        },
    }
}

/// Returns the text after PARTITION BY, with its expressions printed by `show`.
pub fn key_text(table: &TableDescriptor, show: impl Fn(&str) -> String) -> Option<String> {
    let by = table.family.partitioning.as_ref()?;
    let key = list(by.key.iter().map(|part| match &part.of {
        KeySource::Expression(text) => {
            name_of(table, &KeyPart { of: KeySource::Expression(show(text)), ty: part.ty })
        }
        KeySource::Column(_) => name_of(table, part),
    }));
    Some(format!("{} ({key})", by.strategy.keyword()))
}

/// The parts of a partition key, as errors show them.
pub fn key_names(table: &TableDescriptor) -> String {
    let key = table.family.partitioning.iter().flat_map(|by| &by.key);
    without_ids(&list(key.map(|part| name_of(table, part)))).into_owned()
}

/// Returns the FOR VALUES or DEFAULT clause.
pub fn bound_text(by: &Partitioning, bound: &Bound) -> String {
    let first = by.key.first().map_or(SqlType::Unknown, |part| part.ty);
    let edges = |edges: &[BoundValue]| {
        list(edges.iter().zip(&by.key).map(|(edge, part)| match edge {
            BoundValue::Least => "MINVALUE".to_owned(),
            BoundValue::Value(value) => constant(value, part.ty),
            BoundValue::Greatest => "MAXVALUE".to_owned(),
        }))
    };
    match bound {
        Bound::Default => "DEFAULT".to_owned(),
        Bound::List(values) => {
            format!("FOR VALUES IN ({})", list(values.iter().map(|value| constant(value, first))))
        }
        Bound::Range(from, to) => format!("FOR VALUES FROM ({}) TO ({})", edges(from), edges(to)),
        Bound::Hash { modulus, remainder } => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
    }
}

fn joined(parts: Vec<String>, word: &str) -> String {
    match parts.as_slice() {
        [only] => only.clone(),
        parts => format!("({})", parts.join(&format!(" {word} "))),
    }
}

/// Compares a part of the key with a value, in the order that places rows in partitions.
fn compared(name: &str, sign: &str, value: &Datum, ty: PartOrder) -> String {
    let value = typed(value, ty.ty);
    match !ty.has_key_order || ty.ty.has_ordered_keys() {
        true => format!("({name} {sign} {value})"),
        false => format!("(pg_ext_core.partition_key_cmp({name}, {value}) {sign} 0)"),
    }
}

/// `name = value`, or one of several.
fn among(name: &str, values: &[&Datum], ty: PartOrder) -> String {
    match values {
        [value] => compared(name, "=", value, ty),
        values if ty.has_key_order => {
            joined(values.iter().map(|value| compared(name, "=", value, ty)).collect(), "OR")
        }
        values => {
            let values = list(values.iter().map(|value| typed(value, ty.ty)));
            format!("({name} = ANY (ARRAY[{values}]))")
        }
    }
}

/// Returns a range's conditions, without the IS NOT NULL tests.
fn within(parts: &[(String, PartOrder)], from: &[BoundValue], to: &[BoundValue]) -> Vec<String> {
    let mut conditions = Vec::new();
    let is_same = |at: &usize| match (&from[*at], &to[*at]) {
        (BoundValue::Value(a), BoundValue::Value(b)) => parts[*at].1.compare(a, b).is_eq(),
        _ => false,
    };
    let same = (0..parts.len()).take_while(is_same).count();
    for ((name, ty), edge) in parts.iter().zip(from).take(same) {
        if let BoundValue::Value(value) = edge {
            conditions.push(compared(name, "=", value, *ty));
        }
    }
    for (edges, is_lower) in [(from, true), (to, false)] {
        let mut arms = Vec::new();
        for at in same..parts.len() {
            // Components after an infinite one are ignored.
            let BoundValue::Value(value) = &edges[at] else { break };
            let sign = match (is_lower, edges.get(at + 1)) {
                (true, None | Some(BoundValue::Least)) => ">=",
                (true, _) => ">",
                (false, Some(BoundValue::Greatest)) => "<=",
                (false, _) => "<",
            };
            let (name, ty) = &parts[at];
            let mut arm = equal(parts, edges, same, at);
            arm.push(compared(name, sign, value, *ty));
            arms.push(joined(arm, "AND"));
        }
        if !arms.is_empty() {
            conditions.push(joined(arms, "OR"));
        }
    }
    conditions
}

fn equal(
    parts: &[(String, PartOrder)],
    edges: &[BoundValue],
    from: usize,
    to: usize,
) -> Vec<String> {
    let one = |at: usize| match &edges[at] {
        BoundValue::Value(value) => Some(compared(&parts[at].0, "=", value, parts[at].1)),
        _ => None,
    };
    (from..to).filter_map(one).collect()
}

/// Returns the partition constraint over the parent's columns, or `None` if all rows satisfy it.
pub fn condition(table: &TableDescriptor, bound: &Bound) -> Option<String> {
    let by = table.family.partitioning.as_ref()?;
    let parts: Vec<_> = by.key.iter().map(|part| name_of(table, part)).zip(by.orders()).collect();
    let present: Vec<_> = parts.iter().map(|(name, _)| format!("({name} IS NOT NULL)")).collect();
    let others = table.family.children.iter().filter_map(|child| child.bound.as_ref());
    let (name, ty) = parts.first()?;
    match bound {
        Bound::Hash { modulus, remainder } => {
            let id = table.id.0;
            let key = list(parts.iter().map(|(name, _)| name.clone()));
            Some(format!("satisfies_hash_partition('{id}'::oid, {modulus}, {remainder}, {key})"))
        }
        Bound::List(values) => Some(in_list(name, &values.iter().collect::<Vec<_>>(), *ty)),
        Bound::Range(from, to) => {
            let mut all = present;
            all.extend(within(&parts, from, to));
            Some(joined(all, "AND"))
        }
        Bound::Default => {
            let mut values = Vec::new();
            let mut ranges = Vec::new();
            for other in others {
                match other {
                    Bound::List(more) => values.extend(more),
                    Bound::Range(from, to) => {
                        ranges.push(joined(within(&parts, from, to), "AND"));
                    }
                    Bound::Default | Bound::Hash { .. } => {}
                }
            }
            if !values.is_empty() {
                return Some(format!("(NOT {})", in_list(name, &values, *ty)));
            }
            if ranges.is_empty() {
                return None;
            }
            let mut all = present;
            all.push(joined(ranges, "OR"));
            Some(format!("(NOT {})", joined(all, "AND")))
        }
    }
}

fn in_list(name: &str, values: &[&Datum], ty: PartOrder) -> String {
    let given: Vec<&Datum> = values.iter().copied().filter(|value| !value.is_null()).collect();
    match (given.is_empty(), given.len() == values.len()) {
        (true, _) => format!("({name} IS NULL)"),
        (false, true) => format!("(({name} IS NOT NULL) AND {})", among(name, &given, ty)),
        (false, false) => format!("(({name} IS NULL) OR {})", among(name, &given, ty)),
    }
}
