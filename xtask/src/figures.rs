//! `cargo xtask figures`: runs cases of [`crate::bench`], and writes the tables of
//! `docs/reference/performance.md` and the README's headline figures.
//!
//! The page is the only state. Each table's caption names its build and machine, which decide what
//! a later run skips. The README's figures are read back from those tables.

#![expect(clippy::disallowed_methods, reason = "this tool uses real files and time")]

mod baseline;
mod chart;
mod contents;
mod headline;
mod origin;
mod page;
mod table;

use std::cell::LazyCell;
use std::fs;
use std::path::{Path, PathBuf};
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
    // Its build takes long, so it waits for the first table that needs it, and fails only once.
    let baseline = LazyCell::new(|| baseline::locate(options.is_trial).map_err(|e| e.to_string()));
    update(&root, &options.names, &origin, |table| {
        let baseline = table.headline().next().map(|_| (*baseline).clone()).transpose()?;
        measure(table, options, &origin, baseline)
    })
}

fn copy_pages(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.join(PAGE).with_file_name(""))?;
    for page in [PAGE, README] {
        fs::copy(from.join(page), to.join(page))?;
    }
    Ok(())
}

/// Runs a table's cases, and returns the table with its caption.
fn measure(
    table: &Table,
    options: &Options,
    origin: &str,
    baseline: Option<PathBuf>,
) -> Result<String> {
    let mut args: Vec<String> = table.bench.split(' ').map(String::from).collect();
    if let Some(rate) = options.rate.as_ref().filter(|_| table.name == "capacity") {
        args.extend(["--rate".into(), rate.clone()]);
    }
    args.extend(options.is_trial.then(|| "--trial".into()));
    let mut cases = bench::Options::parse(&args)?;
    let (programs, peer) = table.peer.locate()?.unzip();
    cases.postgres = programs;
    // The page must not name a path of this machine.
    args.extend(baseline.as_ref().map(|_| "--baseline PREVIOUS".into()));
    cases.baseline = baseline;
    let caption = page::caption(origin, peer.as_deref(), &format!("bench {}", args.join(" ")));
    publishable(table, &bench::measure(&cases)?, &caption, options.is_trial)
}

