//! Collects a node's files for a debug bundle. The node redacts each report but the metrics.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv::ids::NodeId;
use kv::report::{ReportError, Reports};

const TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const NODE: &str = "bundle.node";
pub(crate) const LOG: &str = "bundle.log";
pub(crate) const SETTINGS: &str = "bundle.settings";

/// The metric labels whose values users choose.
const NAME_LABELS: [&str; 2] = ["role", "slot"];

/// File names and their reports. The monitor registers the last two.
const FILES: [(&str, &str); 5] = [
    ("node.json", NODE),
    ("log.jsonl", LOG),
    ("settings.json", SETTINGS),
    ("metrics.txt", "metrics"),
    ("ranges.json", "replicas"),
];

/// Returns a node's files by name. A report that fails becomes a file that says so, unless all do.
pub(super) async fn collect(
    reports: &Reports,
    node: NodeId,
) -> Result<Vec<(String, String)>, ReportError> {
    let calls = FILES.map(|(_, report)| Box::pin(reports.ask(node, report, Bytes::new(), TIMEOUT)));
    let answers = join_all(calls).await;
    if let Some(Err(error)) = answers.first().filter(|_| answers.iter().all(Result::is_err)) {
        return Err(error.clone());
    }
    let files = FILES.iter().zip(answers).map(|((name, report), answer)| match answer {
        Ok(text) if *report == "metrics" => {
            ((*name).to_owned(), without_names(&String::from_utf8_lossy(&text)))
        }
        Ok(text) => ((*name).to_owned(), String::from_utf8_lossy(&text).into_owned()),
        Err(error) => (format!("{name}.error"), format!("{error}\n")),
    });
    Ok(files.collect())
}

/// Replaces the labels of each series that names a role or a slot with its line number, which keeps
/// the series distinct.
fn without_names(metrics: &str) -> String {
    let redacted = |line: &str, number: usize| {
        let (metric, rest) = line.split_once('{').filter(|_| !line.starts_with('#'))?;
        let (labels, value) = rest.rsplit_once('}')?;
        let has_name = |label: &&str| {
            labels.contains(&format!("{label}=\"")) && labels != format!("{label}=\"\"")
        };
        let label = NAME_LABELS.into_iter().find(has_name)?;
        Some(format!("{metric}{{{label}=\"[redacted {number}]\"}}{value}"))
    };
    let lines = metrics.split_inclusive('\n').zip(1..);
    lines.map(|(line, number)| redacted(line, number).unwrap_or_else(|| line.to_owned())).collect()
}
