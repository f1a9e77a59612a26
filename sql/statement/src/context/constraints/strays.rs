//! Marks the parents that a statement has parted from their children (STRAYS-1, STRAYS-2).

use sql_catalog::descriptor::TableDescriptor;
use sql_exec::changes::{ConstraintChanges, Side};
use sql_rows::strays::{self, Reference};
use sql_rows::{OrSql, Row};
use sql_values::error::SqlResult;
use txn::db::{Access, Unlocked};

use super::parents::KEY_SHARE;
use super::{Key, Link, Sides};
use crate::context::StatementContext;

/// The check of the foreign key has taken this lock, and like it the read must see the newest versions.
const NEWEST: Access = Access::Lock(KEY_SHARE);

/// Returns the new keys of some changes, one block at a time.
fn blocks(queued: &ConstraintChanges) -> impl Iterator<Item = SqlResult<Vec<Row>>> {
    let latest = queued.changes.iter().filter_map(|change| Some(change.new.as_deref()?.to_vec()));
    (0..).map_while(|block| queued.earlier_keys(block).transpose()).chain([Ok(latest.collect())])
}

impl StatementContext<'_> {
    /// Handles [`Side::Placed`].
    pub(super) async fn mark_strays(
        &mut self,
        sides: Sides<'_>,
        queued: &ConstraintChanges,
    ) -> SqlResult<()> {
        let Sides { referring, referred, .. } = sides;
        self.open.show_unwritten_in(&[(referred.id, referred.version)], false)?;
        for rows in blocks(queued) {
            let references = rows?.into_iter().map(|row| strays::reference(referring, &row));
            let references = references.collect::<SqlResult<Vec<_>>>()?;
            if self.is_with_parent(referred, &references)? {
                continue;
            }
            let txn = &mut self.open.txn;
            let (parents, missing) = strays::find(txn, referred, &references, NEWEST).await?;
            strays::mark(txn, &parents).await?;
            // A trigger may yet add the parent, with any tenant.
            for key in missing {
                let link = sides.link();
                if self.still_refers(&link, &link.referring.types(), &[key], true).await? {
                    return strays::mark_table(&mut self.open.txn, referred).await;
                }
            }
        }
        Ok(())
    }

    /// True if the only parent lies with its child, and the commit will confirm that without a lock.
    fn is_with_parent(&mut self, parent: &TableDescriptor, all: &[Reference]) -> SqlResult<bool> {
        if all.len() != 1 || !self.open.alone || self.open.restarts > 0 {
            return Ok(false);
        }
        let Some(row) = strays::expected_rows(parent, all).pop().flatten() else {
            return Ok(false);
        };
        Ok(self.open.txn.get_unlocked(&row, Unlocked::Kept).or_sql()?.flatten().is_some())
    }

    /// Handles [`Side::Moved`] and [`Side::Unchecked`].
    pub(super) async fn mark_parents(&mut self, queued: &ConstraintChanges) -> SqlResult<()> {
        let table = self.open.catalog.table_by_id(&mut self.open.txn, queued.concern.table).await?;
        let Some(table) = table else { return Ok(()) };
        if queued.concern.side == Side::Unchecked {
            return strays::mark_table(&mut self.open.txn, &table).await;
        }
        for rows in blocks(queued) {
            self.mark_rows(&table, rows?).await?;
        }
        Ok(())
    }

    /// Marks the row that has taken a removed key, to which children still refer.
    pub(super) async fn mark_reinserted(&mut self, link: &Link, key: &Key) -> SqlResult<()> {
        match strays::is_route(&link.referring.table, &link.key, &link.referred.table) {
            true => self.mark_rows(&link.referred.table, vec![key.to_vec()]).await,
            false => Ok(()),
        }
    }

    async fn mark_rows(&mut self, table: &TableDescriptor, keys: Vec<Row>) -> SqlResult<()> {
        let references: Vec<_> = keys.into_iter().flatten().map(|key| (key, Vec::new())).collect();
        let (parents, _) = strays::find(&mut self.open.txn, table, &references, NEWEST).await?;
        strays::mark(&mut self.open.txn, &parents).await
    }
}
