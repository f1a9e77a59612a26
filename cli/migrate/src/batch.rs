//! Joins the changes of one table into their net effect, and applies that to the target.
//!
//! The effect is a set of rows to delete and a set to insert. Deleting first cannot violate a unique
//! index, whatever order the source used, and inserting can set identity columns, which UPDATE
//! cannot. Triggers and foreign keys do not react, because the session is a replica.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use cli_client::pgoutput::{Cell, Change, Tuple};

use crate::connection::Connection;
use crate::search_path;
use crate::tables::{Key, Table, names};
use crate::text::{list, write_field};

/// Keys in one statement.
pub(crate) const KEYS_AT_ONCE: usize = 500;

/// How many bytes of changes are held before they are written.
pub(crate) const BATCH_BYTES: usize = 4 << 20;

/// How much COPY data is sent at once.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// A longer value is sent as a parameter, because the text of a statement is limited.
const LITERAL_BYTES: usize = 4 << 10;

#[derive(Debug, PartialEq)]
struct NewRow {
    cells: Tuple,
    /// The key under which the target has the values of unchanged cells.
    origin: Option<Key>,
}

#[derive(Default)]
pub(crate) struct Batch {
    pub is_truncated: bool,
    /// The keys of rows that the target has and must delete.
    removed: Vec<Key>,
    added: BTreeMap<Key, NewRow>,
    /// Without a key: when each row first appeared, and how many copies of it to add or remove.
    copies: BTreeMap<Tuple, (usize, i64)>,
}

impl Batch {
    pub(crate) fn truncated() -> Batch {
        Batch { is_truncated: true, ..Batch::default() }
    }

