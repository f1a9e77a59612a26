//! The `\d` family and `\l`, which read PostgreSQL's catalogs.

pub(crate) mod brief;
pub(crate) mod definition;
mod lists;
mod pattern;
mod publication;
mod relation;

use crate::Shell;
use crate::statement::{self, no_data};

/// The letters after `\d` that select kinds of relations, with their values of `relkind`.
const KINDS: [(char, &str); 5] =
    [('t', "'r', 'p'"), ('v', "'v'"), ('m', "'m'"), ('s', "'S'"), ('i', "'i', 'I'")];

/// Removes the modifiers `S` (include system objects) and `+` (more columns).
fn base_name(name: &str) -> &str {
    name.trim_end_matches(['S', '+'])
}

/// Returns the condition on `relkind` for a command such as `dt` or `dtv`.
fn kinds(name: &str) -> Option<String> {
    let letters = if name == "d" { "tvms" } else { name.strip_prefix('d')? };
    let kind = |letter| Some(KINDS.iter().find(|kind| kind.0 == letter)?.1);
    let kinds: Vec<_> = letters.chars().map(kind).collect::<Option<_>>()?;
    Some(format!("c.relkind IN ({})", kinds.join(", ")))
}

pub(crate) fn is_command(name: &str) -> bool {
    let base = base_name(name);
    base == "dRp" || lists::find(base).is_some() || kinds(base).is_some()
}

/// Runs a command. Returns false after reporting a failure.
pub(crate) fn run(shell: &mut Shell<'_>, name: &str, arguments: &str) -> anyhow::Result<bool> {
    let words = shell.variables.arguments(arguments)?;
    anyhow::ensure!(words.len() <= 1, "usage: \\{name} [PATTERN]");
    let pattern = words.first().map(|word| pattern::Pattern::parse(word)).transpose()?;
    let base = base_name(name);
    let is_verbose = name.contains('+');
    if let ("d", Some(pattern)) = (base, &pattern) {
        return relation::show(shell, pattern, &words[0], is_verbose);
    }
    if base == "dRp" {
        return publication::show(shell, pattern.as_ref(), is_verbose);
    }
    let list =
        lists::find(base).unwrap_or(if base == "di" { &lists::INDEXES } else { &lists::RELATIONS });
    let mut conditions: Vec<String> = kinds(base).into_iter().collect();
    match &pattern {
        Some(pattern) => conditions.push(pattern.condition(list.name, list.has_schema)?),
        None if !name.contains('S') => conditions.push(list.is_user_object.to_owned()),
        None => {}
    }
    let null = std::mem::take(&mut shell.style.null);
    let outcome = statement::run(shell, &list.query(&conditions, is_verbose), &mut no_data);
    shell.style.null = null;
    outcome
}
