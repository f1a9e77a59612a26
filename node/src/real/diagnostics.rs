//! The files of a debug bundle. Each is a report that its node produces without user data.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, ready};
use kv::ids::NodeId;
use kv::report::{ReportError, Reports};
use serde_json::{Value, json};
use sql::cluster_settings::{Described, describe};

use super::binary::Binary;
use super::log;
use super::monitor::Monitor;
use super::rpc::Address;
use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(15);
const NODE: &str = "bundle.node";
const LOG: &str = "bundle.log";
const SETTINGS: &str = "bundle.settings";

type JsonReport = dyn Fn(&Node) -> Value + Send + Sync;

/// File names and their reports. The monitor registers the last two.
const FILES: [(&str, &str); 5] = [
    ("node.json", NODE),
    ("log.jsonl", LOG),
    ("settings.json", SETTINGS),
    ("metrics.txt", "metrics"),
    ("ranges.json", "replicas"),
];

/// Registers this node's reports, and announces its SQL address.
pub(super) fn register(monitor: &Arc<Monitor>, cluster_id: u64, rpc: Address, sql: SocketAddr) {
    let reports = monitor.node.db().reports();
    let sql = match sql.ip().is_unspecified() {
        true => format!("{}:{}", rpc.host(), sql.port()),
        false => sql.to_string(),
    };
    crate::discovery::announce(reports, cluster_id, &sql);
    reports.register(LOG, |_| Box::pin(ready(Ok(log::redacted_entries().into()))));

    // The node owns the handlers, so they must not own the node.
    let register = |name, report: Box<JsonReport>| {
        let monitor = Arc::downgrade(monitor);
        reports.register(name, move |_| {
            let text =
                monitor.upgrade().map(|owner| Bytes::from(format!("{:#}\n", report(&owner.node))));
            Box::pin(ready(text.ok_or_else(|| "the node is stopping".to_owned())))
        });
    };
    let identity = move |node: &Node| {
        json!({
            "cluster": format!("{cluster_id:016x}"),
            "node": node.env().node_id.0,
            "build": Binary::current().build,
            "cluster_version": node.env().version.active().0,
            "rpc_address": rpc.to_string(),
            "sql_address": sql,
            "clock_unix_ms": node.env().clock.now_us() / 1_000,
        })
    };
    register(NODE, Box::new(identity));
    register(
        SETTINGS,
        Box::new(|node| describe(node.db().settings()).iter().map(setting).collect()),
    );
}

fn setting(setting: &Described) -> Value {
    let is_free_text = setting.kind == "string" && setting.value != setting.default;
    let value = if is_free_text { "[redacted]" } else { &setting.value };
    json!({"name": setting.name, "value": value, "default": setting.default, "source": setting.source})
}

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
