//! A plan's place for the program that the executor compiles from it.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Holds a program from the plan's first execution on, after which the plan must not change. A
/// clone is empty, so a copy of the plan may.
#[derive(Default)]
pub struct Compiled {
    program: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// What the statement layer derives from a plan that has been cached.
    summary: OnceLock<Box<dyn Any + Send + Sync>>,
    /// What decides on which node the plan runs.
    demand: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Compiled {
    /// Returns the program, after calling `compile` if there is none yet.
    pub fn get_or_init<T: Any + Send + Sync>(&self, compile: impl FnOnce() -> T) -> &T {
        let program = self.program.get_or_init(|| Arc::new(compile()));
        program.downcast_ref().expect("the executor has one type of program")
    }

    /// Returns the program's allocation, which identifies a plan that has been compiled.
    pub fn identity(&self) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.program.get()
    }

    /// Returns the plan's demand for data, if that has been found.
    pub fn demand<T: Any>(&self) -> Option<&T> {
        self.demand.get()?.downcast_ref()
    }

    /// Returns that demand, after calling `find` if there is none yet.
    pub fn demand_or_init<T: Any + Send + Sync>(&self, find: impl FnOnce() -> T) -> &T {
        self.demand.get_or_init(|| Box::new(find())).downcast_ref().expect("a demand has one type")
    }

    /// Returns the summary, if there is one.
    pub fn summary<T: Any>(&self) -> Option<&T> {
        self.summary.get()?.downcast_ref()
    }

    /// Adds a summary unless there is one. The plan must not change afterwards.
    pub fn summarize<T: Any + Send + Sync>(&self, make: impl FnOnce() -> T) {
        self.summary.get_or_init(|| Box::new(make()));
    }
}

impl Clone for Compiled {
    fn clone(&self) -> Self {
        Compiled::default()
    }
}

/// A program follows from the rest of its plan, so it takes no part in comparisons.
impl PartialEq for Compiled {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Compiled")
    }
}
