//! Ctrl-C handling: cancels the running statement, or exits if there is none.
//!
//! The first Ctrl-C cancels the statement. This includes a COPY: the same Ctrl-C may have killed
//! the program producing the data, and partial data must not be committed. A second Ctrl-C exits
//! the process, which may be blocked on input or on the server. A script stops in both cases.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::SIGINT;
use signal_hook::flag;

/// The conventional exit code after Ctrl-C.
const EXIT_CODE: i32 = 130;

/// Tracks whether Ctrl-C was pressed. Clones share the state.
#[derive(Clone)]
pub(super) struct Interrupt {
    /// No statement is running, so Ctrl-C exits the process.
    idle: Arc<AtomicBool>,
    /// Ctrl-C was pressed during the current statement.
    raised: Arc<AtomicBool>,
}

impl Interrupt {
    /// Installs the signal handlers.
    pub(super) fn listen() -> io::Result<Interrupt> {
        let (idle, raised) = (Arc::new(AtomicBool::new(true)), Arc::default());
        flag::register_conditional_default(SIGINT, Arc::clone(&idle))?;
        flag::register_conditional_shutdown(SIGINT, EXIT_CODE, Arc::clone(&raised))?;
        flag::register(SIGINT, Arc::clone(&raised))?;
        Ok(Interrupt { idle, raised })
    }

    /// Marks the start of a statement.
    pub(super) fn begin(&self) {
        self.raised.store(false, Ordering::SeqCst);
        self.idle.store(false, Ordering::SeqCst);
    }

    /// Marks the end of a statement. Returns whether Ctrl-C was pressed, even if too late to
    /// cancel.
    pub(super) fn end(&self) -> bool {
        self.idle.store(true, Ordering::SeqCst);
        self.raised.swap(false, Ordering::SeqCst)
    }

    /// The present statement was interrupted.
    pub(super) fn is_raised(&self) -> bool {
        self.raised.load(Ordering::SeqCst)
    }
}
