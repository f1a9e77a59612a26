//! `meridian sql`.

use std::process::ExitCode;

use tokio::runtime::Runtime;

use crate::args::Sql;
use crate::client::{Config, connect};
use crate::shell;

/// Opens a shell on a server, or runs statements there.
pub(crate) fn run(runtime: &Runtime, sql: Sql) -> anyhow::Result<ExitCode> {
    let url = sql.url.as_deref().unwrap_or_default();
    let mut config = Config::new(url, |name| std::env::var(name).ok())?;
    config.may_prompt = !sql.no_password;
    let client = runtime.block_on(connect(config))?;
    shell::run(runtime, client, &sql.statements, None)
}
