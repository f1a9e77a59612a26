//! Runs Meridian inside a Rust program, with [`tokio_postgres`] connections and no port.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = meridian_embed::Meridian::open("app.db").await?;
//! let client = db.connect().await?;
//! client.batch_execute("CREATE TABLE IF NOT EXISTS notes (body text)").await?;
//! client.execute("INSERT INTO notes VALUES ($1)", &[&"hello"]).await?;
//! db.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The directory is an ordinary store: `meridian sql DIRECTORY` opens it too, and
//! `meridian start --store DIRECTORY` makes it the first node of a cluster.
//!
//! The database runs on threads of its own, so any Tokio runtime can use it. It installs no signal
//! handler, allocator or panic hook, and never exits the process. A fatal error, such as a failed
//! disk or a moved directory, stops only that database: see [`ErrorKind::Stopped`]. This relies on
//! the default `panic = "unwind"`.
//!
//! Programs written against this crate keep working with later releases.

use std::fmt;
use std::path::Path;

use node::server::embedded::{Embedded, EmbeddedError};
use node::sessions::{DATABASE, USER};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
pub use tokio_postgres;
use tokio_postgres::{CancelToken, Client, Config, NoTls};

/// An open database. Share it between tasks by reference or in an `Arc`.
///
/// Dropping it has the effect of [`Meridian::close`], but blocks the thread meanwhile.
#[derive(Debug)]
pub struct Meridian(Embedded);

impl Meridian {
    /// Opens the store in `directory`, or creates one if the directory is missing or empty.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InUse`] or [`ErrorKind::Open`].
    pub async fn open(directory: impl AsRef<Path>) -> Result<Meridian, Error> {
        let opened = Embedded::open(Some(directory.as_ref().to_owned()), false).await;
        opened.map(Meridian).map_err(Error::of_node)
    }

    /// Creates an empty database that is deleted when it closes. Its files are in `/dev/shm`, or
    /// in the temporary directory if that has less than 1 GiB free.
    pub async fn open_in_memory() -> Result<Meridian, Error> {
        Embedded::open(None, false).await.map(Meridian).map_err(Error::of_node)
    }

    /// Opens a session as `root` in the database `defaultdb`. Sessions run concurrently.
    ///
    /// A task on the current Tokio runtime drives the connection until the client is dropped.
    pub async fn connect(&self) -> Result<Client, Error> {
        self.connect_with(&Config::new()).await
    }

    /// Like [`Meridian::connect`], with the user, database and options of `config`. Its hosts and
    /// password are ignored.
    pub async fn connect_with(&self, config: &Config) -> Result<Client, Error> {
        let runtime = Handle::try_current().map_err(|error| self.not_connected(error))?;
        let mut complete = config.clone();
        complete.user(config.get_user().unwrap_or(USER));
        complete.dbname(config.get_dbname().unwrap_or(DATABASE));
        let connected = complete.connect_raw(self.stream().await?, NoTls).await;
        let (client, connection) = connected.map_err(|error| self.not_connected(error))?;
        // The client's calls report the end of the connection.
        runtime.spawn(connection);
        Ok(client)
    }

    /// Opens a stream that speaks PostgreSQL's protocol. Pass it to [`Config::connect_raw`] to
    /// drive the connection yourself, for example to receive notifications.
    pub async fn stream(
        &self,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Sync + Unpin + use<>, Error> {
        self.0.connect().await.map_err(Error::of_node)
    }

    /// Asks the session of [`Client::cancel_token`] to cancel its running statement.
    pub async fn cancel(&self, token: &CancelToken) -> Result<(), Error> {
        let sent = token.cancel_query_raw(self.stream().await?, NoTls).await;
        sent.map_err(|error| self.not_connected(error))
    }

    /// Ends all sessions and releases the directory. Running statements get five seconds, and open
    /// transactions roll back. Commits are durable without this call.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Stopped`] if the database had stopped by itself.
    pub async fn close(self) -> Result<(), Error> {
        self.0.close().await.map_err(Error::of_node)
    }

    fn not_connected(&self, cause: impl std::error::Error + Send + Sync + 'static) -> Error {
        self.0.check().err().map(Error::of_node).unwrap_or_else(|| {
            // The driver keeps the server's message in its error's source.
            let message = format!("cannot connect: {}", cause.source().unwrap_or(&cause));
            Error { kind: ErrorKind::Connect, message, source: Some(Box::new(cause)) }
        })
    }
}

/// The kinds of [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// This process or another one has the directory open.
    InUse,
    /// The directory is inaccessible or damaged, holds other files, or belongs to a cluster.
    Open,
    /// A session was refused. The error's source is usually a [`tokio_postgres::Error`].
    Connect,
    /// A fatal error has stopped the database and ended its sessions. Close it, remove the cause,
    /// and open it again.
    Stopped,
}

/// Why a database cannot be opened or reached. Statements fail with [`tokio_postgres::Error`].
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl Error {
    /// Returns the kind of error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    fn of_node(error: EmbeddedError) -> Error {
        let kind = match error {
            EmbeddedError::InUse(_) => ErrorKind::InUse,
            EmbeddedError::Open(_) => ErrorKind::Open,
            EmbeddedError::Stopped(_) => ErrorKind::Stopped,
        };
        Error { kind, message: error.to_string(), source: None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}
