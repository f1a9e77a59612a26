//! Finds out whether the schema `$user` of the search path exists.

use std::ops::ControlFlow;

use futures::future::join;
use sql_parse::{Parsed, Query, Statement, walk};
use sql_statement::context::transaction::State;
use sql_values::error::SqlResult;

use super::Session;

/// The most names whose leases a statement requests during the lookup.
const MAX_NAMES: usize = 64;

impl Session {
    /// True for a new session, role or name, and after any session has created or dropped the schema.
    pub(super) fn lacks_schema_of_user(&self) -> bool {
        let known = self.resources.user_schemas.known(self.settings.user());
        known.is_none()
            || known != self.settings.schema_of_user()
            || self.client.login.has_renames()
            || self.has_changed_schema_of_user()
    }

    /// Ends the transaction's settings, and returns the changes to report.
    pub(super) fn end_settings(&mut self, committed: bool) -> Vec<(String, String)> {
        if std::mem::take(&mut self.has_changed_schemas) {
            // A commit whose outcome is unknown sends no notice.
            self.resources.user_schemas.clear();
            self.settings.set_schema_of_user(None);
        }
        let was_known = self.settings.schema_of_user().is_some();
        let changes = self.settings.end_transaction(committed);
        if was_known && self.settings.schema_of_user().is_none() {
            // The session has returned to an earlier role.
            let known = self.resources.user_schemas.known(self.settings.user());
            self.settings.set_schema_of_user(known);
        }
        changes
    }

    fn has_changed_schema_of_user(&self) -> bool {
        matches!(&self.state, State::Open(open)
            if open.catalog.may_have_changed_schema(self.settings.user()))
    }

    /// Looks the schema up if that is due. Uses a separate transaction to avoid fixing the snapshot.
    pub(super) async fn find_schema_of_user(&mut self) -> SqlResult<()> {
        self.load_defaults().await?;
        self.client.login.adopt_renames(&mut self.settings);
        if self.has_changed_schema_of_user()
            && let State::Open(open) = &mut self.state
        {
            // Only the transaction sees its change, and a rollback to a savepoint may have undone it.
            let oid = open.catalog.schema(&mut open.txn, self.settings.user()).await?;
            self.settings.set_schema_of_user(Some(oid.is_some()));
            self.has_changed_schemas = true;
        } else if self.lacks_schema_of_user() {
            let exists =
                self.resources.user_schemas.find(&self.engine, self.settings.user()).await?;
            self.settings.set_schema_of_user(Some(exists));
        }
        Ok(())
    }

    /// As [`Session::find_schema_of_user`], if the statement resolves names. The lookup and the leases of
    /// a query's tables share their round trip.
    pub(super) async fn find_schema_for(&mut self, parsed: &Parsed) -> SqlResult<()> {
        let leases = match &parsed.statement {
            // ROLLBACK and SET must work while the catalog is unavailable.
            Statement::Control(_) => return Ok(()),
            Statement::Query(query) if self.lacks_schema_of_user() && parsed.as_of.is_none() => {
                self.engine.leases.anticipate(self.engine.database, &|| self.names_in(query))
            }
            _ => None,
        };
        match leases {
            Some(leases) => Box::pin(join(leases, self.find_schema_of_user())).await.1,
            None => self.find_schema_of_user().await,
        }
    }

    /// Returns the qualified names that the query's relations may have.
    fn names_in(&self, query: &Query) -> Vec<(String, String)> {
        let path = &self.settings.present().search_path;
        let mut names = Vec::new();
        let _: ControlFlow<()> = walk::relations(&*query.ast, |found| {
            let in_path = || path.iter().map(String::as_str).chain([self.settings.user()]);
            let schemas = match &found.schema {
                Some(schema) => vec![schema.as_str()],
                None => in_path().collect(),
            };
            names.extend(schemas.iter().map(|it| (it.to_string(), found.name.clone())));
            match names.len() < MAX_NAMES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        names
    }
}
