//! Rewrites the text that releases up to 0.3.0 stored and that the parser or the binder now reads in
//! another way. Every decoded descriptor has passed through here, also those of backups and of
//! historical reads. Release 0.3.0 reads the result with the same meaning.

use sql_catalog::descriptor::definition::tokens;
use sql_catalog::descriptor::{Descriptor, Format, ObjectDefinition};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;

/// Returns the current form of a definition, if that differs.
pub(super) fn renewed(text: &str, is_bound: bool) -> Option<String> {
    let mut words = Words::of(text);
    words.renew_syntax();
    words.type_collated_constants();
    // Bound SQL names a user's function by its ID, so any other call is of a built-in one.
    words.drop_public(|_| is_bound);
    words.changed()
}

/// Rewrites a descriptor's definitions and its stored values of `search_path`. Removes the storage
/// parameter `colocate`, with which a dump would not load.
pub(super) fn renew(descriptor: &mut Descriptor) -> SqlResult<()> {
    if let Some(table) = descriptor.relation_mut() {
        table.options.retain(|(name, _)| name != "colocate");
    }
    let is_bound = descriptor.format != Format::Unbound;
    let all = descriptor.definitions().into_iter();
    let new = Vec::from_iter(all.filter_map(|(site, text)| Some((site, renewed(text, is_bound)?))));
    new.into_iter().try_for_each(|(site, text)| descriptor.set_definition(site, text))?;
    let paths: Vec<(&String, &mut String)> = match descriptor.definition_mut() {
        Some(ObjectDefinition::Roles(roles)) => {
            roles.settings.iter_mut().map(|it| (&it.name, &mut it.value)).collect()
        }
        Some(ObjectDefinition::Routines(routines)) => routines
            .iter_mut()
            .flat_map(|it| &mut it.settings)
            .map(|it| (&it.0, &mut it.1))
            .collect(),
        _ => Vec::new(),
    };
    for (_, path) in paths.into_iter().filter(|it| it.0.eq_ignore_ascii_case("search_path")) {
        renew_path(path);
    }
    Ok(())
}

/// Spells out the further schemas that a `search_path` stood for: an unquoted name also meant itself
/// as written, and a single quoted name with commas also meant its parts.
fn renew_path(path: &mut String) {
    let mut is_quoted = false;
    let parts = path.split(|sign: char| {
        is_quoted ^= sign == '"';
        sign == ',' && !is_quoted
    });
    let mut names = Vec::new();
    let mut count = 0;
    for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
        count += 1;
        match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(quoted) => names.push(quoted.replace("\"\"", "\"")),
            None if part == part.to_ascii_lowercase() => names.push(part.to_owned()),
            None => names.extend([part.to_ascii_lowercase(), part.to_owned()]),
        }
    }
    if let [only] = names.clone().as_slice()
        && only.contains(',')
    {
        let parts = only.split(',').map(|part| part.trim().trim_matches('"'));
        names.extend(parts.filter(|part| !part.is_empty()).map(str::to_owned));
    }
    if names.len() > count {
        *path = Vec::from_iter(names.iter().map(|name| quoted_identifier(name))).join(", ");
    }
}

/// The tokens of a text without its blanks and comments, and the edits that have been made to them.
pub(crate) struct Words<'t> {
    text: &'t str,
    /// Each token with its offset.
    words: Vec<(usize, &'t str)>,
    /// Positions in `words`, with their new texts.
    edits: Vec<(usize, String)>,
}

impl<'t> Words<'t> {
    pub(crate) fn of(text: &'t str) -> Self {
        let mut words = Vec::new();
        let mut at = 0;
        while let Some(token) = tokens(&text[at..]).next() {
            let rest = &text[at..];
            let until = |end: &str| rest.find(end).map_or(rest.len(), |found| found + end.len());
            at += match rest.get(..2) {
                Some("--") => until("\n"),
                Some("/*") => until("*/"),
                _ if token.trim_ascii().is_empty() => token.len(),
                _ => {
                    words.push((at, token));
                    token.len()
                }
            };
        }
        Words { text, words, edits: Vec::new() }
    }

    pub(crate) fn positions(&self) -> std::ops::Range<usize> {
        0..self.words.len()
    }

    /// Returns the position of the token with the character that an error points to.
    pub(crate) fn at_character(&self, position: u32) -> Option<usize> {
        let (offset, _) = self.text.char_indices().nth(position.checked_sub(1)? as usize)?;
        self.words.iter().rposition(|word| word.0 <= offset)
    }

