//! The settings in the form in which statements use them.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::resolve::search_order;
use sql_catalog::system::PostgresVersion;
use sql_parse::{IsolationLevel, Name, TEMPORARY_SCHEMA};
use sql_planner::DisabledOptimization;
use sql_values::encoding::Encoding;
use sql_values::identifier::schemas_in_path;
use sql_values::memory::DEFAULT_STATEMENT_BYTES;
use sql_values::types::TextStyle;

use super::epoch::SettingsEpoch;
use super::faults::{self, FaultRates};
use super::keepalive::Keepalive;
use super::list::Unit;
use super::planning::Planning;
use super::roles::RoleIds;
use super::value::{self, level_named};
use super::{Settings, VERSION, find};

/// Which blocks poll other nodes before their first plain read, so that later ones cannot fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StableReads {
    /// A SERIALIZABLE block does so only if it is declared READ ONLY.
    Off,
    /// All do, but one that begins with a read in its region polls only that region.
    #[default]
    On,
    /// All poll the whole cluster.
    Always,
}

/// Parsed values that every statement needs, recomputed when a setting changes.
#[derive(Clone, Debug, Default)]
pub struct ParsedSettings {
    /// Changes with any setting.
    pub epoch: SettingsEpoch,
    /// Text formatting options.
    pub style: TextStyle,
    /// The time zone, as an IANA name.
    pub time_zone: Arc<str>,
    /// The reported version of PostgreSQL.
    pub version: PostgresVersion,
    /// The client's `application_name`.
    pub application: Arc<str>,
    /// Schemas in which unqualified names are looked up.
    pub search_path: Arc<[String]>,
    /// The session's temporary schema, if it has one.
    pub temporary: Option<Arc<str>>,
    /// Incremented when temporary objects are created or dropped, which can change name resolution.
    pub shadows: u64,
    /// Bytes that an operator may hold before it spills.
    pub work_mem: usize,
    /// The number of rows from which bulk work is ingested. Zero means never.
    pub ingest_threshold: usize,
    /// The largest block of sequence values that a node keeps for itself. Zero means none.
    /// `None`, for -1, leaves the choice to the database.
    pub sequence_node_cache: Option<u64>,
    /// How long a statement may take.
    pub statement_timeout: Option<Duration>,
    /// How long a transaction may take.
    pub transaction_timeout: Option<Duration>,
    /// How long a statement waits for a lock.
    pub lock_timeout: Option<Duration>,
    /// How long the client may be silent in a transaction.
    pub idle_in_transaction_timeout: Option<Duration>,
    /// How long the client may be silent outside a transaction.
    pub idle_session_timeout: Option<Duration>,
    /// How long the consumer of a replication stream may be silent.
    pub wal_sender_timeout: Option<Duration>,
    /// The `client_encoding`.
    pub encoding: Encoding,
    /// `log_min_duration_statement`, unless it is off.
    pub log_min_duration: Option<Duration>,
    /// `pg_stat_statements.track` is not `none`.
    pub tracks_statements: bool,
    /// The options of the client's socket.
    pub keepalive: Keepalive,
    /// The role from SET SESSION AUTHORIZATION.
    pub session_role: Option<Arc<str>>,
    /// The role from SET ROLE.
    pub role: Option<Arc<str>>,
    /// The OIDs of those two roles.
    pub role_ids: RoleIds,
    /// A superuser's plans run as the owner of their table, in the restricted mode.
    pub run_as_owner: bool,
    /// A schema change commits the open transaction and runs in its own.
    pub autocommit_before_ddl: bool,
    /// Acknowledge a commit only once no later transaction can be ordered before it.
    pub commit_wait: bool,
    /// `stable_reads`.
    pub stable_reads: StableReads,
    pub(super) is_replica: bool,
    /// READ COMMITTED replicates each row lock before granting it.
    pub synchronous_locks: bool,
    /// Optimizations disabled by `debug_plan_without`.
    pub without: Option<DisabledOptimization>,
    /// `remote_execution` or `scan_pushdown` is `off`.
    pub never_runs_remotely: bool,
    /// `remote_execution` is `always`.
    pub always_runs_remotely: bool,
    /// The settings and hints that steer the optimizer.
    pub planning: Planning,
    /// `scan_pushdown` is `always`.
    pub always_pushes_down: bool,
    /// `inject_faults`, unless it is off.
    pub faults: Option<FaultRates>,
    /// Default transaction modes.
    pub modes: Modes,
}

