//! Table and column names: quoting, matching, and names for a new table.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;

/// The longest identifier that the server keeps whole.
const MAX_BYTES: usize = 63;
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

pub(crate) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a table name. As in SQL, a period ends the schema, and double quotes keep the case.
pub(crate) fn quote_table(name: &str) -> anyhow::Result<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut in_quotes = false;
    let mut characters = name.trim().chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if in_quotes && characters.next_if_eq(&'"').is_some() => part.push('"'),
            '"' => in_quotes = !in_quotes,
            _ if in_quotes => part.push(character),
            '.' => parts.push(std::mem::take(&mut part)),
            _ => part.push(character.to_ascii_lowercase()),
        }
    }
    parts.push(part);
    ensure!(!in_quotes && !parts.iter().any(String::is_empty), "invalid table name {name:?}");
    Ok(parts.iter().map(|part| quote(part)).collect::<Vec<_>>().join("."))
}

/// Turns a heading such as `Unit Price ($)` into `unit_price`.
pub(crate) fn snake_case(heading: &str) -> String {
    let is_gap = |c: char| c.is_whitespace() || c.is_ascii() && !c.is_alphanumeric() && c != '_';
    let words: Vec<_> = heading.split(is_gap).filter(|word| !word.is_empty()).collect();
    words.join("_").to_lowercase()
}

/// Column names, in which headings can be looked up.
pub(crate) struct Known {
    names: Vec<String>,
    exact: BTreeMap<String, usize>,
    /// By [`loose_key`]. `None` if several names have the key.
    similar: BTreeMap<String, Option<usize>>,
}

fn loose_key(name: &str) -> String {
    let name = snake_case(name);
    name[..name.floor_char_boundary(MAX_BYTES)].replace('_', "")
}

impl Known {
    pub(crate) fn new(names: impl IntoIterator<Item = String>) -> Known {
        let names: Vec<_> = names.into_iter().collect();
        let mut exact = BTreeMap::new();
        let mut similar = BTreeMap::new();
        for (at, name) in names.iter().enumerate() {
            exact.entry(name.clone()).or_insert(at);
            similar.entry(loose_key(name)).and_modify(|only| *only = None).or_insert(Some(at));
        }
        similar.remove("");
        Known { names, exact, similar }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the names as the columns of a file that has neither headings nor rows.
    pub(crate) fn for_empty_file(&self) -> anyhow::Result<&[String]> {
        ensure!(
            !self.is_empty(),
            "the file is empty, so it names no columns for a new table. \
            Create the table first, or pass --columns"
        );
        eprintln!("note: the file is empty: it has no header and no rows");
        Ok(&self.names)
    }

    /// Finds a heading: exactly, or else ignoring case and punctuation.
    pub(crate) fn find(&self, heading: &str) -> Option<usize> {
        self.exact.get(heading).copied().or_else(|| *self.similar.get(&loose_key(heading))?)
    }
}

/// The column names of a new table.
#[derive(Default)]
pub(crate) struct NewNames {
    taken: BTreeSet<String>,
    /// The last suffix that was tried for each shortened name.
    suffixes: BTreeMap<String, u32>,
}

impl NewNames {
    /// Returns a valid, unused name for the column at `index`.
    pub(crate) fn take(&mut self, wanted: &str, index: usize) -> String {
        let base =
            if wanted.is_empty() { format!("column{}", index + 1) } else { wanted.to_owned() };
        let shortened = |room: usize| &base[..base.floor_char_boundary(MAX_BYTES - room)];
        let mut name = shortened(0).to_owned();
        let number = self.suffixes.entry(shortened("_2".len()).to_owned()).or_insert(1);
        while SYSTEM_COLUMNS.contains(&name.as_str()) || !self.taken.insert(name.clone()) {
            *number += 1;
            let suffix = format!("_{number}");
            name = shortened(suffix.len()).to_owned() + &suffix;
        }
        name
    }
}
