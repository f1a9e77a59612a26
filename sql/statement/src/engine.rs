//! State shared by a node's sessions.

use std::sync::{Arc, OnceLock, PoisonError};

use crossbeam_utils::sync::ShardedLock;
use sql_catalog::descriptor::database::{Database, DatabaseId, FIRST_NAME};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog_store::lease::Leases;
use sql_catalog_store::presence::{LocalSessions, Presence, Presences};
use sql_catalog_store::sequence_queue::SequenceQueues;
use sql_catalog_store::{databases, nearby};
use sql_monitoring::Monitor;
use sql_monitoring::activity::Activities;
use sql_monitoring::events::{AuditLog, EventLog};
use sql_parse::procedural::Block;
use sql_parse::template::{MAX_SHARED_BYTES, without_blanks};
use sql_parse::{Parsed, Script};
use sql_plan::Plan;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Memory;
use sql_values::temp::{TempFile, TempSpace};
use sql_values::types::DatabaseLocale;
use txn::Env;
use txn::db::{Db, SpillFile, SpillStorage};
use txn::zone_config::RegionConfig;

use crate::admission::{Admission, SessionScheduler};
use crate::certificates::Certificates;
use crate::limits::SessionLimits;
use crate::node_blocks::NodeBlocks;
use crate::notify::Hub;
use crate::object_store::ObjectStores;
use crate::parse_cache::{ParseCache, RepeatedTexts, Templates};
use crate::plan_cache::{PlanKey, Plans};
use crate::sampled_expression;
use crate::sequence_reserve::Reserves;

/// Milliseconds from 1970 to 2000, where PostgreSQL's time begins.
pub const EPOCH_MS: i64 = 946_684_800_000;

/// Validates a cluster setting's name and value.
pub type SettingCheck = fn(&str, &str) -> SqlResult<()>;

/// The node's temporary files, for the backlogs of feeds.
struct FeedSpace(TempSpace);

struct FeedFile(TempFile, TempSpace);

impl SpillStorage for FeedSpace {
    fn create(&self) -> Option<Box<dyn SpillFile>> {
        Some(Box::new(FeedFile(self.0.create().ok()?, self.0.clone())))
    }
}

impl SpillFile for FeedFile {
    fn append(&mut self, bytes: &[u8]) -> Option<u64> {
        // A feed without room is only slower, whereas a statement fails.
        let has_room = self.1.used() < self.1.quota() / 2;
        has_room.then(|| self.0.append(bytes).ok())?
    }

    fn read(&self, offset: u64, len: usize) -> Option<Vec<u8>> {
        self.0.read(offset, len).inspect_err(|error| tracing::warn!(%error, "a feed failed")).ok()
    }
}

/// A node's sessions, and the plans that outlive them.
struct Sessions {
    activities: Arc<Activities>,
    plans: Arc<ShardedLock<Plans>>,
}

impl LocalSessions for Sessions {
    fn terminate_in(&self, database: DatabaseId) {
        self.activities.terminate_in(database);
    }

    /// Another node may now drop the database without telling this one. The plan cache's limit does
    /// not count types, so those of thousands of dropped databases would stay loaded.
    fn have_left(&self, database: DatabaseId) {
        let mut plans = self.plans.write().unwrap_or_else(PoisonError::into_inner);
        plans.forget_all(&|key, plan| key.database == database && !plan.types.is_empty());
    }
}

