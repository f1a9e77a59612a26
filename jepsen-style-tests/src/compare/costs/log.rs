//! Reads an application's statements from PostgreSQL's log.

use std::collections::BTreeMap;

use crate::compare::session::TextValue;

const VERBS: [&str; 6] = ["select", "insert", "update", "delete", "merge", "with"];
/// These functions would change the session for later statements, wait, or stop other sessions.
const SKIPPED: [&str; 6] = [
    "set_config",
    "setval",
    "advisory_lock",
    "pg_sleep",
    "pg_cancel_backend",
    "pg_terminate_backend",
];

/// How an application has sent a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Simple,
    Unnamed,
    Named,
}

/// One execution of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Logged {
    pub(super) protocol: Protocol,
    pub(super) sql: String,
    pub(super) values: Vec<TextValue>,
}

impl Logged {
    /// Returns the text with literals in place of its parameters.
    pub(super) fn with_literals(&self) -> String {
        let mut parts = self.sql.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (number, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
            let value =
                number.parse::<usize>().ok().and_then(|it| self.values.get(it.checked_sub(1)?));
            text += &match value.filter(|_| text.matches('\'').count().is_multiple_of(2)) {
                Some(TextValue(Some(value))) => format!("'{}'{rest}", value.replace('\'', "''")),
                Some(TextValue(None)) => format!("NULL{rest}"),
                None => format!("${part}"),
            };
        }
        text
    }
}

/// Returns the last `most` executions of each shape. The shapes have the order of their last execution.
pub(super) fn statements(log: &str, most: usize) -> Vec<Vec<Logged>> {
    // An entry's further lines begin with a tab.
    let log = log.replace("\n\t", "\r");
    let entries: Vec<&str> = log.split('\n').collect();
    let (mut places, mut found) = (BTreeMap::new(), Vec::<Vec<Logged>>::new());
    for (at, entry) in entries.iter().enumerate().rev() {
        let parts = entry.split_once("LOG:  ").and_then(|(_, rest)| rest.split_once(": "));
        let Some((kind, sql)) = parts else { continue };
        let protocol = match kind {
            "statement" => Protocol::Simple,
            "execute <unnamed>" => Protocol::Unnamed,
            _ if kind.starts_with("execute ") && !kind.starts_with("execute fetch") => {
                Protocol::Named
            }
            _ => continue,
        };
        let sql = sql.replace('\r', "\n");
        let Some(shape) = shape_of(&sql) else { continue };
        let place = *places.entry(shape).or_insert_with(|| {
            found.push(Vec::new());
            found.len() - 1
        });
        if found[place].len() < most {
            let detail = entries.get(at + 1).and_then(|next| next.split_once("arameters: $1 = "));
            let values = detail.map(|(_, list)| parameters(list)).unwrap_or_default();
            found[place].insert(0, Logged { protocol, sql, values });
        }
    }
    found.reverse();
    found
}

/// Returns a statement without its values, unless it cannot be replayed.
fn shape_of(sql: &str) -> Option<String> {
    let code: String = sql.lines().filter(|line| !line.trim_start().starts_with("--")).collect();
    // Every second part is a string.
    let shape: String = code.split('\'').step_by(2).collect();
    let is_ignored = |c: char| c.is_ascii_digit() || c.is_whitespace() || ",$(".contains(c);
    let shape = shape.to_lowercase().replace(is_ignored, "");
    let is_replayed = VERBS.iter().any(|verb| shape.starts_with(verb))
        && !SKIPPED.iter().any(|name| shape.contains(name))
        // A second statement could begin a block.
        && !shape.trim_end_matches(';').contains(';');
    is_replayed.then_some(shape)
}

/// Splits a list such as `'a', $2 = NULL`.
fn parameters(list: &str) -> Vec<TextValue> {
    let mut is_quoted = false;
    let items = list.split(move |c: char| {
        is_quoted ^= c == '\'';
        c == '=' && !is_quoted
    });
    let value = |item: &str| {
        let (quoted, _) = item.split_once('\'')?.1.rsplit_once('\'')?;
        Some(quoted.replace("''", "'").replace('\r', "\n"))
    };
    items.map(|item| TextValue(value(item))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_keeps_its_last_executions_with_their_values() {
        let log = "[1] LOG:  statement: BEGIN\n\
            [1] LOG:  statement: SELECT 1 FROM t\n\
            [1] LOG:  execute <unnamed>: -- A tool.\n\tSELECT ';', $1 FROM pg_class\n\
            [1] DETAIL:  parameters: $1 = ''\n\
            [1] LOG:  statement: SELECT 2 FROM t\n\
            [1] LOG:  statement: SELECT 3 FROM t\n\
            [1] LOG:  statement: DELETE FROM t; COMMIT\n\
            [1] LOG:  statement: SELECT pg_advisory_lock(1)\n\
            [1] LOG:  execute s: SELECT $2, '$1',\n\t$1, $2\n\
            [1] DETAIL:  parameters: $1 = 'it''s, $2 = 1', $2 = NULL\n";
        let show = |it: &Logged| format!("{:?} {}", it.protocol, it.with_literals());
        let found = statements(log, 2);
        let shown: Vec<Vec<_>> = found.iter().map(|all| all.iter().map(show).collect()).collect();
        let expected = [
            &["Unnamed -- A tool.\nSELECT ';', '' FROM pg_class"][..],
            &["Simple SELECT 2 FROM t", "Simple SELECT 3 FROM t"],
            &["Named SELECT NULL, '$1',\n'it''s, $2 = 1', NULL"],
        ];
        assert_eq!(shown, expected);
        assert_eq!(found[0][0].values, [TextValue(Some(String::new()))]);
    }
}
