//! The interface to directories and buckets. The node injects a real or a simulated one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_values::secret::Secret;

/// A place that holds backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path on the node that opens it.
    Directory(String),
    /// A prefix in a bucket.
    S3(S3Location),
}

/// A prefix in an S3-compatible bucket, and the means to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Location {
    /// The bucket's name.
    pub bucket: String,
    /// The prefix, without leading or trailing slashes.
    pub prefix: String,
    /// The URL of a server other than Amazon's.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
    /// The source of credentials.
    pub credentials: Credentials,
}

/// The source of a bucket's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// The statement gave them.
    Keys {
        /// The access key ID.
        id: Secret<String>,
        /// The secret access key.
        secret: Secret<String>,
        /// The token of temporary credentials.
        token: Option<Secret<String>>,
    },
    /// The keys in the node's environment variables.
    Environment,
    /// The machine's cloud identity. Only this may contact a metadata service.
    Instance,
}

/// A failed request.
#[derive(Clone, Debug)]
pub struct StoreError {
    /// The cause, without credentials.
    pub message: String,
    /// What a later attempt may achieve.
    pub kind: FailureKind,
}

/// Whether a failed request is worth repeating. If so, it may also have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The same request would fail again.
    Permanent,
    /// It may succeed later, but nothing shows that the store exists.
    Transient,
    /// The store has asked for a later attempt.
    Busy,
}

impl StoreError {
    /// Returns an error of the kind [`FailureKind::Permanent`].
    pub fn permanent(message: impl ToString) -> Self {
        StoreError { message: message.to_string(), kind: FailureKind::Permanent }
    }

    /// Returns an error of the kind [`FailureKind::Transient`].
    pub fn transient(message: impl ToString) -> Self {
        StoreError { message: message.to_string(), kind: FailureKind::Transient }
    }

    /// Returns an error of the kind [`FailureKind::Busy`].
    pub fn busy(cause: &str) -> Self {
        let message = format!("the store is temporarily unavailable: {cause}");
        StoreError { message, kind: FailureKind::Busy }
    }

    /// Returns whether the same request would fail again.
    pub fn is_permanent(&self) -> bool {
        self.kind == FailureKind::Permanent
    }
}

/// The outcome of reading a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Download {
    /// The file does not exist.
    Missing,
    /// The size of a file that exceeds the reader's limit, and was therefore not read.
    TooLarge(u64),
    /// The whole file.
    Contents(Bytes),
}

/// A request in progress.
pub type Request<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// Files under one location. Paths are relative and separated by slashes.
pub trait ObjectStore: Send + Sync {
    /// Writes a whole file, atomically and durably.
    fn put<'a>(&'a self, path: &'a str, contents: Bytes) -> Request<'a, ()>;

    /// Reads a whole file, unless it has more than `max_bytes`.
    fn get<'a>(&'a self, path: &'a str, max_bytes: u64) -> Request<'a, Download>;

    /// Lists a directory's files with their sizes, and its subdirectories without one.
    fn list<'a>(&'a self, directory: &'a str) -> Request<'a, Vec<(String, Option<u64>)>>;

    /// Deletes a file, if it exists.
    fn delete<'a>(&'a self, path: &'a str) -> Request<'a, ()>;
}

/// Opens locations.
pub trait ObjectStores: Send + Sync {
    /// Returns a handle, without sending a request or creating anything.
    fn open(&self, location: &Location) -> Result<Arc<dyn ObjectStore>, StoreError>;

    /// Returns the sizes that backups use. Simulations lower them to reach every path.
    fn tuning(&self) -> Tuning {
        Tuning::default()
    }
}

/// The sizes and intervals of backups and restores.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// Uncompressed bytes in a file of a full backup.
    pub file_bytes: usize,
    /// Rows that are read at a time.
    pub page_rows: usize,
    /// Time between checkpoints.
    pub checkpoint_interval: Duration,
    /// PBKDF2 iterations for a new passphrase.
    pub key_iterations: u32,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            file_bytes: 8 << 20,
            page_rows: 10_000,
            checkpoint_interval: Duration::from_secs(5),
            key_iterations: 600_000,
        }
    }
}
