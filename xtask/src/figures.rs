//! `cargo xtask figures`: runs cases of [`crate::bench`], and writes the tables of
//! `docs/reference/performance.md` and the README's headline figures.
//!
//! The page is the only state. Each table's caption names its build and machine, which decide what
//! a later run skips. The README's figures are read back from those tables.

#![expect(clippy::disallowed_methods, reason = "this tool uses real files and time")]

mod chart;
mod contents;
mod headline;
mod origin;
mod page;
mod table;

use std::fs;
use std::path::Path;
use std::time::Instant;

use self::contents::TABLES;
use self::table::Table;
use crate::bench;
use crate::external::install;
use crate::external::process::Result;

const USAGE: &str = "usage: cargo xtask figures [SECTION | TABLE]... [--rate RATES] [--trial]";
const PAGE: &str = "docs/reference/performance.md";
const CHART: &str = "docs/reference/performance.svg";
const README: &str = "README.md";

/// The command line.
#[derive(Default)]
pub(crate) struct Options {
    /// The sections and tables to measure. Without any, those that this build lacks.
    names: Vec<String>,
    /// Other rates for the table `capacity`.
    rate: Option<String>,
    /// Measure at the smallest size, and write to copies of the pages.
    is_trial: bool,
}

impl Options {
    pub(crate) fn parse(args: &[String]) -> Result<Options> {
        let (mut options, mut args) = (Options::default(), args.iter());
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--trial" => options.is_trial = true,
                "--rate" => options.rate = Some(args.next().ok_or("--rate needs a value")?.clone()),
                _ if TABLES.iter().any(|table| table.is_named(arg)) => {
                    options.names.push(arg.clone())
                }
                _ => {
                    let line = |table: &Table| format!("\n  {:<26}{}", table.section, table.name);
                    let names: String = TABLES.iter().map(line).collect();
                    return Err(format!("{USAGE}\nsections and their tables:{names}").into());
                }
            }
        }
        Ok(options)
    }
}

/// Measures and writes the tables, and then the README's figures.
pub(crate) fn run(options: &Options) -> Result<()> {
    let mut root = crate::workspace_root();
    if options.is_trial {
        let copy = install::target_dir().join("figures-trial");
        copy_pages(&root, &copy)?;
        println!("A trial's figures mean nothing. They go to {}", copy.display());
        root = copy;
    }
    let mut origin = origin::describe()?;
    if options.is_trial {
        // No copied table then counts as measured.
        origin.insert_str(0, "Trial: ");
    }
    update(&root, &options.names, &origin, |table| measure(table, options, &origin))
}

fn copy_pages(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.join(PAGE).with_file_name(""))?;
    for page in [PAGE, README] {
        fs::copy(from.join(page), to.join(page))?;
    }
    Ok(())
}

/// Runs a table's cases, and returns the table with its caption.
fn measure(table: &Table, options: &Options, origin: &str) -> Result<String> {
    let mut args: Vec<String> = table.bench.split(' ').map(String::from).collect();
    if let Some(rate) = options.rate.as_ref().filter(|_| table.name == "capacity") {
        args.extend(["--rate".into(), rate.clone()]);
    }
    args.extend(options.is_trial.then(|| "--trial".into()));
    let mut cases = bench::Options::parse(&args)?;
    let (programs, peer) = table.peer.locate()?.unzip();
    cases.postgres = programs;
    let body = table.render(&bench::measure(&cases)?)?;
    Ok(body + &page::caption(origin, peer.as_deref(), &format!("bench {}", args.join(" "))))
}

/// Writes each table as soon as `measure` returns it. A table that fails keeps its old contents.
fn update(
    root: &Path,
    names: &[String],
    origin: &str,
    mut measure: impl FnMut(&Table) -> Result<String>,
) -> Result<()> {
    let (path, mut summary, mut failed) = (root.join(PAGE), String::new(), Vec::new());
    let is_chosen = |table: &&Table| names.is_empty() || names.iter().any(|it| table.is_named(it));
    for table in TABLES.iter().filter(is_chosen) {
        let began = Instant::now();
        let mut refresh = || -> Result<&str> {
            let text = fs::read_to_string(&path)?;
            if page::is_from(page::block(&text, table.name)?, origin) && names.is_empty() {
                return Ok("already measured on this build");
            }
            let block = measure(table)?;
            println!("\n{block}");
            page::write(&path, table.name, &block).map(|()| "written")
        };
        let outcome = refresh().map(String::from).unwrap_or_else(|error| {
            failed.push(table.name);
            format!("FAILED: {error}")
        });
        let line = format!("{:<20}{:>5} s  {outcome}\n", table.name, began.elapsed().as_secs());
        print!("{line}");
        summary += &line;
    }
    let readme = headline::write(root, origin);
    println!("\n{origin}\n{summary}");
    println!("{}", readme?);
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("not measured: {}", failed.join(" ")).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_has_valid_cases_and_a_block_in_its_section() {
        let text = fs::read_to_string(crate::workspace_root().join(PAGE)).unwrap();
        for table in TABLES {
            let args: Vec<_> = table.bench.split(' ').map(String::from).collect();
            assert!(bench::Options::parse(&args).is_ok(), "{}", table.name);
            let section = text.split("\n## ").find(|part| page::block(part, table.name).is_ok());
            let heading = section.unwrap().lines().next().unwrap();
            assert_eq!(heading.to_lowercase().replace(' ', "-"), table.section);
        }
        assert!(Options::parse(&["transaction".into()]).is_err());
    }

    #[test]
    fn a_run_resumes_after_a_failure_and_the_readme_has_one_build() {
        let root =
            std::env::temp_dir().join(format!("meridian-figures-test-{}", std::process::id()));
        copy_pages(&crate::workspace_root(), &root).unwrap();
        let run = |origin: &str, names: &[String], failing: &str| {
            let mut measured = Vec::new();
            let outcome = update(&root, names, origin, |table| {
                measured.push(table.name);
                let figures =
                    if table.name == failing { Default::default() } else { table.filled(4.0) };
                Ok(table.render(&figures)? + &page::caption(origin, Some("Peer 1"), "bench"))
            });
            (outcome.is_ok(), measured)
        };
        let headline = || [README, CHART].map(|file| fs::read_to_string(root.join(file)).unwrap());
        let all: Vec<_> = TABLES.iter().map(|table| table.name).collect();

        assert_eq!(run("Build A", &[], ""), (true, all.clone()));
        let first = headline();
        assert!(first[0].contains("Build A, beside Peer 1"));
        // Four times the time is a quarter of the speed.
        assert!(first[0].contains("| TPC-H, warm | 1 | 0.25× |"), "{}", first[0]);

        assert_eq!(run("Build B", &[], "three-nodes"), (false, all));
        assert_eq!(headline(), first);
        assert_eq!(run("Build B", &[], ""), (true, vec!["three-nodes"]));
        assert!(headline().iter().all(|it| it.contains("Build B") && !it.contains("Build A")));

        let named = run("Build B", &["capacity-by-cluster-size".into()], "");
        assert_eq!(named, (true, vec!["tenants", "capacity", "divided-jobs"]));
        fs::remove_dir_all(root).unwrap();
    }
}
