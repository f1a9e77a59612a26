//! Keeps the lines that are typed while a statement runs.
//!
//! The terminal ends such lines with Ctrl-J. reedline parses all waiting keys up to an Enter before
//! it handles any, and discards the rest of them when a Ctrl-J submits the input. So only the last
//! waiting key may submit, and the lines run together, like pasted ones.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossterm::event::Event;
use reedline::{EditMode, Emacs, KeyCode, PromptEditMode, ReedlineEvent, ReedlineRawEvent};

/// The line ends that reedline has parsed, but not yet handled.
#[derive(Clone, Default)]
pub(crate) struct TypeAhead(Arc<Mutex<LineEnds>>);

#[derive(Default)]
struct LineEnds {
    /// The number of those that another key follows.
    followed: usize,
    /// Whether the last key is one.
    is_last: bool,
}

impl TypeAhead {
    /// Returns the edit mode that counts the line ends.
    pub(crate) fn watch(self, keys: Emacs) -> impl EditMode {
        Watcher { keys, type_ahead: self }
    }

    /// Notes that reedline handles the next line end. Returns whether it may submit the input.
    pub(crate) fn take_line_end(&self) -> bool {
        let mut ends = self.line_ends();
        let may_submit = ends.followed == 0;
        match may_submit {
            true => ends.is_last = false,
            false => ends.followed -= 1,
        }
        may_submit
    }

    fn line_ends(&self) -> MutexGuard<'_, LineEnds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Watcher {
    keys: Emacs,
    type_ahead: TypeAhead,
}

impl EditMode for Watcher {
    fn parse_event(&mut self, event: ReedlineRawEvent) -> ReedlineEvent {
        let event = Event::from(event);
        // Enter always ends a batch. It must not count, because a menu may take it unvalidated.
        let is_enter = matches!(&event, Event::Key(key) if key.code == KeyCode::Enter);
        let is_input = matches!(event, Event::Key(_) | Event::Paste(_));
        let parsed = event.try_into().map_or(ReedlineEvent::None, |raw| self.keys.parse_event(raw));
        if is_input {
            let mut ends = self.type_ahead.line_ends();
            ends.followed += usize::from(ends.is_last);
            ends.is_last = parsed == ReedlineEvent::Enter && !is_enter;
        }
        parsed
    }

    fn edit_mode(&self) -> PromptEditMode {
        self.keys.edit_mode()
    }
}
