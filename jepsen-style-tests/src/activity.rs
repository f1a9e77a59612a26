//! Records what each client task is doing, so that a report can name the clients that hang.

use std::cell::{Cell, RefCell};

use futures::future::LocalBoxFuture;
use tokio::task::{self, JoinHandle};

thread_local! {
    /// The unfinished activities of this thread's tasks, oldest first. Each test has one thread.
    static RUNNING: RefCell<Vec<Entry>> = const { RefCell::new(Vec::new()) };
    static NEXT_NUMBER: Cell<u64> = const { Cell::new(0) };
}

struct Entry {
    number: u64,
    task: Option<task::Id>,
    description: String,
}

/// A step of the current task, which lasts until this is dropped.
#[must_use]
pub struct Activity(u64);

impl Activity {
    /// Begins a step within the task's unfinished ones.
    pub fn begin(description: String) -> Activity {
        let (number, task) = (NEXT_NUMBER.replace(NEXT_NUMBER.get() + 1), task::try_id());
        RUNNING.with_borrow_mut(|running| running.push(Entry { number, task, description }));
        Activity(number)
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(|running| running.retain(|entry| entry.number != self.0));
    }
}

/// Starts a client's task under a name.
pub fn spawn_client(
    name: &'static str,
    work: impl Future<Output = ()> + 'static,
) -> JoinHandle<()> {
    spawn_boxed(name, Box::pin(work))
}

/// Not generic, because tokio compiles its task code twice for each type of future.
#[expect(clippy::disallowed_methods, reason = "clients run outside the nodes")]
fn spawn_boxed(name: &'static str, work: LocalBoxFuture<'static, ()>) -> JoinHandle<()> {
    task::spawn_local(async move {
        let _activity = Activity::begin(name.to_owned());
        work.await;
    })
}

/// Describes a task by its unfinished steps, outermost first.
pub(crate) fn describe(task: task::Id) -> String {
    RUNNING.with_borrow(|running| {
        let own = running.iter().filter(|entry| entry.task == Some(task));
        let steps: Vec<&str> = own.map(|entry| &*entry.description).collect();
        if steps.is_empty() { "a task without a name".to_owned() } else { steps.join(": ") }
    })
}