    /// Returns the keys that the batch writes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.removed.iter().chain(self.added.keys())
    }

    pub(crate) fn add(&mut self, table: &Table, change: Change) -> anyhow::Result<()> {
        let (old, mut new) = match change {
            Change::Insert(new) => return self.insert(table, new, None),
            Change::Delete(old) => return self.delete(table, &old).map(drop),
            Change::Update(old, new) => (old, new),
        };
        ensure!(old.is_some() || !table.key.is_empty(), "an update lacks its old row");
        let previous = self.delete(table, old.as_ref().unwrap_or(&new))?;
        // An old key has NULL in all other columns, but an unchanged value is never NULL.
        for known in old.iter().chain([&previous.cells]) {
            for (cell, known) in new.iter_mut().zip(known) {
                if *cell == Cell::Unchanged && matches!(known, Cell::Text(_)) {
                    cell.clone_from(known);
                }
            }
        }
        self.insert(table, new, previous.origin)
    }

    fn count(&mut self, row: Tuple, change: i64) {
        let order = self.copies.len();
        self.copies.entry(row).or_insert((order, 0)).1 += change;
    }

    fn insert(&mut self, table: &Table, cells: Tuple, origin: Option<Key>) -> anyhow::Result<()> {
        if table.key.is_empty() {
            self.count(cells, 1);
        } else if self.added.insert(key_of(table, &cells)?, NewRow { cells, origin }).is_some() {
            bail!("the source sent one key twice");
        }
        Ok(())
    }

    /// Removes a row, and returns what is known about it.
    fn delete(&mut self, table: &Table, old: &Tuple) -> anyhow::Result<NewRow> {
        if table.key.is_empty() {
            self.count(old.clone(), -1);
            return Ok(NewRow { cells: Vec::new(), origin: None });
        }
        let key = key_of(table, old)?;
        Ok(self.added.remove(&key).unwrap_or_else(|| {
            self.removed.push(key.clone());
            NewRow { cells: Vec::new(), origin: Some(key) }
        }))
    }

    /// Applies the batch in the target's open transaction.
    pub(crate) async fn apply(self, table: &Table, target: &mut Connection) -> anyhow::Result<()> {
        search_path::enter(target, table.path.as_deref()).await?;
        self.write(table, target).await?;
        search_path::leave(target, table.path.as_deref()).await
    }

    async fn write(mut self, table: &Table, target: &mut Connection) -> anyhow::Result<()> {
        if self.is_truncated {
            target.run(&clear(table)).await?;
        }
        self.fetch_unchanged(table, target).await?;
        for keys in self.removed.chunks(KEYS_AT_ONCE) {
            let sql = format!("DELETE FROM ONLY {} WHERE {}", table.name, table.has_key(keys));
            ensure_found(target.count(&sql).await?, keys.len() as u64)?;
        }
        let mut copies: Vec<_> = self.copies.into_iter().collect();
        copies.sort_by_key(|(_, (order, _))| *order);
        let surplus = copies.iter().filter(|(_, (_, count))| *count < 0);
        let surplus: Vec<_> =
            surplus.map(|(row, (_, count))| (row, count.unsigned_abs())).collect();
        for rows in surplus.chunks(10 * KEYS_AT_ONCE) {
            let expected = rows.iter().map(|(_, count)| count).sum();
            let mut long = Vec::new();
            let sql = delete_by_value(table, rows, &mut long);
            ensure_found(target.count_with(&sql, &long).await?, expected)?;
        }
        let copies = copies.iter().flat_map(|(row, (_, count))| (0..*count).map(move |_| row));
        let mut rows = self.added.values().map(|row| &row.cells).chain(copies).peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        target.open_stream(&table.copy_from_client()).await?;
        let mut data = Vec::new();
        while let Some(row) = rows.next() {
            write_row(row, &mut data)?;
            if data.len() >= CHUNK_BYTES || rows.peek().is_none() {
                target.write_rows(&std::mem::take(&mut data)).await?;
            }
        }
        target.close_stream().await.map(drop)
    }

    /// Reads the values that updates left out from the rows that are about to be deleted.
    async fn fetch_unchanged(
        &mut self,
        table: &Table,
        target: &mut Connection,
    ) -> anyhow::Result<()> {
        let mut queries = String::new();
        let mut gaps = Vec::new();
        for NewRow { cells, origin } in self.added.values_mut() {
            let columns = table.columns.iter().zip(cells);
            let (columns, cells): (Vec<_>, Vec<_>) =
                columns.filter(|(_, cell)| **cell == Cell::Unchanged).unzip();
            if let Some(origin) = origin.as_ref().filter(|_| !cells.is_empty()) {
                let columns = names(columns);
                let condition = table.has_key([origin]);
                queries += &format!("SELECT {columns} FROM ONLY {} WHERE {condition};", table.name);
                gaps.push(cells);
            }
        }
        if gaps.is_empty() {
            return Ok(());
        }
        let rows = target.nullable_rows(&queries).await?;
        ensure_found(rows.len() as u64, gaps.len() as u64)?;
        for (cell, value) in gaps.into_iter().flatten().zip(rows.into_iter().flatten()) {
            *cell = value.map_or(Cell::Null, Cell::Text);
        }
        Ok(())
    }
}

/// Returns a statement that empties a table. Foreign keys forbid TRUNCATE even for a replica.
pub(crate) fn clear(table: &Table) -> String {
    format!("{} ONLY {}", if table.is_referenced { "DELETE FROM" } else { "TRUNCATE" }, table.name)
}

fn ensure_found(found: u64, expected: u64) -> anyhow::Result<()> {
    ensure!(
        found == expected,
        "the target has {found} of {expected} rows that the source changed, so something else has \
         written to it"
    );
    Ok(())
}

fn key_of(table: &Table, row: &Tuple) -> anyhow::Result<Key> {
    let value = |at: &usize| match row.get(*at) {
        Some(Cell::Text(value)) => Some(value.clone()),
        _ => None,
    };
    table.key.iter().map(value).collect::<Option<_>>().context("a change lacks its key")
}

