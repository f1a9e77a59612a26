//! One session's part in the counts of its tenants ([`crate::tenant_use`]).

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use txn::Clock;

use crate::monitor::Monitor;

/// Sums the time for which a session's requests run on a thread. Waits do not count. Clones share the sum.
#[derive(Clone, Default)]
pub struct WorkTimer(Option<Arc<(Clock, AtomicU64)>>);

impl WorkTimer {
    /// Runs `work`, and adds its time unless the timer is off.
    pub fn measure<F: Future + Unpin>(self, mut work: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let Some((clock, nanos)) = self.0.as_deref() else {
                return Pin::new(&mut work).poll(context);
            };
            let start = clock.monotonic();
            let result = Pin::new(&mut work).poll(context);
            nanos.fetch_add(clock.monotonic().saturating_sub(start).as_nanos() as u64, Relaxed);
            result
        })
    }
}

#[derive(Default)]
pub(crate) struct TenantMeter {
    /// It is off until the session first uses a tenant, so other databases pay nothing.
    pub(crate) timer: WorkTimer,
    /// The database and the tenant of the open transaction.
    tenant: Option<(u32, Vec<u8>)>,
}

impl TenantMeter {
    /// Counts the work since the last call, and a statement if one has `used` a tenant.
    pub(crate) fn count(
        &mut self,
        (monitor, pid): (&Monitor, i32),
        used: Option<(u32, Vec<u8>)>,
        is_in_transaction: bool,
    ) {
        if used.is_none() && self.timer.0.is_none() {
            return;
        }
        let start = || Arc::new((monitor.env.clock.clone(), AtomicU64::new(0)));
        let nanos = self.timer.0.get_or_insert_with(start).1.swap(0, Relaxed);
        let statements = u64::from(used.is_some());
        self.tenant = used.or(self.tenant.take());
        if let Some(tenant) = self.tenant.as_ref().filter(|_| statements + nanos > 0) {
            monitor.shard(pid).tenants.count(tenant, statements, nanos);
        }
        self.tenant.take_if(|_| !is_in_transaction);
    }
}
