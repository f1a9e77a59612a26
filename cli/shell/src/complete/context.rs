//! Decides from the input what kinds of names fit at the cursor.

use cli_client::split::{Token, code_tokens, is_one_of, tokens};

use crate::keywords::KEYWORDS;
use crate::pset;

/// Keywords that a relation's name follows.
const BEFORE_RELATION: &str =
    "from join into update table truncate references copy view sequence only lock";
const CLAUSES: &str = "select where set by on having returning values using";

/// A set of names. Schemas and relations are spelled as in the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Names {
    Keywords,
    Commands,
    /// Space-separated words.
    Words(&'static str),
    Files,
    /// Schemas, each followed by this text.
    Schemas(&'static str),
    /// The relations in a schema, or else on the search path.
    Relations(Option<String>),
    Indexes,
    Columns(String),
    Functions(Option<String>),
    Databases,
    Roles,
    Publications,
    Settings,
    ClusterSettings,
}

/// Returns the start of the word at `cursor`, and groups of candidates. A group is offered only if
/// the earlier ones have no match.
pub(super) fn analyze(line: &str, cursor: usize) -> (usize, Vec<Vec<Names>>) {
    let command = line[..cursor].trim_start().strip_prefix('\\');
    if let Some(command) = command {
        let words: Vec<&str> = command.split(' ').collect();
        let names = match words[..words.len() - 1] {
            [] => Some(Names::Commands),
            ["i" | "ir" | "e" | "o" | "g" | "include"] => Some(Names::Files),
            ["copy", .., last]
                if is_one_of(last, "from to")
                    && command.matches('(').count() == command.matches(')').count() =>
            {
                Some(Names::Files)
            }
            ["c" | "connect" | "l"] => Some(Names::Databases),
            ["c" | "connect", _] | ["du" | "password"] => Some(Names::Roles),
            ["dn"] => Some(Names::Schemas("")),
            ["dRp" | "dRp+"] => Some(Names::Publications),
            ["di"] => Some(Names::Indexes),
            ["h" | "help", ..] => Some(Names::Keywords),
            ["pset"] => Some(Names::Words(pset::NAMES)),
            ["pset", "format"] => Some(Names::Words("table csv json markdown tsv")),
            ["pset", _] | ["x" | "t" | "timing"] | ["demo", "workload"] => {
                Some(Names::Words("on off"))
            }
            ["demo"] => Some(Names::Words("ls kill restart add load workload")),
            _ => None,
        };
        if let Some(names) = names {
            return (
                cursor - words[words.len() - 1].trim_start_matches('\'').len(),
                vec![vec![names]],
            );
        }
    }
    let start = match tokens(&line[..cursor]).last() {
        Some((Token::String | Token::Comment, ..)) => return (cursor, Vec::new()),
        Some((Token::Word | Token::QuotedName, at, _)) => at,
        _ => cursor,
    };
    let mut before = names_and_symbols(&line[..start]);
    before.drain(..before.iter().rposition(|word| word == ";").map_or(0, |at| at + 1));
    let qualifier =
        before.pop_if(|last| last.ends_with('.')).map(|last| last[..last.len() - 1].to_owned());
    let after = names_and_symbols(&line[cursor..]).into_iter().take_while(|word| word != ";");
    let statement: Vec<String> =
        before.iter().cloned().chain(["?".to_owned()]).chain(after).collect();
    let previous = before.last().map_or("", String::as_str);
    let follows = |keywords| is_one_of(previous, keywords);
    let in_schema = |names: fn(Option<String>) -> Names| match &qualifier {
        Some(_) => vec![vec![names(qualifier.clone())]],
        None => vec![vec![names(None), Names::Schemas(".")], vec![Names::Keywords]],
    };
    if let Some(groups) = in_setting(&before) {
        // A dot is part of a setting's name.
        let name = format!("{}.", qualifier.as_deref().unwrap_or_default());
        return (line[..start].strip_suffix(&name).map_or(start, str::len), groups);
    }
    let groups = match command {
        Some(command) if command.starts_with("df") => in_schema(Names::Functions),
        Some(command) if command.starts_with("sf") => in_schema(Names::Functions),
        Some(command) if command.starts_with(['d', 'z']) || command.starts_with("sv") => {
            in_schema(Names::Relations)
        }
        _ if before.is_empty() => vec![vec![Names::Keywords]],
        _ if expects_relation(&before) || follows("analyze vacuum exists") => {
            in_schema(Names::Relations)
        }
        _ if follows("function procedure call") => in_schema(Names::Functions),
        _ if follows("schema") => vec![vec![Names::Schemas("")]],
        _ if follows("database") => vec![vec![Names::Databases]],
        _ if follows("role user") => vec![vec![Names::Roles]],
        _ if follows("index") => vec![vec![Names::Indexes], vec![Names::Keywords]],
        _ => in_expression(&statement, previous, qualifier),
    };
    (start, groups)
}

/// Returns the candidates in SET, RESET, SHOW and ALTER SYSTEM, up to the setting's name.
fn in_setting(before: &[String]) -> Option<Vec<Vec<Names>>> {
    let words = before.join(" ").to_lowercase();
    let names = match words.split(' ').collect::<Vec<_>>()[..] {
        ["show"] => vec![Names::Settings, Names::Words("cluster events jobs ranges schedules")],
        ["set" | "reset"] => vec![Names::Settings, Names::Words("cluster")],
        ["set", "local" | "session"] => vec![Names::Settings],
        ["show", "cluster"] => vec![Names::Words("setting settings")],
        ["set" | "reset", "cluster"] => vec![Names::Words("setting")],
        [_, "cluster", "setting"] | ["alter", "system", "set" | "reset"] => {
            return Some(vec![vec![Names::ClusterSettings], vec![Names::Settings]]);
        }
        _ => return None,
    };
    Some(vec![names, vec![Names::Keywords]])
}

fn in_expression(
    statement: &[String],
    previous: &str,
    qualifier: Option<String>,
) -> Vec<Vec<Names>> {
    let mut relations = (1..statement.len())
        .filter(|at| is_name(&statement[*at]) && expects_relation(&statement[..*at]));
    let columns = |at: usize| Names::Columns(statement[at].clone());
    if let Some(qualifier) = qualifier {
        let is_meant = |at: &usize| {
            let alias = statement[at + 1..].iter().find(|word| !is_one_of(word, "as"));
            let mut names =
                alias.map(String::as_str).into_iter().chain(statement[*at].rsplit('.').next());
            names.any(|name| name.eq_ignore_ascii_case(&qualifier))
        };
        let own = relations.find(is_meant).map_or(Names::Columns(qualifier.clone()), columns);
        return vec![vec![own], vec![Names::Functions(Some(qualifier))]];
    }
    let is_keyword = KEYWORDS.contains(&previous.to_ascii_uppercase().as_str());
    let columns = relations.map(columns).collect();
    let functions = Names::Functions(None);
    if matches!(previous, "*" | ")")
        || is_name(previous) && !is_keyword
        || is_one_of(previous, "create alter drop insert delete")
    {
        vec![vec![Names::Keywords], columns, vec![functions]]
    } else {
        vec![columns, vec![functions, Names::Keywords, Names::Schemas(".")]]
    }
}

fn expects_relation(before: &[String]) -> bool {
    let Some(last) = before.last() else { return false };
    let is_clause = |word: &&String| {
        is_one_of(word, BEFORE_RELATION) || is_one_of(word, CLAUSES) || *word == "("
    };
    let keyword = if last == "," { before.iter().rfind(is_clause).unwrap_or(last) } else { last };
    is_one_of(keyword, BEFORE_RELATION)
        || is_one_of(last, "on")
            && before
                .iter()
                .take(3)
                .any(|word| is_one_of(word, "index trigger policy grant revoke"))
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_alphabetic() || matches!(c, '_' | '"'))
}

