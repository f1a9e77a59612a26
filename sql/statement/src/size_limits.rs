//! Enforces `size_limit` and `object_limit`, which bound a database, or what a role owns.
//!
//! - SIZE-LIMITS-1. Each node measures for itself, and only when a statement is about to add to it. An
//!   unlimited or idle tenant thus costs nothing.
//! - SIZE-LIMITS-2. A node runs one measurement at a time, and then pauses for a multiple of its
//!   duration.
//! - SIZE-LIMITS-3. Deletion works above the limit. Its triggers may insert rows, but only until the
//!   size has grown by a further quarter of the limit, or they would be a way around it.
//! - SIZE-LIMITS-4. If neither a role nor a database has an `object_limit`, the role may own
//!   [`DEFAULT_OBJECTS`] there. Counting them reads only that database, and no statement waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog_store::databases;
use sql_catalog_store::store::descriptors_of;
use sql_rows::{OrSql, Spans, row};
use sql_values::error::SqlResult;
use sql_values::shares::{Limit, Tenant};
use tokio::sync::oneshot;
use txn::Env;
use txn::db::{Db, TxnHandle, TxnOptions, bytes_in};

/// A measurement reads this far in the past, where it disturbs no writer.
const SNAPSHOT_AGE: Duration = Duration::from_secs(4);
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The pause as a multiple of a measurement's duration, below and above the limit.
const PAUSE_FACTORS: [u32; 2] = [50, 10];
/// The longest wait of a statement for a measurement.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The least growth that triggers are allowed (SIZE-LIMITS-3).
const MIN_GRACE_BYTES: u64 = 1 << 20;
/// Leaves room for late counts and other roles below the 50,000 objects that any catalog query can read.
const DEFAULT_OBJECTS: u64 = 30_000;
/// The number of default quotas at which a node forgets them all.
const MAX_DEFAULTS: usize = 10_000;

/// A node's knowledge of all limits of one kind.
pub(crate) struct SizeLimits {
    /// [`Limit::Size`] or [`Limit::Objects`].
    kind: Limit,
    db: Db,
    env: Env,
    has_any: AtomicBool,
    /// Increases when `quotas` changes.
    revision: AtomicU64,
    quotas: Mutex<BTreeMap<Tenant, Arc<Quota>>>,
    /// The tenants to which no default applies.
    exempt: Mutex<BTreeSet<Tenant>>,
    /// The default quotas, by role and database (SIZE-LIMITS-4).
    defaults: Mutex<BTreeMap<(u32, u32), Arc<Quota>>>,
    measuring: tokio::sync::Mutex<()>,
}

/// A session's copy of the quotas that it has needed, which spares it the node's lock.
#[derive(Default)]
pub(crate) struct KnownQuotas(Mutex<Known>);

#[derive(Default)]
struct Known {
    revision: u64,
    quotas: BTreeMap<Tenant, Option<Arc<Quota>>>,
}

struct Quota {
    tenant: Tenant,
    /// The only database in which a role's objects count.
    within: Option<u32>,
    limit: u64,
    state: Mutex<Measured>,
}

