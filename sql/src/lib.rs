//! sql: PostgreSQL's dialect and semantics over a transactional key-value store.
//!
//! A statement passes through these crates and modules:
//!
//! ```text
//!  text ─▶ sql-parse ─▶ syntax tree ─▶ sql-planner ─▶ sql-plan (typed, parameterized, cached)
//!                                       ▲ sql-catalog (tables and functions as data)    │
//!  ResultSink ◀── session (transactions, retry, portals) ◀── sql-exec ◀─────────────────┘
//!                   │                                         │ rows as keys and values
//!                   ├── sql-statement, sql-ddl                ▼ txn
//!                   └── sql-catalog-store (descriptors, leases, schema locks)
//! ```
//!
//! Each crate imports only earlier ones, which the compiler enforces:
//!
//! | Crate | Contents |
//! |---|---|
//! | `sql-values` | types, values, errors; memory, work and stack limits |
//! | `sql-auth` | password verifiers, SCRAM, access rules, redaction, audit events |
//! | `sql-catalog` | descriptors and function metadata: data and interfaces |
//! | `sql-functions` | function implementations |
//! | `sql-parse` | text to syntax trees |
//! | `sql-plan` | plan nodes, expressions and traversals |
//! | `sql-planner` | syntax trees to plans: binder, rules, EXPLAIN |
//! | `sql-rows` | the row and key codec |
//! | `sql-exec` | plan execution in a transaction |
//! | `sql-records` | jobs, replication slots, credentials, transaction IDs and claims |
//! | `sql-catalog-store` | the stored catalog, schema leases and locks |
//! | `sql-monitoring` | activity, statement statistics and the event log |
//! | `sql-settings` | settings and a statement's view of the catalog |
//! | `sql-statement` | the statement context: privileges, constraints, triggers, PL/pgSQL |
//! | `sql-system-tables` | the rows of system tables |
//! | `sql-ddl` | schema changes |
//! | `sql-backup` | backups, restores and database copies |
//! | `sql-replication` | logical decoding and its output plugins |
//! | `sql` | sessions: transaction control, retries, portals, COPY, job runners, slots |
//!
//! These crates do not depend directly on Raft, ranges, sockets, files, clocks or threads. Only
//! `sql-rows` and later crates use transactions. Time and randomness come from the transaction or
//! the session's environment.

pub mod session;

/// The parts of the catalog that the node and the test harness use.
pub mod catalog {
    pub use sql_catalog::descriptor;
    pub use sql_catalog_store::databases::all as all_databases;
    pub use sql_catalog_store::store::{descriptors_of, roles_now};
    pub use sql_catalog_store::{damaged_catalog, decode_table, is_readable, salvage};
    pub use sql_records::keys::roles as roles_key;
    pub use sql_records::restart;
}

/// The interface to backup locations, and its simulated implementation.
pub mod object_store {
    pub use sql_backup::memory::MemoryStore;
    pub use sql_backup::upload_target;
    pub use sql_statement::object_store::*;
}

pub use sql_auth as auth;
pub use sql_exec::bulk::entries as index_entries;
pub use sql_monitoring as monitoring;
pub use sql_monitoring::events;
pub use sql_plan as plan;
pub use sql_records::{credentials, jobs};
pub use sql_rows::row;
pub use sql_settings::settings::cluster as cluster_settings;
pub use sql_settings::settings::fixed as fixed_settings;
pub use sql_statement::admission::AdmissionStats;
pub use sql_values::{
    accounts, encoding, error, interrupt, loaded, memory, recode, stack, temp, types,
};

/// Creates the processor that runs pushed-down scans in a node's transaction server.
pub fn scan_processor() -> std::sync::Arc<dyn txn::processor::ScanProcessor> {
    sql_exec::scan_processor(sql_functions::registry())
}
