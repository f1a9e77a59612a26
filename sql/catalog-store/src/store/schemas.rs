//! Reads and changes the names of schemas, which have no descriptors.

use futures::future::BoxFuture;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Object, ObjectKind, TableId};
use sql_catalog::system;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Db, TxnHandle, TxnOptions};

use super::{DROPPED, TxnCatalog, find_name};
use crate::codec;

impl TxnCatalog {
    /// The oid of a schema, if it exists.
    #[txn::boxed]
    pub async fn schema(&mut self, txn: &mut TxnHandle, name: &str) -> SqlResult<Option<u32>> {
        let always = system::schema_oid(name);
        if always.is_some() && name != system::PUBLIC {
            return Ok(always);
        }
        if let Some((own, oid)) = &self.overlay.temporary
            && **own == *name
        {
            return Ok(Some(*oid));
        }
        let made = Box::pin(self.object(txn, "", name)).await?.map(|object| object.oid);
        if let (Some(schemas), Some(oid)) = (&mut self.overlay.schemas, made) {
            schemas.insert(name.to_owned(), oid);
        }
        Ok(made.or(always).filter(|oid| *oid != DROPPED))
    }

    /// Creates a schema.
    pub fn create_schema(&mut self, txn: &mut TxnHandle, name: &str, oid: u32) -> SqlResult<()> {
        match name {
            system::PUBLIC => self.forget_schema(txn, name),
            _ => self.put_schema(txn, name, oid),
        }
    }

    fn put_schema(&mut self, txn: &mut TxnHandle, name: &str, oid: u32) -> SqlResult<()> {
        let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
        self.has_written_names = true;
        self.changed_schemas.insert(self.database, name);
        txn.put(keys::schema(self.database, name), codec::encode_object(object)).or_sql()?;
        if let Some(schemas) = &mut self.overlay.schemas {
            schemas.insert(name.to_owned(), oid);
        }
        Ok(())
    }

    /// Drops an empty schema.
    pub fn drop_schema(&mut self, txn: &mut TxnHandle, name: &str) -> SqlResult<()> {
        match name {
            system::PUBLIC => self.put_schema(txn, name, DROPPED),
            _ => self.forget_schema(txn, name),
        }
    }

    fn forget_schema(&mut self, txn: &mut TxnHandle, name: &str) -> SqlResult<()> {
        self.has_written_names = true;
        self.changed_schemas.insert(self.database, name);
        txn.delete(keys::schema(self.database, name)).or_sql()?;
        if let Some(schemas) = &mut self.overlay.schemas {
            schemas.remove(name);
        }
        Ok(())
    }

    /// Returns whether the transaction may have created or dropped this schema.
    pub fn may_have_changed_schema(&self, name: &str) -> bool {
        self.changed_schemas.may_contain(self.database, name)
    }

    /// Returns the call to all nodes that must follow the commit, if any (`schema_notices`).
    pub fn schema_notice(&self) -> Option<BoxFuture<'static, ()>> {
        self.leases.schema_notices.send(self.changed_schemas)
    }
}

/// Returns whether a committed schema has this name.
#[txn::boxed]
pub async fn schema_exists(db: &Db, database: DatabaseId, name: &str) -> SqlResult<bool> {
    if system::exists(name) && name != system::PUBLIC {
        return Ok(true);
    }
    let mut txn = db.begin(TxnOptions::default());
    if crate::regions::cached(db, database).is_some() {
        crate::nearby::declare_catalog(&mut txn, database);
    }
    Ok(match find_name(&mut txn, database, "", name).await? {
        Some(made) => made.oid != DROPPED,
        None => name == system::PUBLIC,
    })
}
