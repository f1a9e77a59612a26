//! Copies and compares the rows of a table.
//!
//! A checksum is the sum of the hashes of the rows, so it needs no order and no collation. This
//! process computes it for both servers, from text whose form the connections' settings fix.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use anyhow::{Context, ensure};

use crate::as_owner::{self, STAGE, VIEW};
use crate::batch::{CHUNK_BYTES, KEYS_AT_ONCE};
use crate::connection::Connection;
use crate::progress::Progress;
use crate::refused::Refused;
use crate::search_path;
use crate::tables::{Column, Key, Numbers, Table, names};
use crate::text::{list, quote};

/// Copies all rows within the open transactions of both connections, and returns their number.
pub(crate) async fn copy(
    from: &mut Connection,
    to: &mut Connection,
    table: &Table,
) -> anyhow::Result<u64> {
    search_path::enter(to, table.path.as_deref()).await?;
    let rows = copy_into(from, to, table, &table.copy_from_client()).await?;
    search_path::leave(to, table.path.as_deref()).await.map(|()| rows)
}

/// Replaces the rows of the source's table, as its owner, within the open transactions.
pub(crate) async fn copy_back(
    target: &mut Connection,
    source: &mut Connection,
    table: &Table,
) -> anyhow::Result<()> {
    // Reading a value as its own type could already run a domain's checks.
    let columns = list(table.columns.iter().map(|it| format!("{} text", quote(&it.name))));
    as_owner::begin(source, &columns).await?;
    copy_into(target, source, table, &format!("COPY {STAGE} FROM STDIN")).await?;
    let values =
        list(table.columns.iter().map(|it| format!("{}::{}", quote(&it.name), it.type_name)));
    let columns =
        if values.is_empty() { String::new() } else { format!("({})", names(&table.columns)) };
    let sql = format!(
        "DELETE FROM ONLY {0}; \
         INSERT INTO {0} {columns} OVERRIDING SYSTEM VALUE SELECT {values} FROM {STAGE}",
        table.name
    );
    let outcome = as_owner::write(source, table, &sql).await;
    outcome.with_context(|| format!("cannot write {} as its owner", table.shown()))?;
    as_owner::end(source).await
}

async fn copy_into(
    from: &mut Connection,
    to: &mut Connection,
    table: &Table,
    destination: &str,
) -> anyhow::Result<u64> {
    let work = async {
        from.open_stream(&table.copy_to_client()).await?;
        to.open_stream(destination).await?;
        let mut progress = Progress::new("Copying", table);
        let mut data = Vec::new();
        let mut rows = 0;
        while let Some(row) = from.read_stream().await? {
            data.extend_from_slice(&row);
            rows += 1;
            progress.update(rows);
            if data.len() >= CHUNK_BYTES {
                to.write_rows(&data).await?;
                data.clear();
            }
        }
        if !data.is_empty() {
            to.write_rows(&data).await?;
        }
        let stored = to.close_stream().await?;
        ensure!(stored == rows, "the {} stored {stored} of {rows} rows", to.name);
        Ok(rows)
    };
    work.await.with_context(|| Refused::in_copy(table))
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Checksum {
    rows: u64,
    sum: u64,
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows, checksum {:016x}", self.rows, self.sum)
    }
}

impl Checksum {
    /// Adds a line of COPY data. `numbers` has an entry for each column, or none if all are text.
    fn add(&mut self, line: &[u8], numbers: &[Numbers]) {
        let mut hasher = DefaultHasher::new();
        if numbers.is_empty() {
            hasher.write(line);
        }
        for (field, numbers) in line.split(|byte| *byte == b'\t').zip(numbers) {
            hash_field(field, *numbers, &mut hasher);
        }
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }
}

pub(crate) fn hash_field(field: &[u8], numbers: Numbers, hasher: &mut DefaultHasher) {
    if numbers == Numbers::AsText {
        return field.hash(hasher);
    }
    let is_delimiter = |byte: &u8| b"{}[]()<>,;\"\n".contains(byte);
    for part in field.split_inclusive(is_delimiter) {
        let delimiter = part.last().filter(|byte| is_delimiter(byte));
        let digits = &part[..part.len() - usize::from(delimiter.is_some())];
        let value = str::from_utf8(digits).ok().and_then(|text| match numbers {
            Numbers::Single => text.parse::<f32>().ok().map(f64::from),
            Numbers::Vector => text.parse::<f32>().ok().map(|value| f64::from(value + 0.0)),
            Numbers::Double | Numbers::AsText => text.parse().ok(),
        });
        (value.map(f64::to_bits).ok_or(digits), delimiter).hash(hasher);
    }
}

/// Returns the columns that [`scan`] reads.
pub(crate) fn compared_columns(table: &Table, is_by_key: bool) -> Vec<&Column> {
    // Only a query can read generated columns. Planning it must not lend an owner's rights to another
    // role's function if that owner has all of the migration's.
    match !is_by_key && table.has_planned_code && !table.has_plain_owner {
        true => table.columns.iter().collect(),
        false => table.stored_columns().collect(),
    }
}

