//! The test harness: checks the database's guarantees under faults.
//!
//! A test has five parts:
//!
//! 1. [`generator`] produces an endless stream of [`client::ClientOp`]s for each workload.
//! 2. [`nemesis`] plans when faults start and end.
//! 3. [`worker`]s execute the operations through a client such as [`sql_client`], which works with
//!    any PostgreSQL-compatible server. A runner starts them and injects the faults. Only the
//!    runner knows the cluster: [`sim`] simulates one in a [`world`], and [`live`] uses real servers.
//! 4. [`history`] records the results in Jepsen's model, as JSONL and EDN for other checkers.
//! 5. A [`checker`], selected by [`judge`], checks the history, and [`report`] formats the verdict.
//!
//! In the simulator an [`observer`] also checks the protocol rules inside the nodes. [`scripts`]
//! runs a user's [`pgbench`] scripts in place of the workloads below.
//!
//! Everything except the runner is a pure function. [`rng`] derives a stream for each consumer from
//! one root seed, so the same seed gives identical operations and faults.
//!
//! | workload | guarantee | checker |
//! |---|---|---|
//! | register | single keys are linearizable | [`checker::linearizable`] |
//! | bank, bank-deletes | consistent reads, no lost updates | [`checker::bank`] |
//! | pairs | no write skew | [`checker::pairs`] |
//! | list-append, rw-register, long-fork | no dependency cycles | [`checker::transactions`] |
//! | copy, schema-change | no cycles with COPY or DDL | [`checker::transactions`] |
//! | causal-reverse, sequential | real-time order with commit wait | [`checker::transactions`] |
//! | phantom | no phantoms | [`checker::phantom`] |
//! | unique, foreign-key | constraints hold between transactions | [`checker::phantom`] |
//! | locks, advisory-locks | mutual exclusion | [`checker::locks`] |
//! | queue | each task is dequeued once | [`checker::queue`] |
//! | sequence | numbers are unique | [`checker::sequence`] |
//! | set | no lost inserts | [`checker::set`] |
//! | monotonic | no lost or duplicate increments | [`checker::monotonic`] |
//!
//! In addition, [`crash`] checks that acknowledged writes survive a kill or power loss, [`shapes`]
//! checks that a real process survives extreme statements, [`compare`] compares the results of
//! random statements with PostgreSQL's, [`concurrent`] does so for interleaved sessions, and
//! [`fuzz`] sends malformed messages to a simulated node.
//!
//! The modules below are in reading order: each uses only those above it.
//!
//! Except for [`shapes`], [`compare`], [`concurrent`], [`crash`], [`live`] and [`scripts`] with a
//! URL, the crate uses no wall clock, threads, unordered maps or randomness other than [`rng`].

pub mod rng;
pub mod value;
pub mod world;

pub mod history;

pub mod checker;
pub mod client;

pub mod generator;
pub mod judge;
pub mod level;
pub mod nemesis;
pub mod observer;
pub mod pgbench;
pub mod report;

pub mod activity;
pub mod availability;

pub mod worker;

mod distribution;
mod preload;
pub mod sql_client;

pub mod compare;
pub mod live;
pub mod shapes;
pub mod sim;

pub mod concurrent;
pub mod crash;
pub mod scripts;

pub mod fuzz;
