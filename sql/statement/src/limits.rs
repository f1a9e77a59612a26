//! A session's shares of the node's pools, and the limits that superusers set on them.
//!
//! - LIMITS-1. Limits are stored settings in the roles descriptor, so backups and dumps carry them.
//! - LIMITS-2. A node adopts them when a statement first sees a new committed version of that
//!   descriptor. They then apply to all of its sessions, and no node polls for them.
//! - LIMITS-3. A session's use counts against its login role, whichever role it assumes.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::roles::Roles;
use sql_settings::settings::Settings;
use sql_values::error::SqlResult;
use sql_values::memory::Memory;
use sql_values::shares::{Limit, Limits, Share, Tenant, UNLIMITED};
use txn::Env;
use txn::db::{BufferBudget, Db};

use crate::size_limits::{KnownQuotas, SizeLimits};

/// The temporary relations of a node's sessions. Every catalog query reads their descriptors.
const TEMPORARY_TABLES: u64 = 100_000;
/// A tenant's write buffers, and its syntax trees, may each use its `memory_limit` divided by this number.
const BUFFER_PART: u64 = 4;

/// The shares of one role in one database, apart from those of [`Memory`].
pub struct SessionLimits {
    node: Arc<NodeLimits>,
    role: u32,
    memory: Memory,
    /// The share of temporary tables, sequences and views.
    pub temporary_tables: Share,
    pub(crate) long_queries: Share,
    /// The running statement locks rows, so it must not wait for the tenant's other queries.
    pub(crate) is_locking: AtomicBool,
    quotas: KnownQuotas,
    object_quotas: KnownQuotas,
}

struct NodeLimits {
    /// The version of the roles that the limits come from.
    version: AtomicU64,
    adopting: Mutex<()>,
    sizes: Arc<SizeLimits>,
    objects: Arc<SizeLimits>,
}

impl SessionLimits {
    /// Creates the pools, and returns the shares of the bootstrap role and the node's own work.
    pub(crate) fn new(db: &Db, env: &Env, memory: &Memory) -> Arc<Self> {
        let [sizes, objects] = [Limit::Size, Limit::Objects]
            .map(|kind| Arc::new(SizeLimits::new(kind, db.clone(), env.clone())));
        Arc::new(SessionLimits {
            node: Arc::new(NodeLimits {
                version: 0.into(),
                adopting: Mutex::default(),
                sizes,
                objects,
            }),
            role: BOOTSTRAP_ROLE,
            memory: memory.clone(),
            temporary_tables: Share::new(TEMPORARY_TABLES),
            long_queries: Share::new(UNLIMITED),
            is_locking: false.into(),
            quotas: KnownQuotas::default(),
            object_quotas: KnownQuotas::default(),
        })
    }

    /// Returns the shares for one session of a role.
    pub(crate) fn of(&self, role: u32, database: u32) -> (Arc<Self>, Memory) {
        let memory = self.memory.of(role, database);
        let limits = SessionLimits {
            node: self.node.clone(),
            role,
            memory: memory.clone(),
            temporary_tables: self.temporary_tables.of(role, database),
            long_queries: self.long_queries.of(role, database),
            is_locking: false.into(),
            quotas: KnownQuotas::default(),
            object_quotas: KnownQuotas::default(),
        };
        (Arc::new(limits), memory)
    }

    pub(crate) fn role(&self) -> u32 {
        self.role
    }

    /// True if the node has yet to adopt this version of the roles.
    pub(crate) fn is_behind(&self, version: u64) -> bool {
        self.node.version.load(Relaxed) < version
    }

    /// Adopts the limits in a committed version of the roles, for the whole node (LIMITS-2).
    pub(crate) fn adopt(&self, version: u64, roles: &Roles) {
        let _adopting = self.node.adopting.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_behind(version) {
            return;
        }
        let mut buffers = stored_limits(roles, Limit::Memory);
        self.memory.statements().set_limits(buffers.clone());
        buffers.values.values_mut().for_each(|bytes| *bytes /= BUFFER_PART);
        self.memory.trees().set_limits(buffers.clone());
        self.memory.write_buffers().set_limits(buffers);
        self.memory.temp().share().set_limits(stored_limits(roles, Limit::TempStorage));
        self.long_queries.set_limits(stored_limits(roles, Limit::LongQueries));
        self.node.sizes.set(stored_limits(roles, Limit::Size).values);
        self.node.objects.set(stored_limits(roles, Limit::Objects).values);
        let Limits { values, superusers } = all_limits(roles, Limit::Objects);
        let exempt = values.into_keys().chain(superusers.into_iter().map(Tenant::Role));
        self.node.objects.set_exempt(exempt.collect());
        self.node.version.store(version, Relaxed);
    }

    /// True if the session must call [`Self::check_size`] before it adds rows.
    pub fn checks_sizes(&self) -> bool {
        self.node.sizes.has_any() && !self.long_queries.is_superuser()
    }

    /// Fails with 53400 if one of the tenants is above its `size_limit`.
    #[txn::boxed]
    pub async fn check_size(&self, tenants: &[Tenant], is_trigger: bool) -> SqlResult<()> {
        for tenant in tenants {
            self.node.sizes.check(&self.quotas, *tenant, is_trigger).await?;
        }
        Ok(())
    }

    /// True if the session must call [`Self::check_objects`] before it creates one.
    pub fn checks_objects(&self) -> bool {
        !self.long_queries.is_superuser()
    }

    /// Fails with 53400 if one of the tenants has reached its `object_limit`, counting `own` objects
    /// that the session has not committed.
    #[txn::boxed]
    pub async fn check_objects(&self, tenants: &[Tenant], own: usize) -> SqlResult<()> {
        for tenant in tenants {
            self.node.objects.check_count(&self.object_quotas, *tenant, own as u64).await?;
            for other in tenants {
                if let (Tenant::Role(role), Tenant::Database(database)) = (*tenant, *other) {
                    self.node.objects.check_default(role, database, own as u64)?;
                }
            }
        }
        Ok(())
    }
}

impl BufferBudget for SessionLimits {
    fn take(&self, bytes: usize) -> bool {
        self.memory.write_buffers().take(bytes as u64).is_ok()
    }

    fn give_back(&self, bytes: usize) {
        self.memory.write_buffers().give_back(bytes as u64);
    }
}

/// Returns one limit of all tenants that have it.
fn stored_limits(roles: &Roles, limit: Limit) -> Limits {
    let mut limits = all_limits(roles, limit);
    limits.values.retain(|_, value| *value != UNLIMITED);
    limits
}

/// Like [`stored_limits`], with those that are set to none. `ALTER ROLE ALL` gives the default for
/// each role.
fn all_limits(roles: &Roles, limit: Limit) -> Limits {
    let mut limits = Limits::default();
    let mut default = None;
    for setting in roles.settings.iter().filter(|setting| setting.name == limit.name()) {
        let Ok(value) = Settings::parse_limit(limit, &setting.value) else { continue };
        match (setting.role, setting.database) {
            (Some(role), None) => _ = limits.values.insert(Tenant::Role(role), value),
            (None, Some(id)) => _ = limits.values.insert(Tenant::Database(id.0), value),
            (None, None) => default = Some(value),
            (Some(_), Some(_)) => {}
        }
    }
    limits.superusers.insert(BOOTSTRAP_ROLE);
    for role in &roles.roles {
        if role.options.superuser {
            limits.superusers.insert(role.oid);
            limits.values.remove(&Tenant::Role(role.oid));
        } else if let Some(default) = default {
            limits.values.entry(Tenant::Role(role.oid)).or_insert(default);
        }
    }
    limits
}
