//! Cluster settings: the settings of nodes, and cluster-wide defaults of session settings.
//!
//! Values are stored as normalized text. A node ignores names and values that it cannot read, which
//! a newer binary may have stored.

use std::sync::Arc;
use std::time::Duration;

use sql_values::error::{SqlError, SqlResult, SqlState};
pub use txn::cluster_settings::{ClusterSettings, Values};

use super::list::{KNOWN, Kind, SettingDef, Unit};
use super::newer::NEWER;
use super::{Change, REPLICATION_ROLE, Settings, VERSION, canonical, find, value};

/// A setting that only the cluster has. Its default comes from the node's configuration.
pub struct NodeSetting {
    def: SettingDef,
    description: &'static str,
}

macro_rules! node_settings {
    ($($id:ident = $name:literal, $kind:expr, $description:literal;)*) => {
        $(#[doc = $description]
        pub static $id: NodeSetting = NodeSetting {
            def: SettingDef { name: $name, default: "", kind: $kind, reported: false },
            description: $description,
        };)*
        static NODE_SETTINGS: &[&NodeSetting] = &[$(&$id),*];
    };
}

node_settings! {
    BACKGROUND_SHARE = "admission.background_share", Kind::Integer(5, 100),
        "Percent of the time for jobs and long statements while short statements keep a node busy";
    LONG_STATEMENTS = "admission.long_statements", Kind::Integer(0, 100_000),
        "Long queries that a node runs at once; 0 disables the queue";
    QUEUE_LENGTH = "admission.queue_length", Kind::Integer(0, 100_000),
        "Waiting queries above which a node counts as overloaded";
    QUEUE_TIMEOUT = "admission.queue_timeout", Kind::Amount(Unit::Time, 1),
        "The wait after which a query fails on an overloaded node, and starts on any other";
    GC_AGE = "gc.age", Kind::Amount(Unit::Seconds, 2), "How long old row versions are kept";
    JWT_AUDIENCE = "jwt.audience", Kind::Text, "The audience that a JWT must name to log in";
    JWT_CLAIM = "jwt.claim", Kind::Text, "The claim of a JWT that names its roles";
    JWT_ISSUER = "jwt.issuer", Kind::Text, "The issuer whose JWTs can log in";
    JWT_KEYS = "jwt.keys", Kind::Text, "The issuer's public keys, as a JSON Web Key Set";
    LOG_LEVEL = "log.level", Kind::OneOf(&["off", "error", "warn", "info", "debug", "trace"]),
        "The least severe messages that nodes log";
    LOGIN_TIMEOUT = "login.timeout", Kind::Amount(Unit::Seconds, 5),
        "The time in which a client of a secure port must complete TLS and its login";
    MAX_CONNECTIONS = "max_connections", Kind::Integer(1, 40_000),
        "Sessions per node beyond which only superusers can connect";
    MAX_SLOTS = "max_replication_slots", Kind::Integer(0, 1_000), "Replication slots in the cluster";
    DEAD_AFTER = "node.dead_after", Kind::Amount(Unit::Seconds, 2),
        "The silence after which a node's replicas are rebuilt elsewhere";
    LOAD_SPLIT = "range.load_split", Kind::OneOf(&["auto", "always"]),
        "Whether a busy range splits always, or only where the split can help";
    REPLICAS = "range.replicas", Kind::OneOf(&["1", "3", "5", "7", "9"]), "Replicas per range";
    RANGE_REQUESTS = "range.requests_max", Kind::Integer(0, 1_000_000_000),
        "Requests per second above which a range is busy; 0 disables splitting by load";
    RANGE_SIZE = "range.size_max", Kind::Amount(Unit::Memory, 64),
        "The size above which a range splits";
    SLOT_RETENTION = "replication.slot_retention", Kind::Amount(Unit::Seconds, 10),
        "How far a replication slot may fall behind before it is lost";
    SCRUB_PERIOD = "scrub.period", Kind::Amount(Unit::Seconds, 0),
        "How often each node verifies its files and compares replicas; 0 disables the scrub";
    SEQUENCE_BUSY_AFTER = "sequence.busy_after", Kind::Integer(1, 1_000_000_000),
        "Calls in a row through one node after which a cluster reserves a sequence's values ahead";
    SNAPSHOT_RATE = "snapshot.rate", Kind::Amount(Unit::Memory, 1 << 10),
        "Data per second that a node sends to new replicas";
    SQL_MEMORY = "sql.memory", Kind::Amount(Unit::Memory, 16 << 10),
        "Memory for all statements of a node";
    TEMP_STORAGE = "sql.temp_storage", Kind::Amount(Unit::Memory, 16 << 10),
        "Temporary files of all statements of a node";
}

