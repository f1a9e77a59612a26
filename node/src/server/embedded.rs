//! A node inside another program: the embedding crate, and `meridian sql DIRECTORY`.
//!
//! The node has threads and runtimes of its own, so it asks nothing of the caller's. It opens no
//! port, and leaves the process's signals, limits and file mask alone. A failure of the store ends
//! this node's sessions and releases its directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;

use kv::pinned::PinnedPath;
use tokio::io::DuplexStream;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

use super::process::{Locality, MAX_STOP, Process, ProcessError, ProcessOptions, RangeOptions};
use crate::node::Node;
use crate::offline::staging::IDENTITY_FILE;
use crate::real::files::FileBudget;
use crate::real::scratch::ScratchDir;
use crate::real::{machine, object_stores, temp_files};
use crate::sessions::{Memory, Sessions};
use crate::setup::SetupError;

/// Bytes buffered in each direction of a connection.
const STREAM_BYTES: usize = 256 << 10;
/// Connections that wait to be accepted.
const BACKLOG: usize = 128;

/// Why an embedded node does not start, or has stopped.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EmbeddedError {
    /// Another node, of this or another process, has the store.
    #[error("{0}")]
    InUse(String),
    /// The store cannot be opened.
    #[error("{0}")]
    Open(String),
    /// The node has stopped by itself.
    #[error("the store has stopped: {0}")]
    Stopped(String),
}

impl From<ProcessError> for EmbeddedError {
    fn from(error: ProcessError) -> Self {
        match error {
            ProcessError::Setup(SetupError::InUse(_)) => EmbeddedError::InUse(error.to_string()),
            _ => EmbeddedError::Open(error.to_string()),
        }
    }
}

impl From<io::Error> for EmbeddedError {
    fn from(error: io::Error) -> Self {
        EmbeddedError::Open(error.to_string())
    }
}

/// A running node. Dropping it stops the node, and blocks until the store is free.
#[derive(Debug)]
pub struct Embedded {
    streams: mpsc::Sender<DuplexStream>,
    url: Option<String>,
    failure: Arc<OnceLock<EmbeddedError>>,
    /// The node stops when this is dropped.
    keep_running: Option<oneshot::Sender<()>>,
    /// Both channels close when the node's thread has released the store.
    ended: oneshot::Receiver<()>,
    ended_blocking: Mutex<std::sync::mpsc::Receiver<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Embedded {
    /// Opens or creates a store, or an in-memory one for `None`. With `has_socket`, the node also
    /// listens on a Unix socket.
    #[kv::boxed]
    pub async fn open(store: Option<PathBuf>, has_socket: bool) -> Result<Self, EmbeddedError> {
        // The program may change its working directory while the store is open.
        let store = store.map(std::path::absolute).transpose()?;
        let (streams, incoming) = mpsc::channel(BACKLOG);
        let (keep_running, stop) = oneshot::channel();
        let (started, has_started) = oneshot::channel();
        let (running, ended) = oneshot::channel();
        let (running_blocking, ended_blocking) = std::sync::mpsc::channel();
        let failure = Arc::new(OnceLock::new());
        let host = Host { has_socket, incoming, started, stop, failure: failure.clone() };
        let builder = std::thread::Builder::new().name("meridian".into());
        let thread = builder.stack_size(sql::stack::THREAD).spawn(move || {
            let _running = (running, running_blocking);
            host.run(store);
        })?;
        let mut node = Embedded {
            streams,
            url: None,
            failure,
            keep_running: Some(keep_running),
            ended,
            ended_blocking: Mutex::new(ended_blocking),
            thread: Some(thread),
        };
        let Ok(url) = has_started.await else {
            return Err(node.close().await.err().unwrap_or_else(panicked));
        };
        node.url = url;
        Ok(node)
    }

    /// Returns the URL of the Unix socket, if there is one.
    pub fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }

    /// Fails if the node has stopped.
    pub fn check(&self) -> Result<(), EmbeddedError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Opens a stream on which the node speaks PostgreSQL's protocol.
    pub async fn connect(&self) -> Result<DuplexStream, EmbeddedError> {
        let (near, far) = tokio::io::duplex(STREAM_BYTES);
        let sent = self.streams.send(far).await;
        self.check()?;
        sent.map(|()| near).map_err(|_| panicked())
    }

