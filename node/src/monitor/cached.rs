//! Keeps the last result of a read that may fail or hang, as catalog reads do without a quorum.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use kv::env::Env;
use tokio::sync::watch;

/// Callers wait until this long after a read began, then use the previous value.
const WAIT: Duration = Duration::from_millis(500);
/// A read is abandoned after this time.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A read that takes longer is reported as a problem.
const SLOW: Duration = Duration::from_secs(3);

/// A value that is read on demand, by at most one task at a time.
pub(crate) struct Cached<T>(watch::Sender<State<T>>);

struct State<T> {
    /// The value, and when its read began.
    value: Option<(Instant, Arc<T>)>,
    attempted: Option<Instant>,
    is_reading: bool,
    error: Option<String>,
}

/// The latest known value.
pub(crate) struct Reading<T> {
    pub(crate) value: Option<Arc<T>>,
    /// Why the value is missing or out of date.
    pub(crate) problem: Option<String>,
}

impl<T> Default for Cached<T> {
    fn default() -> Self {
        let state = State { value: None, attempted: None, is_reading: false, error: None };
        Cached(watch::Sender::new(state))
    }
}

impl<T> State<T> {
    fn store(&mut self, began: Instant, value: Arc<T>) {
        if self.value.as_ref().is_none_or(|(other, _)| *other <= began) {
            self.value = Some((began, value));
            self.error = None;
        }
    }
}

impl<T: Send + Sync + 'static> Cached<T> {
    /// Starts `read` unless another began within `max_age`, and waits briefly for the result.
    pub(crate) async fn get(
        &self,
        env: &Env,
        max_age: Duration,
        read: BoxFuture<'static, Result<T, String>>,
    ) -> Reading<T> {
        let now = Instant::now();
        let starts = self.0.send_if_modified(|state| {
            let max_age = if state.error.is_some() { WAIT } else { max_age };
            let is_due = !state.is_reading && state.attempted.is_none_or(|at| now >= at + max_age);
            if is_due {
                state.is_reading = true;
                state.attempted = Some(now);
            }
            is_due
        });
        if starts {
            let sender = self.0.clone();
            let task = async move {
                let result = tokio::time::timeout(READ_TIMEOUT, read).await;
                sender.send_modify(|state| {
                    state.is_reading = false;
                    match result.unwrap_or_else(|_| Err("the read timed out".into())) {
                        Ok(value) => state.store(now, Arc::new(value)),
                        Err(error) => state.error = Some(error),
                    }
                });
            };
            env.tasks.spawn("monitor.read", Box::pin(task));
        }
        let began = self.0.borrow().attempted.unwrap_or(now);
        let mut changes = self.0.subscribe();
        let done = async { changes.wait_for(|state| !state.is_reading).await.is_ok() };
        let is_done = tokio::time::timeout_at((began + WAIT).into(), done).await.is_ok();
        let slow = (!is_done && began.elapsed() > SLOW).then(|| "the read is blocked".to_owned());
        let error = self.0.borrow().error.clone();
        Reading { value: self.last(), problem: error.or(slow) }
    }

    /// Returns the last value, however old.
    pub(crate) fn last(&self) -> Option<Arc<T>> {
        self.0.borrow().value.as_ref().map(|(_, value)| value.clone())
    }

    /// Stores the result of the caller's own read, unless a later read has finished.
    pub(crate) fn put(&self, began: Instant, value: Arc<T>) {
        self.0.send_modify(|state| state.store(began, value));
    }
}
