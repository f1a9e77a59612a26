//! `\?` and `\h`.

use super::{Shell, pager};

/// Each command's line starts with two spaces, and two more end its usage.
const COMMANDS: &str = include_str!("commands.txt");
/// Paragraphs that start with `TOPIC, TOPIC: summary`.
const STATEMENTS: &str = include_str!("statements.txt");

fn usages() -> impl Iterator<Item = &'static str> {
    COMMANDS.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next())
}

fn names_in(usage: &str) -> impl Iterator<Item = &str> {
    usage.split([' ', ',']).filter_map(|word| word.strip_prefix('\\'))
}

/// Returns the commands, without their backslashes.
pub(super) fn command_names() -> impl Iterator<Item = &'static str> {
    usages().flat_map(names_in)
}

/// Returns a command's synopsis.
pub(super) fn usage(name: &str) -> Option<&'static str> {
    usages().find(|usage| names_in(usage).any(|known| known == name))
}

/// Lists the commands.
pub(super) fn commands(shell: &mut Shell<'_>) -> anyhow::Result<()> {
    show(shell, COMMANDS)
}

/// Shows the statements that start with `topic`, or lists the topics.
pub(super) fn syntax(shell: &mut Shell<'_>, topic: &str) -> anyhow::Result<()> {
    let topics = |entry: &'static str| entry.split(':').next().unwrap_or_default().split(", ");
    let words: Vec<String> = topic.split_whitespace().map(str::to_ascii_uppercase).collect();
    for length in (1..=words.len()).rev() {
        let prefix = words[..length].join(" ");
        let entries = STATEMENTS.trim_end().split("\n\n");
        let found: Vec<_> =
            entries.filter(|entry| topics(entry).any(|topic| topic.starts_with(&prefix))).collect();
        if !found.is_empty() {
            return show(shell, &(found.join("\n\n") + "\n"));
        }
    }
    if !words.is_empty() {
        return show(shell, &format!("No help for \"{topic}\". \\h lists the topics.\n"));
    }
    let mut all: Vec<_> =
        STATEMENTS.split("\n\n").flat_map(topics).map(|topic| format!("{topic:<26}")).collect();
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
