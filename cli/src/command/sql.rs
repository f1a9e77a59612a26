//! `meridian sql`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::ensure;
use node::real::pki::CertsDir;
use tokio::runtime::Runtime;

use crate::args::Sql;
use crate::client::{Config, connect};
use crate::shell;

/// Opens a shell on a server, or runs statements there.
pub(crate) fn run(runtime: &Runtime, sql: Sql) -> anyhow::Result<ExitCode> {
    let url = sql.url.as_deref().unwrap_or_default();
    let mut config = Config::new(url, |name| std::env::var(name).ok())?;
    if let Some(directory) = &sql.certs_dir {
        config = with_certificates(url, directory, config.user())?;
    }
    config.may_prompt = !sql.no_password;
    let client = runtime.block_on(connect(config))?;
    shell::run(runtime, client, &sql.statements, None)
}

/// Takes the TLS parameters that the URL omits from a directory, in place of their variables.
fn with_certificates(url: &str, directory: &Path, user: &str) -> anyhow::Result<Config> {
    let (directory, client) = (CertsDir(directory.to_owned()), format!("client.{user}"));
    let (ca, own) = (directory.certificate(CertsDir::CA), directory.certificate(&client));
    ensure!(ca.try_exists()?, "{} does not exist: check --certs-dir", ca.display());
    Config::new(url, |name| match name {
        "PGSSLMODE" => Some("verify-full".to_owned()),
        "PGSSLROOTCERT" => Some(ca.display().to_string()),
        "PGSSLCERT" if own.exists() => Some(own.display().to_string()),
        "PGSSLKEY" if own.exists() => Some(directory.key(&client).display().to_string()),
        _ => std::env::var(name).ok(),
    })
}
