//! Tasks that end when their result is no longer wanted.

use std::pin::pin;

use futures::future::{Either, select};
use kv::env::Env;
use tokio::sync::oneshot;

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
