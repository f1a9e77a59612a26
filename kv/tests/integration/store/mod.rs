//! Tests that take the steps of a store's loops themselves.

mod commits;
mod copies;
mod replication;
mod scripts;
mod snapshots;
