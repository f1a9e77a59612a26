//! Audit events and their JSON encoding. The node supplies the destination.

use std::fmt::{self, Display};
use std::sync::Arc;

/// Longer values are truncated.
const MAX_VALUE_BYTES: usize = 16 << 10;

/// One line of the audit log: named text fields. Callers must not add secrets.
#[derive(Clone, Debug)]
pub struct AuditEvent(Vec<(&'static str, String)>);

impl AuditEvent {
    /// Creates an event of the given kind.
    pub fn new(kind: &'static str) -> Self {
        AuditEvent(vec![("event", kind.to_owned())])
    }

    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Display) -> Self {
        let mut value = value.to_string();
        if value.len() > MAX_VALUE_BYTES {
            let kept = &value[..value.floor_char_boundary(MAX_VALUE_BYTES)];
            value = format!("{kept}[truncated]");
        }
        self.0.push((name, value));
        self
    }

    /// Adds `outcome`, and `error` for a failure.
    #[must_use]
    pub fn outcome<T>(self, result: &Result<T, impl Display>) -> Self {
        match result {
            Ok(_) => self.with("outcome", "success"),
            Err(error) => self.with("outcome", "failure").with("error", error),
        }
    }

    /// Encodes the event as a JSON object on one line, without the line end.
    pub fn to_json(&self, time: impl Display) -> String {
        let mut line = format!("{{\"time\":\"{time}\"");
        for (name, value) in &self.0 {
            line.extend([",\"", name, "\":\""]);
            for c in value.chars() {
                match c {
                    '"' | '\\' => line.extend(['\\', c]),
                    '\n' => line.push_str("\\n"),
                    c if affects_layout(c) => line.push_str(&format!("\\u{:04x}", u32::from(c))),
                    c => line.push(c),
                }
            }
            line.push('"');
        }
        line + "}"
    }
}

/// Covers more than JSON requires: viewers also act on Unicode line ends and direction overrides.
fn affects_layout(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A destination for audit events.
pub trait AuditSink: Send + Sync {
    /// Accepts an event without blocking.
    fn record(&self, event: AuditEvent);

    /// Returns whether accepted events are still waiting to be written.
    fn has_backlog(&self) -> bool {
        false
    }
}

/// A handle to a node's audit log. The default discards events.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<dyn AuditSink>>);

impl AuditLog {
    /// Creates a log that sends events to `sink`.
    pub fn new(sink: Arc<dyn AuditSink>) -> Self {
        AuditLog(Some(sink))
    }

    /// Returns false if events are discarded.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Records an event without blocking.
    pub fn record(&self, event: AuditEvent) {
        if let Some(sink) = &self.0 {
            sink.record(event);
        }
    }

    /// See [`AuditSink::has_backlog`].
    pub fn has_backlog(&self) -> bool {
        self.0.as_ref().is_some_and(|sink| sink.has_backlog())
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog").field("is_enabled", &self.is_enabled()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_its_field_or_its_line() {
        let event = AuditEvent::new("login").with("user", "é\\\"}\r\n\u{1b}\u{85}\u{2028}");
        assert_eq!(
            event.to_json("now"),
            r#"{"time":"now","event":"login","user":"é\\\"}\u000d\n\u001b\u0085\u2028"}"#
        );
        let long = AuditEvent::new("ddl").with("statement", "€".repeat(MAX_VALUE_BYTES));
        assert!(long.to_json("now").len() < MAX_VALUE_BYTES + 100);
    }
}
