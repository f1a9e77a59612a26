//! Identifier quoting and SQL keywords.

use std::collections::BTreeSet;
use std::sync::LazyLock;

/// A PostgreSQL 15 keyword.
#[derive(Clone, Copy, Debug)]
pub struct Keyword {
    /// In lower case.
    pub word: &'static str,
    /// The `pg_get_keywords` category: `U` unreserved, `C` not a function or type name, `T` only a
    /// function or type name, `R` reserved.
    pub category: char,
    /// True if it can be a column label without AS.
    pub is_bare_label: bool,
}

/// Returns all keywords in alphabetical order.
pub fn keywords() -> &'static [Keyword] {
    // Each line has a category and its words. A `!` suffix marks words that need AS.
    static ALL: LazyLock<Vec<Keyword>> = LazyLock::new(|| {
        let mut all = Vec::new();
        for line in include_str!("identifier/keywords.txt").lines() {
            let category = line.chars().next().expect("no line is empty");
            all.extend(line.split(' ').skip(1).map(|word| Keyword {
                word: word.trim_end_matches('!'),
                category,
                is_bare_label: !word.ends_with('!'),
            }));
        }
        all.sort_by_key(|keyword| keyword.word);
        all
    });
    &ALL
}

/// True iff the word needs quotes as a name.
fn is_reserved(word: &str) -> bool {
    let all = keywords();
    all.binary_search_by_key(&word, |keyword| keyword.word).is_ok_and(|at| all[at].category != 'U')
}

/// An identifier, quoted where it must be.
pub fn quoted_identifier(name: &str) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
        && !is_reserved(name);
    if plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Splits a comma-separated list of identifiers, or returns `None` if its syntax is invalid.
pub fn split_identifiers(list: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = list.trim_ascii();
    while !rest.is_empty() {
        if !names.is_empty() {
            rest = rest.strip_prefix(',')?.trim_ascii_start();
        }
        let mut name = String::new();
        if rest.starts_with('"') {
            // A doubled quote ends one quoted part and begins the next.
            while let Some(quoted) = rest.strip_prefix('"') {
                let (part, after) = quoted.split_once('"')?;
                name.extend([part, if after.starts_with('"') { "\"" } else { "" }]);
                rest = after;
            }
        } else {
            let end =
                rest.find(|c: char| c == ',' || c.is_ascii_whitespace()).unwrap_or(rest.len());
            name = Some(rest[..end].to_ascii_lowercase()).filter(|name| !name.is_empty())?;
            rest = &rest[end..];
        }
        name.truncate(name.floor_char_boundary(63));
        names.push(name);
        rest = rest.trim_ascii_start();
    }
    Some(names)
}

/// The distinct schema names in a valid value of `search_path`.
pub fn schemas_in_path(path: &str) -> Vec<String> {
    let mut names = split_identifiers(path).unwrap_or_default();
    let mut seen = BTreeSet::new();
    names.retain(|name| !name.is_empty() && seen.insert(name.clone()));
    names
}
