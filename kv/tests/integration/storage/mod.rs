//! Tests of the storage engines and the Raft log, real and simulated.

mod bulk;
mod checkpoint;
mod engines;
mod fjall_model;
mod logs;
mod open;
mod reclaim;
mod records;
mod sim_disk;
mod sim_stores;
mod torn_journal;
mod torn_log;
