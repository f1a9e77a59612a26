//! Ends a statement at its timeout.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use sql_values::interrupt::{Interrupt, Reason};
use txn::Clock;

/// Returns `None` if `work` was dropped because of `limit`. Work that may commit is asked to stop
/// instead, because only it can find out its outcome (INTERRUPT-6).
pub(super) async fn within<T>(
    clock: &Clock,
    interrupt: &Interrupt,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let done = clock.timeout(limit, work.as_mut()).await;
    if done.is_some() || !interrupt.answers_cancel() {
        return done;
    }
    interrupt.raise(Reason::Timeout);
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Pending if !interrupt.answers_cancel() => Poll::Ready(None),
        polled => polled.map(Some),
    })
    .await
}
