//! What the nodes of a simulated world log, with its time: why a move was given up is not in the messages.

use tokio::time::Instant;
use tracing::Level;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Microseconds since the world's start, as its trace has them.
struct Since(Instant);

impl FormatTime for Since {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{:>10}", self.0.elapsed().as_micros())
    }
}

/// What is logged on this thread, which runs all nodes of a world, goes to standard error for as long as the guard is kept.
pub(super) fn show(level: Level, start: Instant) -> DefaultGuard {
    let log = tracing_subscriber::fmt().with_max_level(level).with_timer(Since(start));
    tracing::subscriber::set_default(log.with_writer(std::io::stderr).with_ansi(false).finish())
}
