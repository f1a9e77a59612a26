//! A session's temporary schema, which its gateway owns and its hosts use (CALLBACK-1).

use sql_catalog_store::temporary::TemporarySchema;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::TxnHandle;

use crate::context::SessionResources;
use crate::context::callback::Callback;
use crate::engine::SqlEngine;

/// What a host needs to know of the schema.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct MovedSchema {
    /// Its OID.
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    /// A raw timestamp at which it exists.
    #[prost(fixed64, tag = "2")]
    born: u64,
}

impl MovedSchema {
    /// Describes a schema.
    pub fn of(schema: &TemporarySchema) -> MovedSchema {
        MovedSchema { oid: schema.oid(), born: schema.born().raw() }
    }
}

impl SessionResources {
    /// Creates the session's temporary schema, on its gateway.
    #[txn::boxed]
    pub async fn create_temporary(
        &self,
        engine: &SqlEngine,
        oid: u32,
    ) -> SqlResult<TemporarySchema> {
        let Some(gateway) = self.gateway() else {
            return TemporarySchema::create(&engine.leases, engine.database, oid).await;
        };
        let [oid, born] = gateway.call(Callback::Temporary(oid)).await?;
        let schema = self.borrow_temporary(engine, MovedSchema { oid: oid as u32, born });
        // The gateway may have had the schema already.
        Ok(schema.inspect(TemporarySchema::forget_count).expect("this node is a host"))
    }

    /// Returns a handle of the gateway's schema, if this node is a host.
    pub fn borrow_temporary(
        &self,
        engine: &SqlEngine,
        MovedSchema { oid, born }: MovedSchema,
    ) -> Option<TemporarySchema> {
        let deadline = self.gateway()?.guarantees().temporary.clone();
        let born = Timestamp::from_raw(born);
        Some(TemporarySchema::of_gateway(&engine.leases, engine.database, oid, born, deadline))
    }

    /// Charges a relation that `txn` is about to create, or fails with 54000 (TEMPORARY-3).
    #[txn::boxed]
    pub async fn count_temporary(
        &self,
        engine: &SqlEngine,
        schema: &TemporarySchema,
        txn: &mut TxnHandle,
    ) -> SqlResult<()> {
        let share = &engine.limits.temporary_tables;
        let mut estimate = schema.estimate();
        loop {
            let count = match estimate {
                Some(count) => count + 1,
                None => schema.count(txn).await? + 1,
            };
            let is_held = match self.gateway() {
                Some(gateway) => gateway.call(Callback::Relations(count)).await?[0] == 1,
                None => schema.hold(share, count),
            };
            if is_held {
                schema.count_one_more();
                return Ok(());
            }
            // An estimate includes the dropped relations.
            if estimate.take().is_none() {
                let text =
                    format!("this node's sessions have {} temporary tables", share.capacity());
                let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text);
                return Err(error.hint("Drop some of them."));
            }
        }
    }
}
