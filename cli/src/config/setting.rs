//! Checks a configured value and turns it into command-line arguments.

use std::error::Error;
use std::ffi::OsString;

use anyhow::{bail, ensure};
use clap::{Arg, ArgAction, Command};

/// The flag that names the file. The file cannot set it.
pub(super) const CONFIG_FLAG: &str = "config";

/// Returns the long name and definition of each flag that can be configured.
pub(super) fn configurable_flags(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let flags = command.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag)));
    flags.filter(|(name, _)| ![CONFIG_FLAG, "help", "version"].contains(name))
}

/// The value of one variable or key.
#[derive(Clone)]
pub(super) struct Setting {
    /// The variable, or the file, line and key, for error messages.
    pub(super) origin: String,
    /// One value, or the elements of an array.
    pub(super) values: Vec<OsString>,
}

impl Setting {
    /// Returns the equivalent arguments. Errors omit the value, which may be a secret.
    pub(super) fn arguments(&self, name: &str, flag: &Arg) -> anyhow::Result<Vec<OsString>> {
        let is_repeatable = matches!(flag.get_action(), ArgAction::Append);
        ensure!(is_repeatable || self.values.len() == 1, "expected one value, not an array");
        if !flag.get_action().takes_values() {
            return match self.values[0].to_string_lossy().trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => Ok(vec![format!("--{name}").into()]),
                "false" | "no" | "off" | "0" => Ok(Vec::new()),
                _ => bail!("expected true or false"),
            };
        }
        let arguments = self.values.iter().map(|value| {
            check(flag, value)?;
            let mut argument = OsString::from(format!("--{name}="));
            argument.push(value);
            Ok(argument)
        });
        arguments.collect()
    }
}

/// Runs the flag's value parser, which clap exposes only through a command.
fn check(flag: &Arg, value: &OsString) -> anyhow::Result<()> {
    let probe = Arg::new("value")
        .value_parser(flag.get_value_parser().clone())
        .value_delimiter(flag.get_value_delimiter());
    let command = Command::new("probe").no_binary_name(true).arg(probe);
    let Err(error) = command.try_get_matches_from([&OsString::from("--"), value]) else {
        return Ok(());
    };
    match error.source() {
        Some(reason) => bail!("invalid value: {reason}"),
        None => bail!("invalid value"),
    }
}
