//! SHOW CLUSTER: nodes with their replica and lease counts.

use sql_exec::sink::ResultSink;
use sql_parse::ShowCluster;
use sql_plan::OutputColumn;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{Run, Tag, number, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 8] = [
    ("node_id", SqlType::Int8),
    ("address", SqlType::Text),
    ("status", SqlType::Text),
    ("replicas", SqlType::Int8),
    ("leases", SqlType::Int8),
    ("size", SqlType::Int8),
    ("locality", SqlType::Text),
    ("build", SqlType::Text),
];

impl Run for ShowCluster {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        cx.current_role = cx.current_role().await?;
        cx.current_role.check_superuser("see the cluster")?;
        let nodes = cx.session.engine.db.nodes().await.map_err(sql_rows::from_txn)?;
        sink.columns(&output(&COLUMNS))?;
        for node in nodes {
            let status = node.status();
            sink.row(&[
                number(node.id),
                Datum::text(node.address),
                Datum::text(status),
                number(node.replicas),
                number(node.leases),
                number(node.bytes),
                Datum::text(node.locality),
                Datum::text(node.build),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}
