//! Reads COPY data from the terminal.

use std::borrow::Cow;
use std::collections::VecDeque;

use anyhow::bail;
use reedline::{
    EditCommand, Emacs, KeyCode, KeyModifiers, Prompt, PromptEditMode, PromptHistorySearch,
    Reedline, ReedlineEvent, Signal, default_emacs_keybindings,
};

/// Returns a reader for typed or pasted COPY data. Ctrl-C aborts the COPY.
pub(crate) fn reader() -> impl FnMut() -> anyhow::Result<Option<Vec<u8>>> {
    let mut editor = None;
    // A paste may be many lines.
    let mut lines = VecDeque::new();
    move || {
        let editor = editor.get_or_insert_with(|| {
            eprintln!("Enter one row per line. End with \\. or Ctrl-D, or cancel with Ctrl-C.");
            data_editor()
        });
        while lines.is_empty() {
            match editor.read_line(&DataPrompt)? {
                Signal::Success(text) => lines.extend(text.split('\n').map(str::to_owned)),
                Signal::CtrlD => return Ok(None),
                _ => bail!("canceled by user"),
            }
        }
        let line = lines.pop_front().unwrap_or_default();
        let is_over = line.trim_end_matches('\r') == "\\.";
        Ok((!is_over).then(|| (line + "\n").into_bytes()))
    }
}

/// The prompt for COPY data, as in psql.
struct DataPrompt;

impl Prompt for DataPrompt {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_indicator(&self, _: PromptEditMode) -> Cow<'_, str> {
        Cow::Borrowed(">> ")
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        Cow::Borrowed(">> ")
    }

    fn render_prompt_history_search_indicator(&self, _: PromptHistorySearch) -> Cow<'_, str> {
        Cow::Borrowed(">> ")
    }
}

/// Creates the editor for COPY data, in which Tab inserts a column separator.
fn data_editor() -> Reedline {
    let mut keys = default_emacs_keybindings();
    let tab = ReedlineEvent::Edit(vec![EditCommand::InsertChar('\t')]);
    keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, tab);
    Reedline::create().with_edit_mode(Box::new(Emacs::new(keys))).use_bracketed_paste(true)
}
