//! Locates elements and members in `json` text.

use std::borrow::Cow;

use sql_values::error::SqlResult;
use sql_values::types::json::{Event, Reader};

/// The kind of the top-level value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Array,
    Object,
    Scalar,
}

/// An element of an array, or a member of an object.
pub(super) struct Part<'t> {
    pub(super) key: Option<Cow<'t, str>>,
    /// The original text of the value.
    pub(super) value: &'t str,
    /// The first parser event, which is the whole value for a scalar.
    pub(super) first: Event<'t>,
}

impl Part<'_> {
    /// Returns the value as text, with strings unquoted, or `None` for `null`.
    pub(super) fn plain(&self) -> Option<&str> {
        match &self.first {
            Event::Null => None,
            Event::String(text) => Some(text),
            _ => Some(self.value),
        }
    }
}

/// Calls `show` for each top-level element or member in order, or once for a scalar.
pub(super) fn parts<'t>(
    text: &'t str,
    mut show: impl FnMut(Part<'t>) -> SqlResult<()>,
) -> SqlResult<Shape> {
    let mut reader = Reader::decoding(text);
    let mut key = None;
    // The start of the nested array or object being read.
    let mut open: Option<(usize, Event<'t>)> = None;
    while let Some(event) = reader.next()? {
        let place = reader.place();
        match (reader.depth(), event) {
            // The top-level container's own delimiters.
            (1, Event::Array | Event::Object) | (0, Event::End) => {}
            (1, Event::End) => {
                if let Some((start, first)) = open.take() {
                    show(Part { key: key.take(), value: &text[start..place.end], first })?;
                }
            }
            (1, Event::Key(name)) => key = Some(name),
            (2, first @ (Event::Array | Event::Object)) => open = Some((place.start, first)),
            (0 | 1, first) => show(Part { key: key.take(), value: &text[place], first })?,
            _ => {}
        }
    }
    Ok(shape(text))
}

/// Returns the kind of the top-level value.
pub(super) fn shape(text: &str) -> Shape {
    match text.trim_start().as_bytes().first() {
        Some(b'[') => Shape::Array,
        Some(b'{') => Shape::Object,
        _ => Shape::Scalar,
    }
}
