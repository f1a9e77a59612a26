//! Session settings: the PostgreSQL parameters that clients set or read.
//!
//! Changes are transactional and roll back with savepoints. SET LOCAL lasts until the transaction
//! ends. [`KNOWN`] documents each setting's meaning in Meridian.

mod assignments;
pub mod cluster;
mod epoch;
mod faults;
pub mod fixed;
mod keepalive;
mod list;
mod newer;
mod parsed;
mod planning;
mod roles;
mod stored;
mod transfer;
mod value;
mod values;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use sql_catalog::system::PostgresVersion;
use sql_parse::TEMPORARY_SCHEMA;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::{quoted_identifier, schemas_in_path};
use sql_values::memory::Pool;

use list::{KNOWN, Kind, SettingDef};
use newer::NEWER;
use value::{LEVELS, MAX_AMOUNT};
use values::{Value, Values};

pub use assignments::{Assignment, Assignments, REPLICATION_ROLE, Substitution, is_for_superusers};
pub use epoch::SettingsEpoch;
pub use faults::FaultRates;
pub use keepalive::Keepalive;
pub use parsed::{Modes, ParsedSettings, StableReads};
pub use planning::Planning;
pub use roles::{MAINTENANCE_PATH, RoleIds};
pub use value::{level_name, level_named};

/// The setting that selects the reported version of PostgreSQL.
const VERSION: &str = "postgres_version";

/// Maximum custom settings (`app.user`) per session.
const MAX_CUSTOM: usize = 1_000;
/// Longest name of a custom setting.
const MAX_NAME: usize = 512;
/// Longest value of a setting.
const MAX_VALUE: usize = 64 << 10;

/// A name and value to report to the client.
pub type Change = (String, String);

/// A row of `pg_settings`.
pub struct Described {
    /// The setting's name.
    pub name: &'static str,
    /// What it means in Meridian, if it can only be read.
    pub description: &'static str,
    /// In its base unit, as `boot` and `reset`.
    pub setting: String,
    /// The base unit.
    pub unit: Option<&'static str>,
    /// Who may change it, and when.
    pub context: &'static str,
    /// The kind of value.
    pub vartype: &'static str,
    /// Where the value came from.
    pub source: &'static str,
    /// The bounds of a number.
    pub range: Option<(i64, i64)>,
    /// The values of an enumeration.
    pub values: &'static [&'static str],
    /// The built-in default.
    pub boot: String,
    /// The value that RESET restores.
    pub reset: String,
}

/// The settings of a session.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The cluster's defaults.
    cluster: Arc<BTreeMap<String, String>>,
    /// The [`fixed`] settings that describe the session's node.
    node: Arc<BTreeMap<&'static str, String>>,
    /// The cluster's default of [`VERSION`] no longer changes for this session.
    has_fixed_version: bool,
    /// RESET values from the client, the role or the database.
    start: BTreeMap<String, String>,
    /// The source of each value in `start` that is a default of the role or the database.
    sources: BTreeMap<String, &'static str>,
    session: Values,
    local: Values,
    /// The session's values before the present transaction changed any.
    before: Option<Values>,
    /// The pool that assigned values are charged to.
    memory: Option<Pool>,
    /// The login user.
    user: String,
    /// Whether the `$user` schema exists, if known.
    has_schema: Option<bool>,
    /// `$user` in the parsed search path stands for another role ([`Settings::with_path_of`]).
    has_foreign_path: bool,
    /// The session may set `inject_faults`.
    allows_faults: bool,
    present: ParsedSettings,
}

/// A savepoint's copy of the settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Saved {
    session: Values,
    local: Values,
}

impl Saved {
    /// Bytes of its names and values.
    pub fn size(&self) -> usize {
        self.session
            .iter()
            .chain(&self.local)
            .map(|(name, value)| name.len() + value.text().len())
            .sum()
    }
}

/// Formats a Boolean setting.
pub fn on_or_off(value: bool) -> &'static str {
    if value { "on" } else { "off" }
}

impl Settings {
    /// Creates settings from startup parameters, rejecting unknown ones.
    pub fn new(user: &str, startup: &[(String, String)]) -> SqlResult<Self> {
        let mut settings = Settings { user: user.to_owned(), ..Settings::default() };
        settings.start.insert("session_authorization".into(), user.into());
        for (name, value) in startup {
            let key = canonical(name).into_owned();
            let value = check(&key, value, settings.get(&key).as_deref())?;
            settings.start.insert(key, value);
        }
        settings.derive();
        Ok(settings)
    }

    /// Charges the values that are assigned from now on to `memory`.
    pub fn charged_to(self, memory: &Pool) -> Self {
        Settings { memory: Some(memory.clone()), ..self }
    }

