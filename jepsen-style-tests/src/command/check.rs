//! `check`: checks a history file from any source.

use std::path::PathBuf;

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

/// Checks the history and prints the verdict.
pub(crate) fn run(check: &Check) -> anyhow::Result<ExitStatus> {
    let file = check.file.display();
    let text = std::fs::read_to_string(&check.file).with_context(|| file.to_string())?;
    let history =
        History::read(&text).map_err(anyhow::Error::msg).with_context(|| file.to_string())?;
    let promise = Guarantees { model: check.model, ..Guarantees::default() };
    let (model, workload) = (check.model.name(), check.workload.name());
    let page = Page {
        title: file.to_string(),
        model: check.model,
        parts: vec![Part::judged(check.workload, &history, &promise)],
        violations: Vec::new(),
        warnings: Vec::new(),
        availability: Vec::new(),
        replay: format!("jepsen-style-tests check {file} --workload {workload} --model {model}"),
    };
    print!("{}", page.text());
    if let Some(path) = &check.report {
        std::fs::write(path, page.html())?;
    }
    Ok(ExitStatus::from(&page.verdict()))
}
