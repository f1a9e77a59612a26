//! A node's copy of the cluster settings, as names and texts. The SQL layer gives them their types,
//! and [`crate::zone_config`] stores and distributes them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Setting values by name.
pub type Values = BTreeMap<String, String>;

type Subscriber = Box<dyn Fn(&Values) + Send>;

/// The newest settings that a node has read.
#[derive(Default)]
pub struct ClusterSettings {
    revision: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    values: Arc<Values>,
    defaults: Values,
    subscribers: Vec<Subscriber>,
}

impl ClusterSettings {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// A number that increases with every change. It is zero until the first read.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// The settings that an operator has set.
    pub fn values(&self) -> Arc<Values> {
        self.state().values.clone()
    }

    /// Returns the value that this node uses while a setting is not set.
    pub fn default_of(&self, name: &str) -> Option<String> {
        self.state().defaults.get(name).cloned()
    }

    /// Records a default, for display.
    pub fn set_default(&self, name: &str, value: String) {
        self.state().defaults.insert(name.to_owned(), value);
    }

    /// Calls `apply` now and after each change. It must neither use nor own this object.
    pub fn subscribe(&self, apply: impl Fn(&Values) + Send + 'static) {
        let mut state = self.state();
        apply(&state.values);
        state.subscribers.push(Box::new(apply));
    }

    /// Adopts the values as of the given number of changes, unless newer ones are known.
    pub(crate) fn publish(&self, changes: u64, values: Values) {
        let mut state = self.state();
        if changes < self.revision() {
            return;
        }
        if *state.values != values {
            state.subscribers.iter().for_each(|apply| apply(&values));
            state.values = Arc::new(values);
        }
        self.revision.store(changes + 1, Ordering::Release);
    }
}
