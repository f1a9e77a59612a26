//! `meridian backup`: builds one SQL statement and runs it. The server reads and writes the files.

use std::path::{Component, Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use cli_client::{Config, connect};
use cli_shell::Statements;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio::runtime::Runtime;

use crate::args::{Backup, Transfer};

/// A statement without its location, which goes after `head`.
#[derive(Default)]
struct Statement {
    head: String,
    as_of: String,
    options: Vec<String>,
}

impl Statement {
    fn option(&mut self, name: &str, value: Option<String>) {
        self.options.extend(value.map(|value| format!("{name} = {}", escape_literal(&value))));
    }

    fn flag(&mut self, name: &str, is_set: bool) {
        self.options.extend(is_set.then(|| name.to_owned()));
    }

    fn passphrase(&mut self, file: Option<PathBuf>) -> anyhow::Result<()> {
        let Some(file) = file else { return Ok(()) };
        let text = std::fs::read(file).and_then(|bytes| node::text::decode(&bytes, None));
        let text = text.context("cannot read the passphrase file")?;
        let line = text.lines().next().filter(|line| !line.is_empty());
        let line = line.context("the first line of the passphrase file is empty")?;
        self.option("encryption_passphrase", Some(line.to_owned()));
        Ok(())
    }

    /// Applies the flags that BACKUP and RESTORE share, and returns their targets.
    fn transfer(&mut self, transfer: Transfer) -> anyhow::Result<String> {
        let Transfer { database, table, as_of, passphrase_file, detached } = transfer;
        self.as_of.extend(as_of.map(|time| format!("AS OF SYSTEM TIME {}", escape_literal(&time))));
        self.passphrase(passphrase_file)?;
        self.flag("detached", detached);
        for name in &table {
            ensure!(is_table_name(name), "--table {name} is not a valid name; quote it as in SQL");
        }
        let databases: Vec<String> = database.iter().map(|name| escape_identifier(name)).collect();
        Ok(match (databases.is_empty(), table.is_empty()) {
            (false, _) => format!("DATABASE {}", databases.join(", ")),
            (_, false) => format!("TABLE {}", table.join(", ")),
            _ => String::new(),
        })
    }
}

/// Returns whether the text has balanced quotes, and only words and dots outside them.
fn is_table_name(text: &str) -> bool {
    let mut unquoted = text.split('"').step_by(2).flat_map(str::chars);
    !text.is_empty()
        && text.matches('"').count().is_multiple_of(2)
        && unquoted.all(|c| c.is_alphanumeric() || matches!(c, '_' | '.'))
}

/// Runs a subcommand.
pub(crate) fn run(runtime: &Runtime, command: Backup) -> anyhow::Result<ExitCode> {
    let mut statement = Statement::default();
    let destination = match command {
        Backup::Create { destination, transfer, incremental, full_after, protect_for, keep } => {
            let into = if incremental { "INTO LATEST IN" } else { "INTO" };
            statement.head = format!("BACKUP {} {into}", statement.transfer(transfer)?);
            statement.option("full_after", full_after);
            statement.option("protect_for", protect_for);
            statement.option("keep", keep);
            destination
        }
        Backup::Restore {
            destination,
            transfer,
            backup_id,
            new_db_name,
            new_table_name,
            into_db,
            skip_missing_foreign_keys,
            resume_schedules,
            skip_cluster_settings,
            remove_regions,
        } => {
            let id = backup_id.map_or("LATEST".to_owned(), |id| escape_literal(&id));
            statement.head = format!("RESTORE {} FROM {id} IN", statement.transfer(transfer)?);
            statement.option("new_db_name", new_db_name);
            statement.option("new_table_name", new_table_name);
            statement.option("into_db", into_db);
            statement.flag("skip_missing_foreign_keys", skip_missing_foreign_keys);
            statement.flag("resume_schedules", resume_schedules);
            statement.flag("skip_cluster_settings", skip_cluster_settings);
            statement.flag("remove_regions", remove_regions);
            destination
        }
        Backup::List { destination } => {
            statement.head = "SHOW BACKUPS IN".to_owned();
            destination
        }
        Backup::Verify { destination, backup_id, passphrase_file } => {
            let id = backup_id.map(|id| escape_literal(&id)).unwrap_or_default();
            statement.head = format!("VERIFY BACKUP {id} IN");
            statement.passphrase(passphrase_file)?;
            destination
        }
        Backup::Expire { destination, keep, older_than } => {
            statement.head = "EXPIRE BACKUPS IN".to_owned();
            statement.option("keep", keep);
            statement.option("older_than", older_than);
            destination
        }
    };
    let mut config = Config::new(destination.url.as_deref().unwrap_or_default(), variable)?;
    config.may_prompt = !destination.no_password;
    let client = runtime.block_on(connect(config))?;
    let location = escape_literal(&resolve(&destination.location.0, client.is_local())?);
    let Statement { head, as_of, options } = statement;
    let with = if options.is_empty() { "" } else { "WITH" };
    let execute = vec![format!("{head} {location} {as_of} {with} {}", options.join(", "))];
    cli_shell::run(runtime, client, &Statements::only(execute), None)
        .context("the outcome is unknown; a job that has started continues (see SHOW JOBS)")
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the location in a form that does not depend on this process.
fn resolve(location: &str, is_local: bool) -> anyhow::Result<String> {
    ensure!(!location.is_empty(), "the destination is empty");
    if location.starts_with("s3://") {
        return Ok(with_environment(location));
    }
    if location.contains(":/") || !is_local && location.starts_with('/') {
        return Ok(location.to_owned());
    }
    ensure!(is_local, "the directory is on the server's machine, so its path must be absolute");
    let mut path = PathBuf::new();
    for part in std::path::absolute(Path::new(location))?.components() {
        path.push(part);
        if part == Component::ParentDir {
            path = path.canonicalize().context("cannot resolve \"..\" in the destination")?;
        }
    }
    path.into_os_string().into_string().ok().context("the destination is not valid UTF-8")
}

/// Adds the settings that an `s3://` URL lacks. Credentials come from one source only.
fn with_environment(url: &str) -> String {
    let query = url.split_once('?').unwrap_or_default().1.to_ascii_uppercase();
    let has = |name: &str| query.split('&').any(|pair| pair.split('=').next() == Some(name));
    let endpoint = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(variable);
    let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(variable);
    let mut settings = vec![("AWS_ENDPOINT", endpoint), ("AWS_REGION", region)];
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    if !has("AUTH") && !keys.into_iter().any(has) {
        settings.extend(keys.map(|name| (name, variable(name))));
    }
    let mut url = url.to_owned();
    for (name, value) in settings {
        if let Some(value) = value.filter(|_| !has(name)) {
            let separator = if url.contains('?') { '&' } else { '?' };
            url += &format!("{separator}{name}={}", utf8_percent_encode(&value, NON_ALPHANUMERIC));
        }
    }
    url
}