#[derive(Default)]
struct Measured {
    size: u64,
    /// Above the limit: the size up to which triggers may insert.
    grace: Option<u64>,
    /// When the next measurement may start, by the monotonic clock.
    due: Duration,
    /// Until then, the tenant counts as writing continuously.
    busy_until: Duration,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SizeLimits {
    pub(crate) fn new(kind: Limit, db: Db, env: Env) -> Self {
        let has_any = false.into();
        let revision = 0.into();
        SizeLimits {
            kind,
            db,
            env,
            has_any,
            revision,
            quotas: Mutex::default(),
            exempt: Mutex::new(BTreeSet::from([Tenant::Role(BOOTSTRAP_ROLE)])),
            defaults: Mutex::default(),
            measuring: ().into(),
        }
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// Replaces the limits. An unchanged one keeps its measurement.
    pub(crate) fn set(&self, limits: BTreeMap<Tenant, u64>) {
        let mut quotas = lock(&self.quotas);
        let quota = |(tenant, limit)| {
            let old = quotas.get(&tenant).filter(|old| old.limit == limit).cloned();
            (
                tenant,
                old.unwrap_or_else(|| {
                    Arc::new(Quota { tenant, within: None, limit, state: Mutex::default() })
                }),
            )
        };
        *quotas = limits.into_iter().map(quota).collect();
        self.has_any.store(!quotas.is_empty(), Relaxed);
        self.revision.fetch_add(1, Relaxed);
    }

    fn quota(&self, known: &KnownQuotas, tenant: Tenant) -> Option<Arc<Quota>> {
        let (revision, mut known) = (self.revision.load(Relaxed), lock(&known.0));
        if known.revision != revision {
            *known = Known { revision, quotas: BTreeMap::new() };
        }
        known
            .quotas
            .entry(tenant)
            .or_insert_with(|| lock(&self.quotas).get(&tenant).cloned())
            .clone()
    }

    /// Fails with 53400 if the tenant may not grow.
    pub(crate) async fn check(
        self: &Arc<Self>,
        known: &KnownQuotas,
        tenant: Tenant,
        is_trigger: bool,
    ) -> SqlResult<()> {
        let Some(quota) = self.measured(known, tenant).await else { return Ok(()) };
        let state = lock(&quota.state);
        if state.grace.is_none_or(|grace| is_trigger && state.size <= grace) {
            return Ok(());
        }
        let what = match tenant {
            Tenant::Role(_) => "The owner's tables are too large to grow.",
            Tenant::Database(_) => "Its tables are too large to grow.",
        };
        let error = Limit::Size.reached(tenant, quota.limit);
        Err(error.detail(format!("{what} DELETE, TRUNCATE and DROP still work.")))
    }

    /// Fails with 53400 if the tenant may not have another object, after `own` uncommitted ones.
    pub(crate) async fn check_count(
        self: &Arc<Self>,
        known: &KnownQuotas,
        tenant: Tenant,
        own: u64,
    ) -> SqlResult<()> {
        match self.measured(known, tenant).await {
            Some(quota) if lock(&quota.state).size + own >= quota.limit => {
                Err(Limit::Objects.reached(tenant, quota.limit))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the tenants to which no default applies.
    pub(crate) fn set_exempt(&self, tenants: BTreeSet<Tenant>) {
        *lock(&self.exempt) = tenants;
    }

    /// Like [`Self::check_count`], for the default limit of a role in a database (SIZE-LIMITS-4).
    pub(crate) fn check_default(
        self: &Arc<Self>,
        role: u32,
        database: u32,
        own: u64,
    ) -> SqlResult<()> {
        let tenant = Tenant::Role(role);
        if [tenant, Tenant::Database(database)].iter().any(|it| lock(&self.exempt).contains(it)) {
            return Ok(());
        }
        let mut defaults = lock(&self.defaults);
        if defaults.len() >= MAX_DEFAULTS {
            defaults.clear();
        }
        let within = Some(database);
        let limit = DEFAULT_OBJECTS;
        let state = Mutex::default();
        let new = || Arc::new(Quota { tenant, within, limit, state });
        let quota = defaults.entry((role, database)).or_insert_with(new).clone();
        drop(defaults);
        drop(self.start_if_due(&quota));
        match lock(&quota.state).size + own >= limit {
            true => Err(Limit::Objects.reached(tenant, limit)),
            false => Ok(()),
        }
    }

    /// Returns a tenant's quota, after a short wait if its measurement is due.
    async fn measured(self: &Arc<Self>, known: &KnownQuotas, tenant: Tenant) -> Option<Arc<Quota>> {
        let quota = self.quota(known, tenant)?;
        if let Some(measured) = self.start_if_due(&quota) {
            self.env.clock.timeout(MAX_WAIT, measured).await;
        }
        Some(quota)
    }

    /// Starts a measurement if one is due. Returns its end if the statement should wait for it.
    fn start_if_due(self: &Arc<Self>, quota: &Arc<Quota>) -> Option<oneshot::Receiver<()>> {
        let (now, mut state) = (self.env.clock.monotonic(), lock(&quota.state));
        // A busy tenant's next statements learn the result soon enough.
        let is_busy = std::mem::replace(&mut state.busy_until, now + MAX_WAIT) > now;
        if now < state.due {
            return None;
        }
        state.due = Duration::MAX;
        let waits = !is_busy || state.grace.is_some();
        drop(state);
        let ((done, measured), limits, quota) = (oneshot::channel(), self.clone(), quota.clone());
        let refresh = async move {
            limits.refresh(&quota).await;
            drop(done);
        };
        self.env.tasks.spawn("size-limit", Box::pin(refresh));
        waits.then_some(measured)
    }

    async fn refresh(&self, quota: &Quota) {
        // The duration includes the wait, so that many tenants lengthen each other's pauses.
        let began = self.env.clock.monotonic();
        let turn = self.measuring.lock().await;
        let measured = self.measure(quota).await;
        drop(turn);
        let (now, mut state) = (self.env.clock.monotonic(), lock(&quota.state));
        match measured {
            Ok(size) => {
                let grace = size.saturating_add((quota.limit / 4).max(MIN_GRACE_BYTES));
                let grace = state.grace.map_or(grace, |earlier| earlier.min(grace));
                state.size = size;
                state.grace = (size > quota.limit).then_some(grace);
            }
            // The last result stands.
            Err(error) => {
                tracing::warn!(%error, tenant = ?quota.tenant, "could not measure a size")
            }
        }
        let factor = PAUSE_FACTORS[usize::from(state.grace.is_some())];
        state.due = now + (now.saturating_sub(began) * factor).clamp(MIN_PAUSE, MAX_PAUSE);
    }

    /// Returns `pg_database_size`, or the sum of `pg_total_relation_size` over a role's tables, or the
    /// number of objects.
    async fn measure(&self, quota: &Quota) -> SqlResult<u64> {
        let as_of = Some(self.env.clock.now().saturating_sub(SNAPSHOT_AGE));
        let mut txn = self.db.begin(TxnOptions { as_of, ..TxnOptions::default() });
        if self.kind == Limit::Objects {
            return count_objects(&mut txn, quota).await;
        }
        let role = match quota.tenant {
            Tenant::Role(role) => role,
            Tenant::Database(id) => {
                let span = row::prefix_span(&row::database_prefix(DatabaseId(id)));
                return Ok(bytes_in(&mut txn, &[span]).await.or_sql()?.into_iter().sum());
            }
        };
        let mut size = 0;
        for database in databases::all(&mut txn).await? {
            let all = descriptors_of(&mut txn, database.id).await?;
            let tables = all.iter().filter_map(Descriptor::relation);
            let owned = tables.filter(|table| table.is_stored() && table.rights.own.owner == role);
            let spans = Vec::from_iter(owned.flat_map(|it| {
                Spans::around_slots(row::table_span(database.id.place(it.id)), &it.slots())
            }));
            size += bytes_in(&mut txn, &spans).await.or_sql()?.into_iter().sum::<u64>();
            self.env.pace().await;
        }
        Ok(size)
    }
}

/// Counts a database's descriptors, or those of a role in one database or in all.
async fn count_objects(txn: &mut TxnHandle, quota: &Quota) -> SqlResult<u64> {
    let is_counted = |object: &&Descriptor| match quota.tenant {
        Tenant::Database(_) => object.roles().is_none(),
        // The functions of one name share a descriptor, and each has an owner of its own.
        Tenant::Role(role) => {
            let mut overloads =
                object.rights.parts.values().filter(|_| object.relation().is_none());
            object.rights.own.owner == role || overloads.any(|it| it.owner == role)
        }
    };
    let databases = match (quota.tenant, quota.within) {
        (Tenant::Database(id), _) | (_, Some(id)) => vec![DatabaseId(id)],
        _ => databases::all(txn).await?.iter().map(|database| database.id).collect(),
    };
    let mut count = 0;
    for database in databases {
        count += descriptors_of(txn, database).await?.iter().filter(is_counted).count();
    }
    Ok(count as u64)
}
