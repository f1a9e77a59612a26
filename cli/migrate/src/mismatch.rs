//! Compares a table in both servers, and names the row behind a difference or an error.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use anyhow::{Context, bail};

use crate::connection::Connection;
use crate::rows::{self, Checksum};
use crate::tables::{Column, Key, Table};
use crate::text::{list, read_field, shown};

/// A first search finds the bucket that differs, so that a second has to keep only its rows.
const BUCKETS: usize = 1 << 16;

/// How much of a value a message shows.
const SHOWN_CHARACTERS: usize = 60;

/// How many columns stand for a row without a key.
const SHOWN_COLUMNS: usize = 5;

/// Compares all rows, or those with the given keys. An error for a difference ends with `advice`.
pub(crate) async fn verify(
    source: &mut Connection,
    target: &mut Connection,
    table: &Table,
    keys: Option<&BTreeSet<Key>>,
    advice: &str,
) -> anyhow::Result<Checksum> {
    let (expected, found) = rows::checksums(source, target, table, keys).await?;
    if expected == found {
        return Ok(found);
    }
    let search = Search { table, keys, columns: rows::compared_columns(table, keys.is_some()) };
    let example = Box::pin(search.run(source, target)).await;
    bail!(
        "{} differs{}: the {} has {expected}, and the {} has {found}. {}{advice}",
        table.shown(),
        if keys.is_some() { " in recently changed rows" } else { "" },
        source.name,
        target.name,
        example.with_context(|| format!("{} differs, and cannot be read again", table.shown()))?,
    )
}

fn fields(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.strip_suffix(b"\n").unwrap_or(line).split(|byte| *byte == b'\t')
}

fn shown_field(field: &[u8]) -> String {
    // No character takes more than four bytes, so this keeps more than is shown.
    let start = &field[..field.len().min(4 * SHOWN_CHARACTERS + 4)];
    let Some(value) = read_field(&String::from_utf8_lossy(start)) else { return "NULL".to_owned() };
    let start: String = value.chars().take(SHOWN_CHARACTERS).collect();
    format!("'{}'{}", shown(&start), if start.len() < value.len() { "..." } else { "" })
}

/// Returns the positions of the columns that tell a row from others.
fn identity(table: &Table) -> Vec<usize> {
    if table.key.is_empty() { (0..table.columns.len()).collect() } else { table.key.clone() }
}

/// Names the row in a line of COPY data.
pub(crate) fn row_name(table: &Table, line: &[u8]) -> String {
    let values = Vec::from_iter(fields(line));
    let mut named = identity(table);
    if table.key.is_empty() {
        named.truncate(SHOWN_COLUMNS);
    }
    let names = list(named.iter().map(|at| shown(&table.columns[*at].name)));
    let values = named.iter().filter_map(|at| values.get(*at)).map(|field| shown_field(field));
    format!("({names}) = ({})", list(values))
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The hash of a row's identity, and one of each value.
type Hashes = (u64, Vec<u64>);

/// A row of the bucket that differs.
struct Found {
    /// How often each server has it.
    counts: [u64; 2],
    name: String,
    values: Vec<String>,
}

struct Search<'a> {
    table: &'a Table,
    keys: Option<&'a BTreeSet<Key>>,
    columns: Vec<&'a Column>,
}

impl Search<'_> {
    fn hashes(&self, line: &[u8], identity: &[usize]) -> Hashes {
        let hash = |(field, column): (&[u8], &&Column)| {
            let mut hasher = DefaultHasher::new();
            rows::hash_field(field, column.numbers, &mut hasher);
            hasher.finish()
        };
        let values: Vec<_> = fields(line).zip(&self.columns).map(hash).collect();
        (hash_of(Vec::from_iter(identity.iter().map(|at| values.get(*at)))), values)
    }

    /// Returns a sentence about one row that differs.
    async fn run(&self, from: &mut Connection, to: &mut Connection) -> anyhow::Result<String> {
        let identity = identity(self.table);
        let servers = [from.name, to.name];
        let mut sums = vec![[0_u64; 2]; BUCKETS];
        for (side, server) in [&mut *from, &mut *to].into_iter().enumerate() {
            let add = |line: &[u8]| {
                let (row, values) = self.hashes(line, &identity);
                let sum = &mut sums[row as usize % BUCKETS][side];
                *sum = sum.wrapping_add(hash_of(values));
            };
            rows::scan(server, self.table, self.keys, add).await?;
        }
        let bucket = sums.iter().position(|[one, other]| one != other);
        let mut found: BTreeMap<Hashes, Found> = BTreeMap::new();
        for (side, server) in [from, to].into_iter().enumerate() {
            let add = |line: &[u8]| {
                let hashes = self.hashes(line, &identity);
                if Some(hashes.0 as usize % BUCKETS) == bucket {
                    let values = fields(line).map(shown_field).collect();
                    let new = Found { counts: [0; 2], name: row_name(self.table, line), values };
                    found.entry(hashes).or_insert(new).counts[side] += 1;
                }
            };
            rows::scan(server, self.table, self.keys, add).await?;
        }
        found.retain(|_, row| row.counts[0] != row.counts[1]);
        Ok(self.describe(&found, servers))
    }

    fn describe(&self, found: &BTreeMap<Hashes, Found>, [from, to]: [&str; 2]) -> String {
        let Some(((identity, _), first)) = found.first_key_value() else {
            return "The rows have changed since".to_owned();
        };
        let version = |side: usize| {
            let mut versions = found.iter().filter(|(hashes, _)| hashes.0 == *identity);
            versions.find(|(_, row)| row.counts[side] > row.counts[1 - side])
        };
        let name = &first.name;
        match (version(0), version(1), first.counts) {
            (Some(((_, ones), one)), Some(((_, others), other)), _) => {
                let at = ones.iter().zip(others).position(|(a, b)| a != b).unwrap_or(0);
                format!(
                    "In the row {name}, column {} is {} in the {from} and {} in the {to}",
                    shown(&self.columns[at].name),
                    one.values[at],
                    other.values[at]
                )
            }
            (.., [_, 0]) => format!("Only the {from} has the row {name}"),
            (.., [0, _]) => format!("Only the {to} has the row {name}"),
            (.., [one, other]) => {
                format!("The {from} has {one} copies of the row {name}, and the {to} {other}")
            }
        }
    }
}
