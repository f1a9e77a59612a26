//! Tests of the parts of statement execution that need no session. `sql/tests` covers the rest.

mod caches;
mod conditions;
mod notifications;
