//! `cargo xtask parallel-reads`: runs the manual's recipes for Spark, DuckDB and ConnectorX.

use std::fs;
use std::path::{Path, PathBuf};

use crate::external::install;
use crate::external::process::{self, Result, free_port};
use crate::external::servers::{Server, random_secret};

/// Where Debian's `libpostgresql-jdbc-java` puts the driver.
const PGJDBC: &str = "/usr/share/java/postgresql.jar";

/// Runs the recipes on three nodes with TLS and passwords.
pub(crate) fn run(root: &Path) -> Result<()> {
    let driver = std::env::var_os("PGJDBC").map_or_else(|| PathBuf::from(PGJDBC), PathBuf::from);
    if !driver.is_file() {
        return Err(
            format!("{} is missing: install pgjdbc, or set PGJDBC", driver.display()).into()
        );
    }
    let sources = root.join("cli/clients/parallel_reads");
    let bin = install::python("parallel-reads", &sources.join("requirements.txt"))?;
    let directory = Path::new("/var/tmp").join(format!("meridian-{}", &random_secret()?[..8]));
    println!("Logs: {}", directory.display());
    let server = Server::meridian_cluster(&directory)?;
    let ca = server.root.ca.as_ref().ok_or("the cluster has no CA certificate")?;
    // ConnectorX does not accept `verify-full`.
    let url = format!("{}?sslmode=require&sslrootcert={}", server.root.url(), ca.display());
    let mut python = server.root.command(bin.join("python"));
    python.current_dir(&directory).env("HOME", &directory);
    python.env("DATABASE_URL", url).env("PGJDBC", driver);
    python.arg(sources.join("recipes.py")).arg(root.join("docs/develop/parallel-reads.md"));
    python.args([free_port()?, free_port()?].map(|port| port.to_string()));
    println!("{}", process::run(&mut python, &directory.join("recipes.log"))?);
    drop(server);
    Ok(fs::remove_dir_all(directory)?)
}
