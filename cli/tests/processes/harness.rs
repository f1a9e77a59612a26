//! Runs nodes and clusters as child processes.

use std::io::{Read, Write};
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use launch::{Role, Service, SparePort};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_postgres::{Client, NoTls};

/// Startup timeout, sized for a debug build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// Returns the binary under test: the absolute path in `MERIDIAN` (a release build, for example),
/// or the one built with these tests.
fn binary() -> PathBuf {
    std::env::var_os("MERIDIAN").map_or(env!("CARGO_BIN_EXE_meridian").into(), PathBuf::from)
}

pub(crate) fn meridian(arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    // Cargo enlarges the stacks of test threads. The server must run with its own sizes.
    command.args(arguments).env_remove("RUST_MIN_STACK");
    command
}

pub(crate) fn run(arguments: &[&str]) -> Output {
    meridian(arguments).stdin(Stdio::null()).output().unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Reserves addresses for the rest of the test run.
pub(crate) fn free<const N: usize>() -> [String; N] {
    [(); N].map(|()| ManuallyDrop::new(SparePort::claim().unwrap()).address().to_string())
}

/// Retries `attempt` until it succeeds, or panics after `TIMEOUT`.
pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT {
        if let Some(value) = attempt() {
            return value;
        }
        std::thread::sleep(POLL);
    }
    panic!("{what}: not after {TIMEOUT:?}");
}

/// Waits until `condition` holds, or panics after `TIMEOUT`.
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, || condition().then_some(()));
}

/// A node process. Killed on drop.
pub(crate) struct Node {
    process: Service,
    pub(crate) sql: String,
    _temporary: Option<TempDir>,
}

impl Drop for Node {
    fn drop(&mut self) {
        // Print the log now: it is deleted with the test directory, and the failure may not recur.
        if std::thread::panicking() {
            let reason = format!("at {}, ended: {:?}", self.sql, self.process.status());
            eprintln!("{}", self.process.failure(&reason));
        }
    }
}

impl Node {
    /// Spawns another kind of server, with its log file next to `store`.
    pub(crate) fn spawn(mut command: Command, sql: &str, store: &Path) -> Node {
        let process = Service::spawn(command.stdin(Stdio::null()), &store.with_extension("log"));
        Node { process: process.unwrap(), sql: sql.to_owned(), _temporary: None }
    }

    /// Starts a node. Does not wait until it serves.
    pub(crate) fn of(mut node: launch::Node, sql: &str) -> Node {
        Node { process: node.take().unwrap(), sql: sql.to_owned(), _temporary: None }
    }

    /// As [`Node::of`], without TLS.
    pub(crate) fn launch(node: launch::Node, sql: &str, rpc: &str) -> Node {
        Node::of(node.at(sql, rpc).flags(["--insecure"]), sql)
    }

    /// Starts a single node whose store is deleted on drop.
    pub(crate) fn temporary() -> Node {
        let directory = tempfile::tempdir().unwrap();
        let mut node = Node::start_alone(directory.path(), &free());
        node._temporary = Some(directory);
        node
    }

    pub(crate) fn start_alone(directory: &Path, addresses: &[String; 3]) -> Node {
        Node::start_after("true", directory, addresses)
    }

    /// Starts a single node from a shell that first runs `setup`.
    pub(crate) fn start_after(
        setup: &str,
        directory: &Path,
        [sql, rpc, http]: &[String; 3],
    ) -> Node {
        let store = directory.join("alone");
        // Ignore SIGXFSZ, so that exceeding the file size limit is a write error.
        let mut command = Command::new("sh");
        command.env_remove("RUST_MIN_STACK");
        command.args(["-c", &format!("{setup}; trap '' XFSZ; exec \"$0\" \"$@\"")]).arg(binary());
        let node = launch::Node::new(command, Role::Single, &store);
        Node::launch(node.flags(["--http-addr", http]), sql, rpc)
    }

    /// A node that begins a cluster, or joins one through the node at an address.
    pub(crate) fn start_or_join(
        store: &Path,
        sql: &str,
        rpc: &str,
        join: Option<&str>,
        others: &[&str],
    ) -> Node {
        let join = join.map(str::to_owned);
        let node = launch::Node::new(meridian(&[]), Role::Member(join.as_slice()), store);
        Node::launch(node.flags(others), sql, rpc)
    }

    pub(crate) fn url(&self) -> String {
        format!("postgresql://root@{}/defaultdb", self.sql)
    }

    /// Runs statements through the shell.
    pub(crate) fn try_sql(&self, statements: &str) -> Output {
        run(&["sql", "--url", &self.url(), "-e", statements])
    }

    /// Runs statements, retrying until the node accepts connections. Returns their output.
    pub(crate) fn sql(&self, statements: &str) -> String {
        eventually(&format!("{} listens", self.sql), || {
            let output = self.try_sql(statements);
            let errors = text(&output.stderr);
            assert!(output.status.success() || errors.contains("cannot connect"), "{errors}");
            output.status.success().then(|| text(&output.stdout))
        })
    }

    /// Everything that it has logged.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    /// Sends the process a signal.
    pub(crate) fn signal(&self, signal: &str) {
        self.process.signal(signal.trim_start_matches('-')).unwrap();
    }

