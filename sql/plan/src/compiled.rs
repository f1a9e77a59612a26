//! A plan's place for the program that the executor compiles from it.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Holds a program from the plan's first execution on, after which the plan must not change. A
/// clone is empty, so a copy of the plan may.
#[derive(Default)]
pub struct Compiled(OnceLock<Arc<dyn Any + Send + Sync>>);

impl Compiled {
    /// Returns the program, after calling `compile` if there is none yet.
    pub fn get_or_init<T: Any + Send + Sync>(&self, compile: impl FnOnce() -> T) -> &T {
        let program = self.0.get_or_init(|| Arc::new(compile()));
        program.downcast_ref().expect("the executor has one type of program")
    }

    /// Returns the program's allocation, which identifies a plan that has been compiled.
    pub fn identity(&self) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.0.get()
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
