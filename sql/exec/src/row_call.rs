//! Leaves a single-row INSERT, UPDATE or DELETE to the transaction's commit, which sends it to the
//! row's leaseholder in one call (`docs/internals/pushdown.md`).

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_plan::{Node, Plan};
use sql_rows::row::MAX_KEY_LEN;
use sql_rows::{OrSql, Row};
use sql_values::error::{SqlError, SqlResult};
use txn::Timestamp;
use txn::db::{LockStrength, RowCall, Txn};

use crate::access::{Access, AccessKey};
use crate::authorized::Authorized;
use crate::changes::ChangeLog;
use crate::context::{ExecContext, Run, Shared};
use crate::eval::Evaluator;
use crate::op::open_subplan;
use crate::pushdown::{
    Returning, RowStatement, changed_leaves, insert_program, inserts_nextval, is_pure, on_leaf,
    single_insert, takes_insert,
};
use crate::spans::{self, Keys};
use crate::write::{self, WriteResult};
use crate::{direct, store};

/// A statement that takes effect, and gets its result, when the transaction commits.
pub struct DeferredRow {
    call: Arc<RowCall>,
    table: Arc<TableDescriptor>,
    kind: Kind,
}

enum Kind {
    /// With its RETURNING row.
    Insert(Option<Row>),
    /// ON CONFLICT DO UPDATE.
    Upsert {
        /// The encoded row to insert. An updated row differs from it, at least by having `xmin`.
        proposed: Bytes,
        /// The RETURNING row if it is inserted.
        inserted: Option<Row>,
        returning: Option<Returning>,
    },
    Change {
        lookup: AccessKey,
        is_delete: bool,
        returning: Option<Returning>,
    },
}

impl DeferredRow {
    /// A quick test that is true for every plan that [`Self::prepare`] accepts.
    pub fn may_fit(plan: &Plan) -> bool {
        plan.writes
            && plan.ctes.is_empty()
            && !plan.in_batches
            && direct::Program::of(plan).is_single_row
            && !plan.columns.iter().any(|column| column.ty.may_show_names())
            && *direct::Program::of(plan).fits_row_call.get_or_init(|| {
                RowStatement::of(&plan.root).is_some()
                    || single_insert(&plan.root).is_some()
                    || changed_leaves(&plan.root).is_some()
            })
    }

    /// Returns whether the plan updates one row by its key, returns nothing, and has no effect but
    /// that write. Running it again then repeats nothing that a client can see.
    pub fn is_pure_update(plan: &Plan) -> bool {
        let Node::Update(update) = &plan.root else { return false };
        update.returning.is_none()
            && update.leaves.is_none()
            && update.table.triggers.is_empty()
            && plan.ctes.is_empty()
            && direct::Program::of(plan).is_single_read
            && direct::Program::of(plan).is_pure
    }

    /// For a plan that [may fit](Self::may_fit), returns whether it takes values from sequences. The
    /// ordinary path takes new ones after a declined call.
    pub fn draws_values(plan: &Plan) -> bool {
        inserts_nextval(&plan.root)
    }

    /// Makes the statement the transaction's commit. Returns `None`, without effect, if it must run
    /// in the ordinary way.
    #[txn::boxed]
    pub async fn prepare(
        plan: Authorized<'_>,
        txn: &mut Txn,
        ctx: &ExecContext<'_>,
    ) -> SqlResult<Option<DeferredRow>> {
        if !Self::may_fit(&plan) || !txn.is_unused() {
            return Ok(None);
        }
        // The row is counted once it has been written.
        let changes = ChangeLog::new(ctx.eval.memory);
        let ctx = &ExecContext { changes: &changes, ..*ctx };
        let mut shared = Shared::new(ctx.eval.memory.clone(), open_subplan);
        let mut run = Run { txn, ctx, shared: &mut shared, outer: Vec::new() };
        // The ordinary path meets any error again, and reports it in its usual order.
        let deferred = match &plan.root {
            root @ Node::Insert(_) => Self::insert(root, &mut run).await,
            root if changed_leaves(root).is_some() => match on_leaf(root, &mut run).await {
                Some(root) => Self::change(&root, &mut run).await,
                None => None,
            },
            root => Self::change(root, &mut run).await,
        };
        // A partition key may call a function that reads.
        let deferred = deferred.filter(|_| run.txn.is_unused());
        if let Some(deferred) = &deferred {
            run.txn.call_row_at_commit(deferred.call.clone()).or_sql()?;
        }
        Ok(deferred)
    }

