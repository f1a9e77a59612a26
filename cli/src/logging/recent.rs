//! Recent log entries for debug bundles. They are redacted before they are stored.
//!
//! Text is kept only where it is known to hold no user data, so a new field is redacted by default.
//! Messages are kept because `tidy` requires them to be constant wherever user data is at hand.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use tracing::{Level, Metadata};

use super::fields::{Fields, json_line};

const MAX_BYTES: usize = 2 << 20;
const REDACTED: &str = "[redacted]";

/// Fields that hold only IDs, versions, codes and durations.
const SAFE_FIELDS: [&str; 10] =
    ["range", "replica", "node", "wrong", "version", "task", "work", "sqlstate", "state", "behind"];
/// Modules that never log keys, values or statements, so that all their fields are kept.
const SAFE_MODULES: [&str; 7] = [
    "kv::clock",
    "kv::service::nodes",
    "node::pki",
    "node::server::members",
    "node::server::process",
    "node::setup",
    "node::transport",
];

/// The newest entries and their total size.
#[derive(Default)]
pub(super) struct Recent(Mutex<(VecDeque<String>, usize)>);

impl Recent {
    pub(super) fn push(&self, event: &Metadata<'_>, mut fields: Fields) {
        // Unlike the target, the module cannot be chosen at the call site.
        let module = event.module_path().unwrap_or_default();
        if *event.level() > Level::INFO && !is_safe(module, "message", true) {
            // Without its message, the entry would only displace useful ones.
            return;
        }
        for (name, value) in &mut fields.0 {
            if !is_safe(module, name, value.is_string()) {
                *value = REDACTED.into();
            }
        }
        let line = json_line(*event.level(), event.target(), fields);
        let mut guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (lines, bytes) = &mut *guard;
        *bytes += line.len();
        lines.push_back(line);
        while *bytes > MAX_BYTES
            && let Some(oldest) = lines.pop_front()
        {
            *bytes -= oldest.len();
        }
    }

    pub(super) fn text(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0.iter().map(String::as_str).collect()
    }
}

fn is_safe(module: &str, field: &str, is_text: bool) -> bool {
    let is_own = matches!(module.split([':', '_']).next(), Some("kv" | "txn" | "sql" | "node"));
    is_own
        && match field {
            // The report of a difference between replicas lists keys.
            "message" => module != "kv::store::consistency",
            // The destination of a lease or replica.
            "to" if module.starts_with("kv::") => true,
            _ => {
                !is_text
                    || SAFE_FIELDS.contains(&field)
                    || SAFE_MODULES.iter().any(|safe| module.starts_with(safe))
            }
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_redacted_unless_it_is_known_to_be_safe() {
        assert!(is_safe("sql_catalog_store::staging", "message", true));
        assert!(is_safe("kv::service::merges", "range", true));
        for (module, field) in [
            ("sql_catalog_store::staging", "error"),
            ("kv::service::merges", "end"),
            ("kv::store::consistency", "message"),
            ("meridian::logging::library", "message"),
            ("sqlparser::parser", "message"),
        ] {
            assert!(!is_safe(module, field, true), "{module} {field}");
        }
    }
}
