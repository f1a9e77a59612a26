//! `\?` and `\h`.

use crate::{Shell, pager};

/// Each command's line starts with two spaces, and two more end its usage.
const COMMANDS: &str = include_str!("commands.txt");
/// Paragraphs that start with `TOPIC, TOPIC: summary`.
const STATEMENTS: &str = include_str!("statements.txt");
/// Words that do not change which statement is meant.
const MODIFIERS: [&str; 8] =
    ["OR", "REPLACE", "UNIQUE", "TEMP", "TEMPORARY", "UNLOGGED", "RECURSIVE", "CONSTRAINT"];

fn usages() -> impl Iterator<Item = &'static str> {
    COMMANDS.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next())
}

fn names_in(usage: &str) -> impl Iterator<Item = &str> {
    usage.split([' ', ',']).filter_map(|word| word.strip_prefix('\\'))
}

/// Returns the commands, without their backslashes.
pub(crate) fn command_names() -> impl Iterator<Item = &'static str> {
    usages().flat_map(names_in)
}

/// Returns a command's synopsis.
pub(crate) fn usage(name: &str) -> Option<&'static str> {
    usages().find(|usage| names_in(usage).any(|known| known == name))
}

/// Lists the commands.
pub(crate) fn commands(shell: &mut Shell<'_>) -> anyhow::Result<()> {
    show(shell, COMMANDS)
}

fn entries() -> impl Iterator<Item = &'static str> {
    STATEMENTS.trim_end().split("\n\n")
}

fn topics(entry: &str) -> impl Iterator<Item = &str> {
    entry.split(':').next().unwrap_or_default().split(", ")
}

/// Returns the entries for a statement's first words, for their beginning, or for a kind of object.
fn find(typed: &str) -> Vec<&'static str> {
    let typed = typed.to_ascii_uppercase();
    let words = typed.split_whitespace().enumerate();
    let words = words.filter(|(at, word)| *at == 0 || !MODIFIERS.contains(word));
    let words: Vec<&str> = words.map(|(_, word)| word).collect();
    let having = |fits: &dyn Fn(&str) -> bool| -> Vec<&'static str> {
        entries().filter(|entry| topics(entry).any(fits)).collect()
    };
    let all = words.join(" ");
    let found = having(&|topic| topic.starts_with(&all));
    if !found.is_empty() {
        return found;
    }
    // Further words may follow only a whole topic. The first word of others, such as CREATE, would
    // select different statements.
    for length in (1..words.len()).rev() {
        let start = words[..length].join(" ");
        let mut found = having(&|topic| topic == start);
        if start == "DROP" {
            // One entry covers all kinds of objects, but not every kind exists.
            found.retain(|entry| entry.split([' ', '|']).any(|word| word.starts_with(words[1])));
        }
        if !found.is_empty() {
            return found;
        }
    }
    having(&|topic| topic.ends_with(&format!(" {all}")))
}

/// Shows the statements that `topic` names, or lists the topics.
pub(crate) fn syntax(shell: &mut Shell<'_>, topic: &str) -> anyhow::Result<()> {
    if !topic.is_empty() {
        return match &find(topic)[..] {
            [] => show(shell, &format!("No help for \"{topic}\". \\h lists the topics.\n")),
            found => show(shell, &(found.join("\n\n") + "\n")),
        };
    }
    let mut all: Vec<_> = entries().flat_map(topics).map(|topic| format!("{topic:<26}")).collect();
    all.sort();
    let lines: Vec<_> = all.chunks(3).map(|row| row.concat().trim_end().to_owned()).collect();
    show(
        shell,
        &format!(
            "\\h TOPIC shows the common forms of a statement. \\? lists commands.\n\n{}\n",
            lines.join("\n")
        ),
    )
}

fn show(shell: &mut Shell<'_>, text: &str) -> anyhow::Result<()> {
    if shell.is_interactive {
        pager::show(shell, text)?;
    } else {
        eprint!("{text}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first topic of each entry that is found.
    fn found(typed: &str) -> Vec<&'static str> {
        find(typed).into_iter().filter_map(|entry| topics(entry).next()).collect()
    }

    #[test]
    fn a_statement_finds_its_own_entry_and_no_other() {
        for (typed, expected) in [
            ("create publication", "CREATE PUBLICATION"),
            ("ALTER PUB", "CREATE PUBLICATION"),
            ("publication", "CREATE PUBLICATION"),
            ("create or replace function f", "CREATE FUNCTION"),
            ("create unique index", "CREATE INDEX"),
            ("create table as", "CREATE TABLE"),
            ("drop policy", "DROP"),
            ("show events", "SHOW EVENTS"),
            ("show work_mem", "SET"),
            ("select into", "SELECT"),
        ] {
            assert_eq!(found(typed), [expected], "{typed}");
        }
        for missing in ["CREATE SUBSCRIPTION", "ALTER SERVER s", "DROP RULE", "CR TABLE"] {
            assert_eq!(found(missing), [""; 0], "{missing}");
        }
    }

    #[test]
    fn each_kind_of_object_has_help_for_its_statements() {
        let kinds = "AGGREGATE, COLLATION, DATABASE, DOMAIN, EXTENSION, FUNCTION, GROUP, INDEX, \
            MATERIALIZED VIEW, POLICY, PROCEDURE, PUBLICATION, ROLE, SCHEMA, SEQUENCE, STATISTICS, \
            TABLE, TEXT SEARCH CONFIGURATION, TEXT SEARCH DICTIONARY, TRIGGER, TYPE, USER, VIEW";
        for kind in kinds.split(", ") {
            for verb in ["CREATE", "ALTER", "DROP"] {
                let [entry] = find(&format!("{verb} {kind}"))[..] else { panic!("{verb} {kind}") };
                let is_form = |line: &str| {
                    let first = line.split_whitespace().next().unwrap_or_default();
                    first.contains(verb) && kind.split(' ').all(|word| line.contains(word))
                };
                assert!(entry.lines().skip(1).any(is_form), "{verb} {kind}: {entry}");
            }
        }
    }
}
