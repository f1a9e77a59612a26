//! The real world: the operating system's clock, randomness, threads and sockets.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is where the real world's clock, threads and sockets come in"
)]

mod disk_reads;
pub mod files;
mod guard;
pub mod http;
pub mod inspect;
mod keepalive;
pub mod listener;
mod members;
pub mod node;
mod ports;
pub mod process;
mod rng;
pub mod setup;
mod tasks;
mod time;
pub mod transport;

pub use ports::SparePort;
pub use rng::os_rng;
pub use tasks::RealScope;
use tasks::WorkRuntime;
pub use time::RealTime;

/// Version of what nodes say to each other. A node refuses links of any other until there is a second one to understand.
/// Four since a log may say what is closed, and hand leases over: a build of store format 3 would apply what others reject. Five
/// since Raft messages say from which node to which they go. Six since members change and
/// ranges count their sizes. Seven since the meta range has the nodes written down. Eight since links are plain connections.
/// Nine since nodes say where they are and how their ranges are, and ranges sleep and are compared. Ten since ranges merge.
/// Eleven since replicas may follow for good: others would refuse such members, and their ranges' merges. Twelve since nodes are written
/// down with the room on their disks: replicas of the meta range would differ. Thirteen since leases of ranges in use rest on pledges,
/// and a former leader says until when it has relied on them.
const PROTOCOL: u32 = 13;
