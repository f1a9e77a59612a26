//! Locks the keys of a reference table in the shards, where the transactions that refer to them run.
//!
//! A lock on the row itself would send every such transaction to one node. Each key has a *proxy* in every
//! slot of a referring table instead, which never has a value.
//!
//! - PROXIES-1. A reference locks the proxy in one slot FOR KEY SHARE, and only then reads the row, from any
//!   replica. A transaction that removes the key locks and deletes the proxies in all slots before it looks
//!   for references. The two thus meet on a proxy as they would on the row (CONSTRAINTS-2, CONSTRAINTS-4),
//!   and no other change of the row concerns a reference.
//! - PROXIES-2. One more proxy stands for all keys. Every reference locks it too, and a statement that
//!   removes many keys deletes only that one.
//! - PROXIES-3. Both sides hold both descriptors, and so agree on the method and on the slots. Any other
//!   reference to such a table locks the row.

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::distribution::{Slot, hash, widest};
use sql_exec::changes::ConstraintChanges;
use sql_exec::store::proxy;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use txn::db::Access;

use super::constraint_keys::encoded;
use super::parents::KEY_SHARE;
use super::{Columns, Key, Link};
use crate::context::StatementContext;

/// The most keys whose own proxies a statement deletes (PROXIES-2).
const MAX_REMOVED: usize = 64;

/// Returns the types in which both sides encode a key, unless equal values could differ in their bytes.
fn key_types(columns: &Columns) -> Option<Vec<SqlType>> {
    let of_column = |id| {
        let ty = columns.table.columns[columns.table.position(id)?].ty;
        match widest(ty) {
            _ if ty.collation().is_some_and(|it| !it.def.is_deterministic) => None,
            plain @ (SqlType::Int8 | SqlType::Uuid) => Some(plain),
            other => [SqlType::Text.oid(), VARCHAR].contains(&other.oid()).then_some(SqlType::Text),
        }
    };
    columns.ids.iter().copied().map(of_column).collect()
}

/// The OID of `varchar`.
const VARCHAR: u32 = 1_043;

impl Link {
    /// True if the keys are locked through proxies.
    pub(super) fn has_proxies(&self) -> bool {
        let child: &TableDescriptor = &self.referring.table;
        // A key of a partition is removed through its partitioned table, which has no slots.
        self.referred.table.is_everywhere()
            && self.uses_locks()
            && child.shards().is_some()
            && !child.family.is_partition
            && key_types(&self.referring).is_some_and(|own| Some(own) == key_types(&self.referred))
    }

    /// Returns the proxy of a key, or else that of all keys.
    fn proxy(&self, slot: Slot, key: Option<&Key>) -> SqlResult<Bytes> {
        let types = key_types(&self.referred).unwrap_or_default();
        let mut name = self.key.target_index.to_be_bytes().to_vec();
        if let Some(key) = key {
            // A hash keeps a long key within the limit. Keys that share one merely wait for each other.
            name.extend(hash(&encoded(key, &types)?).to_be_bytes());
        }
        Ok(proxy(&self.referring.table, slot, &name))
    }
}

impl StatementContext<'_> {
    /// Locks the proxies of referenced keys.
    pub(super) async fn share_proxies(&mut self, link: &Link, keys: &[&Key]) -> SqlResult<()> {
        let Some(shards) = link.referring.table.shards() else { return Ok(()) };
        // Any slot would do. The transaction has just written this one.
        let slot = shards.of_tenant(&self.session.resources.tenant.get());
        let keys = keys.iter().map(|key| Some(*key)).chain([None]);
        let proxies = keys.map(|key| link.proxy(slot, key)).collect::<SqlResult<Vec<_>>>()?;
        self.open.txn.read_many(&proxies, Access::Lock(KEY_SHARE)).await.or_sql().map(drop)
    }

    /// Waits for the transactions that refer to removed keys, and holds up later ones.
    pub(super) async fn remove_proxies(
        &mut self,
        link: &Link,
        removed: &ConstraintChanges,
    ) -> SqlResult<()> {
        let Some(shards) = link.referring.table.shards() else { return Ok(()) };
        let keys = match removed.count() > MAX_REMOVED || removed.earlier_keys(0)?.is_some() {
            true => vec![None],
            false => removed.changes.iter().filter_map(|it| it.old.as_deref()).map(Some).collect(),
        };
        let mut proxies = Vec::new();
        for slot in shards.slots() {
            for key in &keys {
                proxies.push(link.proxy(slot, *key)?);
            }
        }
        let txn = &mut self.open.txn;
        txn.read_many(&proxies, Access::FOR_UPDATE).await.or_sql()?;
        proxies.into_iter().try_for_each(|proxy| txn.delete(proxy)).or_sql()
    }
}