    /// Runs the ordinary INSERT as if its key were free, and keeps the write for the call.
    async fn insert(root: &Node, run: &mut Run<'_>) -> Option<DeferredRow> {
        let insert = single_insert(root)?;
        let row = direct::one_row(&insert.input, run).await.ok()??;
        (sql_values::memory::row_bytes(&row) < sql_rows::row::LARGE_BYTES).then_some(())?;
        let (table, key) = match &insert.leaves {
            Some(leaves) => {
                let (leaf, row) = run.placed(&insert.table, leaves, &row).await.ok()?;
                let primary = leaf.table.primary().filter(|_| takes_insert(leaf))?;
                (&leaf.table, store::entry_key(&leaf.table, primary, &row))
            }
            None => (&insert.table, store::entry_key(&insert.table, insert.table.primary()?, &row)),
        };
        let (table, key) = (table.clone(), key.ok()?);
        run.shared.pending.know(&key, None).ok()?;
        let mut written = WriteResult::new(run);
        written.write_all(root, vec![row], run).await.ok()?;
        let (proposed, xmin) = (run.shared.pending.known(&key)?.clone()?, write::xmin_of(run.txn));
        (!sql_rows::row::is_partial(&proposed)).then_some(())?;
        let (program, returning) =
            insert_program(insert, &proposed, &xmin, &Evaluator::new(run.ctx, &[]))?;
        // Only the written row shows whether the call has inserted or updated it.
        let may_update = insert.on_conflict.as_ref().is_some_and(|it| it.update.is_some());
        let call = RowCall::new(key, program, LockStrength::NoKeyUpdate, may_update);
        let inserted = written.returned().next();
        let kind = match may_update {
            true => Kind::Upsert { proposed, inserted, returning },
            false => Kind::Insert(inserted),
        };
        Some(DeferredRow { call, table, kind })
    }

    async fn change(root: &Node, run: &mut Run<'_>) -> Option<DeferredRow> {
        let statement = RowStatement::of(root)?;
        let (scan, xmin) = (statement.scan, write::xmin_of(run.txn));
        // The ordinary path may evaluate the key again.
        if !scan.spans.iter().all(|span| span.exprs().into_iter().all(is_pure)) {
            return None;
        }
        let (program, returning) = statement.compile(&xmin, &Evaluator::new(run.ctx, &[]))?;
        let key = match spans::keys(scan, scan.table.primary()?, run).await.ok()?.pop()? {
            Keys::Point(key) if key.len() <= MAX_KEY_LEN => key,
            _ => return None,
        };
        let strength = store::txn_lock(scan.lock?).strength;
        let call = RowCall::new(key, program, strength, returning.is_some());
        let (lookup, is_delete) = (AccessKey::of(scan), statement.is_delete());
        let kind = Kind::Change { lookup, is_delete, returning };
        Some(DeferredRow { call, table: scan.table.clone(), kind })
    }

    /// Returns the statement's table.
    pub fn table(&self) -> TableId {
        self.table.id
    }

    /// After the commit, returns its timestamp if the statement has written the row.
    pub fn written_at(&self) -> Option<Timestamp> {
        self.call.written().map(|written| written.ts)
    }

    /// After the commit, returns the use of the primary index, unless the statement is an INSERT.
    pub fn lookup(&self) -> Option<(AccessKey, Access)> {
        let Kind::Change { lookup, .. } = self.kind else { return None };
        let rows_read = self.call.written().is_some().into();
        Some((lookup, Access { scans: 1, rows_read, ..Access::default() }))
    }

    /// After a commit that has written the row, returns whether it is a new one.
    fn is_inserted(&self) -> bool {
        match &self.kind {
            Kind::Insert(_) => true,
            Kind::Upsert { proposed, .. } => {
                self.call.written().is_some_and(|written| written.row.as_ref() == Some(proposed))
            }
            Kind::Change { .. } => false,
        }
    }

    /// After a commit that has written the row, returns the use of the table.
    pub fn write(&self) -> (AccessKey, Access) {
        let access = match self.kind {
            _ if self.is_inserted() => Access { inserted: 1, ..Access::default() },
            Kind::Change { is_delete: true, .. } => Access { deleted: 1, ..Access::default() },
            _ => Access { updated: 1, ..Access::default() },
        };
        (AccessKey { table: self.table.id, index: 0 }, access)
    }

    /// After the commit, returns the RETURNING row, if there is one.
    pub fn returned(self) -> SqlResult<Option<Row>> {
        let is_inserted = self.is_inserted();
        let Some(written) = self.call.written() else { return Ok(None) };
        let returning = match self.kind {
            Kind::Insert(inserted) => return Ok(inserted),
            Kind::Upsert { inserted, .. } if is_inserted => return Ok(inserted),
            Kind::Upsert { returning, .. } | Kind::Change { returning, .. } => returning,
        };
        let Some(returning) = returning else { return Ok(None) };
        let stored = written.row.as_ref();
        let stored = stored.ok_or_else(|| SqlError::internal("a row call returned no row"))?;
        returning.evaluate(&self.table, stored).map(Some)
    }
}