/// How a transaction runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Modes {
    /// It may not write.
    pub read_only: bool,
    /// The isolation level.
    pub isolation: IsolationLevel,
    /// DEFERRABLE, which causes no wait in Meridian.
    pub deferrable: bool,
}

impl ParsedSettings {
    /// Resolves `pg_temp` to the session's temporary schema.
    pub fn resolve_temporary<'s>(&'s self, schema: &'s str) -> &'s str {
        match &self.temporary {
            Some(own) if schema == TEMPORARY_SCHEMA => own,
            _ => schema,
        }
    }

    /// The schemas in which a name is looked up.
    pub fn schemas_of(&self, name: &Name) -> Vec<String> {
        match &name.schema {
            Some(schema) => vec![self.resolve_temporary(schema).to_owned()],
            None => search_order(&self.search_path, &name.name).cloned().collect(),
        }
    }
}

impl Default for Modes {
    fn default() -> Self {
        Modes { read_only: false, isolation: IsolationLevel::Serializable, deferrable: false }
    }
}

impl Settings {
    /// Parses all values again.
    pub(super) fn derive(&mut self) {
        let mut style = self.present.style;
        for name in
            ["datestyle", "intervalstyle", "bytea_output", "extra_float_digits", "xmloption"]
        {
            style.set(name, self.value(name).unwrap_or_default());
        }
        self.present = ParsedSettings {
            epoch: SettingsEpoch::default(),
            style,
            time_zone: self.value("timezone").unwrap_or_default().into(),
            version: match self.value(VERSION) {
                Some("18") => PostgresVersion::V18,
                _ => PostgresVersion::V15,
            },
            application: self.value("application_name").unwrap_or_default().into(),
            // `derive_roles_and_path` replaces these.
            search_path: self.present.search_path.clone(),
            session_role: self.present.session_role.clone(),
            role: self.present.role.clone(),
            role_ids: RoleIds::default(),
            // Other methods keep these current.
            temporary: self.present.temporary.clone(),
            shadows: self.present.shadows,
            work_mem: if self.is_on("debug_force_spill") { 0 } else { self.bytes("work_mem") },
            ingest_threshold: self
                .value("ingest_threshold")
                .and_then(|rows| rows.parse().ok())
                .unwrap_or(0),
            sequence_node_cache: self
                .value("sequence_node_cache")
                .and_then(|values| values.parse().ok()),
            statement_timeout: self.time("statement_timeout"),
            transaction_timeout: self.time("transaction_timeout"),
            lock_timeout: self.time("lock_timeout"),
            log_min_duration: self
                .value("log_min_duration_statement")
                .and_then(|value| value::in_base(Unit::Time, value))
                .map(Duration::from_millis),
            tracks_statements: self.value("pg_stat_statements.track") != Some("none"),
            idle_in_transaction_timeout: self.time("idle_in_transaction_session_timeout"),
            idle_session_timeout: self.time("idle_session_timeout"),
            wal_sender_timeout: self.time("wal_sender_timeout"),
            encoding: self.value("client_encoding").and_then(Encoding::named).unwrap_or_default(),
            keepalive: Keepalive::from_settings(|name| self.value(name)),
            run_as_owner: self.is_on("run_as_owner"),
            autocommit_before_ddl: self.is_on("autocommit_before_ddl"),
            commit_wait: self.is_on("commit_wait"),
            stable_reads: match self.value("stable_reads") {
                Some("off") => StableReads::Off,
                Some("always") => StableReads::Always,
                _ => StableReads::On,
            },
            is_replica: self.has_replica_role(),
            synchronous_locks: self.is_on("synchronous_locks"),
            without: match self.value("debug_plan_without") {
                Some("rules") => Some(DisabledOptimization::Rules),
                Some("direct_operators") => Some(DisabledOptimization::DirectOperators),
                Some("statistics") => Some(DisabledOptimization::Statistics),
                Some("real_statistics") => Some(DisabledOptimization::RealStatistics),
                _ => None,
            },
            never_runs_remotely: ["remote_execution", "scan_pushdown"]
                .into_iter()
                .any(|name| self.configured(name).is_some_and(|value| value == "off")),
            always_runs_remotely: self
                .configured("remote_execution")
                .is_some_and(|value| value == "always"),
            planning: self.present.planning.updated(&|key| {
                self.assigned(key).or_else(|| self.reset_value(key)).map(String::as_str)
            }),
            always_pushes_down: self.value("scan_pushdown") == Some("always"),
            faults: self
                .configured(faults::INJECT_FAULTS)
                .and_then(|value| FaultRates::parse(value).ok()?),
            modes: Modes {
                read_only: self.is_on("default_transaction_read_only"),
                isolation: self
                    .value("default_transaction_isolation")
                    .and_then(level_named)
                    .unwrap_or(IsolationLevel::Serializable),
                deferrable: self.is_on("default_transaction_deferrable"),
            },
        };
        self.derive_roles_and_path();
    }

