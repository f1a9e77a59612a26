//! `cargo xtask with-server`: runs a command against a temporary server.

use std::process::Command;

use crate::external::process::{Result, run_visibly};
use crate::external::servers::{Login, Server, postgres_15_bin, random_secret};

const USAGE: &str = "usage: cargo xtask with-server meridian|demo|postgres COMMAND [ARGUMENT...]";

/// The command finds an empty database in libpq's variables, and in arguments `URL`, `CONNINFO`
/// and `PORT`.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let [kind, program, arguments @ ..] = args else { return Err(USAGE.into()) };
    let directory = std::env::temp_dir().join(format!("meridian-{}", &random_secret()?[..8]));
    let server = match kind.as_str() {
        "meridian" => Server::meridian_single(&directory)?,
        "demo" => Server::meridian_demo(&directory)?,
        // It only supplies results, so it need not be durable.
        "postgres" => Server::postgres_of(
            &postgres_15_bin(),
            &directory,
            &["fsync=off", "wal_level=logical"],
        )?,
        _ => return Err(USAGE.into()),
    };
    // Meridian's default collation, which comparisons need on both servers.
    server.root.sql("CREATE DATABASE scratch TEMPLATE template0 LC_COLLATE 'C'")?;
    let login = Login { database: "scratch".into(), ..server.root.clone() };
    // Installers need the caller's variables, which the login's own command omits.
    let mut command = Command::new(program);
    command
        .envs(login.command(program).get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.args(arguments.iter().map(|argument| match argument.as_str() {
        "URL" => login.url(),
        "CONNINFO" => format!("host=127.0.0.1 port={} user=root dbname=scratch", login.port),
        "PORT" => login.port.to_string(),
        _ => argument.clone(),
    }));
    run_visibly(&mut command).map_err(|error| format!("{error}; see {}", directory.display()))?;
    drop(server);
    Ok(std::fs::remove_dir_all(directory)?)
}
