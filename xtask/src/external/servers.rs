//! Temporary Meridian and PostgreSQL servers on loopback.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use launch::{Node, Role};

use super::install;
use super::process::{Result, Service, create_unprivileged_dir, free_port, run, unprivileged};

/// The nodes that create a cluster. Others join it.
const FOUNDERS: usize = 3;

/// The parameters of a connection to a server on 127.0.0.1.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) port: u16,
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) database: String,
    /// The CA certificate, if the server uses TLS.
    pub(crate) ca: Option<PathBuf>,
}

impl Login {
    fn root(database: &str) -> Result<Login> {
        let (user, database) = ("root".to_owned(), database.to_owned());
        Ok(Login { port: free_port()?, user, password: random_secret()?, database, ca: None })
    }

    /// Returns the URL. It leaves the TLS settings to the variables of [`Login::command`].
    pub(crate) fn url(&self) -> String {
        let Login { port, user, password, database, .. } = self;
        format!("postgresql://{user}:{password}@127.0.0.1:{port}/{database}")
    }

    /// Returns libpq's `sslmode`.
    pub(crate) fn ssl_mode(&self) -> &'static str {
        if self.ca.is_some() { "verify-full" } else { "disable" }
    }

    /// Creates a command with this login in libpq's variables and in `DATABASE_URL`.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = isolated(program);
        command.envs([
            ("PGHOST", "127.0.0.1"),
            ("PGPORT", &self.port.to_string()),
            ("PGUSER", &self.user),
            ("PGPASSWORD", &self.password),
            ("PGDATABASE", &self.database),
            ("PGSSLMODE", self.ssl_mode()),
            ("DATABASE_URL", &self.url()),
        ]);
        command.envs(self.ca.iter().map(|ca| ("PGSSLROOTCERT", ca)));
        command
    }

    /// Runs SQL with psql and returns the rows, with `|` between columns.
    pub(crate) fn sql(&self, text: &str) -> Result<String> {
        let output = self.command("psql").args(["-XqAtw", "-c", text]).output();
        let output = output.map_err(|error| format!("cannot start psql: {error}"))?;
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout)?.trim().to_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr).trim().into()),
        }
    }
}

/// Creates a command that inherits only `PATH`, so that no variable can point it at another server.
pub(crate) fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("LANG", "C.UTF-8");
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

/// Returns 32 random hexadecimal digits.
pub(crate) fn random_secret() -> Result<String> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// A running server with default settings. Dropping it stops it and deletes its data.
pub(crate) struct Server {
    /// The superuser's login.
    pub(crate) root: Login,
    /// The SQL ports of the nodes after the first.
    other_ports: Vec<u16>,
    processes: Vec<Service>,
    /// Restarts each Meridian node.
    nodes: Vec<Node>,
    data: PathBuf,
}

impl Server {
    fn new(directory: &Path, database: &str) -> Result<Server> {
        let data = directory.join("data");
        fs::create_dir_all(directory)?;
        fs::create_dir(&data)?;
        Ok(Server {
            root: Login::root(database)?,
            other_ports: Vec::new(),
            processes: Vec::new(),
            nodes: Vec::new(),
            data,
        })
    }

    /// Starts one Meridian node without TLS or authentication.
    pub(crate) fn meridian_single(directory: &Path) -> Result<Server> {
        Server::single_of(&default_binary(), directory)
    }

    /// As [`Server::meridian_single`], with a chosen binary.
    pub(crate) fn single_of(binary: &Path, directory: &Path) -> Result<Server> {
        Server::single_with(binary, directory, &[])
    }

    /// As [`Server::single_of`], with more flags.
    pub(crate) fn single_with(binary: &Path, directory: &Path, flags: &[&str]) -> Result<Server> {
        let mut server = Server::new(directory, "defaultdb")?;
        let node = Node::new(server.meridian(binary), Role::Single, Path::new("store"));
        let node = node.at(address(server.root.port), address(free_port()?)).flags(["--insecure"]);
        server.add(node.flags(flags), directory.join("server.log"))?;
        server.ready()
    }

    /// Starts `meridian demo`, whose three nodes share a process.
    pub(crate) fn meridian_demo(directory: &Path) -> Result<Server> {
        let mut server = Server::new(directory, "defaultdb")?;
        let node = Node::new(server.meridian(&default_binary()), Role::Demo(3), Path::new("store"));
        let node = node.flags(["--sql-addr", &address(server.root.port)]);
        server.add(node, directory.join("server.log"))?;
        server.ready()
    }

    /// Starts three Meridian processes with TLS and passwords.
    pub(crate) fn meridian_cluster(directory: &Path) -> Result<Server> {
        Server::cluster_of(&default_binary(), directory, true)
    }

