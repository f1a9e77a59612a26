//! Tests of schema storage over an in-memory cluster, in paused time.

mod world;

mod codec;
mod leases;
mod presence;
mod schema_locks;
mod temporary;
