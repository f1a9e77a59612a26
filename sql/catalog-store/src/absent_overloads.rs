//! A node's memory of the schemas that have no function with the name of a built-in one.
//!
//! A call such as `lower(x)` must consider users' overloads, which rarely exist. A schema lease
//! cannot cover a missing descriptor, and reading the name for each statement would send all
//! queries through the catalog's range.
//!
//! - ABSENT-OVERLOADS-1. A node trusts a read that found no such function for [`LIFETIME`] from the
//!   read's start.
//! - ABSENT-OVERLOADS-2. A transaction that writes such a function waits for [`LIFETIME`] after its
//!   commit before it reports success. Every statement that starts later therefore sees the
//!   function.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{operator, unscoped};
use sql_catalog::function::Registry;
use sql_values::types::SqlType;

/// How long a node trusts a read.
pub(crate) const LIFETIME: Duration = Duration::from_millis(250);
/// The number of names at which a node forgets them all.
const MAX_NAMES: usize = 10_000;

/// A database, a schema and a descriptor name.
type Key = (DatabaseId, String, String);

pub(crate) struct AbsentOverloads {
    built_ins: &'static Registry,
    /// The monotonic time at which each name was last found absent, and whether a renewal has begun.
    names: Mutex<BTreeMap<Key, (Duration, bool)>>,
}

impl AbsentOverloads {
    pub(crate) fn new(built_ins: &'static Registry) -> Self {
        AbsentOverloads { built_ins, names: Mutex::default() }
    }

    /// Returns whether a descriptor name is that of the user-defined overloads of a built-in
    /// function, or of a function-style cast. User-defined casts, operators and feature flags follow the same rules.
    pub(crate) fn applies_to(&self, descriptor_name: &str) -> bool {
        if [unscoped::NAME_SUFFIX, operator::NAME_SUFFIX]
            .iter()
            .any(|it| descriptor_name.ends_with(it))
        {
            return true;
        }
        descriptor_name.strip_suffix('\0').is_some_and(|name| {
            !self.built_ins.functions(name).is_empty()
                || !self.built_ins.extension_functions(name).is_empty()
                || SqlType::from_any_name(name).is_some()
        })
    }

    /// Records that a read which started at `started` found no descriptor.
    pub(crate) fn insert(&self, key: Key, started: Duration) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= MAX_NAMES {
            names.clear();
        }
        names.insert(key, (started, false));
    }

    /// Returns whether the name may be taken as absent (ABSENT-OVERLOADS-1), and whether the caller
    /// is the first since half of that read's lifetime has passed.
    pub(crate) fn look_up(&self, key: &Key, now: Duration) -> (bool, bool) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        match names.get_mut(key) {
            Some((started, is_claimed)) if now < *started + LIFETIME => {
                (true, now >= *started + LIFETIME / 2 && !std::mem::replace(is_claimed, true))
            }
            _ => (false, false),
        }
    }

    /// Returns the monotonic time until which the name may be taken as absent.
    pub(crate) fn absent_until(&self, key: &Key) -> Option<Duration> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.get(key).map(|(started, _)| *started + LIFETIME)
    }
}