    /// Starts three processes of a chosen binary.
    pub(crate) fn cluster_of(binary: &Path, directory: &Path, has_tls: bool) -> Result<Server> {
        Server::cluster_with(binary, directory, has_tls, &vec![Vec::new(); FOUNDERS])
    }

    /// Starts a process for each list of flags. There must be at least three.
    pub(crate) fn cluster_with(
        binary: &Path,
        directory: &Path,
        has_tls: bool,
        flags: &[Vec<String>],
    ) -> Result<Server> {
        let (security, password): (&[&str], &[&str]) = match has_tls {
            true => (&["--token-file", "token"], &["--root-password-file", "password"]),
            false => (&["--insecure"], &[]),
        };
        let mut server = Server::new(directory, "defaultdb")?;
        for (name, secret) in [("token", &random_secret()?), ("password", &server.root.password)] {
            let path = server.data.join(name);
            writeln!(
                File::options().write(true).create_new(true).mode(0o600).open(path)?,
                "{secret}"
            )?;
        }
        server.other_ports = flags[1..].iter().map(|_| free_port()).collect::<Result<_>>()?;
        let rpc: Vec<_> = flags.iter().map(|_| free_port()).collect::<Result<_>>()?;
        let join = Vec::from_iter(rpc[..FOUNDERS].iter().copied().map(address));
        for (index, login) in server.logins().into_iter().enumerate() {
            let name = format!("node{}", index + 1);
            let node = Node::new(server.meridian(binary), Role::Member(&join), Path::new(&name));
            let node = node.at(address(login.port), address(rpc[index]));
            let node = node.flags(security).flags(password).flags(&flags[index]);
            server.add(node, directory.join(name).with_extension("log"))?;
            server.processes[index].wait_for_port(rpc[index])?;
            if index + 1 == FOUNDERS {
                let init = ["init", "--rpc-addr", &join[0]];
                run(
                    server.meridian(binary).args(init).args(security),
                    &directory.join("init.log"),
                )?;
            }
        }
        if !has_tls {
            return server.ready();
        }
        // Programs that run as another user cannot read the store.
        let (stored, ca) = (server.data.join("node1/certs/ca.crt"), directory.join("ca.crt"));
        server.processes[0].wait_until(|| stored.exists())?;
        fs::write(&ca, fs::read(stored)?)?;
        server.root.ca = Some(ca);
        server.ready()
    }

    /// Starts PostgreSQL without TLS or authentication, from `PG_BINDIR` or else from conda-forge.
    pub(crate) fn postgres(directory: &Path) -> Result<Server> {
        Server::postgres_with(directory, &[])
    }

    /// As [`Server::postgres`], with settings of the form `NAME=VALUE`.
    pub(crate) fn postgres_with(directory: &Path, settings: &[&str]) -> Result<Server> {
        Server::postgres_of(&postgres_bin()?, directory, settings)
    }

    /// As [`Server::postgres_with`], with the programs in `bin`.
    pub(crate) fn postgres_of(bin: &Path, directory: &Path, settings: &[&str]) -> Result<Server> {
        let (mut server, log) = (Server::new(directory, "postgres")?, directory.join("server.log"));
        create_unprivileged_dir(&server.data)?;
        let mut initdb = unprivileged(isolated(bin.join("initdb")), &server.data);
        run(initdb.args(["-D", "server", "-U", "root", "--auth=trust"]), &log)?;
        server.add_postgres(bin, "server", server.root.port, settings)?;
        server.ready()
    }

    /// Gives PostgreSQL two standbys, one of which must have synced a commit, as with three nodes.
    pub(crate) fn add_standbys(&mut self, bin: &Path) -> Result<()> {
        for name in ["standby1", "standby2"] {
            let mut copy = unprivileged(self.root.command(bin.join("pg_basebackup")), &self.data);
            copy.args(["-D", name, "--write-recovery-conf", "--checkpoint=fast"]);
            run(&mut copy, &self.data.with_file_name("copy.log"))?;
            self.add_postgres(bin, name, free_port()?, &[])?;
        }
        self.root.sql("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")?;
        self.root.sql("SELECT pg_reload_conf()")?;
        let voters = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'";
        Ok(self.processes[0]
            .wait_until(|| self.root.sql(voters).is_ok_and(|count| count == "2"))?)
    }

