//! Tells a client the SQL addresses of the cluster's nodes, so that it can fail over.
//!
//! A client that sends the startup parameter [`SETTING`] gets a session in which that setting holds
//! the cluster's ID and the `host:port` of each node that answered, separated by spaces. Other
//! servers treat it as a custom setting and leave it empty.

use std::time::Duration;

use bytes::Bytes;
use kv::report::Reports;
use sql::monitoring::SQL_ADDRESS_REPORT as REPORT;

/// The name of the startup parameter and setting.
pub const SETTING: &str = "meridian.sql_addresses";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Makes this node's address available to all nodes.
pub(crate) fn announce(reports: &Reports, cluster_id: u64, address: &str) {
    let report = Bytes::from(format!("{cluster_id:016x} {address}"));
    reports.register(REPORT, move |_| Box::pin(std::future::ready(Ok(report.clone()))));
}

/// Fills in [`SETTING`] if the client has sent it.
pub(crate) async fn answer(reports: &Reports, settings: &mut [(String, String)]) {
    let Some((_, value)) = settings.iter_mut().find(|(name, _)| name == SETTING) else { return };
    value.clear();
    for (_, report) in Box::pin(reports.ask_all(REPORT, Bytes::new(), TIMEOUT)).await {
        let report = report.unwrap_or_default();
        if let Some((cluster_id, address)) = String::from_utf8_lossy(&report).split_once(' ') {
            value.extend([if value.is_empty() { cluster_id } else { "" }, " ", address]);
        }
    }
}
