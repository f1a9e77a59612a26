//! Keeps a role without privileges from holding schema locks and leases.
//!
//! Even a request for a schema lock makes other sessions queue. A role must therefore pass a
//! statement's check twice: on the committed descriptor before the request, and under the lock.

use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_parse::Query;
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::authority::CurrentRole;
use crate::context::StatementContext;
use crate::plan_cache::Shape;

impl StatementContext<'_> {
    /// Returns the descriptor on which to check privileges before a lock is requested. Returns
    /// `None` for a superuser, and for an object that has been dropped.
    #[txn::boxed]
    pub async fn before_lock(&mut self, id: TableId) -> SqlResult<Option<Descriptor>> {
        let catalog = &mut self.open.catalog;
        match &self.current_role.bound {
            None => Ok(None),
            Some(_) if catalog.is_changed(id) => {
                catalog.descriptor_by_id(&mut self.open.txn, id).await
            }
            Some(_) => catalog.committed_descriptor(&self.open.txn, id).await,
        }
    }

    /// Plans a query that does not run yet. If the role may not run it, keeps no lease for it.
    #[txn::boxed]
    pub async fn plan_ahead(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
    ) -> SqlResult<Arc<Plan>> {
        Ok(self.plan_ahead_as(query, text, parameters, Shape::Plain).await?.0)
    }

    /// Like [`Self::plan_ahead`], with a choice of output. Also returns whether the plan may be kept.
    #[txn::boxed]
    pub async fn plan_ahead_as(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
        shape: Shape,
    ) -> SqlResult<(Arc<Plan>, bool)> {
        let mark = self.open.catalog.mark_locks();
        let (plan, is_plain) = self.plan_shaped(query, text, parameters, shape).await?;
        match self.check_needs(&plan).await {
            // The role may get the privilege in time. Each execution acquires its tables again.
            Err(error) if error.state == SqlState::INSUFFICIENT_PRIVILEGE => {
                self.open.catalog.release_leases(&mut self.open.txn, mark);
            }
            Err(error) if error.is_retryable() => return Err(error),
            // The execution reports any other error.
            _ => {}
        }
        Ok((plan, is_plain))
    }

    /// Acquires an object's schema lock for a change that `check` permits.
    pub async fn begin_checked_change(
        &mut self,
        id: TableId,
        check: impl Fn(&CurrentRole, &Descriptor) -> SqlResult<()>,
    ) -> SqlResult<Descriptor> {
        if let Some(object) = self.before_lock(id).await? {
            check(&self.current_role, &object)?;
        }
        let object = self.follow_object_change(id).await?;
        check(&self.current_role, &object)?;
        Ok(object)
    }

    /// Acquires an object's schema lock for a change and checks ownership.
    #[txn::boxed]
    pub async fn begin_object_change(&mut self, id: TableId) -> SqlResult<Descriptor> {
        self.begin_checked_change(id, |role, object| role.check_owns(object)).await
    }

    /// Acquires an object's schema lock for a dependent change, without checking ownership.
    #[txn::boxed]
    pub async fn follow_object_change(&mut self, id: TableId) -> SqlResult<Descriptor> {
        if self.open.constraints.triggers.are_of(id) {
            let table = self.open.catalog.known_by_id(id);
            let name = table.map_or("", |table| table.name.as_str());
            let text =
                format!("cannot ALTER TABLE \"{name}\" because it has pending trigger events");
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, text));
        }
        self.open.record_temporary_use([id].into_iter());
        self.open.catalog.begin_change(&mut self.open.txn, self.schema_locks, id).await
    }

    /// Like [`Self::begin_object_change`], for a relation.
    #[txn::boxed]
    pub async fn begin_change(&mut self, id: TableId) -> SqlResult<Arc<TableDescriptor>> {
        relation(self.begin_object_change(id).await?)
    }

    /// Like [`Self::follow_object_change`], for a relation.
    #[txn::boxed]
    pub async fn follow_change(&mut self, id: TableId) -> SqlResult<Arc<TableDescriptor>> {
        relation(self.follow_object_change(id).await?)
    }
}

fn relation(object: Descriptor) -> SqlResult<Arc<TableDescriptor>> {
    object.into_relation().ok_or_else(|| SqlError::internal("expected a relation"))
}
