//! INSERT, UPDATE, DELETE, MERGE.
//!
//! - W1. What a statement writes is kept in [`crate::pending::Pending`] until all of it has run, and goes to the transaction then. So
//!   no read of a statement sees its own writes (the Halloween problem; data-modifying WITH queries), and a
//!   statement that fails has written nothing.
//!   A statement that writes more than it should keep writes through to the transaction, portion by portion: until it is
//!   done, its reads are those of a transaction that has not ([`txn::db::Txn::pin`]), and if it fails a savepoint
//!   undoes it.
//! - W2. Only questions of uniqueness look at [`crate::pending::Pending`]: there, a key is what the statement has made of it (also what it
//!   has written through), or else what a locking read finds. The lock makes others that would write the same key wait.
//!   A statement that may be run again asks whether a whole span of new keys is empty, and locks nothing if it is; nor does it lock the
//!   row of a single key that nobody else wants at the time. If somebody does before the commit it runs again, and locks.
//! - W3. A row is written once by a statement: who comes second to a row that was updated or deleted leaves it (as
//!   PostgreSQL does), and ON CONFLICT DO UPDATE refuses.
//! - W4. Rows are taken one after the other: NOT NULL, checks, then uniqueness, index by index in the table's
//!   order. What fails first is reported.
//! - W5. Rows come in portions ([`prefetch`]): the keys that W2 will ask for are locked and read together before the first
//!   row of a portion is taken. That changes when they are locked, and nothing else.
//! - W6. What is written to a table whose rows others have is written to those ([`leaves`]).
//! - W7. What deletes a whole span may become one write ([`erase`]), if it is the transaction's only statement.
//! - W8. An index has one entry for a row: that of what the row is now.
//! - W9. An update may take a unique key from a row that the statement has still to come to: whether that one gives it up
//!   is known when the statement is done. So `SET n = n + 1` does not depend on the order of the rows.
//! - W10. Triggers are called, or noted, by what writes a row ([`trigger`]): there is no other way to write one.

mod constraint;
mod erase;
mod insert;
mod leaves;
mod lock;
mod merge;
mod modify;
mod prefetch;
mod trigger;

use std::collections::VecDeque;

use insert::Conflict;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Expr, Leaf, Leaves, Node, OnConflict, Rules, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::Datum;

use crate::context::Run;
use crate::row::Row;

/// What a write has done.
pub(crate) struct Written {
    /// Rows inserted, updated or deleted.
    pub(crate) affected: u64,
    returned: VecDeque<Row>,
    held: Reservation,
}

impl Written {
    pub(crate) fn new(run: &Run<'_>) -> Self {
        Written { affected: 0, returned: VecDeque::new(), held: run.shared.pool.reserve() }
    }

    /// Writes what rows of the input ask for. An error comes with the number of the row that it is about, from zero.
    pub(crate) async fn write_all(
        &mut self,
        node: &Node,
        rows: Vec<Row>,
        run: &mut Run<'_>,
    ) -> Result<(), (usize, SqlError)> {
        run.prefetch_rows(node, &rows).await.map_err(|error| (0, error))?;
        for (number, row) in rows.into_iter().enumerate() {
            run.step().await.map_err(|error| (number, error))?;
            self.write(node, row, run).await.map_err(|error| (number, error))?;
        }
        run.shared.pending.forget();
        Ok(())
    }

    /// Writes what a row of the input asks for.
    async fn write(&mut self, node: &Node, row: Row, run: &mut Run<'_>) -> SqlResult<()> {
        let (written, returning) = match node {
            Node::Insert(node::Insert { table, rules, leaves, on_conflict, returning, .. }) => {
                let conflict = on_conflict.as_ref();
                (run.insert_row(table, leaves.as_deref(), row, rules, conflict).await?, returning)
            }
            Node::Update(node::Update { table, assignments, rules, leaves, returning, .. }) => {
                let leaves = leaves.as_deref();
                (run.update_row(table, leaves, row, assignments, rules).await?, returning)
            }
            Node::Delete(node::Delete { table, rules, leaves, returning, .. }) => {
                (run.delete_row(table, leaves.as_deref(), row, rules).await?, returning)
            }
            Node::Merge(node) => (run.merge(node, row).await?, &None),
            _ => return Err(SqlError::internal("a write is run with another node")),
        };
        let Some(row) = written else {
            return Ok(());
        };
        self.affected += 1;
        if let Some(exprs) = returning {
            let row = run.eval_all(exprs, &row).await?;
            self.held.grow_row(&row)?;
            self.returned.push_back(row);
        }
        Ok(())
    }

    /// Takes the rows to return, in order, one by one.
    pub(crate) fn returned(&mut self) -> impl Iterator<Item = Row> {
        std::iter::from_fn(|| self.returned.pop_front())
    }
}

/// What is written goes to the table itself, or to those that have its rows.
impl Run<'_> {
    async fn insert_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        row: Row,
        rules: &Rules,
        on_conflict: Option<&OnConflict>,
    ) -> SqlResult<Option<Row>> {
        if let Some(leaves) = leaves {
            return self.insert_among(table, leaves, &row, rules, on_conflict).await;
        }
        let conflict = on_conflict.map(|said| Conflict { said, leaf: None });
        self.insert(table, row, rules, conflict.as_ref()).await
    }

    async fn update_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        input: Row,
        assignments: &[(usize, Expr)],
        rules: &Rules,
    ) -> SqlResult<Option<Row>> {
        match leaves {
            Some(leaves) => self.update_among(table, leaves, input, assignments, rules).await,
            None => self.update(table, input, assignments, rules).await,
        }
    }

    async fn delete_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        input: Row,
        rules: &Rules,
    ) -> SqlResult<Option<Row>> {
        match leaves {
            Some(leaves) => self.delete_among(table, leaves, input).await,
            None => self.delete(table, input, rules).await,
        }
    }
}

/// Where the rows of a write come from.
pub(crate) fn input_of(node: &Node) -> SqlResult<&Node> {
    match node {
        Node::Insert(node::Insert { input, .. })
        | Node::Update(node::Update { input, .. })
        | Node::Delete(node::Delete { input, .. })
        | Node::Merge(node::Merge { input, .. }) => Ok(input),
        _ => Err(SqlError::internal("a write is run with another node")),
    }
}

/// Sets the columns of `row` to the values of expressions over `over`; of a leaf those that the columns are there.
async fn assign(
    row: &mut [Datum],
    assignments: &[(usize, Expr)],
    over: &[Datum],
    leaf: Option<&Leaf>,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let mut answers = std::collections::BTreeMap::new();
    for (at, expr) in assignments {
        let value = run.eval_knowing(expr, over, &mut answers).await?;
        let at = match leaf {
            Some(leaf) => leaf.places.get(*at).copied().flatten(),
            None => Some(*at),
        };
        let place = at.and_then(|at| row.get_mut(at));
        *place.ok_or_else(|| SqlError::internal(format!("no column at {at:?}")))? = value;
    }
    Ok(())
}

/// A row of a leaf as one of the table that the statement names, with the slots behind that one's columns.
fn shown(leaf: &Leaf, row: &[Datum]) -> Row {
    let value = |place: &Option<usize>| place.and_then(|at| row.get(at)).cloned();
    let mut shown: Row =
        leaf.places.iter().map(|place| value(place).unwrap_or(Datum::Null)).collect();
    shown.extend([Datum::Oid(leaf.table.id.0), Datum::Null]);
    shown
}