    /// Whether the process runs.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.process.is_running()
    }

    /// The id of the process.
    pub(crate) fn id(&self) -> String {
        self.process.id().to_string()
    }

    pub(crate) fn cpu_seconds(&self) -> f64 {
        self.process.usage().cpu_seconds().unwrap()
    }

    /// Returns a memory figure of the process's status, such as `VmHWM`.
    pub(crate) fn memory_kib(&self, field: &str) -> u64 {
        self.process.usage().memory_kib(field).unwrap()
    }

    /// Waits for the process to exit and returns its exit code.
    pub(crate) fn ended(&mut self) -> Option<i32> {
        eventually("the process ends", || self.process.status()).code()
    }

    /// Sends SIGTERM and returns the exit code.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        self.signal("TERM");
        self.process.wait().unwrap().code()
    }
}

/// Returns the readiness check's status and reason, or `None` without a response.
pub(crate) fn readiness(http: &str) -> Option<(u16, String)> {
    health(http, "ready=1")
}

/// The status and body of a health check.
pub(crate) fn health(http: &str, query: &str) -> Option<(u16, String)> {
    let mut stream = std::net::TcpStream::connect(http).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request =
        format!("GET /health?{query} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let status = answer.split(' ').nth(1)?.parse().ok()?;
    let (_, reason) = answer.split_once("\r\n\r\n")?;
    Some((status, reason.to_owned()))
}

/// Connects a driver. Returns `None` on failure.
pub(crate) async fn connect(address: &str) -> Option<Client> {
    let stream = TcpStream::connect(address).await.ok()?;
    let mut config = tokio_postgres::Config::new();
    config.user("root").dbname("defaultdb");
    let (client, connection) = config.connect_raw(stream, NoTls).await.ok()?;
    tokio::spawn(async move {
        // The client reports connection errors.
        let _ = connection.await;
    });
    Some(client)
}

/// A cluster of three processes.
pub(crate) struct Cluster {
    directory: PathBuf,
    sql: Vec<String>,
    rpc: Vec<String>,
    http: Vec<String>,
    nodes: Vec<Option<Node>>,
    /// Declared after the nodes, which must stop before it is deleted.
    _temporary: Option<TempDir>,
}

impl Cluster {
    /// Starts three nodes and creates their cluster.
    pub(crate) fn start(directory: &Path) -> Cluster {
        let addresses: [String; 9] = free();
        let (sql, rest) = addresses.split_at(3);
        let (rpc, http) = rest.split_at(3);
        let mut cluster = Cluster {
            directory: directory.to_owned(),
            sql: sql.to_vec(),
            rpc: rpc.to_vec(),
            http: http.to_vec(),
            nodes: vec![None, None, None],
            _temporary: None,
        };
        for index in 0..3 {
            cluster.restart(index);
        }
        wait_until("init", || cluster.init().status.success());
        cluster
    }

    /// Like `start`, in a directory that is deleted on drop.
    pub(crate) fn temporary() -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(directory.path());
        Cluster { _temporary: Some(directory), ..cluster }
    }

    /// `meridian init`, through the last node.
    pub(crate) fn init(&self) -> Output {
        run(&["init", "--insecure", "--rpc-addr", &self.rpc[2]])
    }

    /// Where clients connect, node by node.
    pub(crate) fn sql_addresses(&self) -> &[String] {
        &self.sql
    }

    /// Where the nodes listen for each other.
    pub(crate) fn rpc_addresses(&self) -> &[String] {
        &self.rpc
    }

    /// Where a node keeps its data.
    pub(crate) fn store(&self, index: usize) -> PathBuf {
        self.directory.join(index.to_string())
    }

    /// Returns a node's health check address.
    pub(crate) fn http_address(&self, index: usize) -> &str {
        &self.http[index]
    }

    pub(crate) fn node_mut(&mut self, index: usize) -> &mut Node {
        self.nodes[index].as_mut().unwrap()
    }

    pub(crate) fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().unwrap()
    }

    /// Kills a node as `kill -9` does.
    pub(crate) fn kill(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    /// Sends SIGTERM to a node and returns its exit code.
    pub(crate) fn end(&mut self, index: usize) -> Option<i32> {
        self.nodes[index].take().unwrap().terminate()
    }

    /// Starts a node on its existing store.
    pub(crate) fn restart(&mut self, index: usize) {
        let (sql, rpc, http) = (&self.sql[index], &self.rpc[index], &self.http[index]);
        let node = launch::Node::new(meridian(&[]), Role::Member(&self.rpc), &self.store(index));
        self.nodes[index] = Some(Node::launch(node.flags(["--http-addr", http]), sql, rpc));
    }

    /// Stops all nodes and returns their exit codes. They can be restarted.
    pub(crate) fn stop(&mut self) -> Vec<Option<i32>> {
        self.nodes.iter_mut().filter_map(Option::take).map(Node::terminate).collect()
    }

    /// Stops all nodes and returns their exit codes.
    pub(crate) fn terminate(mut self) -> Vec<Option<i32>> {
        self.stop()
    }
}