/// Deletes a number of copies of each row, in one scan. It compares the target's text forms, since
/// some types have no equality, and others call different values equal. `long` gets the parameters.
fn delete_by_value<'r>(
    table: &Table,
    rows: &[(&'r Tuple, u64)],
    long: &mut Vec<&'r str>,
) -> String {
    let image = |(row, count): &(&'r Tuple, u64)| {
        let values = table.columns.iter().zip(*row).map(|(column, cell)| match cell {
            Cell::Text(value) if value.len() > LITERAL_BYTES => {
                long.push(value);
                format!("${}::{}", long.len(), column.type_name)
            }
            Cell::Text(value) => column.constant(value),
            Cell::Null | Cell::Unchanged => "NULL::text".to_owned(),
        });
        format!("(ROW({})::text COLLATE \"C\", {count})", list(values))
    };
    format!(
        "DELETE FROM ONLY {0} WHERE ctid IN (SELECT id FROM (\
         SELECT id, copies, pg_catalog.row_number() OVER (PARTITION BY image) AS copy \
         FROM (SELECT ctid, ROW({1})::text COLLATE \"C\" FROM ONLY {0}) AS stored (id, image) \
         JOIN (VALUES {2}) AS gone (image, copies) USING (image)) AS found WHERE copy <= copies)",
        table.name,
        names(&table.columns),
        list(rows.iter().map(image))
    )
}

fn write_row(row: &Tuple, out: &mut Vec<u8>) -> anyhow::Result<()> {
    for (at, cell) in row.iter().enumerate() {
        out.extend((at > 0).then_some(b'\t'));
        match cell {
            Cell::Null => out.extend(b"\\N"),
            Cell::Text(value) => write_field(value, out),
            Cell::Unchanged => bail!("a change lacks a value"),
        }
    }
    out.push(b'\n');
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `-` is NULL, and `?` is unchanged.
    fn row(text: &str) -> Tuple {
        let cell = |value| match value {
            "-" => Cell::Null,
            "?" => Cell::Unchanged,
            _ => Cell::Text(String::from(value)),
        };
        text.split(' ').map(cell).collect()
    }

    fn join(key: Vec<usize>, changes: Vec<Change>) -> Batch {
        let (table, mut batch) = (Table { key, ..Table::default() }, Batch::default());
        changes.into_iter().for_each(|change| batch.add(&table, change).unwrap());
        batch
    }

    #[test]
    fn an_unchanged_value_follows_its_row_through_changes_of_the_key() {
        let changes = vec![
            Change::Update(Some(row("1 - -")), row("2 ? ?")),
            Change::Insert(row("1 new big")),
            Change::Update(None, row("1 ? ?")),
            Change::Update(None, row("2 set ?")),
            Change::Update(Some(row("2 - -")), row("3 ? ?")),
        ];
        let batch = join(vec![0], changes);
        assert_eq!(batch.removed, [["1"]]);
        let kept = NewRow { cells: row("1 new big"), origin: None };
        let moved = NewRow { cells: row("3 set ?"), origin: Some(vec!["1".to_owned()]) };
        assert_eq!(batch.added.into_values().collect::<Vec<_>>(), [kept, moved]);
    }

    #[test]
    fn a_row_that_comes_and_goes_leaves_nothing() {
        let batch = join(vec![0], vec![Change::Insert(row("1 a")), Change::Delete(row("1 -"))]);
        assert_eq!(batch.keys().count(), 0);
    }

    #[test]
    fn rows_without_a_key_are_counted() {
        let changes = vec![
            Change::Insert(row("a big")),
            Change::Insert(row("a big")),
            Change::Update(Some(row("a big")), row("- ?")),
            Change::Delete(row("c -")),
        ];
        let copies = join(Vec::new(), changes).copies;
        assert_eq!(["a big", "- big", "c -"].map(|it| copies[&row(it)].1), [1, 1, -1]);
    }
}
