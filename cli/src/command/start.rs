//! `meridian start` and `meridian start-single-node`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use cli_client::signals::shutdown_signal;
use node::node::Node;
use node::real::files::FileBudget;
use node::real::scratch::ScratchDir;
use node::real::{PinnedPath, URL_FILE, isolation, object_stores, temp_files};
use node::rpc::Address;
use node::server::http::{Health, Readiness};
use node::server::process::{Locality, MAX_STOP, Ports, Process, ProcessOptions};
use node::sessions::{CACHE_PART, Memory, Sessions};
use tokio::runtime::Runtime;

use super::first_login::FirstLogin;
use super::launch::{AddressFile, parent_ended};
use super::{credentials, isolation_line, resolve};
use crate::args::{LaunchArgs, SqlLimits, Start, StartSingleNode};

/// How long a node delays reporting that it is ready while it sets root's first password.
const PASSWORD_WAIT: Duration = Duration::from_secs(5);

/// Prints a line for the operator, in the log's format.
macro_rules! report {
    ($level:ident, $($argument:tt)*) => {
        crate::logging::report(tracing::Level::$level, format_args!($($argument)*))
    };
}

/// Runs a node of a cluster until it is asked to end.
pub(crate) fn run(runtime: &Runtime, start: Start) -> anyhow::Result<ExitCode> {
    let advertised = start.advertise_addr.as_ref().unwrap_or(&start.rpc_addr);
    let addresses = [&start.sql_addr, advertised, &start.rpc_addr];
    let addresses = addresses.into_iter().chain(&start.http_addr);
    let security = credentials::for_node(&start.security, &start.store, addresses.clone())?;
    let login = FirstLogin::new(security.as_ref(), &start.security, addresses)?;
    runtime.block_on(async {
        let mut join = BTreeSet::new();
        for address in &start.join {
            join.insert(address.trim().parse::<Address>().context("invalid --join")?);
        }
        let advertised = match &start.advertise_addr {
            Some(address) => Some(address.parse::<Address>().context("invalid --advertise-addr")?),
            None => None,
        };
        let mut default_isolation = start.isolation.default_isolation;
        if default_isolation.take_if(|_| !join.is_empty()).is_some() {
            // One configuration file may serve both this command and init.
            tracing::warn!(
                "--default-isolation has no effect with --join: give it to meridian init"
            );
        }
        let options = ProcessOptions {
            audit_log: start.audit.path(&start.store, start.security.insecure),
            default_isolation,
            security,
            store: start.store,
            ports: Some(ports(&start.sql_addr, &start.rpc_addr).await?),
            advertised,
            // Without --join, an empty store starts a new cluster.
            join: (!join.is_empty()).then_some(join),
            locality: start.locality,
            files: FileBudget::acquire(1)?,
            range_options: start.engine.with_ranges(start.range_options),
        };
        let http = start.http_addr.as_deref();
        Box::pin(serve(options, login, http, start.sql_limits, start.launch, false)).await
    })
}

/// Runs a cluster of one node until it is asked to end.
pub(crate) fn run_alone(runtime: &Runtime, start: StartSingleNode) -> anyhow::Result<ExitCode> {
    let scratch = start.in_memory.then(ScratchDir::in_memory).transpose()?;
    let store = scratch.as_ref().map(ScratchDir::store).or(start.store);
    let store = store.context("give --store or --in-memory")?;
    let addresses = [&start.sql_addr, &start.rpc_addr];
    let addresses = addresses.into_iter().chain(&start.http_addr);
    let security = credentials::for_node(&start.security, &store, addresses.clone())?;
    let login = FirstLogin::new(security.as_ref(), &start.security, addresses)?;
    runtime.block_on(async {
        let mut range_options = start.engine.with_ranges(start.range_options);
        range_options.skips_fsync = start.unsafe_no_fsync || start.in_memory;
        let options = ProcessOptions {
            audit_log: start.audit.path(&store, start.security.insecure),
            security,
            store,
            ports: match start.no_tcp {
                true => None,
                false => Some(ports(&start.sql_addr, &start.rpc_addr).await?),
            },
            advertised: None,
            default_isolation: start.isolation.default_isolation,
            join: None,
            locality: Locality::default(),
            files: FileBudget::acquire(1)?,
            range_options,
        };
        let http = start.http_addr.as_deref();
        Box::pin(serve(options, login, http, start.sql_limits, start.launch, start.in_memory)).await
    })
}

async fn ports(sql: &str, rpc: &str) -> anyhow::Result<Ports> {
    Ok(Ports { sql: resolve(sql).await?, rpc: resolve(rpc).await? })
}

