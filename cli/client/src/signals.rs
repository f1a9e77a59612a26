//! The signals that end a command.

/// Completes on SIGTERM or Ctrl-C.
pub async fn shutdown_signal() -> anyhow::Result<()> {
    tokio::select! {
        biased;
        ended = terminated() => ended,
        ended = tokio::signal::ctrl_c() => Ok(ended?),
    }
}

/// Completes at SIGTERM.
pub async fn terminated() -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    signal(SignalKind::terminate())?.recv().await;
    Ok(())
}
