//! Stops the parser at a cancel request or at `statement_timeout`.
//!
//! A statement parses texts at many points: its own, and those of functions, views and constraints.
//! The session therefore sets its interrupt for the thread, and no caller has to pass it on.
//!
//! Only a long text notices an interrupt, because the cleanup after one may parse short texts.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;

use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;

/// The steps that each text may take regardless of an interrupt: a few milliseconds.
const FREE_STEPS: usize = 8_192;

/// The parsing of one request.
struct Scope {
    interrupt: Interrupt,
    /// The interrupt has stopped the parser.
    has_stopped: bool,
}

thread_local! {
    /// Set for the duration of a poll, so it follows a task from thread to thread.
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
    /// The steps taken for the current text. Parsing never yields.
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Gives the thread a scope until this is dropped, also by a panic.
struct Entered<'a>(&'a mut Option<Scope>);

impl<'a> Entered<'a> {
    fn new(scope: &'a mut Option<Scope>) -> Self {
        SCOPE.with_borrow_mut(|current| std::mem::swap(current, scope));
        Entered(scope)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        SCOPE.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

/// Runs `run`, whose parsing fails once `interrupt` is raised or its deadline has passed.
pub fn within<T>(interrupt: Interrupt, run: impl FnOnce() -> T) -> T {
    let mut scope = Some(Scope { interrupt, has_stopped: false });
    let _entered = Entered::new(&mut scope);
    run()
}

/// Like [`within`], for each poll of `future`.
pub fn during<F: Future + ?Sized>(
    interrupt: Interrupt,
    mut future: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    let mut scope = Some(Scope { interrupt, has_stopped: false });
    poll_fn(move |context| {
        let _entered = Entered::new(&mut scope);
        future.as_mut().poll(context)
    })
}

/// Counts the work of parsing `bytes` of text, and fails if the statement was interrupted. A loop
/// over many short texts calls this for each.
pub fn check(bytes: usize) -> SqlResult<()> {
    SCOPE.with_borrow_mut(|scope| {
        let Some(scope) = scope else { return Ok(()) };
        // Caches spare most parsing, so it must not move the statement's yields (INTERRUPT-5).
        let result = scope.interrupt.spend_on_cache(u32::try_from(bytes).unwrap_or(u32::MAX));
        scope.has_stopped = result.is_err();
        result
    })
}

/// Fails if the interrupt has stopped the parser. Code that only asks whether a text parses has then
/// got a wrong answer.
pub fn check_not_stopped() -> SqlResult<()> {
    match SCOPE.with_borrow(|scope| scope.as_ref().is_some_and(|it| it.has_stopped)) {
        true => check(0),
        false => Ok(()),
    }
}

/// Starts counting the steps of another text.
pub(crate) fn begin_text() {
    STEPS.set(0);
}

/// Counts steps of the tokenizer or the parser, and fails if they should stop.
pub(crate) fn step(steps: usize) -> SqlResult<()> {
    let taken = STEPS.get().saturating_add(steps);
    STEPS.set(taken);
    if taken > FREE_STEPS { check(steps) } else { Ok(()) }
}
