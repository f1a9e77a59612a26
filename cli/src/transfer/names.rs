//! Table and column names: quoting, matching, and names for a new table.

use anyhow::ensure;

/// The longest identifier that the server keeps whole.
const MAX_BYTES: usize = 63;
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a table name. As in SQL, a period ends the schema, and double quotes keep the case.
pub(super) fn quote_table(name: &str) -> anyhow::Result<String> {
    let (mut parts, mut part, mut in_quotes) = (Vec::new(), String::new(), false);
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
pub(super) fn snake_case(heading: &str) -> String {
    let is_gap = |c: char| c.is_whitespace() || c.is_ascii() && !c.is_alphanumeric() && c != '_';
    let words: Vec<_> = heading.split(is_gap).filter(|word| !word.is_empty()).collect();
    words.join("_").to_lowercase()
}

/// Finds a heading among column names: exactly, or else ignoring case and punctuation.
pub(super) fn find(heading: &str, names: &[String]) -> Option<usize> {
    let key = |name: &str| {
        let name = snake_case(name);
        name[..name.floor_char_boundary(MAX_BYTES)].replace('_', "")
    };
    names.iter().position(|name| name == heading).or_else(|| {
        let wanted = Some(key(heading)).filter(|key| !key.is_empty())?;
        let mut similar = (0..names.len()).filter(|at| key(&names[*at]) == wanted);
        similar.next().filter(|_| similar.next().is_none())
    })
}

/// Returns a valid name for the column at `index` of a new table.
pub(super) fn unused(wanted: &str, index: usize, is_taken: impl Fn(&str) -> bool) -> String {
    let base = if wanted.is_empty() { format!("column{}", index + 1) } else { wanted.to_owned() };
    std::iter::once(String::new())
        .chain((2..u32::MAX).map(|number| format!("_{number}")))
        .map(|suffix| {
            base[..base.floor_char_boundary(MAX_BYTES - suffix.len())].to_owned() + &suffix
        })
        .find(|name| !is_taken(name) && !SYSTEM_COLUMNS.contains(&name.as_str()))
        .expect("a table has fewer columns than there are suffixes")
}
