//! The case `reflection`: a server's CPU time for `pg_dump` and for ORMs that read a real schema.

use std::path::Path;
use std::time::Duration;

use super::{Measurements, Options, wait_until_idle};
use crate::external::install;
use crate::external::process::{Result, run};
use crate::external::servers::Server;

/// Debian packages, their versions, and their schemas below `usr/share/PACKAGE`.
const SCHEMAS: [(&str, &str, &str); 2] = [
    ("zabbix-server-pgsql", "1:6.0.14", "schema.sql.gz"),
    ("icinga2-ido-pgsql", "2.13.6", "schema/pgsql.sql"),
];
/// Each client, and the runs that it takes to fill enough of the kernel's clock ticks.
const CLIENTS: [(&str, u32); 4] =
    [("pg_dump", 10), ("sqlalchemy", 5), ("sqlalchemy-tables", 1), ("django", 1)];

/// Returns the CPU seconds of one run as `CLIENT/SERVER`.
pub(super) fn compare(options: &Options, directory: &Path) -> Result<Measurements> {
    let scripts = crate::workspace_root().join("cli/clients/suites");
    let python = install::python("suites", &scripts.join("requirements.txt"))?.join("python");
    let target = options.start_target(&directory.join("target"))?;
    // PostgreSQL would spend much of its time compiling these queries.
    let peer = options.start_peer(&directory.join("peer"), &["jit=off"])?;
    let log = directory.join("clients.log");
    load(&target, &log)?;
    load(&peer, &log)?;
    let tables = peer.root.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'")?;
    println!("\n== reflection: {tables} tables, CPU time of the server");
    let mut measured = Measurements::default();
    for (client, runs) in CLIENTS {
        wait_until_idle(&target, &peer)?;
        let (mut seconds, mut outputs) = ([0.0; 2], [String::new(), String::new()]);
        for (at, server) in [&target, &peer].into_iter().enumerate() {
            let mut command = server.root.command(&python);
            command.arg(scripts.join("reflect.py")).arg(client);
            if client == "pg_dump" {
                command = server.root.command(options.postgres()?.join(client));
                command.arg("--schema-only");
            }
            let before = server.cpu_seconds()?;
            for _ in 0..runs {
                outputs[at] = run(&mut command, &log)?;
            }
            // A PostgreSQL backend counts once it has exited.
            std::thread::sleep(Duration::from_millis(200));
            seconds[at] = (server.cpu_seconds()? - before) / f64::from(runs);
        }
        // The script prints a line for each object, and a dump a statement.
        let [own, others] = outputs.map(|text| {
            text.lines().filter(|line| client != "pg_dump" || line.starts_with("CREATE")).count()
        });
        if own != others {
            return Err(format!("{client} found {own} objects, but {others} on the peer").into());
        }
        let [own, others] = seconds;
        println!("{client:<18} target {own:.3} s, peer {others:.3} s, ratio {:.2}", own / others);
        measured.set(format!("{client}/target"), own);
        measured.set(format!("{client}/peer"), others);
    }
    Ok(measured)
}

fn load(server: &Server, log: &Path) -> Result<()> {
    for (name, version, file) in SCHEMAS {
        let package = format!("{name}={version}*");
        let root = install::cached(name, &package, |to| install::unpack_debian(&package, to))?;
        let mut psql = server.root.command("bash");
        psql.args(["-o", "pipefail", "-c", "gzip -dcf \"$0\" | psql -Xq -v ON_ERROR_STOP=1"]);
        run(psql.arg(root.join("usr/share").join(name).join(file)), log)?;
    }
    server.root.sql("ANALYZE").map(drop)
}
