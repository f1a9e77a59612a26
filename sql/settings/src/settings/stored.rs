//! The defaults and limits that ALTER ROLE and ALTER DATABASE have stored.

use std::sync::Arc;

use sql_catalog::descriptor::roles::StoredSetting;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::{Limit, UNLIMITED};

use super::list::Unit;
use super::{Settings, canonical, check, value};

/// With less memory, ordinary statements would fail.
const MIN_MEMORY_LIMIT: u64 = 8 << 20;

impl Settings {
    /// Checks that a value can be a default, and returns the name to store it under.
    pub fn storable(&self, name: &str, value: Option<&str>) -> SqlResult<String> {
        if let Some(limit) = Limit::named(name) {
            value.map(|value| Self::parse_limit(limit, value)).transpose()?;
            return Ok(limit.name().to_owned());
        }
        if Self::is_of_transaction(name) {
            let error = SqlError::unsupported(format!("a default for {name}"));
            return Err(error.hint(format!("Set default_{name} instead.")));
        }
        self.checked(name, value)?;
        Ok(Self::name_of(name))
    }

    /// Parses the value of a limit, in which -1 stands for none and a bare size is in kB.
    pub fn parse_limit(limit: Limit, text: &str) -> SqlResult<u64> {
        let text = text.trim();
        if text == "-1" {
            return Ok(UNLIMITED);
        }
        let bytes = || {
            let (number, factor) = value::split(Unit::Memory, text)?;
            Some(number * factor? * 1_024.0).filter(|bytes| *bytes >= 0.0).map(|it| it as u64)
        };
        let (parsed, expected) = match limit {
            Limit::Memory => (bytes().filter(|it| *it >= MIN_MEMORY_LIMIT), "at least '8MB'"),
            Limit::TempStorage | Limit::Size => (bytes(), "a size such as '10GB'"),
            Limit::LongQueries | Limit::Objects => {
                (text.parse().ok().filter(|it| *it > 0), "a positive integer")
            }
        };
        parsed.ok_or_else(|| {
            let text = format!("invalid value for parameter \"{}\": \"{text}\"", limit.name());
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
                .hint(format!("Use {expected}, or -1 for no limit."))
        })
    }

    /// Applies defaults, most specific first, to settings absent from the startup message. Skips
    /// invalid values so that they cannot prevent logins.
    pub fn apply_stored(&mut self, defaults: &[&StoredSetting]) {
        for default in defaults {
            let key = canonical(&default.name).into_owned();
            // A limit belongs to all sessions together.
            if self.start.contains_key(&key) || Limit::named(&key).is_some() {
                continue;
            }
            match check(&key, &default.value, None) {
                // The default may come from a test cluster's backup, or from a node with the flag.
                Ok(value) if self.check_faults_allowed(&key, &value).is_err() => {}
                Ok(value) => {
                    self.sources.insert(key.clone(), source(default));
                    self.start.insert(key, value);
                }
                Err(error) => tracing::warn!(%error, "skipping an invalid stored setting"),
            }
        }
        self.derive();
    }

    /// The role that the session assumes by default, as long as it is the user that connected.
    pub(super) fn default_role(&self) -> Option<Arc<str>> {
        let applies = self.sources.contains_key("role")
            && self.assigned_shared("session_authorization").is_none();
        self.start.get("role").filter(|_| applies).map(|role| role.as_str().into())
    }
}

/// The sources of a default as `pg_settings` shows them, from the least specific.
const SOURCES: [&str; 4] = ["global", "database", "user", "database user"];

fn source(default: &StoredSetting) -> &'static str {
    SOURCES[usize::from(default.database.is_some()) + 2 * usize::from(default.role.is_some())]
}

pub(super) fn source_named(name: &str) -> Option<&'static str> {
    SOURCES.into_iter().find(|known| *known == name)
}
