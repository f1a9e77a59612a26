//! Lets callers share an operation that starts at a bounded rate.
//!
//! - ROUNDS-1. A caller receives the result of a round that started after it joined.
//! - ROUNDS-2. Rounds start at least `spacing` apart. They may overlap, so that a slow one delays
//!   no later caller. The operation must therefore have a time limit.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::env::Env;
use crate::regions::trips::Meter;

/// The rounds of an operation on its callers' inputs `I`, which may fail to produce an `O`.
pub(crate) struct Rounds<I, O>(Arc<Mutex<Next<I, O>>>);

/// The round that has not started.
struct Next<I, O> {
    inputs: Vec<I>,
    waiters: Vec<oneshot::Sender<Option<O>>>,
    earliest_start: Duration,
    meter: Meter,
}

impl<I, O> Default for Rounds<I, O> {
    fn default() -> Self {
        let next = Next {
            inputs: Vec::new(),
            waiters: Vec::new(),
            earliest_start: Duration::ZERO,
            meter: Meter::default(),
        };
        Rounds(Arc::new(Mutex::new(next)))
    }
}

impl<I: Send + 'static, O: Clone + Send + 'static> Rounds<I, O> {
    /// Joins the next round, which runs the `operation` of its first caller. It runs in its own
    /// task, so that no caller can cancel it for the others.
    pub(crate) fn join(
        &self,
        env: &Env,
        spacing: Duration,
        input: I,
        operation: impl FnOnce(Vec<I>) -> BoxFuture<'static, Option<O>> + Send + 'static,
    ) -> BoxFuture<'static, Option<O>> {
        let (sender, result) = oneshot::channel();
        let (is_first, start, meter) = {
            let mut next = self.0.lock().expect("lock poisoned");
            next.inputs.push(input);
            next.waiters.push(sender);
            (next.waiters.len() == 1, next.earliest_start, next.meter.clone())
        };
        if is_first {
            let next = self.0.clone();
            let clock = env.clock.clone();
            let round = async move {
                let wait = start.saturating_sub(clock.monotonic());
                if !wait.is_zero() {
                    clock.sleep(wait).await;
                }
                let (inputs, waiters, meter) = {
                    let mut next = next.lock().expect("lock poisoned");
                    next.earliest_start = clock.monotonic() + spacing;
                    (
                        std::mem::take(&mut next.inputs),
                        std::mem::take(&mut next.waiters),
                        std::mem::take(&mut next.meter),
                    )
                };
                let output = meter.measure(operation(inputs)).await;
                for waiter in waiters {
                    // The caller may be gone.
                    let _ = waiter.send(output.clone());
                }
            };
            env.tasks.spawn("round", Box::pin(round));
        }
        Box::pin(async move {
            let _wait = meter.wait();
            result.await.ok().flatten()
        })
    }
}
