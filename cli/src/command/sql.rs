//! `meridian sql`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use cli_client::{Config, connect};
use node::pki::CertsDir;
use node::real::URL_FILE;
use node::server::embedded::{Embedded, EmbeddedError};
use node::setup::StoreSecrets;
use tokio::runtime::Runtime;

use crate::args::Sql;

/// Names an in-memory store, as in SQLite.
const IN_MEMORY: &str = ":memory:";

/// Opens a shell on a server or a store, or runs statements there.
pub(crate) fn run(runtime: &Runtime, mut sql: Sql) -> anyhow::Result<ExitCode> {
    let Some(store) = sql.directory.take() else {
        return run_at(runtime, sql.url.as_deref().unwrap_or_default(), &sql);
    };
    // psql takes a connection string here, and a directory's name must not disclose its password.
    let is_url =
        ["://", "host=", "dbname=", "password="].map(|part| store.to_string_lossy().contains(part));
    ensure!(
        !is_url.contains(&true) || store.is_dir(),
        "expected a directory: give a URL with --url"
    );
    let on_disk = Some(store.clone()).filter(|store| store.as_os_str() != IN_MEMORY);
    match runtime.block_on(Embedded::open(on_disk, true)) {
        Ok(node) => {
            let outcome = run_at(runtime, node.url().context("the node has no socket")?, &sql);
            runtime.block_on(node.close())?;
            outcome
        }
        Err(in_use @ EmbeddedError::InUse(_)) => {
            let url = std::fs::read_to_string(store.join(URL_FILE)).map_err(|_| in_use)?;
            let own = StoreSecrets::of(&store).directory().clone();
            if own.key(CertsDir::OPERATOR).exists() {
                sql.certs_dir.get_or_insert(own.0);
            }
            run_at(runtime, url.trim_end(), &sql)
        }
        Err(error) => Err(error.into()),
    }
}

fn run_at(runtime: &Runtime, url: &str, sql: &Sql) -> anyhow::Result<ExitCode> {
    let mut config = Config::new(url, |name| std::env::var(name).ok())?;
    if let Some(directory) = &sql.certs_dir {
        config = with_certificates(url, directory, config.user())?;
    }
    config.may_prompt = !sql.no_password;
    let client = runtime.block_on(connect(config))?;
    cli_shell::run(runtime, client, &sql.statements, None)
}

/// Takes the TLS parameters that the URL omits from a directory, in place of their variables.
fn with_certificates(url: &str, directory: &Path, user: &str) -> anyhow::Result<Config> {
    let directory = CertsDir(directory.to_owned());
    let client = format!("client.{user}");
    let ca = directory.certificate(CertsDir::CA);
    let own = directory.certificate(&client);
    ensure!(ca.try_exists()?, "{} does not exist: check --certs-dir", ca.display());
    Config::new(url, |name| match name {
        "PGSSLMODE" => Some("verify-full".to_owned()),
        "PGSSLROOTCERT" => Some(ca.display().to_string()),
        "PGSSLCERT" if own.exists() => Some(own.display().to_string()),
        "PGSSLKEY" if own.exists() => Some(directory.key(&client).display().to_string()),
        _ => std::env::var(name).ok(),
    })
}