    /// Returns a value that was assigned since the session began.
    fn assigned(&self, key: &str) -> Option<&String> {
        self.local.get(key).or_else(|| self.session.get(key)).map(Value::text)
    }

    /// Returns a copy with `schema` first in the search path.
    pub fn with_schema_first(&self, schema: &str) -> SqlResult<Self> {
        let mut settings = self.clone();
        let path = self.get("search_path").unwrap_or_default();
        let path = match path.trim() {
            "" => quoted_identifier(schema),
            path => format!("{}, {path}", quoted_identifier(schema)),
        };
        settings.local.insert("search_path".into(), Value::charged(path, self.memory.as_ref())?);
        settings.derive();
        Ok(settings)
    }

    /// A setting's value.
    pub fn get(&self, name: &str) -> Option<String> {
        let key = canonical(name);
        self.value(&key).map(str::to_owned).or_else(|| self.fixed_value(&key))
    }

    /// Returns the value of a setting that is not [`fixed`]. `key` is a [`canonical`] name.
    fn value(&self, key: &str) -> Option<&str> {
        self.configured(key).or_else(|| self.definition(key).map(|known| self.default_of(known)))
    }

    /// Returns the settings that exist in the reported version.
    fn definitions(&self) -> impl Iterator<Item = &'static SettingDef> + use<> {
        let newer: &[SettingDef] =
            if self.present.version == PostgresVersion::V15 { &[] } else { NEWER };
        KNOWN.iter().chain(newer)
    }

    fn definition(&self, name: &str) -> Option<&'static SettingDef> {
        let (known, is_newer) = entry(name)?;
        (!is_newer || self.present.version != PostgresVersion::V15).then_some(known)
    }

    fn default_of(&self, known: &SettingDef) -> &'static str {
        match known.name {
            "server_version" => self.present.version.name(),
            "server_version_num" => self.present.version.number(),
            _ => known.default,
        }
    }

    fn reset_value(&self, key: &str) -> Option<&String> {
        self.start.get(key).or_else(|| self.cluster.get(key))
    }

    /// Sets a value, or resets it given `None`. Returns the change to report.
    pub fn set(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> SqlResult<Option<Change>> {
        let key = canonical(name);
        let kept = Value::charged(self.assignable(name, value)?, self.memory.as_ref())?;
        let reported = reported_for(&key);
        let old = reported.and_then(|known| self.get(known.name));
        self.before.get_or_insert_with(|| self.session.clone());
        if !self.start.contains_key(&*key) && find(&key).is_none() {
            // As in PostgreSQL, a custom setting stays defined, but empty, after a rollback or
            // reset.
            Self::check_room(self.start.len())?;
            self.start.insert(key.to_string(), String::new());
        }
        if local {
            self.local.insert(key.to_string(), kept);
        } else {
            self.local.remove(&*key);
            match value {
                Some(_) => self.session.insert(key.to_string(), kept),
                None => self.session.remove(&*key),
            };
        }
        self.derive_after([&*key]);
        Ok(reported.and_then(|known| self.change(known, old)))
    }

    /// Validates and normalizes a value. `None` yields the session's initial value.
    pub fn checked(&self, name: &str, value: Option<&str>) -> SqlResult<String> {
        let key = canonical(name);
        match (value, self.reset_value(&key), find(&key)) {
            (_, _, Some(_)) if self.definition(&key).is_none() => Err(unrecognized(&key)),
            (Some(value), ..) => {
                let value = check(&key, value, self.value(&key))?;
                self.check_faults_allowed(&key, &value).map(|()| value)
            }
            (None, Some(first), _) => Ok(first.clone()),
            (None, None, Some(known)) => Ok(self.default_of(known).to_owned()),
            (None, None, None) => check(&key, "", None),
        }
    }

    /// Like `checked`, but rejects transaction modes, which [`Settings::set`] does not store.
    fn assignable(&self, name: &str, value: Option<&str>) -> SqlResult<String> {
        match canonical(name) {
            key if Self::is_of_transaction(&key) => {
                Err(SqlError::unsupported(format!("setting {key} by set_config")))
            }
            _ => self.checked(name, value),
        }
    }

    /// Fails with 54000 at the limit on custom settings.
    fn check_room(values: usize) -> SqlResult<()> {
        match values < MAX_CUSTOM {
            true => Ok(()),
            false => Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many settings")),
        }
    }

    /// A setting's name as SHOW writes it.
    pub fn name_of(name: &str) -> String {
        let key = canonical(name);
        find(&key).map_or(&*key, |known| known.name).to_owned()
    }

    /// Returns whether the setting changes the session's role.
    pub fn is_role(name: &str) -> bool {
        matches!(name, "role" | "session_authorization")
    }

    /// Returns whether the setting is a transaction mode.
    pub fn is_of_transaction(name: &str) -> bool {
        ["transaction_read_only", "transaction_isolation", "transaction_deferrable"].contains(&name)
    }

    /// Returns the value of a transaction mode setting.
    pub fn of_transaction(&self, name: &str, modes: Modes) -> Option<String> {
        match &*canonical(name) {
            "transaction_isolation" => Some(level_name(modes.isolation).to_owned()),
            "transaction_read_only" => Some(on_or_off(modes.read_only).to_owned()),
            "transaction_deferrable" => Some(on_or_off(modes.deferrable).to_owned()),
            _ => None,
        }
    }

    /// Returns whether `client_min_messages` admits the notice.
    pub fn wants(&self, notice: &SqlError) -> bool {
        let least = self.get("client_min_messages").unwrap_or_default();
        match least.as_str() {
            // RAISE has applied the setting that was in effect when it ran.
            _ if notice.object.as_ref().is_some_and(|object| object.severity.is_some()) => true,
            "error" => false,
            "warning" => notice.is_warning(),
            _ => true,
        }
    }

    /// Returns the parsed current values.
    pub fn present(&self) -> &ParsedSettings {
        &self.present
    }

    fn present_mut(&mut self) -> &mut ParsedSettings {
        self.present.epoch = SettingsEpoch::default();
        &mut self.present
    }

    /// Records whether the login role is a superuser.
    pub fn know_superuser(&mut self, is: bool) {
        self.start.insert("is_superuser".into(), on_or_off(is).into());
    }

    /// Returns a value explicitly set since the session began.
    fn assigned_shared(&self, key: &str) -> Option<Arc<str>> {
        self.assigned(key).map(|value| value.as_str().into())
    }

    /// Returns the role that `$user` names.
    pub fn user(&self) -> &str {
        let present = &self.present;
        let role = present.role.as_deref().or(present.session_role.as_deref());
        role.unwrap_or(&self.user)
    }

    /// Sets the role, or resets it given `None`. `sql_statement::context::roles::authority` checks the
    /// permission.
    pub fn set_role(&mut self, key: &str, role: Option<&str>, local: bool) {
        self.before.get_or_insert_with(|| self.session.clone());
        let keys: &[&str] = match key {
            // SET SESSION AUTHORIZATION also resets the role.
            "session_authorization" => &["session_authorization", "role"],
            _ => &["role"],
        };
        for key in keys {
            self.local.remove(*key);
            if !local {
                self.session.remove(*key);
            }
        }
        if local && key == "session_authorization" {
            self.local.insert("role".into(), Value::short("none"));
        }
        // The role `none` is a value, which overrides a stored default role.
        if let Some(role) = role.filter(|role| *role != "none" || key == "role") {
            let values = if local { &mut self.local } else { &mut self.session };
            values.insert(key.to_owned(), Value::short(role));
        } else if local {
            let first = if key == "role" { "none" } else { &self.user };
            self.local.insert(key.to_owned(), Value::short(first));
        }
        self.derive_after(["role"]);
    }

    fn change(&self, known: &SettingDef, old: Option<String>) -> Option<Change> {
        let new = self.get(known.name)?;
        (old.as_ref() != Some(&new)).then(|| (known.name.to_owned(), new))
    }

    /// Returns whether the `$user` schema exists, or `None` if that needs a lookup.
    pub fn schema_of_user(&self) -> Option<bool> {
        self.has_schema
    }

    /// Records whether the `$user` schema exists. `None` forces a new lookup.
    pub fn set_schema_of_user(&mut self, exists: Option<bool>) {
        if self.has_schema != exists {
            self.has_schema = exists;
            self.present_mut().search_path = self.search_path().into();
        }
    }

    /// True if the search path begins with `pg_temp`, which makes new objects temporary.
    pub fn creates_temporary(&self) -> bool {
        let path = self.get("search_path").unwrap_or_default();
        schemas_in_path(&path).first().is_some_and(|first| first == TEMPORARY_SCHEMA)
    }

    /// Sets or clears the temporary schema.
    pub fn set_temporary(&mut self, schema: Option<Arc<str>>) {
        self.present_mut().temporary = schema;
        self.note_shadows();
        self.present_mut().search_path = self.search_path().into();
    }

    /// Records a change to the temporary schema's contents.
    pub fn note_shadows(&mut self) {
        self.set_shadows(self.present.shadows.wrapping_add(1));
    }

    /// Records such a change under a number that no earlier contents have had.
    pub fn set_shadows(&mut self, number: u64) {
        self.present_mut().shadows = number;
    }

    /// RESET ALL.
    pub fn reset(&mut self) -> Vec<Change> {
        self.before.get_or_insert_with(|| self.session.clone());
        // RESET ALL does not reset roles.
        let kept = |key: &str| Some((key.to_owned(), self.session.get(key)?.clone()));
        let kept = ["session_authorization", "role"].into_iter().filter_map(kept).collect();
        self.replace(kept, BTreeMap::new())
    }

    /// Commits or rolls back the settings. Returns the changes to report.
    pub fn end_transaction(&mut self, committed: bool) -> Vec<Change> {
        let before = self.before.take();
        match before {
            None => Vec::new(),
            Some(_) if committed => self.replace(self.session.clone(), BTreeMap::new()),
            Some(before) => self.replace(before, BTreeMap::new()),
        }
    }

    /// SAVEPOINT.
    pub fn save(&self) -> Saved {
        Saved { session: self.session.clone(), local: self.local.clone() }
    }

    /// Rolls back to a savepoint. Returns the changes to report.
    pub fn restore(&mut self, saved: &Saved) -> Vec<Change> {
        match self.before {
            // The transaction has changed nothing.
            None => Vec::new(),
            Some(_) => self.replace(saved.session.clone(), saved.local.clone()),
        }
    }

    fn replace(&mut self, session: Values, local: Values) -> Vec<Change> {
        let old_session = std::mem::replace(&mut self.session, session);
        let old_local = std::mem::replace(&mut self.local, local);
        let old = |key: &str| old_local.get(key).or_else(|| old_session.get(key));
        let new = |key: &str| self.local.get(key).or_else(|| self.session.get(key));
        let keys = [&old_session, &old_local, &self.session, &self.local].map(Values::keys);
        // Equal names of roles must be replaced too, because each value remembers its own OID.
        let differs = |key: &&String| Self::is_role(key) || old(key) != new(key);
        let changed: BTreeSet<String> =
            keys.into_iter().flatten().filter(differs).cloned().collect();
        let is_reported = |known: &&SettingDef| {
            known.reported
                && changed
                    .iter()
                    .filter_map(|key| reported_for(key))
                    .any(|it| it.name == known.name)
        };
        // The parsed settings are still the old ones, and with them the defaults of the version.
        let old_value = |known: &'static SettingDef| {
            let key = canonical(known.name);
            let value = old(&key).map(Value::text).or_else(|| self.reset_value(&key));
            (known, value.map_or(self.default_of(known), String::as_str).to_owned())
        };
        let reported: Vec<_> = KNOWN.iter().filter(is_reported).map(old_value).collect();
        self.derive_after(changed.iter().map(String::as_str));
        reported.into_iter().filter_map(|(known, old)| self.change(known, Some(old))).collect()
    }

    /// Returns the settings reported at connection start.
    pub fn reported(&self) -> Vec<Change> {
        let reported = KNOWN.iter().filter(|known| known.reported);
        reported
            .map(|known| (known.name.to_owned(), self.get(known.name).unwrap_or_default()))
            .collect()
    }

    /// Returns all names and values, for SHOW ALL and `pg_settings`.
    pub fn all(&self) -> Vec<Change> {
        let names = self.definitions().map(|known| known.name).chain(fixed::listed());
        let mut all: Vec<Change> =
            names.map(|name| (name.to_owned(), self.get(name).unwrap_or_default())).collect();
        all.sort_by_cached_key(|(name, _)| name.to_ascii_lowercase());
        all
    }

    /// Returns the rows of `pg_settings`.
    pub fn described(&self) -> Vec<Described> {
        let known = self.definitions().map(|known| self.describe(known));
        let mut all: Vec<Described> = known.chain(self.fixed_described()).collect();
        all.sort_by_cached_key(|setting| setting.name.to_ascii_lowercase());
        all
    }

    fn describe(&self, known: &SettingDef) -> Described {
        let in_base = |value: &str| match known.kind {
            Kind::Amount(unit, _) => {
                value::in_base(unit, value).map_or_else(|| value.to_owned(), |n| n.to_string())
            }
            _ => value.to_owned(),
        };
        let key = known.name.to_ascii_lowercase();
        let start = self.reset_value(&key).map_or(self.default_of(known), String::as_str);
        let is_set = self.local.contains_key(&key) || self.session.contains_key(&key);
        let is_start = self.start.contains_key(&key);
        let (vartype, range, values): (_, _, &[&str]) = match known.kind {
            Kind::Bool | Kind::Only(_) => ("bool", None, &[]),
            Kind::Integer(min, max) => ("integer", Some((min, max)), &[]),
            Kind::Amount(_, min) => ("integer", Some((min, MAX_AMOUNT)), &[]),
            Kind::SocketOption(_) => ("integer", Some((0, MAX_AMOUNT)), &[]),
            Kind::Real(..) => ("real", None, &[]),
            Kind::OneOf(all) | Kind::Switch(all) => ("enum", None, all),
            Kind::Isolation => ("enum", None, LEVELS),
            _ => ("string", None, &[]),
        };
        Described {
            name: known.name,
            description: "",
            setting: in_base(&self.get(known.name).unwrap_or_default()),
            unit: match known.kind {
                Kind::Amount(unit, _) | Kind::SocketOption(Some(unit)) => Some(unit.base()),
                _ => None,
            },
            context: match known.kind {
                Kind::Internal => "internal",
                _ if is_for_superusers(known.name) => "superuser",
                _ => "user",
            },
            vartype,
            source: match (is_set, is_start) {
                (true, _) => "session",
                (false, true) => self.sources.get(&key).copied().unwrap_or("client"),
                (false, false) if self.cluster.contains_key(&key) => "configuration file",
                (false, false) => "default",
            },
            range,
            values,
            boot: in_base(self.default_of(known)),
            reset: in_base(start),
        }
    }
}

