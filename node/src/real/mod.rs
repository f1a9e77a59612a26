//! The production environment: the operating system's clock, randomness, threads and sockets.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is where the real world's clock, threads and sockets come in"
)]

pub mod binary;
pub(crate) mod busy_poll;
pub(crate) mod disk_reads;
pub mod files;
pub(crate) mod guard;
pub mod isolation;
pub mod log;
pub mod machine;
mod object_stores;
pub(crate) mod revocation;
mod rng;
pub mod scratch;
pub(crate) mod store_lock;
pub(crate) mod store_owner;
mod tasks;
pub mod temp_files;
mod time;
pub(crate) mod watermark_file;

pub use busy_poll::disable_socket_polling;
pub use kv::pinned::PinnedPath;
pub use object_stores::object_stores;
pub use rng::os_rng;
pub use store_lock::URL_FILE;
pub use tasks::RealScope;
pub(crate) use tasks::WorkRuntime;
pub use time::RealTime;

/// Version of the protocol between nodes. A node refuses links of any other version. Raising it
/// forces all nodes to stop, so new messages and commands use a gate of `kv::version` instead.
pub const PROTOCOL: u32 = 14;
