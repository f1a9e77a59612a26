//! sql: PostgreSQL's dialect and semantics over a transactional key-value store.
//!
//! A statement passes through these crates and modules:
//!
//! ```text
//!  text ─▶ sql-parse ─▶ syntax tree ─▶ sql-planner ─▶ sql-plan (typed, parameterized, cached)
//!                                       ▲ sql-catalog (tables and functions as data)    │
//!  ResultSink ◀── session (transactions, retry, portals) ◀── sql-exec ◀─────────────────┘
//!                   │                                         │ rows as keys and values
//!                   ├── ddl (schema changes)                  ▼ txn
//!                   └── catalog (descriptors: store, leases, gates)
//! ```
//!
//! Each crate imports only earlier ones, which the compiler enforces. This crate's modules
//! are also listed in reading order, and each uses only earlier ones:
//!
//! | Crate | Contents |
//! |---|---|
//! | `sql-values` | types, values, errors; memory, work and stack limits |
//! | `sql-catalog` | descriptors and function metadata: data and interfaces |
//! | `sql-functions` | function implementations |
//! | `sql-parse` | text to syntax trees |
//! | `sql-plan` | plan nodes, expressions and traversals |
//! | `sql-planner` | syntax trees to plans: binder, rules, EXPLAIN |
//! | `sql-exec` | plan execution in a transaction; row encoding |
//! | `sql` | `activity`, `catalog`, `notify`, `settings`, `system`, `work`, `ddl`, `session` |
//!
//! These crates do not depend directly on Raft, ranges, sockets, files, clocks or threads. Only
//! `sql-exec` and `sql` use transactions. Time and randomness come from the transaction or the
//! session's environment.

mod activity;
pub mod catalog;
pub mod notify;
mod settings;
mod system;
mod work;

mod ddl;
pub mod session;

pub use sql_exec::row;
pub use sql_plan as plan;
pub use sql_values::{error, interrupt, memory, stack, types};
