//! Reads the TOML configuration file. Keys are flags, and tables are subcommands.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Command;
use toml::de::{DeTable, DeValue};

use super::setting::{Setting, configurable_flags};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The lowest Jaro similarity at which a name is suggested.
const SUGGEST_ABOVE: f64 = 0.8;

/// The settings of a file, by dotted table name and flag.
#[derive(Default)]
pub(super) struct ConfigFile(BTreeMap<(String, String), Setting>);

/// The text of a file. Errors cite line numbers but not lines, which may hold secrets.
struct Source<'a> {
    path: &'a Path,
    text: &'a str,
}

impl Source<'_> {
    fn position(&self, offset: usize) -> String {
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        format!("{}, line {line}", self.path.display())
    }
}

impl ConfigFile {
    /// Reads a file and checks all its names against `root`, which must be built.
    pub(super) fn load(path: &Path, root: &Command) -> anyhow::Result<ConfigFile> {
        let text = read(path)
            .with_context(|| format!("cannot read the configuration file {}", path.display()))?;
        let source = Source { path, text: &text };
        let table = DeTable::parse(&text).map_err(|error| {
            let position = source.position(error.span().map_or(0, |span| span.start));
            let hint = match text.contains(['\u{a0}', '\u{201c}', '\u{201d}']) {
                true => " (the file contains a no-break space or a curly quote)",
                false => "",
            };
            anyhow!("{position}: invalid TOML: {}{hint}", error.message())
        })?;
        let mut file = ConfigFile::default();
        file.add_table(&source, table.get_ref(), root, &[])?;
        Ok(file)
    }

    /// Returns a flag's setting from the innermost table that applies to the subcommand.
    pub(super) fn get(&self, subcommand: &[&str], flag: &str) -> Option<&Setting> {
        let mut tables = (0..=subcommand.len()).rev().map(|depth| subcommand[..depth].join("."));
        tables.find_map(|table| self.0.get(&(table, flag.to_owned())))
    }

    fn add_table(
        &mut self,
        source: &Source<'_>,
        table: &DeTable<'_>,
        command: &Command,
        path: &[&str],
    ) -> anyhow::Result<()> {
        let flags = flags_within(command);
        let section = path.join(".");
        let within = if path.is_empty() { String::new() } else { format!(" in [{section}]") };
        for (key, value) in table {
            let position = source.position(key.span().start);
            let key = key.get_ref();
            let name = key.replace('_', "-");
            let inner = value.get_ref().as_table();
            if let (Some(inner), Some(subcommand)) = (inner, command.find_subcommand(&name)) {
                let path = [path, &[subcommand.get_name()]].concat();
                self.add_table(source, inner, subcommand, &path)?;
            } else if flags.contains(name.as_str()) {
                let origin = format!("{position}: {key}");
                let values = values(value.get_ref()).context(origin.clone())?;
                let earlier = self.0.insert((section.clone(), name), Setting { origin, values });
                ensure!(earlier.is_none(), "{position}: {key} is set twice");
            } else if inner.is_some() {
                let hint = suggestion(&name, command.get_subcommands().map(Command::get_name));
                bail!("{position}: unknown table {key:?}{within}: tables name commands{hint}");
            } else {
                let hint = suggestion(&name, flags.iter().copied());
                bail!("{position}: unknown key {key:?}{within}{hint}");
            }
        }
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "it is larger than 1 MiB");
    let text = node::text::decode(&bytes, None)?;
    ensure!(!text.contains('\0'), "it has a NUL character. {}", node::text::SAVE_AS_UTF_8);
    Ok(text)
}

/// Returns the flags of a command and of all commands below it.
fn flags_within(command: &Command) -> BTreeSet<&str> {
    let own = configurable_flags(command).map(|(name, _)| name);
    own.chain(command.get_subcommands().flat_map(flags_within)).collect()
}

fn values(value: &DeValue<'_>) -> anyhow::Result<Vec<OsString>> {
    match value {
        DeValue::Array(items) => items.iter().map(|item| scalar(item.get_ref())).collect(),
        value => Ok(vec![scalar(value)?]),
    }
}

fn scalar(value: &DeValue<'_>) -> anyhow::Result<OsString> {
    Ok(OsString::from(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => {
            i128::from_str_radix(number.as_str(), number.radix())?.to_string()
        }
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(value) => value.to_string(),
        other => bail!("expected a string, number or boolean, found {}", other.type_str()),
    }))
}

fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let name = name.to_lowercase();
    let scored = known.map(|known| (strsim::jaro(&name, known), known));
    let best =
        scored.filter(|(score, _)| *score > SUGGEST_ABOVE).max_by(|a, b| a.0.total_cmp(&b.0));
    best.map_or_else(String::new, |(_, known)| format!("; did you mean {known:?}?"))
}
