//! `\pset`: the output settings.

use anyhow::{anyhow, bail};
use clap::ValueEnum;

use crate::Shell;
use crate::options::Format;
use crate::output::Expanded;
use crate::pager::Mode;
use crate::variables::boolean;

/// The names of the settings.
pub(crate) const NAMES: &str = "expanded footer format null pager tuples_only";

/// Changes a setting and reports it. Without a value, a switch is toggled.
pub(crate) fn set(shell: &mut Shell<'_>, name: &str, value: Option<&str>) -> anyhow::Result<()> {
    let switch = |name, is_on: bool| value.map_or(Ok(!is_on), |value| boolean(name, value));
    let style = &mut shell.style;
    match (name, value) {
        ("expanded", _) => {
            style.expanded = match value {
                Some("auto") => Expanded::Auto,
                _ if switch("\\x", style.expanded != Expanded::Off)? => Expanded::On,
                _ => Expanded::Off,
            };
            if style.format == Format::Tsv {
                style.format = Format::Table;
            }
        }
        ("format" | "null", None) => {}
        ("format", Some(value)) => {
            let unknown =
                |_| anyhow!("unknown format \"{value}\": use table, csv, json, markdown or tsv");
            style.format = Format::from_str(value, true).map_err(unknown)?;
            style.is_verbatim = false;
        }
        ("null", Some(value)) => style.null = value.to_owned(),
        ("footer", _) => style.footer = switch(name, style.footer)?,
        ("tuples_only", _) => style.tuples_only = switch(name, style.tuples_only)?,
        ("pager", Some("always")) => shell.pager = Mode::Always,
        ("pager", _) if switch(name, shell.pager != Mode::Off)? => shell.pager = Mode::On,
        ("pager", _) => shell.pager = Mode::Off,
        _ => bail!("unknown setting \"{name}\": \\pset has {}", NAMES.replace(' ', ", ")),
    }
    let (label, value) = get(shell, name);
    eprintln!("{label} is {value}.");
    Ok(())
}

/// Lists all settings.
pub(crate) fn list(shell: &Shell<'_>) -> String {
    let lines: Vec<_> =
        NAMES.split(' ').map(|name| format!("{name:<12} {}\n", get(shell, name).1)).collect();
    lines.concat()
}

/// Returns a setting's label and value.
fn get(shell: &Shell<'_>, name: &str) -> (&'static str, String) {
    let style = &shell.style;
    let switch = |is_on| if is_on { "on" } else { "off" }.to_owned();
    match name {
        "expanded" if style.expanded == Expanded::Auto => ("Expanded display", "auto".to_owned()),
        "expanded" => ("Expanded display", switch(style.expanded == Expanded::On)),
        "footer" => ("The footer", switch(style.footer)),
        "format" => ("Output format", format!("{:?}", style.format).to_lowercase()),
        "null" => ("Null display", format!("\"{}\"", style.null)),
        "pager" if shell.pager == Mode::Always => ("Pager usage", "always".to_owned()),
        "pager" => ("Pager usage", switch(shell.pager == Mode::On)),
        _ => ("Tuples only", switch(style.tuples_only)),
    }
}
