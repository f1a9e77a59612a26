//! Audit events and their JSON encoding. The node supplies the destination.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::redact;

/// Longer values are truncated. A longer statement that changes something is split instead.
const MAX_VALUE_BYTES: usize = 16 << 10;
/// Bytes that are recorded of a statement that has changed nothing.
const FAILED_STATEMENT_BYTES: usize = 1 << 10;
/// The period to which the limits of [`Source`] apply.
const FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// One line of the audit log: named text fields. Callers must not add secrets.
#[derive(Clone, Debug)]
pub struct AuditEvent(Vec<(&'static str, String)>);

fn truncated(text: &str, bytes: usize) -> String {
    match text.len() > bytes {
        true => format!("{}[truncated]", &text[..text.floor_char_boundary(bytes)]),
        false => text.to_owned(),
    }
}

impl AuditEvent {
    /// Creates an event of the given kind.
    pub fn new(kind: &'static str) -> Self {
        AuditEvent(vec![("event", kind.to_owned())])
    }

    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Display) -> Self {
        self.0.push((name, truncated(&value.to_string(), MAX_VALUE_BYTES)));
        self
    }

    /// Adds the beginning of a statement that has changed nothing.
    #[must_use]
    pub fn with_failed_statement(self, text: &str) -> Self {
        let text = redact::compacted(text, FAILED_STATEMENT_BYTES);
        self.with("statement", truncated(&text, FAILED_STATEMENT_BYTES))
    }

    /// Returns the field `user`, or an empty string.
    pub fn user(&self) -> &str {
        self.0.iter().find(|(name, _)| *name == "user").map_or("", |(_, user)| user)
    }

    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|field| size_of_val(field) + field.1.len()).sum()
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
    /// Accepts an event without blocking. A full queue may drop it unless it `is_change`.
    fn record(&self, event: AuditEvent, is_change: bool);

    /// Returns whether accepted events are still waiting to be written.
    fn has_backlog(&self) -> bool {
        false
    }

    /// Returns whether so many of a user's changes are waiting that it must make no more.
    fn is_full_for(&self, _user: &str) -> bool {
        false
    }
}

/// The origin of a failure. Each has its own limit, so that a flood hides no other failures.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Clients that have not logged in.
    Logins,
    /// Callers of admin commands that lack the right.
    AdminCalls,
    /// The statements of one login role.
    User(String),
}

impl Source {
    /// Returns the failures that are recorded per window.
    fn limit(&self) -> u64 {
        match self {
            Source::Logins => 1_000,
            Source::AdminCalls | Source::User(_) => 100,
        }
    }

    fn omission(&self) -> AuditEvent {
        match self {
            Source::Logins => AuditEvent::new("omitted_logins"),
            Source::AdminCalls => AuditEvent::new("omitted_failures"),
            Source::User(user) => AuditEvent::new("omitted_failures").with("user", user),
        }
    }
}

#[derive(Default)]
struct Failures {
    window_end: Duration,
    counts: BTreeMap<Source, u64>,
}

struct Shared {
    sink: Arc<dyn AuditSink>,
    failures: Mutex<Failures>,
    internal_sessions: AtomicU64,
}

/// A handle to a node's audit log. The default discards events.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<Shared>>);

impl AuditLog {
    /// Creates a log that sends events to `sink`.
    pub fn new(sink: Arc<dyn AuditSink>) -> Self {
        let (failures, internal_sessions) = Default::default();
        AuditLog(Some(Arc::new(Shared { sink, failures, internal_sessions })))
    }

    /// Returns false if events are discarded.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Records an event that has changed nothing, without blocking.
    pub fn record(&self, event: AuditEvent) {
        if let Some(shared) = &self.0 {
            shared.sink.record(event, false);
        }
    }

    /// Records an event that may have changed something, without blocking.
    pub fn record_change(&self, event: AuditEvent) {
        if let Some(shared) = &self.0 {
            shared.sink.record(event, true);
        }
    }

    /// Records the whole text of a statement that may have changed something. Truncation would let
    /// padding hide its objects, so a long one becomes several events with numbered parts.
    pub fn record_statement(
        &self,
        event: &AuditEvent,
        text: &str,
        outcome: &[(&'static str, &str)],
    ) {
        let text = redact::compacted(text, MAX_VALUE_BYTES);
        let mut rest = &*text;
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (part, after) = rest.split_at(rest.floor_char_boundary(MAX_VALUE_BYTES));
            parts.push(part);
            rest = after;
        }
        for (part, number) in parts.iter().zip(1..) {
            let mut event = event.clone().with("statement", part);
            if parts.len() > 1 {
                event = event.with("part", format_args!("{number}/{}", parts.len()));
            }
            let event = outcome.iter().fold(event, |event, (name, value)| event.with(name, value));
            self.record_change(event);
        }
    }

    /// Counts a failure, and returns whether the caller should record it.
    pub fn admits_failure(&self, source: Source, now: Duration) -> bool {
        self.report_omitted(now);
        let Some(shared) = &self.0 else { return false };
        let mut failures = shared.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = source.limit();
        let count = failures.counts.entry(source).or_default();
        *count += 1;
        *count <= limit
    }

    /// If the window has ended, records how many failures it omitted and starts the next.
    pub fn report_omitted(&self, now: Duration) {
        let Some(shared) = &self.0 else { return };
        let mut failures = shared.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if now < failures.window_end {
            return;
        }
        failures.window_end = now + FAILURE_WINDOW;
        for (source, count) in std::mem::take(&mut failures.counts) {
            if count > source.limit() {
                self.record(source.omission().with("count", count - source.limit()));
            }
        }
    }

    /// Returns a new value of the field `session`, for a session without a connection.
    pub fn internal_session(&self) -> String {
        let next = |shared: &Arc<Shared>| shared.internal_sessions.fetch_add(1, Ordering::Relaxed);
        format!("internal-{}", self.0.as_ref().map_or(0, next) + 1)
    }

    /// See [`AuditSink::has_backlog`].
    pub fn has_backlog(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.sink.has_backlog())
    }

    /// See [`AuditSink::is_full_for`].
    pub fn is_full_for(&self, user: &str) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.sink.is_full_for(user))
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
