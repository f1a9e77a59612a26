//! Node logs with simulated timestamps. They give reasons that the message trace lacks.

use tokio::time::Instant;
use tracing::Level;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Microseconds since the world's start, as its trace has them.
struct SimTimer(Instant);

impl FormatTime for SimTimer {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{:>10}", self.0.elapsed().as_micros())
    }
}

/// Sends the logs of this thread, which runs all nodes, to stderr until the guard is dropped.
pub(super) fn show(level: Level, start: Instant) -> DefaultGuard {
    let log = tracing_subscriber::fmt().with_max_level(level).with_timer(SimTimer(start));
    tracing::subscriber::set_default(log.with_writer(std::io::stderr).with_ansi(false).finish())
}
