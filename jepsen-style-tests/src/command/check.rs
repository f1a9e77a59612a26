//! `check`: checks a history file from any source.

use std::path::{Path, PathBuf};

use anyhow::Context;
use jepsen_style_tests::checker::transactions::Model;
use jepsen_style_tests::client::Workload;
use jepsen_style_tests::history::History;
use jepsen_style_tests::judge::Guarantees;
use jepsen_style_tests::report::{Page, Part};

use super::ExitStatus;

/// Check a history file.
#[derive(clap::Args)]
pub(crate) struct Check {
    /// Jepsen's op maps, as JSON lines or EDN.
    file: PathBuf,
    /// The consistency model: read-committed, repeatable-read, snapshot-isolation, serializable,
    /// linearizable-keys or strict-serializable.
    #[arg(long, value_parser = super::model, default_value = "serializable")]
    model: Model,
    /// The history's workload. Use list-append for any transactions over lists or registers.
    #[arg(long, value_parser = super::workloads(), default_value = "list-append")]
    workload: Workload,
    /// Write an HTML report to this file.
    #[arg(long)]
    report: Option<PathBuf>,
}

/// Reads the SQL that `run` wrote beside a history, if it is there. An error is only a warning.
fn add_statements(history: &mut History, file: &Path) -> Result<(), String> {
    let path = file.with_extension(super::STATEMENTS);
    let outcome = match std::fs::read_to_string(&path) {
        Ok(text) => history.read_statements(&text),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error.to_string()),
    };
    outcome.map_err(|why| format!("the report has no SQL: {}: {why}", path.display()))
}

/// Checks the history and prints the verdict.
pub(crate) fn run(check: &Check) -> anyhow::Result<ExitStatus> {
    let file = check.file.display();
    let text = std::fs::read_to_string(&check.file).with_context(|| file.to_string())?;
    let mut history =
        History::read(&text).map_err(anyhow::Error::msg).with_context(|| file.to_string())?;
    // Only the page shows SQL.
    let warning =
        check.report.as_ref().and_then(|_| add_statements(&mut history, &check.file).err());
    let promise = Guarantees { model: check.model, ..Guarantees::default() };
    let (model, workload) = (check.model.name(), check.workload.name());
    let page = Page {
        title: file.to_string(),
        model: check.model,
        parts: vec![Part::judged(check.workload, &history, &promise)],
        violations: Vec::new(),
        warnings: Vec::from_iter(warning),
        availability: Vec::new(),
        replay: format!("jepsen-style-tests check {file} --workload {workload} --model {model}"),
    };
    print!("{}", page.text());
    if let Some(path) = &check.report {
        std::fs::write(path, page.html())?;
    }
    Ok(ExitStatus::from(&page.verdict()))
}
