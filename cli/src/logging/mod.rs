//! The process's log: text or JSON on stderr, recent entries for debug bundles, and trace export.

mod fields;
mod library;
mod otlp;
mod recent;

use std::fmt;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

use node::real::log::ProcessLog;
use node::spans::TARGET;
use serde_json::Value;
use tokio::runtime::Runtime;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::{Layer, Registry};

use crate::args::{LogArgs, LogFormat};
use fields::{Fields, json_line};

static LOG: OnceLock<Log> = OnceLock::new();
/// Set by [`without_health_reports`].
static HIDES_HEALTH: AtomicBool = AtomicBool::new(false);

struct Log {
    format: LogFormat,
    /// The level of `--log`.
    initial: LevelFilter,
    level: RwLock<LevelFilter>,
    recent: recent::Recent,
}

impl ProcessLog for Log {
    fn initial_level(&self) -> LevelFilter {
        self.initial
    }

    fn set_level(&self, level: Option<LevelFilter>) {
        let level = level.unwrap_or(self.initial);
        *self.level.write().unwrap_or_else(PoisonError::into_inner) = level;
        library::set_level(level);
        tracing::callsite::rebuild_interest_cache();
    }

    fn redacted_entries(&self) -> String {
        self.recent.text()
    }
}

/// Admits the log's current level, and always the given one. Call sites cache the decision.
struct CurrentLevel(&'static Log, LevelFilter);

impl CurrentLevel {
    fn get(&self) -> LevelFilter {
        self.1.max(*self.0.level.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn admits(&self, metadata: &Metadata<'_>) -> bool {
        // The HTTP/2 library describes every frame, which would bury the node's own messages.
        let is_frame = *metadata.level() == Level::DEBUG && metadata.target().starts_with("h2::");
        let level = if is_frame { Level::TRACE } else { *metadata.level() };
        let is_hidden = HIDES_HEALTH.load(Ordering::Relaxed)
            && metadata.target().starts_with("kv::service::health");
        level <= self.get() && metadata.target() != TARGET && !is_hidden
    }
}

impl<S> Filter<S> for CurrentLevel {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.admits(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.admits(metadata) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.get())
    }
}

/// A layer that calls a function for each event.
struct OnEvent<F>(F);

impl<S: Subscriber, F: Fn(&Metadata<'_>, Fields) + 'static> Layer<S> for OnEvent<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        self.0(event.metadata(), fields);
    }
}

/// Installs the subscriber. Call once. Returns the exporter of spans, if there is one.
pub(crate) fn install(
    runtime: &Runtime,
    level: LevelFilter,
    args: &LogArgs,
) -> anyhow::Result<Option<otlp::Exporter>> {
    let log = LOG.get_or_init(|| Log {
        format: args.log_format,
        initial: level,
        level: RwLock::new(level),
        recent: recent::Recent::default(),
    });
    let stderr: Box<dyn Layer<Registry> + Send + Sync> = match log.format {
        LogFormat::Text => tracing_subscriber::fmt::layer()
            .with_writer(cli_client::terminal::stderr)
            .with_ansi(false)
            // Its report of a failed write goes to stderr too, and panics if that disk is full.
            .log_internal_errors(false)
            .boxed(),
        LogFormat::Json => Box::new(OnEvent(|event: &Metadata<'_>, fields| {
            write_json(&json_line(*event.level(), event.target(), fields));
        })),
    };
    let recent = OnEvent(move |event: &Metadata<'_>, fields| log.recent.push(event, fields));
    let mut layers = vec![
        stderr.with_filter(CurrentLevel(log, LevelFilter::OFF)).boxed(),
        recent.with_filter(CurrentLevel(log, LevelFilter::INFO)).boxed(),
    ];
    let start = |endpoint| otlp::start(runtime, endpoint, args.otlp_sample_ratio);
    let (spans, exporter) = args.otlp_endpoint.clone().map(start).transpose()?.unzip();
    layers.extend(
        spans.map(|layer| layer.with_filter(filter_fn(|span| span.target() == TARGET)).boxed()),
    );
    tracing::subscriber::set_global_default(Registry::default().with(layers))?;
    library::install(level);
    node::real::log::install(log);
    Ok(exporter)
}

/// Starts several nodes in this process. The first must not report the last as unreachable.
pub(crate) fn without_health_reports<T>(start: impl FnOnce() -> T) -> T {
    let hide = |is_hidden| {
        HIDES_HEALTH.store(is_hidden, Ordering::Relaxed);
        tracing::callsite::rebuild_interest_cache();
    };
    hide(true);
    let started = start();
    hide(false);
    started
}

/// Prints a line for the operator at any log level: as it is, or as an entry of a JSON log.
pub(crate) fn report(level: Level, message: fmt::Arguments<'_>) {
    if LOG.get().is_none_or(|log| log.format == LogFormat::Text) {
        return eprintln!("{message}");
    }
    let mut fields = Fields::default();
    fields.0.insert("message".to_owned(), Value::from(message.to_string().trim()));
    write_json(&json_line(level, "meridian", fields));
}

/// JSON has escapes of its own. A failure, as on a full disk, is ignored.
fn write_json(line: &str) {
    let _ = std::io::stderr().write_all(line.as_bytes());
}
