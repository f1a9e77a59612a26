//! Runs secure clusters as child processes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Output;

use tempfile::TempDir;

use crate::harness::{Node, eventually, free, meridian, run, text, wait_until};

/// The addresses and stores of up to four nodes, and the processes of those that run.
pub(crate) struct SecureCluster {
    directory: PathBuf,
    /// Each node's SQL, RPC and HTTP address.
    addresses: [[String; 3]; 4],
    nodes: [Option<Node>; 4],
    /// The flags that every node gets.
    flags: Vec<String>,
    /// The environment variables that every node gets.
    variables: &'static [(&'static str, &'static str)],
    /// Declared after the nodes, which must stop before it is deleted.
    _temporary: Option<TempDir>,
}

impl SecureCluster {
    /// Reserves addresses, and starts no node.
    pub(crate) fn new(directory: &Path, flags: &[&str]) -> SecureCluster {
        SecureCluster {
            directory: directory.to_owned(),
            addresses: [(); 4].map(|()| free()),
            nodes: [None, None, None, None],
            flags: flags.iter().map(ToString::to_string).collect(),
            variables: &[],
            _temporary: None,
        }
    }

    /// Starts one node, joins the others with its token, and waits until all are ready.
    pub(crate) fn start(directory: &Path, nodes: usize) -> SecureCluster {
        SecureCluster::start_with(directory, nodes, &[])
    }

    /// Like `start`, in a directory that is deleted on drop.
    pub(crate) fn temporary(nodes: usize) -> SecureCluster {
        let directory = tempfile::tempdir().unwrap();
        let cluster = SecureCluster::start(directory.path(), nodes);
        SecureCluster { _temporary: Some(directory), ..cluster }
    }

    /// Starts one node whose resident memory follows its allocations. By default, a node rounds its
    /// heap up to huge pages whenever it first becomes busy, which adds over 20 MB at once.
    pub(crate) fn without_huge_pages(directory: &Path) -> SecureCluster {
        let mut cluster = SecureCluster::new(directory, &[]);
        cluster.variables = &[("MIMALLOC_ALLOW_THP", "0")];
        cluster.restart(0);
        cluster.password();
        cluster
    }

    /// Like `start`, with more flags for every node. Node `index` gets the ID `index + 1`.
    pub(crate) fn start_with(directory: &Path, nodes: usize, flags: &[&str]) -> SecureCluster {
        let mut cluster = SecureCluster::new(directory, flags);
        cluster.restart(0);
        cluster.password();
        for index in 1..nodes {
            cluster.join(index, 0, &cluster.token());
            cluster.await_log(index, "is ready");
        }
        cluster
    }

    /// Kills the node if it runs, and starts it with a new log. Does not wait.
    pub(crate) fn spawn(&mut self, index: usize, flags: &[&str]) {
        self.kill(index);
        let ([sql, rpc, http], store) = (&self.addresses[index], self.store(index));
        std::fs::write(store.with_extension("log"), "").unwrap();
        let node = launch::Node::new(meridian(&[]), launch::Role::Member(&[]), &store);
        let mut node =
            node.at(sql, rpc).flags(["--http-addr", http]).flags(&self.flags).flags(flags);
        node.command.envs(self.variables.iter().copied()).stdout(
            File::options().create(true).append(true).open(store.with_extension("out")).unwrap(),
        );
        self.nodes[index] = Some(Node::of(node, sql));
    }

    /// Starts a node that joins through another. Does not wait.
    pub(crate) fn join(&mut self, index: usize, through: usize, token: &str) {
        let through = self.rpc_address(through).to_owned();
        self.spawn(index, &["--join", &through, "--token", token]);
    }

    /// Starts a node without a token, and waits until it is ready.
    pub(crate) fn restart(&mut self, index: usize) {
        self.spawn(index, &[]);
        self.await_log(index, "is ready");
    }