/// Prints a table's block, and returns it unless a figure has regressed. The page then keeps its old
/// caption, so that the next run cannot skip the table and pass.
fn publishable(
    table: &Table,
    measured: &bench::Measurements,
    caption: &str,
    is_trial: bool,
) -> Result<String> {
    let block = table.render(measured)? + caption;
    println!("\n{block}");
    let regressions = table.regressions(measured)?;
    match regressions.is_empty() || is_trial {
        true => Ok(block),
        false => Err(regressions.join("; ").into()),
    }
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
            page::write(&path, table.name, &measure(table)?).map(|()| "written")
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
        Err(format!("failed tables: {}", failed.join(" ")).into())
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
            if table.headline().next().is_some() {
                // The default is ten seconds.
                assert!(table.bench.ends_with(" --runs 5") && !table.bench.contains("--seconds"));
            }
            let section = text.split("\n## ").find(|part| page::block(part, table.name).is_ok());
            let heading = section.unwrap().lines().next().unwrap();
            assert_eq!(heading.to_lowercase().replace(' ', "-"), table.section);
        }
        // A block without a table would keep its figures for ever.
        assert_eq!(text.matches("<!-- figures: end -->").count(), TABLES.len());
        assert!(Options::parse(&["transaction".into()]).is_err());
    }

    /// Copies the pages to a directory of the test's own.
    fn scratch(test: &str) -> PathBuf {
        let name = format!("meridian-figures-{test}-{}", std::process::id());
        let root = std::env::temp_dir().join(name);
        copy_pages(&crate::workspace_root(), &root).unwrap();
        root
    }

    /// Meridian has twice the peer's rates and times, and the baseline has the peer's.
    fn sample(path: &str) -> f64 {
        match path.rsplit('/').next().unwrap() {
            "median" if path.contains("baseline-ratio") => 1.0,
            "target" | "median" => 2.0,
            "lowest" => 1.9,
            "highest" => 2.2,
            _ => 1.0,
        }
    }

    /// Returns whether the run passed, and the tables that it measured.
    fn run(
        root: &Path,
        origin: &str,
        names: &[String],
        value: impl Fn(&str) -> f64,
    ) -> (bool, Vec<&'static str>) {
        let (mut measured, caption) = (Vec::new(), page::caption(origin, Some("Peer 1"), "bench"));
        let outcome = update(root, names, origin, |table| {
            measured.push(table.name);
            publishable(table, &table.filled(&value), &caption, false)
        });
        (outcome.is_ok(), measured)
    }

    #[test]
    fn a_run_resumes_after_a_failure_and_the_readme_has_one_build() {
        let root = &scratch("resumes");
        let headline = || [README, CHART].map(|file| fs::read_to_string(root.join(file)).unwrap());
        let all: Vec<_> = TABLES.iter().map(|table| table.name).collect();

        assert_eq!(run(root, "Build A", &[], sample), (true, all.clone()));
        let first = headline();
        assert!(first[0].contains("Build A, beside Peer 1"));

        let broken = |path: &str| if path == "tpch:1/peer" { f64::NAN } else { sample(path) };
        assert_eq!(run(root, "Build B", &[], broken), (false, all));
        assert_eq!(headline(), first);
        assert_eq!(run(root, "Build B", &[], sample), (true, vec!["tpch"]));
        assert!(headline().iter().all(|it| it.contains("Build B") && !it.contains("Build A")));

        let named = run(root, "Build B", &["capacity-by-cluster-size".into()], sample);
        assert_eq!(named, (true, vec!["tenants", "capacity"]));
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn a_regression_fails_every_run_until_it_is_gone() {
        let root = &scratch("regression");
        let baseline = "five-million/mix/baseline-ratio/median";
        let against = |ratio| move |path: &str| if path == baseline { ratio } else { sample(path) };
        assert!(!run(root, "Build A", &[], against(2.35)).0);
        assert_eq!(run(root, "Build A", &[], against(2.35)), (false, vec!["five-million"]));
        assert!(!fs::read_to_string(root.join(README)).unwrap().contains("Build A"));
        assert_eq!(run(root, "Build A", &[], against(2.25)), (true, vec!["five-million"]));
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn the_pages_show_speeds_with_their_spreads() {
        let root = &scratch("pages");
        let behind = |path: &str| match path.starts_with("web-mix/split/") {
            true => sample(path) / 10.0,
            false => sample(path),
        };
        assert!(run(root, "Build A", &[], behind).0);
        let [readme, page] = [README, PAGE].map(|it| fs::read_to_string(root.join(it)).unwrap());
        for line in [
            "| `web`, 100,000 posts | 1 | 2.0× | 1.90 to 2.20 |",
            "| `web`, 5 million posts | 1 | 2.0× | 1.90 to 2.20 |",
            "| `web`, 100,000 posts | 3 | 2.0× | 1.90 to 2.20 |",
            "| `web`, split | 3 | 0.20× | 0.19 to 0.22 |",
            "a large DELETE has 0.50×",
            "Writes resume 2.00 s",
        ] {
            assert!(readme.contains(line), "{line}\n{readme}");
        }
        // Twice the time is half the speed.
        for line in ["| ADD FOREIGN KEY (2.00 s) | 0.50 |", "| CREATE INDEX (2.00 ms) | 0.50 |"] {
            assert!(page.contains(line), "{line}\n{page}");
        }
        for outdated in ["lower is better", "one unreplicated", "not measured yet"] {
            assert!(!(readme.clone() + &page).to_lowercase().contains(outdated), "{outdated}");
        }
        fs::remove_dir_all(root).unwrap();
    }
}
