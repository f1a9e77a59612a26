//! Tests of schema storage over an in-memory cluster, in paused time.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod world;

mod claims;
mod codec;
mod leases;
mod presence;
mod schema_locks;
mod sequences;
mod temporary;
