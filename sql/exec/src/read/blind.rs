//! The locking read of an UPDATE that need not wait until the row's last commit is durable
//! (TXN-PROVISIONAL-1).
//!
//! The statement must write only its row and have no other effect. If it then changes both the
//! provisional and the durable row, the client receives `UPDATE 1` whichever of them survives.
//! RETURNING is allowed only if its row waits for the commit, which proves the version.

use bytes::Bytes;
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Expr, Node, PolicyStage, RowLock, WaitPolicy, WriteRules, node};
use sql_rows::{Row, row};
use sql_values::memory::row_bytes;
use sql_values::types::Datum;
use txn::db::TxnError;

use crate::changed;
use crate::context::Run;
use crate::eval::Evaluator;

/// Evaluates an expression. Returns `None` if it fails or could have an effect.
type Evaluate<'a> = &'a dyn Fn(&Expr, &[Datum]) -> Option<Datum>;

/// Locks and reads the row of a direct UPDATE that sends no row before its commit.
pub(super) async fn lock_row(
    update: &Node,
    key: Bytes,
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<Option<Bytes>, TxnError> {
    let ctx = run.ctx;
    let is_blind = |rows: [&Bytes; 2]| {
        let Node::Update(update) = update else { return false };
        let evaluator = Evaluator::new(ctx, &[]);
        let value =
            |expr: &Expr, row: &[Datum]| expr.is_pure().then(|| evaluator.value(expr, row).ok())?;
        lock.policy == WaitPolicy::Block
            && writes_only_its_row(update)
            && rows.into_iter().all(|stored| succeeds(update, stored, &value) == Some(true))
    };
    run.txn.get_for_blind_update(key, changed::of_row(lock, run), &is_blind).await
}

fn writes_only_its_row(update: &node::Update) -> bool {
    let node::Update { table, rules, assignments, leaves: None, .. } = update else {
        return false;
    };
    table.is_stored()
        && !table.is_temporary()
        && table.triggers.is_empty()
        && table.position(XMIN).is_none()
        && table.building.is_empty()
        && table.layout.transition.is_none()
        && table.layout.change_logs.is_empty()
        && rules.fires.is_empty()
        && rules.shows.is_none()
        && !rules.returns_versions
        && keeps_keys(table, assignments, rules)
}

/// True if no assigned column is in a key, and no generated one that depends on them.
fn keeps_keys(table: &TableDescriptor, assignments: &[(usize, Expr)], rules: &WriteRules) -> bool {
    let mut changed: Vec<usize> = assignments.iter().map(|(at, _)| *at).collect();
    for (at, expr) in &rules.generated {
        if expr.slots().iter().any(|slot| changed.contains(slot)) {
            changed.push(*at);
        }
    }
    !changed.into_iter().any(|at| is_in_key(table, table.columns[at].id))
}

/// True if the column is in an index or on either side of a foreign key.
fn is_in_key(table: &TableDescriptor, column: ColumnId) -> bool {
    table.indexes.iter().flat_map(|index| &index.key).any(|(id, _)| *id == column)
        || table.indexes.iter().any(|index| table.is_copied(index, column))
        || table.foreign_keys.iter().any(|key| key.columns.contains(&column))
        || table.references.iter().any(|key| key.columns.contains(&column))
}

/// Returns what `node` yields for a row of `table`, unless a condition rejects it.
fn input_row(
    node: &Node,
    table: &TableDescriptor,
    stored: &[u8],
    value: Evaluate<'_>,
) -> Option<Row> {
    let (row, condition) = match node {
        Node::Scan(scan) if scan.table.id == table.id && scan.index == table.primary()?.id => {
            let all = row::decode_row(table, stored).ok()?;
            let columns = scan.columns.iter().map(|id| all.get(table.position(*id)?).cloned());
            (columns.collect::<Option<Row>>()?, scan.filter.as_ref())
        }
        Node::Filter(it) => (input_row(&it.input, table, stored, value)?, Some(&it.predicate)),
        Node::Project(it) => {
            let row = input_row(&it.input, table, stored, value)?;
            return it.exprs.iter().map(|expr| value(expr, &row)).collect();
        }
        _ => return None,
    };
    condition.is_none_or(|it| value(it, &row) == Some(Datum::Bool(true))).then_some(row)
}

/// Returns `Some(true)` if the statement would change the row without an error.
fn succeeds(update: &node::Update, stored: &[u8], value: Evaluate<'_>) -> Option<bool> {
    let node::Update { table, input, rules, assignments, returning, .. } = update;
    // Large values have keys of their own.
    if row::is_partial(stored) {
        return None;
    }
    let old =
        input_row(input, table, stored, value).filter(|it| it.len() == table.columns.len())?;
    let mut new = old.clone();
    for (at, expr) in assignments {
        new[*at] = value(expr, &old)?;
    }
    for (at, expr) in &rules.generated {
        new[*at] = value(expr, &new)?;
    }
    // NULL satisfies a constraint, but neither a policy nor a view's check option.
    let mut checks = rules.checks.iter().map(|(_, check)| check).chain(&rules.partition);
    let policies = rules.policies.iter().filter(|policy| policy.stage == PolicyStage::Updated);
    let mut demands = policies.map(|it| &it.condition).chain(rules.demands.iter().map(|it| &it.1));
    Some(
        row_bytes(&new) < row::LARGE_BYTES
            && !table
                .columns
                .iter()
                .zip(&new)
                .any(|(of, it)| of.requires_stored_value() && it.is_null())
            && returning.iter().flatten().all(|it| value(it, &new).is_some())
            && checks.all(|it| matches!(value(it, &new), Some(Datum::Bool(true) | Datum::Null)))
            && demands.all(|it| value(it, &new) == Some(Datum::Bool(true))),
    )
}