/// The session settings that are listed even without a cluster-wide default.
const COMMON_DEFAULTS: &[&str] = &[
    "default_transaction_isolation",
    "idle_in_transaction_session_timeout",
    "lock_timeout",
    "log_min_duration_statement",
    "pg_stat_statements.track",
    "statement_timeout",
    "TimeZone",
    "work_mem",
];

impl NodeSetting {
    /// Returns the setting's name.
    pub fn name(&self) -> &'static str {
        self.def.name
    }

    /// Returns the value, if it is set.
    pub fn text<'v>(&self, values: &'v Values) -> Option<&'v str> {
        values.get(self.def.name).map(String::as_str)
    }

    /// Returns the value as a count, bytes or milliseconds, if it is set.
    pub fn number(&self, values: &Values) -> Option<u64> {
        let text = self.text(values)?;
        match self.def.kind {
            Kind::Amount(unit, _) => Some(value::in_base(unit, text)? * scale(unit)),
            _ => text.parse().ok(),
        }
    }

    /// Returns the value of a time setting, if it is set.
    pub fn duration(&self, values: &Values) -> Option<Duration> {
        self.number(values).map(Duration::from_millis)
    }

    /// Records this node's default for display, in the unit of [`NodeSetting::number`].
    pub fn show_default(&self, settings: &ClusterSettings, default: impl ToString) {
        let text = default.to_string();
        let text = match (self.def.kind, text.parse::<u64>()) {
            (Kind::Amount(unit, _), Ok(number)) => value::shown(unit, number / scale(unit)),
            _ => text,
        };
        settings.set_default(self.def.name, text);
    }
}

/// Bytes or milliseconds per base unit.
fn scale(unit: Unit) -> u64 {
    match unit {
        Unit::Time => 1,
        Unit::Seconds => 1_000,
        Unit::Memory => 1 << 10,
    }
}

fn node_setting(name: &str) -> Option<&'static NodeSetting> {
    NODE_SETTINGS.iter().copied().find(|setting| setting.def.name == name)
}

fn definition(name: &str) -> SqlResult<&'static SettingDef> {
    let key = canonical(name).into_owned();
    if let Some(setting) = node_setting(&key) {
        return Ok(&setting.def);
    }
    let Some(known) = find(&key) else {
        let hint = match key.as_str() {
            "hba_rules" => "Use ALTER SYSTEM SET hba_rules and SHOW hba_rules.",
            _ => "SHOW CLUSTER SETTINGS lists the settings.",
        };
        return Err(super::unrecognized(name).hint(hint));
    };
    if Settings::is_role(&key)
        || Settings::is_of_transaction(&key)
        || [REPLICATION_ROLE, "run_as_owner", super::faults::INJECT_FAULTS].contains(&key.as_str())
    {
        let text = format!("parameter \"{key}\" cannot be set for the whole cluster");
        return Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, text));
    }
    Ok(known)
}