/// Returns a setting's definition, and whether only newer versions of PostgreSQL have it.
fn entry(name: &str) -> Option<(&'static SettingDef, bool)> {
    static BY_KEY: LazyLock<BTreeMap<String, (&'static SettingDef, bool)>> = LazyLock::new(|| {
        let newer = NEWER.iter().map(|known| (known, true));
        let all = newer.chain(KNOWN.iter().map(|known| (known, false)));
        all.map(|it| (it.0.name.to_ascii_lowercase(), it)).collect()
    });
    BY_KEY.get(&*lowercase(name)).copied()
}

fn find(name: &str) -> Option<&'static SettingDef> {
    entry(name).map(|(known, _)| known)
}

/// Returns the setting that the client hears of when `key` changes.
fn reported_for(key: &str) -> Option<&'static SettingDef> {
    find(if key == VERSION { "server_version" } else { key }).filter(|known| known.reported)
}

fn lowercase(name: &str) -> Cow<'_, str> {
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(name.to_ascii_lowercase()),
        false => Cow::Borrowed(name),
    }
}

/// Lowercases a setting name and maps special forms such as `TIME ZONE`.
fn canonical(name: &str) -> Cow<'_, str> {
    let lower = lowercase(name);
    match &*lower {
        "time zone" | "time_zone" => "timezone".into(),
        "transaction isolation level" => "transaction_isolation".into(),
        "names" => "client_encoding".into(),
        _ => lower,
    }
}

