//! Takes flags from environment variables and a TOML file.
//!
//! A lenient first parse finds the subcommand and the flags on the command line. Each other flag
//! that has a variable or a key is appended as an argument, so clap applies the same rules to all
//! three sources. Names come from the clap command: a new flag needs no code here.

mod file;
mod setting;

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Context;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Command, CommandFactory, FromArgMatches, Parser};

use crate::args::{Args, help};
use file::ConfigFile;
use setting::{CONFIG_FLAG, Setting, configurable_flags};

const VARIABLE_PREFIX: &str = "MERIDIAN_";

type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// Parses the process's arguments, environment and configuration file. Exits with 2 on an error.
pub(crate) fn parse() -> Args {
    // The lenient parse and the layout of the help would take a large part of a node's start.
    if !std::env::vars_os().any(|(name, _)| name.to_string_lossy().starts_with(VARIABLE_PREFIX))
        && let Ok(args @ Args { config: None, .. }) = Args::try_parse()
    {
        return args;
    }
    let arguments = std::env::args_os().collect();
    try_parse(arguments, &|name| std::env::var_os(name)).unwrap_or_else(|error| error.exit())
}

fn try_parse(mut arguments: Vec<OsString>, env: Environment<'_>) -> Result<Args, clap::Error> {
    let added = configured_arguments(Args::command(), &arguments, env)
        .map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error:#}\n")))?;
    let end = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
    arguments.splice(end..end, added.iter().flat_map(|flag| flag.arguments.clone()));
    let matches = help::arrange(Args::command()).try_get_matches_from(arguments);
    matches.and_then(|matches| Args::from_arg_matches(&matches)).map_err(|error| {
        if error.kind() != ErrorKind::ArgumentConflict || added.is_empty() {
            return error;
        }
        let mut message = error.to_string().trim_start_matches("error: ").to_owned();
        message.extend(added.iter().map(|flag| format!("note: also set: {}\n", flag.origin)));
        clap::Error::raw(error.kind(), message)
    })
}

/// A flag that the environment or the file supplies.
struct ConfiguredFlag {
    origin: String,
    arguments: Vec<OsString>,
}

fn configured_arguments(
    mut root: Command,
    arguments: &[OsString],
    env: Environment<'_>,
) -> anyhow::Result<Vec<ConfiguredFlag>> {
    // This fails only for --help and --version, which must work despite a broken configuration.
    let Ok(matches) = root.clone().ignore_errors(true).try_get_matches_from(arguments) else {
        return Ok(Vec::new());
    };
    root.build();
    let mut command = &root;
    let mut matches = &matches;
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name).expect("clap matched this subcommand");
        matches = inner;
        path.push(name);
    }
    if command.is_subcommand_required_set() {
        return Ok(Vec::new());
    }
    let file = matches.get_one::<PathBuf>(CONFIG_FLAG).cloned();
    let file = file.or_else(|| variable(CONFIG_FLAG, env).map(|(_, path)| path.into()));
    let file = file.map(|path| ConfigFile::load(&path, &root)).transpose()?.unwrap_or_default();

    let mut added = Vec::new();
    for (name, flag) in configurable_flags(command) {
        if matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine) {
            continue;
        }
        // A node's directory must not change how the shell connects to other servers.
        if path == ["sql"] && name == "certs-dir" {
            continue;
        }
        // A store on the command line replaces the configured server.
        if path == ["sql"] && name == "url" && matches.contains_id("directory") {
            continue;
        }
        let setting = match variable(name, env) {
            Some((origin, value)) => Some(Setting { origin, values: vec![value] }),
            None => file.get(&path, name).cloned(),
        };
        if let Some(setting) = setting {
            let arguments = setting.arguments(name, flag).context(setting.origin.clone())?;
            added.push(ConfiguredFlag { origin: setting.origin, arguments });
        }
    }
    Ok(added)
}

/// Returns the name and value of a flag's variable. An empty variable counts as unset.
fn variable(flag: &str, env: Environment<'_>) -> Option<(String, OsString)> {
    let name = format!("{VARIABLE_PREFIX}{}", flag.replace('-', "_").to_ascii_uppercase());
    let value = env(&name).filter(|value| !value.is_empty())?;
    Some((name, value))
}

#[cfg(test)]
mod tests;