/// A node's SQL engine: transaction gateway, schema leases, notifications, plan cache and session
/// activity. Each handle is scoped to one database, by default the first
/// ([`SqlEngine::of_database`]).
#[derive(Clone)]
pub struct SqlEngine {
    /// The database that this handle is scoped to.
    pub database: DatabaseId,
    /// The record that the database is in use. The first database needs none.
    pub presence: Option<Arc<Presence>>,
    /// The node's records for all databases.
    pub presences: Arc<Presences>,
    /// The transaction gateway.
    pub db: Db,
    /// The node's clock, tasks and randomness.
    pub env: Env,
    /// The node's schema leases.
    pub leases: Arc<Leases>,
    /// The node's notification service.
    pub hub: Arc<Hub>,
    /// The node's SQL memory pool, as one role uses it ([`SqlEngine::of_role`]).
    pub memory: Memory,
    /// That role's shares of the other pools.
    pub limits: Arc<SessionLimits>,
    /// The node's queue of long queries.
    pub admission: Arc<Admission>,
    /// The cluster's event log.
    pub events: Arc<EventLog>,
    /// The node's sessions, for `pg_stat_activity`.
    pub activities: Arc<Activities>,
    /// The node's SQL counters, and its view of the cluster's activity.
    pub monitor: Arc<Monitor>,
    /// The node's access to backup locations, once it has been injected.
    pub object_stores: Arc<OnceLock<Arc<dyn ObjectStores>>>,
    /// The node's audit log, once it has been injected.
    pub audit: Arc<OnceLock<AuditLog>>,
    /// The node's check of the cluster settings that only it can read, once it has been injected.
    pub check_setting: Arc<OnceLock<SettingCheck>>,
    /// The node's six-byte aliases for long `ctid` values.
    pub row_aliases: sql_values::types::tid::aliases::NodeAliases,
    /// When it was made, in microseconds since 2000.
    pub(crate) started: i64,
    plans: Arc<ShardedLock<Plans>>,
    pub(crate) parsed_bodies: Arc<ParseCache<Block>>,
    pub(crate) parsed_statements: Arc<ParseCache<Parsed>>,
    prepared_texts: Arc<RepeatedTexts<Parsed>>,
    templates: Arc<Templates>,
    pub(crate) sequence_queues: Arc<SequenceQueues>,
    pub(crate) sequence_call: Arc<txn::leaseholder_call::LeaseholderCall>,
    pub(crate) sequence_reserves: Arc<Reserves>,
    pub(crate) node_blocks: Arc<NodeBlocks>,
    pub(crate) certificates: Arc<Certificates>,
}

impl SqlEngine {
    /// Creates an engine from a gateway, the node's environment and its SQL memory pool.
    pub fn new(db: Db, env: Env, memory: Memory) -> Arc<Self> {
        let leases = Leases::new(
            db.clone(),
            env.clone(),
            sql_catalog_store::sweep,
            sql_functions::registry(),
        );
        db.set_spill_storage(Arc::new(FeedSpace(memory.temp().clone())));
        let hub = Hub::new(db.clone(), env.clone());
        let activities = Arc::default();
        let plans = Arc::default();
        let monitor = Monitor::new(&db, env.clone(), Arc::clone(&activities));
        let sessions = Sessions { activities: Arc::clone(&activities), plans: Arc::clone(&plans) };
        let sequence_reserves = Reserves::new(db.clone(), env.clone());
        let presences = Presences::new(leases.clone(), Arc::new(sessions));
        let database = DatabaseId::FIRST;
        let presence = None;
        let engine = SqlEngine {
            admission: Admission::new(env.clone(), memory.clone(), db.settings()),
            limits: SessionLimits::new(&db, &env, &memory),
            sequence_call: crate::sequence_call::register(&db),
            events: EventLog::new(db.clone(), env.clone()),
            database,
            presence,
            presences,
            db,
            env,
            leases,
            hub,
            memory,
            activities,
            monitor,
            object_stores: Arc::default(),
            audit: Arc::default(),
            check_setting: Arc::default(),
            row_aliases: Default::default(),
            started: 0,
            plans,
            parsed_bodies: Arc::default(),
            parsed_statements: Arc::default(),
            prepared_texts: Arc::default(),
            templates: Arc::default(),
            sequence_queues: Arc::default(),
            sequence_reserves,
            node_blocks: Arc::default(),
            certificates: Arc::default(),
        };
        Arc::new(SqlEngine { started: engine.now(), ..engine })
    }

    /// Lets the node load and refresh table statistics in the background.
    pub fn start_statistics(&self) {
        let interrupt = Interrupt::new(SessionScheduler::new(&self.admission, self.database));
        self.leases.statistics().start(self.memory.clone(), interrupt, sampled_expression::compile);
    }

    /// Returns a handle for the named database, which blocks DROP DATABASE without FORCE. Fails
    /// with 3D000 if it is unknown or 55000 if it disallows connections. The first database needs
    /// no read.
    pub async fn of_database(self: &Arc<Self>, name: &str) -> SqlResult<Arc<Self>> {
        if name == FIRST_NAME {
            return self.within(Database::new(DatabaseId::FIRST, name)).await;
        }
        let found = databases::find(&mut nearby::begin_for_login(&self.db), name).await.or_sql()?;
        let found = found.ok_or_else(|| databases::unknown(name))?;
        if !found.allows_connections {
            let text = format!("database \"{name}\" is not currently accepting connections");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
        }
        self.within(found).await
    }