/// Passes all rows, or those with the given keys, to `each` as lines of COPY data. With keys, the
/// source must have no open transaction.
pub(crate) async fn scan(
    server: &mut Connection,
    table: &Table,
    keys: Option<&BTreeSet<Key>>,
    each: impl FnMut(&[u8]) + Send,
) -> anyhow::Result<()> {
    let conditions: Option<Vec<_>> = keys.map(Vec::from_iter).map(|keys| {
        keys.chunks(KEYS_AT_ONCE).map(|it| table.has_key(it.iter().copied())).collect()
    });
    Box::pin(scan_where(server, table, conditions.as_deref(), each)).await
}

/// Like [`scan`], with a query for each condition.
pub(crate) async fn scan_where(
    server: &mut Connection,
    table: &Table,
    conditions: Option<&[String]>,
    mut each: impl FnMut(&[u8]) + Send,
) -> anyhow::Result<()> {
    let columns = compared_columns(table, conditions.is_some());
    let is_plain = conditions.is_none() && columns.len() == table.columns.len();
    let all = format!("SELECT {} FROM ONLY {}", names(columns.iter().copied()), table.name);
    let queries = |all: &str| match conditions {
        Some(conditions) => conditions.iter().map(|it| format!("{all} WHERE {it}")).collect(),
        None => vec![all.to_owned()],
    };
    let is_planned = server.is_source() && !is_plain;
    let is_staged = is_planned && table.may_plan_code();
    if is_staged && conditions.is_none() {
        return as_owner::scan(server, table, &all, each).await;
    }
    let statements = if is_staged {
        server.run("BEGIN").await?;
        let typed = list(columns.iter().map(|it| format!("{} {}", quote(&it.name), it.type_name)));
        as_owner::begin(server, &typed).await?;
        as_owner::bind(server, &all, &[table.oid]).await?;
        let fill = queries(&format!("INSERT INTO {STAGE} SELECT * FROM {VIEW}"));
        as_owner::run(server, table, &fill.join("; ")).await?;
        vec![format!("COPY {STAGE} TO STDOUT")]
    } else if server.is_source() && is_plain {
        vec![table.copy_to_client()]
    } else {
        queries(&all).iter().map(|query| format!("COPY ({query}) TO STDOUT")).collect()
    };
    // PostgreSQL's planner expands the SQL functions of the table's indexes.
    let path = table.source_path.as_deref().filter(|_| is_planned && !is_staged);
    search_path::enter(server, path).await?;
    for statement in &statements {
        server.open_stream(statement).await?;
        while let Some(line) = server.read_stream().await? {
            each(&line);
        }
    }
    if is_staged {
        server.run("ROLLBACK").await?;
    }
    search_path::leave(server, path).await
}

async fn checksum(
    server: &mut Connection,
    table: &Table,
    keys: Option<&BTreeSet<Key>>,
    mut progress: Option<Progress>,
) -> anyhow::Result<Checksum> {
    let columns = compared_columns(table, keys.is_some());
    let mut numbers: Vec<_> = columns.iter().map(|column| column.numbers).collect();
    if numbers.iter().all(|it| *it == Numbers::AsText) {
        numbers.clear();
    }
    let mut checksum = Checksum::default();
    let add = |line: &[u8]| {
        checksum.add(line, &numbers);
        progress.iter_mut().for_each(|progress| progress.update(checksum.rows));
    };
    scan(server, table, keys, add).await?;
    Ok(checksum)
}

/// Returns both servers' checksums of the rows that [`scan`] reads.
pub(crate) async fn checksums(
    source: &mut Connection,
    target: &mut Connection,
    table: &Table,
    keys: Option<&BTreeSet<Key>>,
) -> anyhow::Result<(Checksum, Checksum)> {
    let progress = keys.is_none().then(|| Progress::new("Verifying", table));
    // Neither is cancelled within a statement, so both sessions stay usable after an error.
    let (expected, found) =
        tokio::join!(checksum(source, table, keys, None), checksum(target, table, keys, progress));
    let both = expected.and_then(|expected| Ok((expected, found?)));
    both.with_context(|| format!("cannot verify {}", table.shown()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(lines: &[&str], numbers: &[Numbers]) -> Checksum {
        let mut checksum = Checksum::default();
        lines.iter().for_each(|line| checksum.add(line.as_bytes(), numbers));
        checksum
    }

    #[test]
    fn order_does_not_count_but_duplicates_do() {
        assert_eq!(sum(&["a\n", "b\n"], &[]), sum(&["b\n", "a\n"], &[]));
        assert_ne!(sum(&["a\n", "a\n"], &[]), sum(&["b\n", "b\n"], &[]));
        assert_ne!(sum(&["a\tb\n"], &[]), sum(&["ab\t\n"], &[]));
    }

    #[test]
    fn floats_are_compared_by_value() {
        let numbers = [Numbers::AsText, Numbers::Double, Numbers::Vector];
        let of = |line| sum(&[line], &numbers);
        let expected = of("1.0\t{1e+23,NaN}\t[0,1]\n");
        assert_eq!(of("1.0\t{9.999999999999999e+22,NaN}\t[-0,1]\n"), expected);
        assert_ne!(of("1.00\t{1e+23,NaN}\t[0,1]\n"), expected);
        assert_ne!(of("1.0\t{1e+23,NULL}\t[0,1]\n"), expected);
        assert_ne!(of("1.0\t{1.0000000000000001e+23,NaN}\t[0,1]\n"), expected);
        assert_ne!(of("1.0\t{1e+23,NaN}\t[1,0]\n"), expected);
    }
}
