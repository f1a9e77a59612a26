//! Reports a node's identity, log and settings for debug bundles, without user data.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::ready;
use serde_json::{Value, json};
use sql::cluster_settings::{Described, describe};

use crate::monitor::Monitor;
use crate::node::Node;
use crate::real::binary::Binary;
use crate::real::log;
use crate::rpc::Address;
use crate::setup::bundle::{LOG, NODE, SETTINGS};

type JsonReport = dyn Fn(&Node) -> Value + Send + Sync;

/// Registers this node's reports, and announces its SQL address.
pub(crate) fn register(
    monitor: &Arc<Monitor>,
    cluster_id: u64,
    rpc: Address,
    sql: Option<SocketAddr>,
) {
    let reports = monitor.node.db().reports();
    let sql = sql.map(|sql| match sql.ip().is_unspecified() {
        true => format!("{}:{}", rpc.host(), sql.port()),
        false => sql.to_string(),
    });
    if let Some(sql) = &sql {
        crate::discovery::announce(reports, cluster_id, sql);
    }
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
