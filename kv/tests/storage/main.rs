//! Tests of the storage engines and the Raft log, real and simulated.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod bulk;
mod common;
mod engines;
mod fjall_model;
mod logs;
mod open;
mod reclaim;
mod sim_stores;
mod torn_journal;
mod torn_log;