    /// Parses what depends on the settings with these [`super::canonical`] names, which have just
    /// changed. Web servers set a role, a search path and custom settings for each request.
    pub(super) fn derive_after<'k>(&mut self, keys: impl IntoIterator<Item = &'k str>) {
        let mut has_new_path = self.has_foreign_path;
        for key in keys {
            if key == "search_path" || Self::is_role(key) {
                has_new_path = true;
            } else if find(key).is_some() {
                return self.derive();
            }
        }
        self.present.epoch = SettingsEpoch::default();
        if has_new_path {
            self.derive_roles_and_path();
        }
    }

    fn derive_roles_and_path(&mut self) {
        let session_role = self.assigned_shared("session_authorization");
        let role = self.assigned_shared("role").or_else(|| self.default_role());
        let role = role.filter(|role| **role != *"none");
        // Resolve `$user` again after a role change.
        if role.as_deref().or(session_role.as_deref()).unwrap_or(&self.user) != self.user() {
            self.has_schema = None;
        }
        self.present.session_role = session_role;
        self.present.role = role;
        self.present.role_ids = self.role_ids();
        self.present.search_path = self.search_path().into();
        self.has_foreign_path = false;
    }

    fn is_on(&self, name: &str) -> bool {
        self.value(name) == Some("on")
    }

    /// Returns a timeout, or `None` if it is disabled.
    fn time(&self, name: &str) -> Option<Duration> {
        let millis = value::in_base(Unit::Time, self.value(name)?)?;
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    /// Returns a memory setting in bytes.
    fn bytes(&self, name: &str) -> usize {
        let kib = self.value(name).and_then(|value| value::in_base(Unit::Memory, value));
        kib.and_then(|kib| usize::try_from(kib).ok()?.checked_mul(1 << 10))
            .unwrap_or(DEFAULT_STATEMENT_BYTES)
    }

    pub(super) fn search_path(&self) -> Vec<String> {
        let text = self.value("search_path").unwrap_or_default();
        let parts = schemas_in_path(text);
        let temporary = self.present.temporary.as_deref().map(str::to_owned);
        let named = parts.into_iter().filter_map(|part| match part.as_str() {
            "$user" => (self.has_schema == Some(true)).then(|| self.user().to_owned()),
            TEMPORARY_SCHEMA => temporary.clone(),
            _ => Some(part),
        });
        let mut path: Vec<String> = named.collect();
        if !path.iter().any(|schema| schema == "pg_catalog") {
            path.insert(0, "pg_catalog".into());
        }
        // The temporary schema comes first unless the path lists it.
        if let Some(temporary) = temporary
            && !path.contains(&temporary)
        {
            path.insert(0, temporary);
        }
        path
    }
}