/// Splits SQL into tokens, but keeps a qualified name in one piece.
fn names_and_symbols(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for (_, at, token) in code_tokens(text) {
        match words.last_mut() {
            Some(last) if token == "." || text[..at].ends_with('.') => last.push_str(token),
            _ => words.push(token.to_owned()),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clause_selects_the_kind_of_name() {
        let columns = |name: &str| Some(Names::Columns(name.to_owned()));
        for (marked, word, expected) in [
            ("select 1 from t; sel|", "sel", Some(Names::Keywords)),
            ("select * from a x, \"É |", "\"É ", Some(Names::Relations(None))),
            ("\\d+ s.|", "", Some(Names::Relations(Some("s".to_owned())))),
            ("select a, n| from s.t; table u", "n", columns("s.t")),
            ("select y.| from a x join s.b as y on true", "", columns("s.b")),
            ("insert into t (a, |", "", columns("t")),
            ("create index on t (|", "", columns("t")),
            ("select * from t wh|", "wh", Some(Names::Keywords)),
            ("\\copy t from 'a/b|", "a/b", Some(Names::Files)),
            ("set cluster setting gc|", "gc", Some(Names::ClusterSettings)),
            ("ALTER SYSTEM SET range.s|", "range.s", Some(Names::ClusterSettings)),
            ("show hnsw.|", "hnsw.", Some(Names::Settings)),
            ("select 'from |", "", None),
        ] {
            let (cursor, line) = (marked.find('|').unwrap(), marked.replace('|', ""));
            let (start, groups) = analyze(&line, cursor);
            let first = groups.into_iter().flatten().next();
            assert_eq!((&line[start..cursor], first), (word, expected), "{marked}");
        }
    }
}