    /// Returns the token that lies `offset` places from `at`, or an empty one.
    pub(crate) fn near(&self, at: usize, offset: isize) -> &'t str {
        at.checked_add_signed(offset).and_then(|at| self.words.get(at)).map_or("", |word| word.1)
    }

    /// Returns whether these keywords or signs begin `offset` places from `at`.
    pub(crate) fn has(&self, at: usize, offset: isize, expected: &[&str]) -> bool {
        expected.iter().zip(offset..).all(|(it, to)| self.near(at, to).eq_ignore_ascii_case(it))
    }

    /// Returns the name that a token stands for.
    pub(crate) fn name(&self, at: usize) -> Option<String> {
        let token = self.near(at, 0);
        match token.strip_prefix('"') {
            Some(rest) => Some(rest.strip_suffix('"')?.replace("\"\"", "\"")),
            None => token
                .starts_with(|c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii())
                .then(|| token.to_ascii_lowercase()),
        }
    }

    /// Puts a schema before a name.
    pub(crate) fn qualify(&mut self, at: usize, schema: &str) {
        self.edits.push((at, format!("{}.{}", quoted_identifier(schema), self.near(at, 0))));
    }

    fn remove(&mut self, positions: std::ops::Range<usize>) {
        self.edits.extend(positions.map(|at| (at, String::new())));
    }

    /// Returns the edited text, unless there is no edit.
    pub(crate) fn changed(mut self) -> Option<String> {
        let edits = std::mem::take(&mut self.edits);
        self.edited(edits)
    }

    /// Returns the text in which these tokens are replaced, unless there are none.
    pub(crate) fn edited(&self, mut edits: Vec<(usize, String)>) -> Option<String> {
        edits.first()?;
        edits.sort();
        edits.dedup_by_key(|edit| edit.0);
        let mut result = String::new();
        let mut copied = 0;
        for (at, new) in &edits {
            let (offset, old) = self.words[*at];
            result.extend([&self.text[copied..offset], new.as_str()]);
            copied = offset + old.len();
        }
        Some(result + &self.text[copied..])
    }

    /// Replaces the syntax that PostgreSQL lacks.
    pub(crate) fn renew_syntax(&mut self) {
        for at in self.positions() {
            let is_bare = !self.has(at, -1, &["."]);
            let is_builtin = is_bare || self.has(at, -2, &["pg_catalog"]);
            let begins_item = ["select", "distinct", "all", "returning", ","]
                .into_iter()
                .any(|before| self.has(at, -1, &[before]));
            if is_builtin && self.has(at, 0, &["count", "(", ")"]) {
                self.edits.push((at + 1, "(*".to_owned()));
            } else if begins_item && self.has(at, 0, &["*", "as"]) && self.name(at + 2).is_some() {
                self.remove(at + 1..at + 3);
            } else if self.has(at, -1, &[")", "respect", "nulls", "over"]) {
                self.remove(at..at + 2);
            } else if self.has(at, 0, &["tablesample"]) && self.has(at, 2, &["("]) {
                let end = self.top_level(at + 2).last().copied().unwrap_or(at);
                if end > at + 3 && self.has(end, 0, &["percent"]) {
                    self.remove(end..end + 1);
                }
            } else if is_bare && self.has(at, 0, &["substr", "("]) {
                self.renew_substr(at);
            }
        }
    }

    /// Returns the positions within the parentheses at `open` that no further ones enclose.
    pub(crate) fn top_level(&self, open: usize) -> Vec<usize> {
        let mut found = Vec::new();
        let mut depth = 0_usize;
        for at in open + 1..self.words.len() {
            match self.near(at, 0) {
                "(" | "[" => depth += 1,
                ")" | "]" if depth == 0 => break,
                ")" | "]" => depth -= 1,
                _ if depth == 0 => found.push(at),
                _ => {}
            }
        }
        found
    }

    /// `substr(x FROM a FOR b)` called `substring`, but named its column `substr`.
    fn renew_substr(&mut self, at: usize) {
        let inner = self.top_level(at + 1);
        let find = |word: &str, unless_after: [&str; 2]| {
            let is_it = |at: &usize| {
                self.has(*at, 0, &[word]) && !unless_after.iter().any(|it| self.has(*at, -1, &[it]))
            };
            inner.iter().copied().find(is_it)
        };
        let from = find("from", [".", "distinct"]);
        let length = find("for", [".", "collation"]);
        // `INSERT INTO substr (SELECT a FROM t)` names a table.
        if from.or(length).is_none() || self.has(at, 2, &["select"]) {
            return;
        }
        let is_column =
            |at| self.name(at).is_some_and(|it| it == "substr") && !self.has(at, 1, &["("]);
        if !self.positions().any(is_column) {
            return self.edits.push((at, "substring".to_owned()));
        }
        self.edits.extend(from.map(|at| (at, ",".to_owned())));
        self.edits.extend(length.map(|at| (at, if from.is_some() { "," } else { ", 1," }.into())));
    }

    /// An operand `'…' COLLATE c` of `||` was text, also beside an array.
    fn type_collated_constants(&mut self) {
        for at in self.positions() {
            if !self.near(at, 0).starts_with('\'') || !self.has(at, 1, &["collate"]) {
                continue;
            }
            let mut before = -1;
            let mut after = if self.has(at, 3, &["."]) { 5 } else { 3 };
            while self.has(at, before, &["("])
                && self.has(at, after, &[")"])
                && !at.checked_add_signed(before - 1).is_some_and(|it| self.may_be_function(it))
            {
                before -= 1;
                after += 1;
            }
            if self.has(at, before - 1, &["|", "|"]) || self.has(at, after, &["|", "|"]) {
                self.edits.push((at, format!("{}::text", self.near(at, 0))));
            }
        }
    }

    fn may_be_function(&self, at: usize) -> bool {
        let is_quoted = self.near(at, 0).starts_with('"');
        self.name(at).is_some_and(|name| is_quoted || quoted_identifier(&name) == name)
    }

    /// Removes the schema from the calls `public.f(…)` for whose names `is_built_in` holds.
    pub(crate) fn drop_public(&mut self, is_built_in: impl Fn(&str) -> bool) {
        for at in self.positions() {
            if !self.has(at, 1, &["."])
                || !self.has(at, 3, &["("])
                || self.name(at).is_none_or(|schema| schema != "public")
                || !self.name(at + 2).is_some_and(|name| is_built_in(&name))
            {
                continue;
            }
            // The database's name may come first.
            let first = if self.has(at, -1, &["."]) { at.saturating_sub(2) } else { at };
            if !["into", "table", "references"].into_iter().any(|it| self.has(first, -1, &[it])) {
                self.remove(first..at + 2);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewed(text: &str) -> String {
        super::renewed(text, true).unwrap_or_else(|| text.to_owned())
    }

    #[test]
    fn earlier_forms_get_the_spelling_of_postgres() {
        for (old, new) in [
            ("select COUNT( ) from t", "select COUNT(* ) from t"),
            ("select a, * as rest from t", "select a, *   from t"),
            ("lag(a) RESPECT NULLS OVER ()", "lag(a)   OVER ()"),
            ("t tablesample system (2.5 percent)", "t tablesample system (2.5 )"),
            ("SUBSTR(f(a, 1) FROM 2 FOR 3)", "substring(f(a, 1) FROM 2 FOR 3)"),
            ("select substr(a for 3) order by substr", "select substr(a , 1, 3) order by substr"),
            ("a || ('{b}' COLLATE \"C\")", "a || ('{b}'::text COLLATE \"C\")"),
            ("'{b}' collate s.c || a", "'{b}'::text collate s.c || a"),
            ("public.lower(d.\"public\".upper(a))", "lower(upper(a))"),
            ("-- it's\nselect count()", "-- it's\nselect count(*)"),
        ] {
            assert_eq!(renewed(old), new);
            assert_eq!(renewed(new), new);
        }
    }

    #[test]
    fn other_text_stays() {
        for text in [
            "select 'count()', \"count\"(), pg_oid_16400_16401.count(), t.* as x from public.t",
            "substr(a, 2) || substr((select a from t), 1) || substring(a from 2)",
            "t tablesample system (percent)",
            "f('{b}' collate \"C\") || a and a = '{b}' collate \"C\"",
            "insert into public.t (a) values (1)",
        ] {
            assert_eq!(renewed(text), text);
        }
    }

    #[test]
    fn a_search_path_keeps_its_schemas() {
        for (old, new) in [
            ("\"$user\", public", "\"$user\", public"),
            ("\"\"", "\"\""),
            ("Acme, public", "acme, \"Acme\", public"),
            ("\"a, b\"", "\"a, b\", a, b"),
            ("\"a, b\", a, b", "\"a, b\", a, b"),
        ] {
            let mut path = old.to_owned();
            renew_path(&mut path);
            assert_eq!(path, new);
        }
    }
}
