//! Tells a load balancer whether this node holds a lease of a database.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use sql::auth::verifier::mock_number;
use sql::error::SqlResult;
use sql::row::{database_prefix, prefix_span};
use txn::db::{Db, TxnOptions};

use crate::monitor::cached::Cached;
use crate::node::Node;

/// Checks need no login, so their number must not decide how often the catalog is read.
const NAMES_MAX_AGE: Duration = Duration::from_secs(5);

struct Databases {
    /// The keys of each database, by its name.
    spans: BTreeMap<String, Range<Bytes>>,
    /// Equal on all nodes, and unknown to clients.
    secret: Vec<u8>,
}

impl Databases {
    async fn read(db: Db) -> SqlResult<Databases> {
        let all = sql::catalog::all_databases(&mut db.begin(TxnOptions::default())).await?;
        let roles = sql::catalog::roles_now(&db).await?;
        let mut secret = roles.map_or_else(Vec::new, |roles| roles.logins.mock_key.0.clone());
        // A cluster without passwords has no such key.
        secret.extend(all.iter().flat_map(|it| it.name.bytes()));
        let spans = all.into_iter().map(|it| (it.name, prefix_span(&database_prefix(it.id))));
        Ok(Databases { spans: spans.collect(), secret })
    }

    /// An unknown name stands for one of the databases, so that no answer confirms a guess.
    fn span(&self, name: &str) -> Option<&Range<Bytes>> {
        let substitute = mock_number(&self.secret, name).checked_rem(self.spans.len())?;
        self.spans.get(name).or(self.spans.values().nth(substitute))
    }
}

/// The databases, as lately read.
#[derive(Default)]
pub(crate) struct DatabaseLeases(Cached<Databases>);

impl DatabaseLeases {
    pub(crate) async fn is_held(&self, node: &Node, name: &str) -> bool {
        let db = node.db().clone();
        let read =
            Box::pin(async move { Databases::read(db).await.map_err(|error| error.message) });
        let known = self.0.get(node.env(), NAMES_MAX_AGE, read).await.value;
        known
            .is_some_and(|all| all.span(name).is_some_and(|span| node.store().holds_lease_in(span)))
    }
}