/// Validates a change, and returns the name and value to store.
pub fn validate(name: &str, value: Option<&str>) -> SqlResult<(String, Option<String>)> {
    let def = definition(name)?;
    let key = canonical(def.name).into_owned();
    let checked = value.map(|text| match (node_setting(&key), def.kind) {
        (None, _) => super::check(&key, text, None),
        // A bare number of bytes would silently count as kilobytes. SHOW prints zero without a unit.
        (_, Kind::Amount(unit, _)) if text.trim().parse::<f64>().is_ok_and(|bare| bare != 0.0) => {
            let text = format!("parameter \"{key}\" requires a unit");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text).hint(unit.hint()))
        }
        (_, Kind::Amount(..)) => value::check(def, &with_sql_unit(text), ""),
        _ => value::check(def, text, ""),
    });
    Ok((key, checked.transpose()?))
}

/// Accepts the units of the command line too, as in `128MiB` and `5m`.
fn with_sql_unit(text: &str) -> String {
    match (text.strip_suffix("iB"), text.strip_suffix('m')) {
        (Some(start), _) => format!("{start}B"),
        (_, Some(number)) if number.trim().parse::<f64>().is_ok() => format!("{number}min"),
        _ => text.to_owned(),
    }
}

/// A row of SHOW CLUSTER SETTINGS.
pub struct Described {
    /// The setting's name.
    pub name: &'static str,
    /// The value in effect on this node.
    pub value: String,
    /// The value after a reset: a flag's, or the built-in one.
    pub default: String,
    /// The type. Only a `string` can hold free text.
    pub kind: &'static str,
    /// `cluster` if the setting is set, and otherwise `default`.
    pub source: &'static str,
    /// What the setting controls.
    pub description: &'static str,
}

/// Lists the node settings, then the session settings that are set or commonly used.
pub fn describe(settings: &ClusterSettings) -> Vec<Described> {
    let values = settings.values();
    let of_sessions = KNOWN.iter().chain(NEWER).filter(|def| {
        node_setting(def.name).is_none()
            && (COMMON_DEFAULTS.contains(&def.name) || values.contains_key(&*canonical(def.name)))
    });
    let all = NODE_SETTINGS.iter().map(|setting| &setting.def).chain(of_sessions);
    all.map(|def| described(settings, def)).collect()
}

/// Returns the value of one setting on this node.
pub fn value_of(settings: &ClusterSettings, name: &str) -> SqlResult<String> {
    Ok(described(settings, definition(name)?).value)
}

fn described(settings: &ClusterSettings, def: &SettingDef) -> Described {
    let value = settings.values().get(&*canonical(def.name)).cloned();
    let default = settings.default_of(def.name).unwrap_or_else(|| def.default.to_owned());
    Described {
        name: def.name,
        source: if value.is_some() { "cluster" } else { "default" },
        value: value.unwrap_or_else(|| default.clone()),
        default,
        kind: match def.kind {
            Kind::Bool | Kind::Only(_) => "boolean",
            Kind::Integer(..) | Kind::SocketOption(_) => "integer",
            Kind::Real(..) => "real",
            Kind::Amount(Unit::Memory, _) => "size",
            Kind::Amount(..) => "duration",
            Kind::OneOf(_) | Kind::Switch(_) | Kind::Isolation => "enum",
            _ => "string",
        },
        description: node_setting(def.name)
            .map_or("The default of this session setting", |setting| setting.description),
    }
}

impl Settings {
    /// Keeps the cluster's present default of `postgres_version` for the rest of the session,
    /// because clients read the version only when they connect.
    pub fn fix_cluster_version_default(&mut self) {
        self.has_fixed_version = true;
    }

    /// Adopts the cluster's defaults, which every other source overrides. Returns the changes to
    /// report.
    pub fn adopt_cluster_defaults(&mut self, values: &Values) -> Vec<Change> {
        let mut values = values.clone();
        values.retain(|name, value| find(name).is_some() && validate(name, Some(value)).is_ok());
        if self.has_fixed_version {
            values.remove(VERSION);
            values.extend(self.cluster.get(VERSION).map(|old| (VERSION.to_owned(), old.clone())));
        }
        if values == *self.cluster {
            return Vec::new();
        }
        let before = self.reported();
        self.cluster = Arc::new(values);
        self.derive();
        self.reported().into_iter().filter(|now| !before.contains(now)).collect()
    }
}
