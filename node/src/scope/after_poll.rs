//! Postpones an action until the running task waits, so that the messages of one poll leave together.

use std::cell::RefCell;

type Action = Box<dyn FnOnce()>;

thread_local! {
    /// `None` unless the thread is polling a task.
    static ACTIONS: RefCell<Option<Vec<Action>>> = const { RefCell::new(None) };
}

/// Runs `action` when the current poll ends, or at once outside a task of a scope.
pub(crate) fn run(action: impl FnOnce() + 'static) {
    let due = ACTIONS.with_borrow_mut(|actions| {
        let Some(actions) = actions else { return Some(action) };
        actions.push(Box::new(action));
        None
    });
    if let Some(action) = due {
        action();
    }
}

/// Collects actions while it exists, and runs them when dropped.
pub(super) struct Polling {
    outer: Option<Vec<Action>>,
}

impl Polling {
    pub(super) fn begin() -> Self {
        Polling { outer: ACTIONS.replace(Some(Vec::new())) }
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        for action in ACTIONS.replace(self.outer.take()).unwrap_or_default() {
            action();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_waits_only_for_the_end_of_a_poll() {
        let (sender, done) = std::sync::mpsc::channel();
        let send = |number: u8| {
            let sender = sender.clone();
            run(move || sender.send(number).unwrap());
        };
        send(1);
        let polling = Polling::begin();
        send(2);
        send(3);
        assert_eq!(Vec::from_iter(done.try_iter()), [1]);
        drop(polling);
        send(4);
        assert_eq!(Vec::from_iter(done.try_iter()), [2, 3, 4]);
    }
}