    /// Ends the sessions and releases the store. Fails if the node had stopped by itself.
    pub async fn close(mut self) -> Result<(), EmbeddedError> {
        self.keep_running = None;
        // Nothing is ever sent.
        let _ = (&mut self.ended).await;
        self.check()
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.keep_running = None;
        // A thread that is blocked on the disk may never end.
        if let Ok(ended) = self.ended_blocking.get_mut()
            && ended.recv_timeout(MAX_STOP) != Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            && let Some(thread) = self.thread.take()
        {
            // The thread catches its panics.
            let _ = thread.join();
        }
    }
}

fn panicked() -> EmbeddedError {
    EmbeddedError::Stopped("one of its threads has panicked".to_owned())
}

/// The node's side of an [`Embedded`].
struct Host {
    has_socket: bool,
    incoming: mpsc::Receiver<DuplexStream>,
    started: oneshot::Sender<Option<String>>,
    stop: oneshot::Receiver<()>,
    failure: Arc<OnceLock<EmbeddedError>>,
}

impl Host {
    fn run(self, store: Option<PathBuf>) {
        let failure = self.failure.clone();
        let run = std::panic::AssertUnwindSafe(|| {
            let (store, scratch) = match store {
                Some(store) => (store, None),
                None => ScratchDir::in_memory().map(|scratch| (scratch.store(), Some(scratch)))?,
            };
            check_directory(&store)?;
            let runtime = Builder::new_multi_thread()
                .worker_threads(2)
                .thread_name("meridian")
                // Logins run here, and their frames are large in an unoptimized build.
                .thread_stack_size(sql::stack::THREAD)
                .enable_all()
                .build()?;
            let result = runtime.block_on(Box::pin(self.serve(&store, scratch.is_some())));
            runtime.shutdown_timeout(MAX_STOP);
            result
        });
        if let Err(error) = std::panic::catch_unwind(run).unwrap_or_else(|_| Err(panicked())) {
            failure.get_or_init(|| error);
        }
    }

    async fn serve(self, store: &Path, is_in_memory: bool) -> Result<(), EmbeddedError> {
        let sessions = |node: &Node, locked: &PinnedPath| {
            let temp = temp_files::open(locked, temp_files::DEFAULT_QUOTA);
            Sessions::new(node, Memory::with_temp(machine::guest_sql_memory(), temp))
                .with_object_stores(object_stores())
        };
        let mut process = Box::pin(Process::start(options(store, is_in_memory)?, sessions)).await?;
        process.accept_streams(self.incoming);
        let url = if self.has_socket { Some(process.listen_on_socket(None).await?) } else { None };
        // If the caller has given up, `stop` is ready too.
        let _ = self.started.send(url);
        tokio::select! {
            biased;
            why = process.failed(None) => {
                // Set this first, so that a client that loses its connection can learn the reason.
                let why = EmbeddedError::Stopped(format!("{why}. {}", why.remedy()));
                self.failure.get_or_init(|| why);
            }
            _ = self.stop => {}
        }
        let stopped = tokio::time::timeout(MAX_STOP, Box::pin(process.stop())).await;
        stopped.map_err(|_| EmbeddedError::Stopped("shutdown timed out".to_owned()))
    }
}

/// Refuses a directory with other contents. Its path is probably a mistake, and the store's files
/// are private only in a directory of their own.
fn check_directory(store: &Path) -> Result<(), EmbeddedError> {
    let entries = std::fs::read_dir(store).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let names: Vec<String> = names.filter(|name| name != "lost+found").collect();
    if names.is_empty() || names.iter().any(|name| name.starts_with(IDENTITY_FILE)) {
        return Ok(());
    }
    Err(EmbeddedError::Open(format!("{} is neither a store nor empty", store.display())))
}

fn options(store: &Path, is_in_memory: bool) -> io::Result<ProcessOptions> {
    let mut engine = machine::guest_engine_options();
    engine.has_assertions = cfg!(debug_assertions);
    Ok(ProcessOptions {
        store: store.to_owned(),
        ports: None,
        advertised: None,
        join: None,
        locality: Locality::default(),
        range_options: RangeOptions {
            engine,
            skips_fsync: is_in_memory,
            ..RangeOptions::default()
        },
        files: FileBudget::of_guest()?,
        security: None,
        audit_log: None,
        default_isolation: None,
    })
}
