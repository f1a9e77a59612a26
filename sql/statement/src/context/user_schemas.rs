//! Remembers for a session which of its roles have a schema of their name, which `$user` in the
//! search path then stands for.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sql_catalog_store::schema_notices::SchemaWatch;
use sql_catalog_store::store::schema_exists;
use sql_values::error::SqlResult;

use crate::engine::SqlEngine;

/// The most roles that a session remembers.
const MAX_ROLES: usize = 256;

/// By role name, whether a committed schema has that name. An answer lasts until a notice ends it.
#[derive(Default)]
pub struct UserSchemas {
    answers: Mutex<BTreeMap<String, (bool, SchemaWatch)>>,
    /// The role whose answer has come from the session's gateway.
    adopted: Option<String>,
}

impl UserSchemas {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (bool, SchemaWatch)>> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the answer if it needs no read.
    pub fn known(&self, role: &str) -> Option<bool> {
        self.lock().get(role).filter(|(_, watch)| !watch.has_changed()).map(|(exists, _)| *exists)
    }

    /// Returns the answer. A read uses a separate transaction, so that it fixes no snapshot.
    pub async fn find(&self, engine: &SqlEngine, role: &str) -> SqlResult<bool> {
        if let Some(exists) = self.known(role) {
            return Ok(exists);
        }
        // The watch begins first, so that a change during the lookup causes another one.
        let watch = engine.leases.watch_schema(engine.database, role);
        let exists = schema_exists(&engine.db, engine.database, role).await?;
        let mut all = self.lock();
        if all.len() >= MAX_ROLES {
            all.clear();
        }
        all.insert(role.to_owned(), (exists, watch));
        Ok(exists)
    }

    /// Takes the gateway's `answer`, which saves a new host its own read. This node may have missed the
    /// notice that ends that answer, so it lasts only until the session arrives again.
    pub fn adopt(&mut self, engine: &SqlEngine, role: &str, answer: Option<bool>) {
        if self.adopted.as_deref() == Some(role) && answer.is_some() && self.known(role) == answer {
            return;
        }
        if let Some(earlier) = self.adopted.take() {
            self.lock().remove(&earlier);
        }
        if let Some(exists) = answer.filter(|_| self.known(role).is_none()) {
            let watch = engine.leases.watch_schema(engine.database, role);
            self.lock().insert(role.to_owned(), (exists, watch));
            self.adopted = Some(role.to_owned());
        }
    }

    /// Forgets all answers.
    pub fn clear(&self) {
        self.lock().clear();
    }
}