    /// Kills a node as `kill -9` does.
    pub(crate) fn kill(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    /// Everything that a node has written to stdout, in all its runs.
    pub(crate) fn stdout(&self, index: usize) -> String {
        std::fs::read_to_string(self.store(index).with_extension("out")).unwrap()
    }

    pub(crate) fn await_log(&self, index: usize, expected: &str) {
        wait_until(expected, || self.node(index).log().contains(expected));
    }

    /// Checks that a node exits with an error that contains `cause`.
    pub(crate) fn await_failure(&mut self, index: usize, cause: &str) {
        let node = self.nodes[index].as_mut().unwrap();
        assert_eq!(node.ended(), Some(1));
        assert!(node.log().contains(cause), "expected {cause:?}");
    }

    pub(crate) fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().unwrap()
    }

    pub(crate) fn sql_address(&self, index: usize) -> &str {
        &self.addresses[index][0]
    }

    pub(crate) fn rpc_address(&self, index: usize) -> &str {
        &self.addresses[index][1]
    }

    pub(crate) fn http_address(&self, index: usize) -> &str {
        &self.addresses[index][2]
    }

    pub(crate) fn store(&self, index: usize) -> PathBuf {
        self.directory.join(index.to_string())
    }

    pub(crate) fn certs(&self, index: usize) -> PathBuf {
        self.store(index).join("certs")
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.certs(0).join("ca.crt")
    }

    /// Waits for the root password that the first node generates.
    pub(crate) fn password(&self) -> String {
        self.secret("root-password")
    }

    /// Waits for the first join token.
    pub(crate) fn token(&self) -> String {
        self.secret("join-token")
    }

    fn secret(&self, name: &str) -> String {
        let path = self.certs(0).join(name);
        eventually(name, || std::fs::read_to_string(&path).ok()).trim().to_owned()
    }

    /// Root's URL.
    pub(crate) fn url(&self, index: usize) -> String {
        self.url_as(index, "root", &self.password())
    }

    pub(crate) fn url_as(&self, index: usize, user: &str, password: &str) -> String {
        format!(
            "postgresql://{user}:{password}@{}/defaultdb?sslmode=verify-full&sslrootcert={}",
            self.sql_address(index),
            self.ca().display()
        )
    }

    /// Runs statements as root, retrying until the login succeeds. Returns their output.
    pub(crate) fn sql(&self, index: usize, statements: &str) -> String {
        sql_at(&self.url(index), statements)
    }

    /// Waits until a node's audit log has a line with all `parts`, and returns the whole log.
    pub(crate) fn await_audit(&self, index: usize, parts: &[&str]) -> String {
        eventually(&format!("{parts:?} is audited"), || {
            let log = std::fs::read_to_string(self.store(index).join("audit.log")).ok()?;
            let has_line = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            (has_line && log.ends_with('\n')).then_some(log)
        })
    }

    /// Runs `meridian node` with the operator's certificate of that node.
    pub(crate) fn admin(&self, index: usize, arguments: &[&str]) -> Output {
        let mut command = meridian(&["node", "--rpc-addr", self.rpc_address(index)]);
        command.arg("--certs-dir").arg(self.certs(index)).args(arguments).output().unwrap()
    }

    /// Issues a client certificate, and returns its path and that of its key.
    pub(crate) fn client_certificate(&self, role: &str) -> (PathBuf, PathBuf) {
        let out = self.directory.join("clients");
        cert(&self.certs(0), &["create-client", role, "--overwrite", "--out", path(&out)]);
        (out.join(format!("client.{role}.crt")), out.join(format!("client.{role}.key")))
    }
}

/// Runs statements, retrying until the login succeeds. Returns their output.
pub(crate) fn sql_at(url: &str, statements: &str) -> String {
    let execute = |statements| run(&["sql", "--url", url, "-e", statements]);
    wait_until("the login succeeds", || execute("SELECT 1").status.success());
    succeeds(execute(statements))
}

/// Runs `meridian cert`, which must succeed.
pub(crate) fn cert(directory: &Path, arguments: &[&str]) -> String {
    succeeds(run(&[&["cert", "--certs-dir", path(directory)], arguments].concat()))
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Checks that a command succeeded, and returns its standard output.
#[track_caller]
pub(crate) fn succeeds(output: Output) -> String {
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// Checks that a command failed with a message that contains `cause`.
#[track_caller]
pub(crate) fn fails(output: Output, cause: &str) {
    let errors = text(&output.stderr);
    assert!(!output.status.success() && errors.contains(cause), "expected {cause:?}: {errors}");
}
