//! Reads an application's statements from PostgreSQL's log.

use std::collections::BTreeSet;

use super::text;

const VERBS: [&str; 6] = ["select", "insert", "update", "delete", "merge", "with"];
/// Catalogs have other rows on the two servers, and the effects of these functions outlast a rollback.
const SKIPPED: [&str; 3] = ["pg_", "information_schema", "setval"];

/// Returns the last statement of each shape, with its parameters as marked values.
pub(super) fn statements(log: &str) -> Vec<String> {
    // An entry's further lines begin with a tab.
    let log = log.replace("\n\t", "\r");
    let entries: Vec<&str> = log.split('\n').collect();
    let (mut shapes, mut found) = (BTreeSet::new(), Vec::new());
    for (at, entry) in entries.iter().enumerate().rev() {
        let parts = entry.split_once("LOG:  ").and_then(|(_, rest)| rest.split_once(": "));
        let Some((kind, sql)) = parts else { continue };
        let sql = sql.trim().trim_end_matches(';');
        // Every second part is a string.
        let shape: String = sql.split('\'').step_by(2).collect();
        let shape =
            shape.to_lowercase().replace(|c: char| c.is_ascii_digit() || ", $".contains(c), "");
        if (kind == "statement" || kind.starts_with("execute "))
            && VERBS.iter().any(|verb| shape.starts_with(verb))
            && !SKIPPED.iter().any(|name| shape.contains(name))
            // A second statement could be a COMMIT.
            && !sql.contains(';')
            && shapes.insert(shape)
        {
            let detail = entries.get(at + 1).and_then(|next| next.split_once("arameters: $1 = "));
            let values = detail.map(|(_, list)| parameters(list)).unwrap_or_default();
            found.push(with_values(sql, &values).replace('\r', "\n"));
        }
    }
    found.reverse();
    found
}

/// Splits a list such as `'a', $2 = NULL`.
fn parameters(list: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let items = list.split(move |c: char| {
        is_quoted ^= c == '\'';
        c == '=' && !is_quoted
    });
    items.map(|it| it.trim_matches(|c: char| c.is_ascii_digit() || ", $".contains(c))).collect()
}

fn with_values(sql: &str, values: &[&str]) -> String {
    let mut parts = sql.split('$');
    let mut marked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = part.split_at(digits);
        let value = number.parse::<usize>().ok().and_then(|it| values.get(it.checked_sub(1)?));
        match value.filter(|_| marked.matches('\'').count().is_multiple_of(2)) {
            Some(value) => marked += &(text::value(number, value) + rest),
            None => marked += &format!("${part}"),
        }
    }
    marked
}

#[cfg(test)]
mod tests {
    use super::text::Text;

    #[test]
    fn each_shape_is_kept_once_with_its_values() {
        let log = "[1] LOG:  statement: BEGIN\n\
            [1] LOG:  statement: SELECT 1 FROM t\n\
            [1] LOG:  statement: SELECT 2 FROM t;\n\
            [1] LOG:  statement: DELETE FROM t; COMMIT\n\
            [1] LOG:  execute s: SELECT $2, '$1',\n\t$1, $2\n\
            [1] DETAIL:  parameters: $1 = 'it''s, $2 = 1', $2 = NULL\n";
        let found = super::statements(log);
        assert_eq!((found.len(), found[0].as_str()), (2, "SELECT 2 FROM t"));
        assert_eq!(Text::with_literals(&found[1]).run, "SELECT NULL, '$1',\n'it''s, $2 = 1', NULL");
        assert_eq!(
            Text::prepared(&found[1]).to_string(),
            "PREPARE q AS SELECT $1, '$1', $2, $1; EXECUTE q(NULL, 'it''s, $2 = 1')"
        );
    }
}
