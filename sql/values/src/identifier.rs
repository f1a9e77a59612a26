//! Identifier quoting and SQL keywords.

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

/// The schema names in a value of `search_path`.
///
/// Beyond PostgreSQL's reading, an unquoted name also stands for itself as written, because earlier
/// releases stored the settings of functions and roles without quotes.
pub fn schemas_in_path(path: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = path.split(|sign: char| {
        is_quoted ^= sign == '"';
        sign == ',' && !is_quoted
    });
    let mut names = Vec::new();
    for part in parts.map(str::trim) {
        match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(quoted) => names.push(quoted.replace("\"\"", "\"")),
            None => names.extend([part.to_ascii_lowercase(), part.to_owned()]),
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| !name.is_empty() && seen.insert(name.clone()));
    names
}
