//! The SQL client's interface to its environment.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::Config;

/// A connection's byte stream.
pub trait Pipe: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Pipe for T {}

/// The servers under test, with violation reporting and tracing.
pub trait Servers {
    /// The servers' numbers.
    fn nodes(&self) -> Vec<NodeId>;

    /// A connection to a server; `None` if it is down.
    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>>;

    /// Returns the connection settings, including user and database.
    fn config(&self) -> Config;

    /// Returns the isolation level to request, or `None` for the server's default.
    fn isolation(&self) -> Option<&str> {
        None
    }

    /// Returns true if transactions sometimes use a weaker level where it suffices.
    fn mixes_levels(&self) -> bool {
        true
    }

    /// Returns true for additional SQLSTATEs tolerated from these servers.
    fn tolerates(&self, _code: &str) -> bool {
        false
    }

    /// Reserves a row ID, and returns false if a client of these servers already has it. A process
    /// tests one set of real servers at a time.
    fn reserve_id(&self, id: u64) -> bool {
        static RESERVED: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
        RESERVED.lock().unwrap_or_else(PoisonError::into_inner).insert(id)
    }

    /// Reports a violation found outside the histories.
    fn report_violation(&self, what: String);

    /// Writes a line into the trace, if there is one.
    fn note(&self, line: &dyn Fn() -> String);
}