async fn serve(
    mut options: ProcessOptions,
    login: Option<FirstLogin>,
    http: Option<&str>,
    limits: SqlLimits,
    launch: LaunchArgs,
    is_in_memory: bool,
) -> anyhow::Result<ExitCode> {
    if let Some(bytes) = limits.sql_memory {
        options.range_options.engine.caches.columns = bytes / CACHE_PART;
    }
    let sql_memory = limits.sql_memory.unwrap_or_else(node::real::machine::sql_memory);
    let store = options.store.clone();
    if launch.no_socket_polling {
        node::real::disable_socket_polling();
    }
    let security = options.security.clone();
    let tls = security.as_ref().map(|security| security.tls.clone());
    if let Some(tls) = &tls {
        tokio::spawn(tls.clone().maintain());
    }
    let health = match http {
        Some(address) => {
            let listen = Health::listen(
                resolve(address).await?,
                options.files.side_connections,
                tls.clone(),
            )
            .await;
            Some(listen.with_context(|| format!("cannot listen on {address}"))?)
        }
        None => None,
    };
    let sessions = |node: &Node, locked: &PinnedPath| {
        let temp = temp_files::open(locked, limits.sql_temp_storage as u64);
        Sessions::new(node, Memory::with_temp(sql_memory, temp))
            .with_object_stores(object_stores())
            .with_fault_injection(launch.allow_fault_injection)
    };
    // Handle signals during startup too, so that a node waiting for its cluster exits cleanly.
    let mut end = std::pin::pin!(async {
        tokio::select! {
            biased;
            ended = shutdown_signal() => ended,
            () = parent_ended(&launch) => Ok(()),
        }
    });
    let has_ports = options.ports.is_some();
    let skips_fsync = options.range_options.skips_fsync;
    let mut process = tokio::select! {
        biased;
        ended = &mut end => {
            ended?;
            return Ok(ExitCode::SUCCESS);
        }
        process = Process::start(options, sessions) => process?,
    };
    if skips_fsync && !is_in_memory && !process.node().has_peers() {
        tracing::warn!("fsync is off: a power loss can lose commits or damage the store");
    }
    let socket = match launch.socket_dir.as_deref() {
        None if has_ports => None,
        directory => Some(process.listen_on_socket(directory).await?),
    };
    if let Some(health) = &health {
        health.attach(process.monitor());
    }
    let mut prepare = Box::pin(async {
        match &login {
            Some(login) => login.prepare(&process).await,
            None => Ok(()),
        }
    });
    let prepared = tokio::time::timeout(PASSWORD_WAIT, &mut prepare).await;
    let prepare = async move {
        match prepared {
            Ok(result) => result,
            Err(_) => prepare.await,
        }
    };
    let env = process.node().node().env();
    let sql = process.sql_address();
    let rpc = process.rpc_address().to_string();
    let tcp = login.as_ref().map_or_else(|| url(sql), |login| login.url(sql.port()));
    // A secure node publishes the URL with which a client certificate works.
    let published = socket.as_ref().filter(|_| login.is_none()).unwrap_or(&tcp);
    // Only `meridian sql DIRECTORY` needs this file, so a full disk is no reason to stop.
    let locked = process.store();
    let mut files = Vec::from_iter(AddressFile::write(&locked.join(URL_FILE), published).ok());
    for (path, line) in [(&launch.rpc_addr_file, &rpc), (&launch.url_file, published)] {
        let file = path.as_deref().map(|path| AddressFile::write(&locked.locate(path), line));
        files.extend(file.transpose()?);
    }
    report!(INFO, "meridian node {} is ready", env.node_id);
    if has_ports {
        report!(INFO, "  sql:   {tcp}");
        report!(INFO, "  rpc:   {rpc}");
    }
    if let Some(socket) = &socket {
        report!(INFO, "  socket: {socket}");
    }
    report!(INFO, "  store: {}", store.display());
    if let Some(health) = &health {
        let scheme = if tls.is_some() { "https" } else { "http" };
        report!(INFO, "  http:  {scheme}://{}/health", health.address());
        report!(INFO, "  console: {scheme}://{}/", health.address());
    }
    if let Some((cluster_id, _)) = tls.and_then(|tls| tls.member()) {
        report!(INFO, "  cluster: {cluster_id:016x}");
    }
    if let Some(command) = login.as_ref().and_then(|login| login.shell_command(sql.port())) {
        report!(INFO, "  shell: {command}");
    }
    if let Some(level) = isolation::current(process.node().node()) {
        report!(INFO, "  {}", isolation_line(&level));
    }
    let status = tokio::select! {
        biased;
        ended = &mut end => {
            ended?;
            report!(INFO, "stopping");
            if let Some(health) = &health {
                health.set(Readiness::NotReady("stopping".into()));
            }
            ExitCode::SUCCESS
        }
        why = process.failed(health.as_ref()) => {
            report!(ERROR, "meridian: the store has stopped: {why}. {}", why.remedy());
            if let Some(security) = &security
                && let Err(error) = security.secrets.erase_if_removed(&why)
            {
                report!(ERROR, "meridian: cannot delete the keys in the store: {error}");
            }
            ExitCode::FAILURE
        }
        Err(error) = prepare => {
            report!(ERROR, "meridian: cannot save root's password: {error:#}");
            ExitCode::FAILURE
        }
    };
    drop(files);
    if tokio::time::timeout(MAX_STOP, process.stop()).await.is_err() {
        report!(ERROR, "meridian: shutdown timed out; exiting without waiting");
        std::process::exit(1);
    }
    Ok(status)
}

/// Returns the connection URL for clients.
pub(crate) fn url(address: std::net::SocketAddr) -> String {
    format!("postgresql://root@{address}/defaultdb?sslmode=disable")
}
