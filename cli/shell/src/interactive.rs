//! The interactive shell: line editing, history and the prompt.

use std::borrow::Cow;
use std::process::ExitCode;

use cli_client::split;
use reedline::{
    ColumnarMenu, EditCommand, Emacs, HistoryItem, KeyCode, KeyModifiers, MenuBuilder, Prompt,
    PromptEditMode, PromptHistorySearch, Reedline, ReedlineEvent, ReedlineMenu, Signal,
    ValidationResult, Validator, default_emacs_keybindings,
};

use crate::complete::SqlCompleter;
use crate::highlight::SqlHighlighter;
use crate::history::FilteredHistory;
use crate::source::{Item, Source};
use crate::type_ahead::TypeAhead;
use crate::{Outcome, Shell, run_source};

const MENU: &str = "completion";

/// Reads and runs statements until the user quits.
pub(crate) fn run(shell: &mut Shell<'_>) -> anyhow::Result<ExitCode> {
    let client = &shell.client;
    eprintln!("Connected to {} (server {}). \\? for help.", client.database, client.version);
    let mut editor = editor();
    // A Ctrl-C that just misses its statement must not end the session.
    shell.interrupt.hold();
    loop {
        shell.failover.refresh(shell.runtime, &shell.client);
        // Any statement may have changed the catalog, so each prompt gets a new completer.
        editor = editor.with_completer(Box::new(SqlCompleter::new(shell)));
        let text = match shell.edited.take() {
            Some(edited) if edited.is_saved && is_complete(&edited.text) => {
                editor.history_mut().save(HistoryItem::from_command_line(&edited.text))?;
                edited.text
            }
            edited => {
                if let Some(edited) = edited {
                    editor.run_edit_commands(&[EditCommand::InsertString(edited.text)]);
                }
                let status =
                    if shell.failover.awaits_rollback { b'E' } else { shell.client.status };
                let prompt = ShellPrompt {
                    database: crate::output::printable(&shell.client.database),
                    status,
                };
                match editor.read_line(&prompt)? {
                    Signal::Success(text) => text,
                    Signal::CtrlD => return Ok(ExitCode::SUCCESS),
                    _ => continue,
                }
            }
        };
        // A history file that cannot be written must not stop the statement.
        let _ = editor.sync_history();
        let text = as_command(&text).unwrap_or(text);
        let mut source = match has_copy_data(&text) {
            true => Source::reader(text.as_bytes(), None),
            false => Source::text(&text),
        };
        // The completer's connection would keep the database in use.
        editor = editor.with_completer(Box::new(SqlCompleter::new(shell)));
        shell.interrupt.end();
        match run_source(shell, &mut source) {
            Ok(Outcome::Quit) => return Ok(ExitCode::SUCCESS),
            Ok(_) => {}
            Err(error) => eprintln!("{error:#}"),
        }
    }
}

/// Translates `help`, `quit` and `exit`, and `\q` in an unfinished statement.
fn as_command(text: &str) -> Option<String> {
    let words = text.trim().trim_end_matches(';').to_ascii_lowercase();
    let abandons = matches!(split::first_command(text), Some((_, "q" | "quit")))
        && split::end_of_statement(text).is_none();
    match words.split_once(' ').unwrap_or((&words, "")) {
        ("quit" | "exit", "") => Some("\\q".to_owned()),
        ("help", "") => Some("\\?".to_owned()),
        ("help", topic) => Some(format!("\\h {topic}")),
        _ => abandons.then(|| "\\q".to_owned()),
    }
}

/// Recognises a pasted COPY statement with its data.
fn has_copy_data(text: &str) -> bool {
    text.lines().any(|line| line == "\\.") && split::has_statement(text, "copy")
}

/// Returns whether the input ends with a whole statement or a command.
fn is_complete(text: &str) -> bool {
    let mut source = Source::text(text);
    let last = std::iter::from_fn(|| source.next().ok().flatten()).last();
    let is_open =
        matches!(last, Some(Item::Statement(last)) if split::end_of_statement(&last).is_none());
    !is_open || as_command(text).is_some() || has_copy_data(text)
}

fn editor() -> Reedline {
    let mut keys = default_emacs_keybindings();
    let complete = ReedlineEvent::UntilFound(vec![
        ReedlineEvent::Menu(MENU.to_owned()),
        ReedlineEvent::MenuNext,
    ]);
    keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, complete);
    keys.add_binding(KeyModifiers::SHIFT, KeyCode::BackTab, ReedlineEvent::MenuPrevious);
    let menu = ColumnarMenu::default().with_name(MENU).with_marker("?> ").with_word_chars("_\"/.");
    let type_ahead = TypeAhead::default();
    let editor = Reedline::create()
        .with_validator(Box::new(WholeStatement(type_ahead.clone())))
        .with_highlighter(Box::new(SqlHighlighter))
        .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
        .with_quick_completions(true)
        .with_partial_completions(true)
        .use_bracketed_paste(true)
        .with_edit_mode(Box::new(type_ahead.watch(Emacs::new(keys))));
    match std::env::home_dir()
        .and_then(|home| FilteredHistory::open(home.join(".meridian_history")))
    {
        Some(history) => editor.with_history(Box::new(history)),
        None => editor,
    }
}

/// Makes Enter submit the input only after a complete statement or meta-command.
struct WholeStatement(TypeAhead);

impl Validator for WholeStatement {
    fn validate(&self, text: &str) -> ValidationResult {
        match self.0.take_line_end() && is_complete(text) {
            true => ValidationResult::Complete,
            false => ValidationResult::Incomplete,
        }
    }
}

/// The database, and the state of the transaction: `=` none, `*` open, `!` failed.
struct ShellPrompt {
    database: String,
    status: u8,
}

impl Prompt for ShellPrompt {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.database)
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_indicator(&self, _: PromptEditMode) -> Cow<'_, str> {
        Cow::Borrowed(match self.status {
            b'T' => "*> ",
            b'E' => "!> ",
            _ => "=> ",
        })
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        Cow::Borrowed("-> ")
    }

    fn render_prompt_history_search_indicator(&self, search: PromptHistorySearch) -> Cow<'_, str> {
        Cow::Owned(format!("(search: {}) ", search.term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enter_submits_only_complete_input() {
        for text in
            ["", "a; -- b", "\\d 'x", "Quit", "help copy", "a \\watch 1", "a\n\\q", "a; \\x"]
        {
            assert!(is_complete(text), "{text}");
        }
        for text in ["a", "a; b", "a ';", "a '\\g", "a '\n\\q", "select\nquit", "\\x\na"] {
            assert!(!is_complete(text), "{text}");
        }
    }
}
