//! Evaluates simple expressions without running a statement.

use std::sync::atomic::AtomicI64;
use std::sync::{Mutex, OnceLock};

use sql_exec::changes::ChangeLog;
use sql_exec::scalar::Scalars;
use sql_settings::settings::Settings;
use sql_settings::view::StatementCatalog;
use sql_values::memory::Pool;

use crate::context::session_view::{SessionView, next_time};
use crate::context::{SessionContext, StatementContext};

/// Lends `run` an evaluator for plans that the caller has authorized. `settings` is the result of
/// `set_config::current`, and `last_time` keeps the clock strictly increasing.
pub(crate) fn with_scalars<T>(
    cx: &mut StatementContext<'_>,
    settings: Option<&Settings>,
    memory: &Pool,
    last_time: &AtomicI64,
    run: impl FnOnce(&Scalars<'_>) -> T,
) -> T {
    let session =
        &SessionContext { settings: settings.unwrap_or(cx.session.settings), ..cx.session };
    let engine = session.engine;
    let present = session.settings.present();
    let (_, notes, outer) = cx.open.lend();
    let view = StatementCatalog::new(outer.catalog, session.catalog_identity(present));
    let state = SessionView {
        session,
        outer: &outer,
        // Only monitoring functions read it. They wait, so no simple expression calls one.
        bound: None,
        trigger_depth: cx.calls.triggers,
        notices: Mutex::default(),
        locks: OnceLock::new(),
        notes: Mutex::new(notes),
    };
    let clock = || next_time(last_time, session.resources.clock_time(engine.now()));
    let random = || engine.env.rng.next_u64();
    let eval = state.eval(&view, &clock, &random, memory);
    let changes = ChangeLog::new(memory);
    run(&Scalars::new(eval, &changes))
}
