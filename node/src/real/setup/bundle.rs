//! Collects a node's files for a debug bundle. Each is a report that the node has redacted.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv::ids::NodeId;
use kv::report::{ReportError, Reports};

const TIMEOUT: Duration = Duration::from_secs(15);
pub(in crate::real) const NODE: &str = "bundle.node";
pub(in crate::real) const LOG: &str = "bundle.log";
pub(in crate::real) const SETTINGS: &str = "bundle.settings";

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
    let files = FILES.iter().zip(answers).map(|((name, _), answer)| match answer {
        Ok(text) => ((*name).to_owned(), String::from_utf8_lossy(&text).into_owned()),
        Err(error) => (format!("{name}.error"), format!("{error}\n")),
    });
    Ok(files.collect())
}
