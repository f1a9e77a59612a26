//! What a client of SQL needs of the world that it is in.

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::Config;

/// A connection's bytes, whatever carries them.
pub trait Pipe: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Pipe for T {}

/// Servers that speak PostgreSQL's protocol, and whoever watches over the test.
pub trait Servers {
    /// The servers' numbers.
    fn nodes(&self) -> Vec<NodeId>;

    /// A connection to a server; `None` if it is down.
    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>>;

    /// Who the client is, and which database it wants.
    fn config(&self) -> Config;

    /// The isolation level that is asked for, unless it is the server's own.
    fn isolation(&self) -> Option<&str> {
        None
    }

    /// True iff blocks for which a weaker level is enough are at that one now and then.
    fn mixes_levels(&self) -> bool {
        true
    }

    /// True for the SQLSTATEs with which clients have to live here, beyond those with which they always have to.
    fn bears(&self, _code: &str) -> bool {
        false
    }

    /// Something is wrong that no history shows.
    fn complain(&self, what: String);

    /// Writes a line into the trace, if there is one.
    fn note(&self, line: &dyn Fn() -> String);
}
