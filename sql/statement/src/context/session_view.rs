//! The session as built-in functions see it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use sql_catalog::descriptor::event_trigger::TriggerEvent;
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::function::{
    Addresses, EvalContext, Generator, MonitorRequest, PendingRows, PendingValue, SessionState,
    SlotCall,
};
use sql_monitoring::Snapshot;
use sql_settings::settings::fixed;
use sql_settings::view::StatementCatalog;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Pool;
use sql_values::types::Datum;
use txn::Timestamp;

use super::SessionContext;
use super::monitoring::MonitorCall;
use super::slots::SlotCaller;
use super::transaction::Outer;
use crate::notify::NotifyActions;

/// One statement's view of its session. Changes reach the session when the statement ends.
pub(super) struct SessionView<'a> {
    pub(super) session: &'a SessionContext<'a>,
    pub(super) outer: &'a Outer<'a>,
    /// The current role's privileges; `None` for a superuser.
    pub(super) bound: Option<&'a Authority>,
    pub(super) trigger_depth: i32,
    pub(super) notes: Mutex<&'a mut NotifyActions>,
    /// The messages of the notices that built-in functions have raised.
    pub(super) notices: Mutex<Vec<String>>,
    /// The cluster's locks, which a statement gathers at most once.
    pub(super) locks: OnceLock<Arc<Snapshot>>,
}

impl SessionView<'_> {
    /// Returns the environment of the statement's function calls.
    #[inline]
    pub(super) fn eval<'e>(
        &'e self,
        catalog: &'e StatementCatalog<'_>,
        clock: &'e (dyn Fn() -> i64 + Sync),
        random: &'e (dyn Fn() -> u64 + Sync),
        memory: &'e Pool,
    ) -> EvalContext<'e> {
        let present = self.session.settings.present();
        EvalContext {
            statement_time: self.session.statement_time,
            transaction_time: self.outer.started,
            clock,
            random,
            time_zone: &present.time_zone,
            style: present.style,
            catalog,
            functions: sql_functions::registry(),
            session: self,
            backend_pid: self.session.connection_id,
            interrupt: self.session.interrupt,
            memory,
        }
    }
}

/// Returns a strictly increasing time in microseconds, so that row IDs ascend.
pub(super) fn next_time(last: &AtomicI64, now: i64) -> i64 {
    let next = |before: i64| now.max(before.saturating_add(1));
    let before = last.try_update(Ordering::Relaxed, Ordering::Relaxed, |before| Some(next(before)));
    before.map_or(now, next)
}

impl SessionState for SessionView<'_> {
    fn setting(&self, name: &str) -> Option<String> {
        let of_transaction = || self.session.settings.of_transaction(name, self.outer.modes);
        of_transaction()
            .or_else(|| self.outer.assignments.shown(name))
            .or_else(|| self.session.settings.get(name))
    }

    fn check_may_read_setting(&self, name: &str) -> SqlResult<()> {
        fixed::check_readable(name, self.bound)
    }

    fn event_rows(&self, event: TriggerEvent) -> Option<Vec<Vec<Datum>>> {
        let running = self.outer.call_state.lock().event.clone()?;
        (running.event == event).then(|| running.rows.clone())
    }

    fn notify(&self, channel: &str, payload: &str) -> SqlResult<()> {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        notes.notify(&self.session.engine.memory, channel.to_owned(), payload.to_owned())
    }

    fn channels(&self) -> Vec<String> {
        self.session.resources.listening.channels().iter().cloned().collect()
    }

    fn queue_usage(&self) -> f64 {
        self.session.engine.hub.queue_usage()
    }

    fn monitor(&self, request: MonitorRequest) -> PendingValue<'_> {
        let session = self.session;
        let bound = self.bound;
        let catalog = self.outer.past.is_none().then_some(self.outer.catalog);
        Box::pin(MonitorCall { session, catalog, bound, locks: &self.locks }.run(request))
    }

    fn slot<'a>(
        &'a self,
        call: SlotCall,
        writes_since: Option<u64>,
        memory: &'a Pool,
    ) -> PendingRows<'a> {
        let session = self.session;
        let role = self.bound.map(|bound| bound.role);
        let writes_since = writes_since.map(Timestamp::from_raw);
        session.slots.call(SlotCaller { session, role, writes_since, memory }, call)
    }

    fn addresses(&self) -> Option<Addresses> {
        self.session.engine.activities.find(self.session.connection_id)?.addresses()
    }

    fn system_user(&self) -> Option<String> {
        let activity = self.session.engine.activities.find(self.session.connection_id)?;
        activity.connection?.system_user()
    }

    fn statement(&self) -> Option<String> {
        Some(self.session.engine.activities.find(self.session.connection_id)?.query)
    }

    fn trigger_depth(&self) -> i32 {
        self.trigger_depth
    }

    fn notice(&self, notice: SqlError) {
        /// Bounds the notices whose message quotes a value of each row.
        const MAX_NOTICES: usize = 16;
        let mut raised = self.notices.lock().unwrap_or_else(PoisonError::into_inner);
        if raised.len() < MAX_NOTICES && !raised.contains(&notice.message) {
            raised.push(notice.message.clone());
            self.session.resources.advisory.warn(notice);
        }
    }

    fn gateway_region(&self) -> Option<String> {
        if let Some(guest) = &self.session.resources.guest {
            return guest.region.clone();
        }
        self.session.engine.env.regions.own().map(|region| region.to_string())
    }

    fn is_remote(&self, region: Option<&str>) -> Option<bool> {
        let engine = self.session.engine;
        let own = engine.env.regions.own()?;
        let regions = sql_catalog_store::regions::cached(&engine.db, engine.database)?;
        Some(regions.home(region) != &*own)
    }

    fn node_started(&self) -> Option<i64> {
        Some(self.session.engine.started)
    }

    fn row_aliases(&self) -> Option<sql_values::types::tid::aliases::RowAliases> {
        let open = || self.session.engine.row_aliases.open(self.session.identity.connected.role());
        Some(self.session.resources.row_aliases.get_or_init(open).clone())
    }

    fn generator(&self) -> Option<&Generator> {
        Some(&self.session.resources.generator)
    }
}
