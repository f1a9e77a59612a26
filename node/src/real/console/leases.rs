//! Tells a load balancer whether this node holds a lease of a database.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use sql::row::{database_prefix, prefix_span};
use txn::db::TxnOptions;

use crate::node::Node;
use crate::real::monitor::cached::Cached;

/// Checks need no login, so their number must not decide how often the catalog is read.
const NAMES_MAX_AGE: Duration = Duration::from_secs(5);

/// The keys of each database, by its name.
#[derive(Default)]
pub(in crate::real) struct DatabaseLeases(Cached<BTreeMap<String, Range<Bytes>>>);

impl DatabaseLeases {
    /// Returns false also for an unknown database.
    pub(in crate::real) async fn is_held(&self, node: &Node, name: &str) -> bool {
        let db = node.db().clone();
        let read = Box::pin(async move {
            let all = sql::catalog::all_databases(&mut db.begin(TxnOptions::default())).await;
            let all = all.map_err(|error| error.message)?.into_iter();
            Ok::<BTreeMap<_, _>, String>(
                all.map(|it| (it.name, prefix_span(&database_prefix(it.id)))).collect(),
            )
        });
        let known = self.0.get(node.env(), NAMES_MAX_AGE, read).await.value;
        known.is_some_and(|all| all.get(name).is_some_and(|span| node.store().holds_lease_in(span)))
    }
}