    /// Returns a handle for an already resolved database.
    pub async fn within(self: &Arc<Self>, found: Database) -> SqlResult<Arc<Self>> {
        let database = found.id;
        let presence = match database {
            _ if database == self.database => return Ok(self.clone()),
            DatabaseId::FIRST => None,
            _ => Some(self.presences.enter(found).await?),
        };
        Ok(Arc::new(SqlEngine { database, presence, ..SqlEngine::clone(self) }))
    }

    /// Returns a handle for statements whose session on another node keeps the database in use.
    pub(crate) fn as_guest(&self, found: Database) -> Arc<Self> {
        let database = found.id;
        let presence = (database != DatabaseId::FIRST).then(|| self.presences.guest(found));
        Arc::new(SqlEngine { database, presence, ..self.clone() })
    }

    /// Returns the database's locale.
    pub fn locale(&self) -> DatabaseLocale {
        self.presence.as_ref().map(|known| known.database.locale.clone()).unwrap_or_default()
    }

    /// Returns a handle for one session, whose use of the node's pools counts against `role`.
    pub fn of_role(self: &Arc<Self>, role: u32) -> Arc<Self> {
        if role == self.limits.role() && role == BOOTSTRAP_ROLE {
            return self.clone();
        }
        let (limits, memory) = self.limits.of(role, self.database.0);
        Arc::new(SqlEngine { limits, memory, ..SqlEngine::clone(self) })
    }

    /// Returns the database's regions, if the cluster has several. The answer may lag by a second.
    pub fn regions(&self) -> Option<Arc<RegionConfig>> {
        nearby::regions_of(&self.db, &self.env, self.database)
    }

    /// Microseconds since 2000-01-01 UTC.
    pub fn now(&self) -> i64 {
        let unix = i64::try_from(self.env.clock.now_us()).unwrap_or(i64::MAX);
        unix.saturating_sub(EPOCH_MS * 1_000)
    }

    /// Returns a simple query without parsing it, if an earlier one differed only in literals.
    pub fn shared_script(&self, text: &str) -> Option<Script> {
        self.templates.script(text)
    }

    /// Returns a query that clients keep sending in Parse messages, without parsing it again.
    pub fn shared_query(&self, text: &str) -> Option<Parsed> {
        let start =
            without_blanks(Some(text).filter(|it| it.len() <= MAX_SHARED_BYTES)?)?.get(..4)?;
        // Other statements may contain secrets, and rarely repeat.
        ["sele", "inse", "upda", "dele", "with"]
            .iter()
            .find(|it| it.eq_ignore_ascii_case(start))?;
        let parse = || {
            let mut script = Script::read(text, &sql_values::memory::Pool::new(usize::MAX)).ok()?;
            script.next()?.ok().filter(|_| script.is_empty())
        };
        Option::clone(&*self.prepared_texts.get(text, parse)?)
    }

    /// Counts the cached plans.
    pub fn cached_plans(&self) -> usize {
        self.plans.read().unwrap_or_else(PoisonError::into_inner).size().0
    }

    /// Evicts the chosen plans among those that own types, so that the types can be freed.
    pub fn forget_typed_plans(&self, is_chosen: &dyn Fn(&Plan) -> bool) {
        let mut plans = self.plans.write().unwrap_or_else(PoisonError::into_inner);
        plans.forget_all(&|_, plan| !plan.types.is_empty() && is_chosen(plan));
    }

    /// Evicts the plans and statistics of a database that is being dropped.
    pub fn forget_database(&self, database: DatabaseId) {
        self.leases.statistics().forget_database(database);
        let mut plans = self.plans.write().unwrap_or_else(PoisonError::into_inner);
        plans.forget_all(&|key, _| key.database == database);
    }

    /// Looks up a cached plan.
    pub(crate) fn cached(&self, key: &PlanKey) -> Option<Arc<Plan>> {
        self.plans.read().unwrap_or_else(PoisonError::into_inner).get(key)
    }

    /// Returns the count of the bytes in plans' variants.
    pub(crate) fn variant_bytes(&self) -> Arc<std::sync::atomic::AtomicUsize> {
        self.plans.read().unwrap_or_else(PoisonError::into_inner).variant_bytes.clone()
    }

    /// Caches a plan unless it is too large.
    pub(crate) fn keep(&self, key: PlanKey, plan: Arc<Plan>) {
        self.plans.write().unwrap_or_else(PoisonError::into_inner).keep(key, plan);
    }
}
