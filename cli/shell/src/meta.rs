//! Meta-commands: backslash commands that the shell itself handles.

use std::fs::File;
use std::io::{BufReader, Write};

use anyhow::{Context, anyhow, bail, ensure};

use crate::files::{self, Stream};
use crate::source::Source;
use crate::statement::{self, CopyData};
use crate::variables::boolean;
use crate::{
    Outcome, Shell, buffer, copy, describe, help, login, pager, pset, reconnect, run_source,
};

/// Maximum nesting of `\i`.
const MAX_SCRIPTS: usize = 32;

/// The commands that work after `\restrict`, with which pg_dump keeps the text of an untrusted
/// server from running programs or touching files.
const UNRESTRICTED: [&str; 11] =
    ["q", "quit", "?", "h", "help", "d", "dt", "timing", "x", "restrict", "unrestrict"];

/// Runs a command, given without its backslash.
pub(crate) fn run(
    shell: &mut Shell<'_>,
    line: &str,
    data: CopyData<'_>,
) -> anyhow::Result<Outcome> {
    let line = line.trim().trim_end_matches(';').trim_end();
    let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim();
    let outcome = match name {
        _ if shell.restriction.is_some() && !UNRESTRICTED.contains(&name) => {
            Err(anyhow!("\\{name} is not allowed between \\restrict and \\unrestrict"))
        }
        "q" | "quit" => return Ok(Outcome::Quit),
        "d" | "dt" if shell.style.is_verbatim => {
            for query in describe::brief::queries(rest) {
                if !statement::run(shell, &query, data)? {
                    return Ok(Outcome::Failed);
                }
            }
            Ok(true)
        }
        _ => dispatch(shell, name, rest, line, data),
    };
    Ok(outcome.inspect_err(|error| eprintln!("{error:#}")).unwrap_or(false).into())
}

/// Runs the commands that read their own arguments. Returns false after reporting a failure.
fn dispatch(
    shell: &mut Shell<'_>,
    name: &str,
    rest: &str,
    line: &str,
    data: CopyData<'_>,
) -> anyhow::Result<bool> {
    match name {
        "?" => help::commands(shell)?,
        "h" | "help" => help::syntax(shell, rest)?,
        "restrict" => shell.restriction = shell.restriction.take().or(Some(rest.to_owned())),
        "unrestrict" => shell.restriction = shell.restriction.take().filter(|key| key != rest),
        "timing" => {
            shell.timing = if rest.is_empty() { !shell.timing } else { boolean("\\timing", rest)? };
            eprintln!("Timing is {}.", if shell.timing { "on" } else { "off" });
        }
        "x" => pset::set(shell, "expanded", Some(rest).filter(|rest| !rest.is_empty()))?,
        "copy" => return copy::run(shell, rest, data),
        "o" | "out" => {
            let target = buffer::open_target(shell, rest)?;
            std::mem::replace(&mut shell.redirect, target).map(Stream::close).transpose()?;
        }
        "g" | "gx" => return buffer::send(shell, rest, name == "gx", data),
        "!" => {
            let command = if rest.is_empty() { "exec \"${SHELL:-sh}\"" } else { rest };
            let status = shell.interrupt.run_program(&mut files::program(command))?;
            ensure!(status.success(), "the command failed: {status}");
        }
        "sf" | "sf+" | "sv" | "sv+" => return describe::definition::show(shell, name, rest),
        _ if describe::is_command(name) => return describe::run(shell, name, rest),
        _ => {
            let Some(usage) = help::usage(short_name(name)) else {
                bail!("unknown command \\{line}; \\? lists them");
            };
            let words = shell.variables.arguments(rest)?;
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            return with_arguments(shell, short_name(name), &words, usage);
        }
    }
    Ok(true)
}

/// Maps the long name of a command to its short one.
fn short_name(name: &str) -> &str {
    match name {
        "connect" => "c",
        "edit" => "e",
        "include" => "i",
        "include_relative" => "ir",
        "print" => "p",
        "reset" => "r",
        name => name,
    }
}

fn with_arguments(
    shell: &mut Shell<'_>,
    name: &str,
    words: &[&str],
    usage: &str,
) -> anyhow::Result<bool> {
    let first = words.first().copied();
    match (name, words) {
        ("c", _) => {
            // The rest of a script must never run in the wrong database.
            login::connect_to(shell, words).inspect_err(|_| shell.must_stop = true)?;
        }
        ("conninfo", []) => pager::show(shell, &login::describe(&shell.client))?,
        ("password", [] | [_]) => return login::set_password(shell, first),
        ("i" | "ir", [file]) => return include(shell, file, name == "ir"),
        ("e", [] | [_]) => buffer::edit(shell, first)?,
        ("p", []) => pager::show(shell, &format!("{}\n", shell.buffer))?,
        ("r", []) => shell.buffer.clear(),
        ("gset", [] | [_]) => return buffer::store(shell, first.unwrap_or_default()),
        ("watch", _) => return buffer::watch(shell, words),
        ("echo", _) => writeln!(cli_client::terminal::stdout(), "{}", words.join(" "))?,
        ("set", []) => pager::show(shell, &shell.variables.list())?,
        ("set", [name, value @ ..]) => shell.variables.set(name, Some(value.concat()))?,
        ("unset", [name]) => shell.variables.set(name, None)?,
        ("pset", []) => pager::show(shell, &pset::list(shell))?,
        ("pset", [name] | [name, _]) => pset::set(shell, name, words.get(1).copied())?,
        ("t", [] | [_]) => pset::set(shell, "tuples_only", first)?,
        ("demo", _) => demo(shell, words)?,
        _ => bail!("usage: {usage}"),
    }
    Ok(true)
}

/// Runs a script. As in psql, `\q` ends only that script.
fn include(shell: &mut Shell<'_>, file: &str, is_relative: bool) -> anyhow::Result<bool> {
    ensure!(shell.scripts.len() < MAX_SCRIPTS, "scripts are nested more than {MAX_SCRIPTS} deep");
    let path = match shell.scripts.last().and_then(|script| script.parent()) {
        Some(directory) if is_relative => directory.join(files::path(file)),
        _ => files::path(file),
    };
    let name = path.display().to_string();
    let file = BufReader::new(File::open(&path).context(name.clone())?);
    let mut source = Source::reader(file, shell.encoding);
    shell.scripts.push(path);
    let outcome = run_source(shell, &mut source);
    shell.scripts.pop();
    // A dump that stopped early must not leave its caller restricted.
    shell.restriction = None;
    let has_failed = outcome.context(name.clone())? == Outcome::Failed;
    if let Some(line) = source.item_line.filter(|_| has_failed) {
        eprintln!("{name} stopped at line {line}.");
    }
    Ok(!has_failed)
}

fn demo(shell: &mut Shell<'_>, words: &[&str]) -> anyhow::Result<()> {
    let demo = shell.demo.as_mut().context("\\demo works only in \"meridian demo\"")?;
    if let ["connect", target] = words {
        let address = demo.address(target)?;
        let host = address.ip().to_string();
        let port = address.port().to_string();
        return login::connect_to(shell, &["-", "-", &host, &port]);
    }
    let text = demo.command(words)?;
    let servers = demo.servers();
    pager::show(shell, &text)?;
    if servers.contains(&(shell.client.server.clone(), false)) {
        reconnect::recover(shell, &anyhow!("its node was killed"), None);
    }
    Ok(())
}
