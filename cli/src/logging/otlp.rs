//! Exports spans to an OpenTelemetry collector, in OTLP's JSON encoding over HTTP.
//!
//! A statement never waits for the collector: spans that do not fit the queue are dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use reqwest::Url;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

use super::fields::Fields;

const QUEUE_SPANS: usize = 8_192;
const BATCH_SPANS: usize = 512;
/// The pause after a batch that was not full.
const BATCH_DELAY: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";

const KIND_INTERNAL: u8 = 1;
const KIND_SERVER: u8 = 2;
const STATUS_ERROR: u8 = 2;

/// A sampled span.
struct Span {
    name: &'static str,
    kind: u8,
    trace: u128,
    id: u64,
    parent: Option<u64>,
    start: SystemTime,
    begun: Instant,
    duration: Duration,
    fields: Fields,
}

/// Samples spans and queues them when they end.
pub(super) struct SpanLayer {
    ratio: f64,
    queue: mpsc::Sender<Span>,
    dropped: Arc<AtomicU64>,
}

impl Layer<Registry> for SpanLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        let remote = fields.0.remove("traceparent").and_then(|value| traceparent(value.as_str()?));
        let origin = match (span.parent(), remote) {
            (Some(parent), _) => {
                parent.extensions().get::<Span>().map(|parent| (parent.trace, Some(parent.id)))
            }
            (None, Some((trace, parent, is_sampled))) => {
                is_sampled.then_some((trace, Some(parent)))
            }
            // A background transaction's commit has no parent, and is not declared as a root.
            (None, None) => (attributes.is_root() && fastrand::f64() < self.ratio)
                .then(|| (fastrand::u128(1..), None)),
        };
        let Some((trace, parent)) = origin else { return };
        span.extensions_mut().insert(Span {
            name: span.name(),
            kind: if attributes.is_root() { KIND_SERVER } else { KIND_INTERNAL },
            trace,
            id: fastrand::u64(1..),
            parent,
            start: SystemTime::now(),
            begun: Instant::now(),
            duration: Duration::ZERO,
            fields,
        });
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        if let Some(span) = context.span(id)
            && let Some(span) = span.extensions_mut().get_mut::<Span>()
        {
            values.record(&mut span.fields);
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, Registry>) {
        if let Some(span) =
            context.span(&id).and_then(|span| span.extensions_mut().remove::<Span>())
            && self.queue.try_send(Span { duration: span.begun.elapsed(), ..span }).is_err()
        {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Parses a W3C trace context into the trace, the parent span and the sampling decision.
fn traceparent(text: &str) -> Option<(u128, u64, bool)> {
    let mut parts = text.strip_prefix("00-")?.split('-');
    let mut next =
        |digits| u128::from_str_radix(parts.next().filter(|part| part.len() == digits)?, 16).ok();
    let trace = next(32)?;
    let parent = u64::try_from(next(16)?).ok()?;
    let flags = next(2)?;
    (trace != 0 && parent != 0).then_some((trace, parent, flags & 1 == 1))
}

/// The task that sends the queued spans.
pub(crate) struct Exporter {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Exporter {
    /// Sends the remaining spans, within a time limit.
    pub(crate) async fn finish(self) {
        self.stop.cancel();
        let _ = tokio::time::timeout(TIMEOUT, self.task).await;
    }
}

/// Starts the exporter, and returns it with the layer that feeds it.
pub(super) fn start(
    runtime: &Runtime,
    endpoint: Url,
    ratio: f64,
) -> anyhow::Result<(SpanLayer, Exporter)> {
    let client = client(&endpoint).context("cannot set up the export of spans")?;
    let (queue, mut spans) = mpsc::channel(QUEUE_SPANS);
    let layer = SpanLayer { ratio, queue, dropped: Arc::default() };
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let dropped = layer.dropped.clone();
    let task = runtime.spawn(async move {
        let mut warned = None::<Instant>;
        loop {
            let mut batch = Vec::new();
            let count = tokio::select! {
                biased;
                count = spans.recv_many(&mut batch, BATCH_SPANS) => count,
                () = stopped.cancelled() => 0,
            };
            if count == 0 {
                return;
            }
            let response = client.post(endpoint.clone()).body(encode(batch)).send().await;
            let error = response.and_then(reqwest::Response::error_for_status).err();
            dropped.fetch_add(if error.is_some() { count as u64 } else { 0 }, Ordering::Relaxed);
            if warned.is_none_or(|at| at.elapsed() > WARNING_INTERVAL)
                && let spans @ 1.. = dropped.swap(0, Ordering::Relaxed)
            {
                let why =
                    error.map(|error| format!("{:#}", anyhow::Error::from(error.without_url())));
                let why = why.as_deref().unwrap_or("the queue is full");
                tracing::warn!(spans, why, "spans were not exported");
                warned = Some(Instant::now());
            }
            if count < BATCH_SPANS {
                let _ = tokio::time::timeout(BATCH_DELAY, stopped.cancelled()).await;
            }
        }
    });
    Ok((layer, Exporter { stop, task }))
}

fn client(endpoint: &Url) -> anyhow::Result<reqwest::Client> {
    // An error means that the default provider is already set.
    let _ = Arc::unwrap_or_clone(node::pki::provider()).install_default();
    let mut headers = HeaderMap::new();
    for pair in std::env::var(HEADERS).unwrap_or_default().split_terminator(',') {
        let header = pair.split_once('=').and_then(|(name, value)| {
            let value: Vec<u8> = percent_encoding::percent_decode_str(value.trim()).collect();
            Some((name.trim().parse::<HeaderName>().ok()?, HeaderValue::from_bytes(&value).ok()?))
        });
        let (name, value) = header.with_context(|| format!("{HEADERS} is not NAME=VALUE,..."))?;
        headers.append(name, value);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let builder = reqwest::Client::builder().default_headers(headers).timeout(TIMEOUT).no_proxy();
    // Plain HTTP must work on a machine without root certificates.
    let builder = if endpoint.scheme() == "http" { builder.tls_certs_only([]) } else { builder };
    Ok(builder.redirect(reqwest::redirect::Policy::none()).build()?)
}

/// Encodes an `ExportTraceServiceRequest`.
fn encode(batch: Vec<Span>) -> String {
    let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "meridian".to_owned());
    let resource = [
        attribute("service.name", service.into()),
        attribute("service.version", env!("CARGO_PKG_VERSION").into()),
    ];
    let spans: Vec<Value> = batch.into_iter().map(encode_span).collect();
    let scope = json!({"scope": {"name": "meridian"}, "spans": spans});
    json!({"resourceSpans": [{"resource": {"attributes": resource}, "scopeSpans": [scope]}]})
        .to_string()
}

fn encode_span(span: Span) -> Value {
    let start = span.start.duration_since(UNIX_EPOCH).unwrap_or_default();
    let fields = span.fields.0;
    let name = fields.get("db.operation.name").cloned().unwrap_or(span.name.into());
    let status = if fields.contains_key("error.type") { STATUS_ERROR } else { 0 };
    let attributes: Vec<_> =
        fields.into_iter().map(|(key, value)| attribute(&key, value)).collect();
    json!({
        "traceId": format!("{:032x}", span.trace),
        "spanId": format!("{:016x}", span.id),
        "parentSpanId": span.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
        "name": name,
        "kind": span.kind,
        "startTimeUnixNano": start.as_nanos().to_string(),
        "endTimeUnixNano": (start + span.duration).as_nanos().to_string(),
        "attributes": attributes,
        "status": {"code": status},
    })
}

fn attribute(key: &str, value: Value) -> Value {
    let (kind, value) = match value {
        Value::Bool(_) => ("boolValue", value),
        Value::Number(number) if number.is_i64() => ("intValue", number.to_string().into()),
        Value::Number(_) => ("doubleValue", value),
        _ => ("stringValue", value),
    };
    json!({"key": key, "value": {kind: value}})
}
