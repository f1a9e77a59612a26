//! Ctrl-C handling: cancels the running statement, or exits if there is none.
//!
//! The first Ctrl-C cancels the statement. This includes a COPY: the same Ctrl-C may have killed
//! the program producing the data, and partial data must not be committed. A second Ctrl-C exits
//! the process, which may be blocked on input or on the server. A script stops in both cases.

use std::io;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::SIGINT;
use signal_hook::{SigId, flag, low_level};

/// The conventional exit code after Ctrl-C.
const EXIT_CODE: i32 = 130;

/// Tracks whether Ctrl-C was pressed.
pub(crate) struct Interrupt {
    /// No statement is running, so Ctrl-C exits the process.
    idle: Arc<AtomicBool>,
    /// Ctrl-C was pressed during the current statement.
    raised: Arc<AtomicBool>,
    /// The handler that sets `raised`.
    handler: SigId,
    is_held: bool,
}

impl Interrupt {
    /// Installs the signal handlers.
    pub(crate) fn listen() -> io::Result<Interrupt> {
        let idle = Arc::new(AtomicBool::new(true));
        let raised = Arc::default();
        flag::register_conditional_default(SIGINT, Arc::clone(&idle))?;
        flag::register_conditional_shutdown(SIGINT, EXIT_CODE, Arc::clone(&raised))?;
        let handler = flag::register(SIGINT, Arc::clone(&raised))?;
        Ok(Interrupt { idle, raised, handler, is_held: false })
    }

    /// Runs a pager, editor or other program, and leaves Ctrl-C to it.
    pub(crate) fn run_program(&mut self, program: &mut Command) -> io::Result<ExitStatus> {
        low_level::unregister(self.handler);
        self.begin();
        let status = program.status();
        self.end();
        self.handler = flag::register(SIGINT, Arc::clone(&self.raised))?;
        status
    }

    /// Waits for `work`. Returns `None` at Ctrl-C.
    pub(crate) async fn unless_raised<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.begin();
        let outcome = tokio::select! {
            biased;
            () = std::future::ready(()), if self.is_raised() => None,
            Ok(()) = tokio::signal::ctrl_c() => None,
            outcome = work => Some(outcome),
        };
        let is_raised = self.end();
        outcome.filter(|_| !is_raised)
    }

    /// From now on, Ctrl-C between two statements counts for the second instead of exiting.
    pub(crate) fn hold(&mut self) {
        self.is_held = true;
        self.end();
    }

    /// Marks the start of a statement.
    pub(crate) fn begin(&self) {
        self.idle.store(false, Ordering::SeqCst);
    }

    /// Marks the end of a statement. Returns whether Ctrl-C was pressed, even if too late to
    /// cancel.
    pub(crate) fn end(&self) -> bool {
        self.idle.store(!self.is_held, Ordering::SeqCst);
        self.raised.swap(false, Ordering::SeqCst)
    }

    /// The present statement was interrupted.
    pub(crate) fn is_raised(&self) -> bool {
        self.raised.load(Ordering::SeqCst)
    }
}
