//! PostgreSQL's remaining settings, which can only be read. Each has a value that describes Meridian,
//! or the one that turns its feature off.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use sql_catalog::descriptor::roles::{Authority, MONITOR};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::cluster_settings::ClusterSettings;

use super::list::Unit;
use super::{Described, Settings, cluster, value};

/// A line that begins with `#` describes the settings below it. Each of those has four fields: the
/// name, the type, the value and its unit.
const TABLE: &str = include_str!("fixed.txt");

/// The settings whose values a node [publishes](publish) when it starts.
const OF_NODE: [&str; 7] = [
    "data_directory",
    "fsync",
    "listen_addresses",
    "port",
    "shared_buffers",
    "ssl",
    "unix_socket_directories",
];
const LOGIN_TIMEOUT: &str = "authentication_timeout";

/// The settings that reveal paths on the server.
const PRIVATE: [&str; 2] = ["data_directory", "unix_socket_directories"];

/// PostgreSQL 15.0 lacks these. `pg_dump` assigns the last one if `pg_settings` lists it.
const UNLISTED: [&str; 4] = [
    "composite_type_mismatch",
    "extension_destdir",
    "output_plugin_libraries",
    "restrict_nonsystem_relation_kind",
];

struct Fixed {
    vartype: &'static str,
    value: &'static str,
    unit: Option<&'static str>,
    description: &'static str,
}

static FIXED: LazyLock<BTreeMap<&'static str, Fixed>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    let mut description = "";
    for line in TABLE.lines() {
        if let Some(text) = line.strip_prefix("# ") {
            description = text;
            continue;
        }
        let mut fields = line.split('|').map(str::trim);
        let [name, vartype, value, unit] = [(); 4].map(|()| fields.next().unwrap_or_default());
        let value = if name == "debug_assertions" && cfg!(debug_assertions) { "on" } else { value };
        let unit = Some(unit).filter(|unit| !unit.is_empty());
        all.insert(name, Fixed { vartype, value, unit, description });
    }
    all
});

/// Records a node's value of a setting, in the setting's unit.
pub fn publish(node: &ClusterSettings, name: &str, value: impl ToString) {
    debug_assert!(OF_NODE.contains(&name), "{name}");
    node.set_default(name, value.to_string());
}

/// Returns the name of a setting whose value differs between nodes.
pub(super) fn name_of_node(name: &str) -> Option<&'static str> {
    OF_NODE.iter().chain([&LOGIN_TIMEOUT]).find(|known| known.eq_ignore_ascii_case(name)).copied()
}

/// Returns whether reading a setting needs a privilege.
pub fn is_private(name: &str) -> bool {
    PRIVATE.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Fails with 42501 unless a role may read a setting. `None` stands for a superuser.
pub fn check_readable(name: &str, role: Option<&Authority>) -> SqlResult<()> {
    if !is_private(name) || role.is_none_or(|role| role.has_role(MONITOR)) {
        return Ok(());
    }
    let text = format!("must be superuser or have privileges of pg_monitor to examine \"{name}\"");
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text))
}

/// Fails with 55P02 for one of these settings.
pub(super) fn check_not_fixed(key: &str) -> SqlResult<()> {
    let Some(fixed) = FIXED.get(key) else { return Ok(()) };
    let text = format!("parameter \"{key}\" cannot be changed");
    Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, text).detail(fixed.description))
}

/// Returns the names that `pg_settings` and SHOW ALL list.
pub(super) fn listed() -> impl Iterator<Item = &'static str> {
    FIXED.keys().copied().filter(|name| !UNLISTED.contains(name))
}

impl Settings {
    /// Adopts the values that describe the session's node.
    pub fn on_node(self, node: &ClusterSettings) -> Self {
        let published = OF_NODE.iter().filter_map(|name| Some((*name, node.default_of(name)?)));
        let timeout = cluster::value_of(node, cluster::LOGIN_TIMEOUT.name()).ok();
        let timeout = timeout.and_then(|text| value::in_base(Unit::Seconds, &text));
        let timeout = timeout.map(|seconds| (LOGIN_TIMEOUT, seconds.to_string()));
        Settings { node: Arc::new(published.chain(timeout).collect()), ..self }
    }

    fn fixed_in_unit(&self, key: &str, fixed: &Fixed) -> String {
        self.node.get(key).map_or(fixed.value, String::as_str).to_owned()
    }

    /// Returns a value as SHOW prints it.
    pub(super) fn fixed_value(&self, key: &str) -> Option<String> {
        let fixed = FIXED.get(key)?;
        let text = self.fixed_in_unit(key, fixed);
        Some(match (fixed.unit, text.parse::<u64>()) {
            (Some("8kB"), Ok(blocks @ 1..)) => value::shown(Unit::Memory, blocks * 8),
            (Some("B"), Ok(bytes @ 1_024..)) => value::shown(Unit::Memory, bytes / 1_024),
            (Some("s"), Ok(seconds @ 1..)) => value::shown(Unit::Seconds, seconds),
            _ => text,
        })
    }

    /// Returns the rows of `pg_settings`.
    pub(super) fn fixed_described(&self) -> impl Iterator<Item = Described> {
        listed().filter_map(|name| {
            let fixed = FIXED.get(name)?;
            let setting = self.fixed_in_unit(name, fixed);
            Some(Described {
                name,
                description: fixed.description,
                unit: fixed.unit,
                context: "internal",
                vartype: fixed.vartype,
                source: "default",
                range: None,
                values: &[],
                boot: setting.clone(),
                reset: setting.clone(),
                setting,
            })
        })
    }
}
