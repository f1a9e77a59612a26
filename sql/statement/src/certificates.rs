//! The certificates of foreign keys that a node has seen (STRAYS-3).
//!
//! The first scan that could follow a key asks for its certificate in the background, and reads all slots
//! meanwhile. No schema change or restore therefore needs to know about certificates.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use sql_catalog::descriptor::database::QualifiedTableId;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{IndexId, TableDescriptor};
use sql_rows::strays;
use txn::db::Db;
use txn::{Env, Timestamp};

/// The number of certificates at which a node forgets them all.
const MAX_KNOWN: usize = 50_000;
/// The time between a failed scan and the next.
const PAUSE: Duration = Duration::from_secs(10);

/// The child, its primary index, its foreign key, and the parent's locator with its generation.
type Route = (QualifiedTableId, IndexId, u32, (IndexId, u32));

/// For each route, a time at which its certificate existed. There is none while a task seeks it.
#[derive(Default)]
pub(crate) struct Certificates {
    known: RwLock<BTreeMap<Route, Option<Timestamp>>>,
    /// The node runs one scan at a time.
    turn: tokio::sync::Mutex<()>,
}

impl Certificates {
    /// Returns a time from which on each stray of a route has a mark, if the node knows one.
    pub(crate) fn since(
        self: &Arc<Self>,
        (db, env): (&Db, &Env),
        (child, key, parent): (&Arc<TableDescriptor>, &ForeignKeyDescriptor, &Arc<TableDescriptor>),
    ) -> Option<Timestamp> {
        let locator = (parent.locator()?.id, strays::generation(parent));
        let route = (child.place(), child.primary_id(), key.oid, locator);
        if let Some(since) = self.known.read().unwrap_or_else(PoisonError::into_inner).get(&route) {
            return *since;
        }
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_KNOWN {
            known.retain(|_, since| since.is_none());
        }
        if let Entry::Vacant(entry) = known.entry(route) {
            entry.insert(None);
            let tables = (child.clone(), key.clone(), parent.clone());
            let task = self.clone().seek((db.clone(), env.clone()), route, tables);
            env.tasks.spawn("foreign key certificate", Box::pin(task));
        }
        None
    }

    async fn seek(
        self: Arc<Self>,
        (db, env): (Db, Env),
        route: Route,
        (child, key, parent): (Arc<TableDescriptor>, ForeignKeyDescriptor, Arc<TableDescriptor>),
    ) {
        let turn = self.turn.lock().await;
        let outcome = Box::pin(strays::certify(&db, &child, &key, &parent)).await;
        drop(turn);
        if let Err(error) = &outcome {
            tracing::debug!(%error, key = key.oid, "a foreign key has no certificate yet");
            env.clock.sleep(PAUSE).await;
        }
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Ok(()) => known.insert(route, Some(env.clock.now())),
            Err(_) => known.remove(&route),
        };
    }
}
