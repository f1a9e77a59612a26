//! Tasks that end when their result is no longer wanted, or that begin in their caller.

use std::pin::pin;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use kv::env::Env;
use tokio::sync::oneshot;

/// Where a task begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// In its caller, which must itself run in a task. Short work that never waits then wakes no thread.
    Here,
    /// On its own.
    Apart,
}

impl Start {
    /// Returns the start for the release of some locks. That of many would delay the caller.
    pub(crate) fn for_release(keys: usize) -> Start {
        const FEW_KEYS: usize = 32;
        if keys <= FEW_KEYS { Start::Here } else { Start::Apart }
    }

    /// Runs `work` to its end.
    pub(crate) fn spawn(self, env: &Env, name: &'static str, mut work: BoxFuture<'static, ()>) {
        if self == Start::Apart || !env.tasks.is_running() || (&mut work).now_or_never().is_none() {
            env.tasks.spawn(name, work);
        }
    }
}

/// Spawns `work`. Dropping the receiver cancels it at its next await.
pub(crate) fn spawn_owned<T: Send + 'static>(
    env: &Env,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (mut sender, receiver) = oneshot::channel();
    let task = async move {
        let result = match select(pin!(sender.closed()), pin!(work)).await {
            Either::Left(_) => return,
            Either::Right((result, _)) => result,
        };
        let _ = sender.send(result);
    };
    env.tasks.spawn(name, Box::pin(task));
    receiver
}
