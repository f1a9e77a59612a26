//! Runs the stages of a transfer in parallel.

use std::pin::pin;

use futures::channel::oneshot;
use futures::future::{BoxFuture, Either, select};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Env;

/// The result of a task. Dropping it cancels the task.
pub(crate) type Task<T> = BoxFuture<'static, SqlResult<T>>;

pub(crate) fn spawn<T: Send + 'static>(
    env: &Env,
    work: impl Future<Output = SqlResult<T>> + Send + 'static,
) -> Task<T> {
    let (mut sender, receiver) = oneshot::channel();
    let task = async move {
        let result = match select(sender.cancellation(), pin!(work)).await {
            Either::Left(_) => return,
            Either::Right((result, _)) => result,
        };
        drop(sender.send(result));
    };
    env.tasks.spawn("backup", Box::pin(task));
    Box::pin(async move {
        receiver.await.map_err(|_| SqlError::new(SqlState::SYSTEM_ERROR, "the node is stopping"))?
    })
}
