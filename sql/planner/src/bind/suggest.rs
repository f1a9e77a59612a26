//! PostgreSQL's hints for unresolved names.

use sql_values::error::{SqlError, SqlResult};

use super::Binder;
use super::level::Levels;
use super::scope::Scope;

/// An unresolved name.
#[derive(Clone, Debug)]
pub(crate) enum Missing {
    Table(String),
    Column(String),
}

/// Maximum edit distance for a suggestion.
const MAX_DISTANCE: usize = 3;

/// Returns the Levenshtein distance, or `None` if it exceeds `max`.
fn distance(a: &str, b: &str, max: usize) -> Option<usize> {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    if a.len().abs_diff(b.len()) > max {
        return None;
    }
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (at, from) in a.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], at + 1);
        for (to, other) in b.iter().enumerate() {
            let changed = diagonal + usize::from(from != other);
            diagonal = row[to + 1];
            row[to + 1] = changed.min(diagonal + 1).min(row[to] + 1);
        }
    }
    row.last().copied().filter(|distance| *distance <= max)
}

/// Returns a hint with the one or two closest column names.
pub(super) fn similar_column(levels: &Levels, table: Option<&str>, name: &str) -> Option<String> {
    let mut best = MAX_DISTANCE;
    let mut found = Vec::new();
    let scopes = levels.iter().rev().map(|level| &level.scope);
    let columns = scopes.flat_map(|scope| {
        let named = |entry: &'_ super::scope::Entry| {
            let item = scope.items.get(entry.table?)?;
            (!item.name.is_empty()).then(|| (item.name.clone(), entry.name.clone()))
        };
        scope.entries.iter().filter_map(named).collect::<Vec<_>>()
    });
    for (item, column) in columns {
        let of_table = match table {
            Some(table) => distance(table, &item, MAX_DISTANCE),
            None => Some(0),
        };
        let half = name.chars().count() / 2;
        let of_column = distance(name, &column, half.min(MAX_DISTANCE));
        let Some(sum) = of_table.zip(of_column).map(|(table, column)| table + column) else {
            continue;
        };
        if sum > best {
            continue;
        }
        if sum < best {
            found.clear();
        }
        best = sum;
        found.push(format!("the column \"{item}.{column}\""));
    }
    // Give no hint if more than two tie.
    let suggestion = match found.as_slice() {
        [one] => one.clone(),
        [one, other] => format!("{one} or {other}"),
        _ => return None,
    };
    Some(format!("Perhaps you meant to reference {suggestion}."))
}

impl Binder<'_> {
    /// Binds a non-lateral FROM item, adding a hint if it references a preceding item.
    pub(super) fn with_lateral_hint<T>(
        &mut self,
        before: Option<&Scope>,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        self.missing = None;
        let result = run(self);
        let Some(before) = before else { return result };
        result.map_err(|error| match self.missing.take() {
            Some(missing) => out_of_sight(error, missing, before),
            None => error,
        })
    }
}

fn out_of_sight(error: SqlError, missing: Missing, before: &Scope) -> SqlError {
    let is_not_seen = "but it cannot be referenced from this part of the query.";
    match missing {
        Missing::Table(name) if before.item(None, &name).is_some() => {
            let message = format!("invalid reference to FROM-clause entry for table \"{name}\"");
            let hint = format!("There is an entry for table \"{name}\", {is_not_seen}");
            SqlError { message, ..error }.hint(hint)
        }
        Missing::Column(name) => {
            let entry = before.entries.iter().find(|entry| entry.name == name);
            let table = entry.and_then(|entry| before.items.get(entry.table?));
            match table {
                Some(table) => error.hint(format!(
                    "There is a column named \"{name}\" in table \"{}\", {is_not_seen}",
                    table.name
                )),
                None => error,
            }
        }
        Missing::Table(_) => error,
    }
}
