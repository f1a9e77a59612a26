//! The proof kit: does the database keep its promises while things break?
//!
//! A test has five parts, and each is a chapter here:
//!
//! 1. [`generator`] says what the clients do: an endless stream of [`client::ClientOp`]s for each workload.
//! 2. [`nemesis`] says what breaks when: a plan of faults, each with its end.
//! 3. [`worker`]s carry them out through a way to the database, of which [`sql_client`] is one that leads to any server of PostgreSQL's
//!    protocol. A harness starts them and carries out the plan. It is the only part that knows what a cluster is: [`sim`] for the
//!    simulated one, [`live`] for real servers.
//! 4. [`history`] is what it writes down: Jepsen's model, as JSONL and EDN for other judges.
//! 5. A [`checker`] judges the history ([`judge`] says which), and [`report`] puts the verdict into a line.
//!
//! In the simulator an [`observer`] also checks the protocol rules inside the nodes.
//!
//! Everything except the harness is a pure function of its arguments. One root seed decides all: [`rng`] gives each
//! consumer its own stream of it. The same seed gives the same operations and the same faults, byte for byte.
//!
//! | workload | promise it tests | checker |
//! |---|---|---|
//! | register | single keys are linearizable | [`checker::linearizable`] |
//! | bank, bank-deletes | reads are consistent cuts, no update is lost | [`checker::bank`] |
//! | pairs | transactions are serializable: no write skew | [`checker::pairs`] |
//! | list-append, rw-register, long-fork | the same, for everything that a cycle of dependencies shows | [`checker::transactions`] |
//! | copy, schema-change | the same, for rows that come by COPY, and while tables change | [`checker::transactions`] |
//! | causal-reverse, sequential | with commit wait, they take effect in the order of real time | [`checker::transactions`] |
//! | phantom | transactions are serializable, for what a search did not find | [`checker::phantom`] |
//! | unique, foreign-key | constraints hold between transactions | [`checker::phantom`] |
//! | locks, advisory-locks | what is locked is locked | [`checker::locks`] |
//! | queue | a task is done once | [`checker::queue`] |
//! | sequence | a number is given out once | [`checker::sequence`] |
//! | set | what was added stays | [`checker::set`] |
//! | monotonic | no increment is lost, none is seen twice | [`checker::monotonic`] |
//!
//! Beside them, [`crash`] kills a real process, or takes the power from its disk, and looks for what it had acknowledged; [`shapes`] sends statements to a real process that nobody would write, and asks only that it lives; and [`compare`]
//! says random statements to it and to PostgreSQL, and asks that both answer the same; [`fuzz`] says to a simulated node what no client
//! would.
//!
//! The modules below are in reading order, which is the order of use: each uses those above it alone.
//!
//! Rules of the crate, [`shapes`], [`compare`], [`crash`] and [`live`] with their processes excepted: no wall clock, no thread, no randomness but [`rng`], no map whose order is not fixed.

pub mod rng;
pub mod value;

pub mod history;

pub mod checker;
pub mod client;

pub mod generator;
pub mod judge;
pub mod level;
pub mod nemesis;
pub mod observer;
pub mod report;

pub mod availability;

pub mod worker;

mod preload;
pub mod sql_client;

pub mod compare;
pub mod live;
pub mod shapes;
pub mod sim;

pub mod crash;

pub mod fuzz;
