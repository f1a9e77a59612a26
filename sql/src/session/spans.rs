//! Tracing spans for statements and commits, with OpenTelemetry's attribute names.
//!
//! Without an exporter, each span costs a comparison with the global log level. Spans hold no
//! literals and no error messages.

use std::fmt;

use futures::future::BoxFuture;
use sql_auth::normalize;
use sql_statement::context::transaction::State;
use sql_values::error::SqlResult;
use tracing::field::{Empty, display};
use tracing::{Instrument, Span, trace_span};

use super::{Session, TxnStatus};

/// The target of all exported spans.
pub const TARGET: &str = "meridian::spans";
const MAX_TEXT_BYTES: usize = 2_048;
const MAX_OPERATION_BYTES: usize = 32;

/// What a span covers.
#[derive(Clone, Copy)]
pub enum Work<'a> {
    /// The statements in this text.
    Text(&'a str),
    /// The statement of the portal with this name.
    Portal(&'a str),
}

/// Starts a root span, which is disabled unless spans are exported.
#[inline]
pub fn statement(session: &Session, work: Work<'_>) -> Span {
    let span = trace_span!(
        target: TARGET,
        parent: None,
        "statement",
        traceparent = traceparent(text(session, work)),
        db.system.name = "meridian",
        db.namespace = session.client.database.as_str(),
        meridian.pid = session.client.connection_id,
        meridian.node = session.engine.env.node_id.0,
        db.operation.name = Empty,
        db.query.text = Empty,
        "error.type" = Empty,
    );
    if !span.is_disabled() {
        describe(&span, text(session, work));
    }
    span
}

/// Starts a span for a Sync message, if it has an implicit transaction to commit.
#[inline]
pub fn sync(session: &Session) -> Span {
    let commits = !matches!(session.state, State::Idle) && session.status() == TxnStatus::Idle;
    if commits { statement(session, Work::Text("SYNC")) } else { Span::none() }
}

/// Starts a child of the current statement's span.
pub(super) fn commit() -> Span {
    trace_span!(target: TARGET, "commit")
}

/// Runs `call` inside `span`, and records its SQLSTATE if it fails.
#[inline]
pub fn traced<'a, T: 'a>(
    span: Span,
    call: BoxFuture<'a, SqlResult<T>>,
) -> BoxFuture<'a, SqlResult<T>> {
    if span.is_disabled() {
        return call;
    }
    Box::pin(async move {
        call.instrument(span.clone()).await.inspect_err(|error| {
            span.record("error.type", error.state.as_str());
        })
    })
}

fn text<'a>(session: &'a Session, work: Work<'a>) -> &'a str {
    match work {
        Work::Text(text) => text,
        Work::Portal(name) => {
            let parsed =
                session.portals.get(name).and_then(|portal| portal.prepared.parsed.as_ref());
            parsed.map_or("", |parsed| &parsed.text)
        }
    }
}

/// The exporter formats these values only for the spans that it samples.
fn describe(span: &Span, text: &str) {
    let operation = fmt::from_fn(|f| {
        let start = normalize::text(text, MAX_OPERATION_BYTES).to_ascii_uppercase();
        let mut words = start.split(|c: char| !c.is_ascii_alphabetic());
        f.write_str(words.find(|word| !word.is_empty()).unwrap_or("EMPTY"))
    });
    let normalized = fmt::from_fn(|f| f.write_str(&normalize::text(text, MAX_TEXT_BYTES)));
    span.record("db.operation.name", display(operation));
    span.record("db.query.text", display(normalized));
}

/// Finds the trace context in a comment of the sqlcommenter convention.
fn traceparent(text: &str) -> Option<&str> {
    Some(text.split_once("traceparent='")?.1.split_once('\'')?.0)
}