fn unrecognized(name: &str) -> SqlError {
    if sql_values::shares::Limit::named(name).is_some() {
        let text = format!("\"{name}\" is a limit of a role or database, not of a session");
        return SqlError::new(SqlState::UNDEFINED_OBJECT, text)
            .hint("Set it with ALTER ROLE or ALTER DATABASE, and see pg_db_role_setting.");
    }
    let text = format!("unrecognized configuration parameter \"{name}\"");
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

/// Validates and normalizes a value. `present` is the current value.
fn check(key: &str, value: &str, present: Option<&str>) -> SqlResult<String> {
    if value.len() > MAX_VALUE {
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a setting is too long"));
    }
    if key.len() > MAX_NAME {
        let text = format!("the name of a setting may have at most {MAX_NAME} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    match find(key) {
        Some(_) if key == planning::PLAN_HINTS => planning::parse(value).map(|_| value.into()),
        Some(known) => value::check(known, value, present.unwrap_or(known.default)),
        None if !key.contains('.') => fixed::check_not_fixed(key).and(Err(unrecognized(key))),
        // A dotted name is a custom setting.
        None if key.split('.').all(is_word) => Ok(value.into()),
        None => {
            let text = format!("invalid configuration parameter name \"{key}\"");
            Err(SqlError::new(SqlState::INVALID_NAME, text).detail(
                "Custom parameter names must be two or more simple identifiers separated by dots.",
            ))
        }
    }
}

/// True iff it could be an identifier without quotes.
fn is_word(text: &str) -> bool {
    let begins = |sign: char| sign == '_' || sign.is_ascii_alphabetic() || !sign.is_ascii();
    text.starts_with(begins)
        && text.chars().all(|sign| begins(sign) || sign.is_ascii_digit() || sign == '$')
}