    fn add_postgres(&mut self, bin: &Path, name: &str, port: u16, settings: &[&str]) -> Result<()> {
        let mut command = unprivileged(isolated(bin.join("postgres")), &self.data);
        command.args(["-D", name, "-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]);
        command.args(settings.iter().flat_map(|setting| ["-c", setting]));
        let log = self.data.with_file_name(name).with_extension("log");
        let mut postgres = Service::start(&mut command, &log)?;
        postgres.stop_signal = "QUIT";
        self.processes.push(postgres);
        Ok(())
    }

    /// Lets each process exit by itself, where dropping the server kills them.
    pub(crate) fn shut_down(mut self) -> Result<()> {
        self.processes.iter().try_for_each(|process| process.signal("TERM"))?;
        Ok(self.processes.iter_mut().try_for_each(Service::finish)?)
    }

    /// Kills a Meridian node, starts it again after `downtime`, and waits until it serves.
    pub(crate) fn kill_for(&mut self, index: usize, downtime: Duration) -> Result<()> {
        let login = self.logins().swap_remove(index);
        drop(self.processes.remove(index));
        std::thread::sleep(downtime);
        self.processes.insert(index, self.nodes[index].take()?);
        Ok(self.processes[index].wait_until(|| login.sql("SELECT 1").is_ok())?)
    }

    /// Returns the superuser's login for each node.
    pub(crate) fn logins(&self) -> Vec<Login> {
        let ports = std::iter::once(&self.root.port).chain(&self.other_ports);
        ports.map(|&port| Login { port, ..self.root.clone() }).collect()
    }

    /// Returns the superuser's URL for each node.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.logins().iter().map(|it| format!("{}?sslmode={}", it.url(), it.ssl_mode())).collect()
    }

    /// Returns the CPU time of the processes, and of their children that have exited.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        Ok(self.cpu_seconds_of_each()?.into_iter().sum())
    }

    /// As [`Server::cpu_seconds`], for each process.
    pub(crate) fn cpu_seconds_of_each(&self) -> Result<Vec<f64>> {
        self.processes.iter().map(|process| Ok(process.usage().cpu_seconds()?)).collect()
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(Service::id)
    }

    /// Returns the ID of the first process.
    pub(crate) fn pid(&self) -> u32 {
        self.processes[0].id()
    }

    /// Returns the peak resident memory of the first process.
    pub(crate) fn peak_kib(&self) -> Result<u64> {
        Ok(self.processes[0].usage().memory_kib("VmHWM")?)
    }

    /// Lowers [`Server::peak_kib`] to the present resident memory.
    pub(crate) fn reset_peak(&self) -> Result<()> {
        Ok(self.processes[0].usage().reset_peak()?)
    }

    /// Returns the allocated megabytes of the data, as `du` counts them.
    pub(crate) fn megabytes(&self) -> f64 {
        fn of(path: &Path) -> f64 {
            match fs::read_dir(path) {
                Ok(entries) => entries.flatten().map(|entry| of(&entry.path())).sum(),
                Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512) as f64 / 1e6,
            }
        }
        of(&self.data)
    }

    fn add(&mut self, mut node: Node, log: PathBuf) -> Result<()> {
        node.log = log;
        self.processes.push(node.take()?);
        self.nodes.push(node);
        Ok(())
    }

    fn meridian(&self, binary: &Path) -> Command {
        let mut command = isolated(binary);
        command.current_dir(&self.data);
        command
    }

    fn ready(mut self) -> Result<Server> {
        // Without psql, the wait would only end at its deadline.
        let version = Command::new("psql").arg("--version").output();
        version.map_err(|error| format!("cannot start psql: {error}"))?;
        let logins = self.logins();
        for (process, login) in self.processes.iter_mut().zip(logins) {
            process.wait_until(|| login.sql("SELECT 1").is_ok())?;
        }
        Ok(self)
    }
}

/// Returns the directory of PostgreSQL's programs: `PG_BINDIR`, or else conda-forge's.
pub(crate) fn postgres_bin() -> Result<PathBuf> {
    std::env::var_os("PG_BINDIR").map_or_else(conda_postgres, |bin| Ok(bin.into()))
}

/// Returns the directory of PostgreSQL 15's programs: `PG_BINDIR`, or else Debian's.
pub(crate) fn postgres_15_bin() -> PathBuf {
    std::env::var_os("PG_BINDIR").unwrap_or("/usr/lib/postgresql/15/bin".into()).into()
}

/// Installs PostgreSQL 18 from conda-forge, and returns the directory of its programs.
pub(crate) fn conda_postgres() -> Result<PathBuf> {
    install::conda("postgresql", &["postgresql=18.6", "pgvector=0.8.1"])
}

/// Returns the binary in `MERIDIAN`, or else the release build.
pub(crate) fn default_binary() -> PathBuf {
    match std::env::var_os("MERIDIAN") {
        Some(binary) => crate::workspace_root().join(binary),
        None => install::target_dir().join("release/meridian"),
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.processes.clear();
        let _ = fs::remove_dir_all(&self.data);
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
