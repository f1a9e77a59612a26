//! `\c`, `\conninfo` and `\password`.

use anyhow::{Context, bail, ensure};
use cli_client::{Client, Config, connect, prompt_password};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;

use crate::reconnect::{self, Failover};
use crate::variables::unquote;
use crate::{Shell, statement};

/// Opens a new connection. The old one stays in use if that fails.
pub(crate) fn connect_to(shell: &mut Shell<'_>, words: &[&str]) -> anyhow::Result<()> {
    let words: Vec<String> =
        words.iter().map(|word| unquote(word).unwrap_or((*word).to_owned())).collect();
    let current = shell.client.sibling();
    let mut config = match &words[..] {
        // pg_dump writes this form for a database with an unusual name.
        [option, text] if option == "-reuse-previous=on" => current.retarget_to(text)?,
        [text] if text.contains("://") || text.contains('=') => {
            Config::new(text, |name| std::env::var(name).ok())?
        }
        _ if words.len() > 4 => bail!("usage: \\c [DATABASE [USER [HOST [PORT]]]], or \\c URL"),
        _ => {
            let word =
                |index: usize| words.get(index).map(String::as_str).filter(|word| *word != "-");
            current.retarget(std::array::from_fn(word))?
        }
    };
    config.may_prompt = shell.may_prompt;
    let attempt = shell.runtime.block_on(shell.interrupt.unless_raised(Box::pin(connect(config))));
    let client = attempt.context("canceled by user")?.context("the previous connection is kept")?;
    if shell.client.status != b'I' {
        eprintln!("The open transaction was rolled back.");
    }
    if client.config.servers != [shell.client.server.clone()] {
        shell.failover = Failover::new(&client);
    }
    shell.failover.awaits_rollback = false;
    eprint!("{}", describe(&client));
    reconnect::adopt(shell, client);
    Ok(())
}

/// Describes a connection.
pub(crate) fn describe(client: &Client) -> String {
    let database = &client.database;
    let user = client.config.user();
    let server = &client.server;
    let encryption = client.encryption().unwrap_or_else(|| "not encrypted".to_owned());
    format!("Connected to database \"{database}\" as user \"{user}\" at {server} ({encryption}).\n")
}

/// Asks for a new password and sends only its verifier.
pub(crate) fn set_password(shell: &mut Shell<'_>, role: Option<&str>) -> anyhow::Result<bool> {
    let role = match role {
        Some(role) => unquote(role).unwrap_or_else(|| role.to_ascii_lowercase()),
        None => {
            let Some(table) = statement::fetch(shell, "SELECT current_user")? else {
                return Ok(false);
            };
            table.rows.into_iter().flatten().flatten().collect()
        }
    };
    let ask = |label: &str| prompt_password(label)?.context("\\password needs a terminal");
    let password = ask(&format!("New password for user \"{role}\": "))?;
    ensure!(!password.is_empty(), "the password is empty, and was not changed");
    ensure!(password == ask("Enter it again: ")?, "the passwords do not match");
    let verifier = escape_literal(&scram_sha_256(password.as_bytes()));
    let text = format!("ALTER ROLE {} PASSWORD {verifier}", escape_identifier(&role));
    let is_done = statement::run(shell, &text, &mut statement::no_data)?;
    if is_done && role == shell.client.config.user() {
        shell.client.password = Some(password.into_bytes());
    }
    Ok(is_done)
}
