//! Decides whether a statement can be a row call, and builds its program.
//!
//! - R1. The ordinary path would write nothing but the row's primary entry, and would queue no
//!   constraint check and no trigger.
//! - R2. The gateway evaluates RETURNING after the commit, so it has only plain columns and
//!   expressions that the leaseholder has evaluated without an error.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::function::{Registry, Volatility};
use sql_plan::{Expr, Leaf, Node, OnConflict, PolicyStage, WaitPolicy, WriteRules, node};
use sql_rows::Row;
use sql_rows::row::{self, encode_datum};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::expr::{WireExpr, WireType};
use super::row_program::{Assignment, RowColumn, RowProgram, VERSION};
use super::task_context::TaskContext;
use crate::eval::Evaluator;

/// A larger program, which usually has a long value, takes the ordinary path.
const MAX_PROGRAM_BYTES: usize = 128 << 10;

/// An UPDATE or DELETE of one row by its primary key.
pub(crate) struct RowStatement<'p> {
    pub(crate) scan: &'p node::Scan,
    /// `None` for a DELETE.
    update: Option<&'p node::Update>,
    input: &'p Node,
    returning: Option<&'p [Expr]>,
}

/// Computes a row call's RETURNING values from the row (R2).
pub(crate) struct Returning {
    exprs: Vec<Expr>,
    functions: &'static Registry,
}

impl Returning {
    pub(crate) fn evaluate(&self, table: &TableDescriptor, stored: &[u8]) -> SqlResult<Row> {
        let row = row::decode_row(table, stored)?;
        let values = TaskContext::new(self.functions).run(|evaluator| {
            self.exprs.iter().map(|expr| evaluator.value(expr, &row)).collect::<SqlResult<Row>>()
        });
        values.ok_or_else(|| SqlError::internal("RETURNING failed only at the gateway"))
    }
}

impl<'p> RowStatement<'p> {
    /// Returns `None` unless the plan's shape and its table satisfy R1.
    pub(crate) fn of(root: &'p Node) -> Option<Self> {
        let (table, input, rules, returning, update) = match root {
            Node::Update(it @ node::Update { leaves: None, .. }) => {
                (&it.table, &*it.input, &it.rules, &it.returning, Some(it))
            }
            Node::Delete(it @ node::Delete { leaves: None, .. }) => {
                (&it.table, &*it.input, &it.rules, &it.returning, None)
            }
            _ => return None,
        };
        let mut source = input;
        while let Node::Filter(node::Filter { input, .. })
        | Node::Project(node::Project { input, .. }) = source
        {
            source = &**input;
        }
        let Node::Scan(scan) = source else { return None };
        let primary = table.primary()?;
        let is_point = scan.table.id == table.id
            && scan.index == primary.id
            && scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Block)
            && scan.limit != Some(0)
            && scan.search.is_none()
            && matches!(&scan.spans[..], [span] if span.is_point(primary.key.len()));
        if !is_point || !is_plain(table, rules) {
            return None;
        }
        let is_one_write = match update {
            Some(update) => keeps_keys(table, &update.assignments, rules),
            None => table.indexes.len() == 1 && table.references.is_empty(),
        };
        is_one_write.then_some(RowStatement {
            scan,
            update,
            input,
            returning: returning.as_deref(),
        })
    }

    pub(crate) fn is_delete(&self) -> bool {
        self.update.is_none()
    }

    /// Returns the program and the RETURNING list, or `None` if an expression needs the gateway.
    pub(crate) fn compile(
        &self,
        xmin: &Datum,
        evaluator: &Evaluator<'_>,
    ) -> Option<(Bytes, Option<Returning>)> {
        let table = &*self.scan.table;
        let mut filter = Vec::new();
        let slots = flatten(self.input, &mut filter)?;
        let mut compiler = Compiler::new(table, evaluator);
        let mut program = RowProgram { version: VERSION, ..RowProgram::default() };
        program.filter = filter.iter().map(|it| compiler.expr(it)).collect::<Option<_>>()?;
        if let Some(update) = self.update {
            let is_column =
                |(at, slot): (usize, &Expr)| matches!(slot, Expr::Slot(it, _) if *it == at);
            let width = table.columns.len();
            if slots.len() != width || !slots.iter().enumerate().all(is_column) {
                return None;
            }
            compiler.update(&update.assignments, &update.rules, xmin, &mut program)?;
        }
        compiler.finish(program, self.returning, &slots)
    }
}

/// Returns a single-row INSERT that satisfies R1, if the leaf that receives its row does
/// ([`takes_insert`]). The gateway evaluates all of it, and again if the call is declined, so its
/// only volatile expressions may be values of sequences and new UUIDs.
pub(crate) fn single_insert(root: &Node) -> Option<&node::Insert> {
    let Node::Insert(insert @ node::Insert { table, input, rules, .. }) = root else { return None };
    let Node::Values(values) = &**input else { return None };
    let [row] = &values.rows[..] else { return None };
    let mut fits = match &insert.leaves {
        // Partitions are usually alike, so one of them rules out most statements early.
        Some(leaves) => is_unobserved(table, rules) && takes_insert(leaves.all.first()?),
        None => inserts_one_entry(table, rules),
    };
    fits = fits && insert.on_conflict.as_ref().is_none_or(|it| takes_conflict(insert, it));
    root.exprs(&mut |expr| fits = fits && is_pure(expr));
    // A hidden row ID is not checked for duplicates, so the ordinary INSERT is one call already.
    let has_key = !table.columns.iter().any(|column| column.is_row_id());
    let may_repeat = |it: &Expr| is_pure(it) || is_nextval(it) || has_key && is_new_uuid(it);
    (fits && row.iter().all(may_repeat)).then_some(insert)
}

/// Returns whether the primary key is the arbiter of ON CONFLICT, and the action satisfies R1.
fn takes_conflict(insert: &node::Insert, conflict: &OnConflict) -> bool {
    let node::Insert { table, rules, leaves, .. } = insert;
    // A program has no checks of the existing row, which policies need.
    let takes_update = |assignments: &[(usize, Expr)]| {
        rules.policies.is_empty() && keeps_keys(table, assignments, rules)
    };
    leaves.is_none()
        && conflict.candidates.is_empty()
        && table.primary().is_some_and(|primary| primary.unique && conflict.is_arbiter(primary.id))
        && conflict.update.as_deref().is_none_or(takes_update)
}

/// Returns whether a plan is a [`single_insert`] that takes a value from a sequence.
pub(crate) fn inserts_nextval(root: &Node) -> bool {
    let Node::Insert(insert) = root else { return false };
    matches!(&*insert.input, Node::Values(values) if values.rows.iter().flatten().any(is_nextval))
}

/// Returns whether an INSERT into a leaf satisfies R1.
pub(crate) fn takes_insert(Leaf { table, rules, row, .. }: &Leaf) -> bool {
    inserts_one_entry(table, rules)
        && row.iter().all(is_pure)
        && rules.generated.iter().all(|(_, value)| is_pure(value))
        && rules.checks.iter().all(|(_, check)| is_pure(check))
}

fn inserts_one_entry(table: &TableDescriptor, rules: &WriteRules) -> bool {
    let [primary] = &table.indexes[..] else { return false };
    let is_given = |id: ColumnId| {
        table.position(id).is_some_and(|at| rules.generated.iter().all(|(other, _)| *other != at))
    };
    is_plain(table, rules)
        && rules.global_keys.is_none()
        && table.foreign_keys.is_empty()
        && primary.key.iter().all(|(id, _)| is_given(*id))
}

/// Returns whether an expression can be evaluated again without any effect.
pub(crate) fn is_pure(expr: &Expr) -> bool {
    !expr.waits() && !expr.is_volatile()
}

/// Returns whether an expression generates a UUID. Nobody can notice a discarded one.
fn is_new_uuid(expr: &Expr) -> bool {
    let Expr::Call { function, args, .. } = expr else { return false };
    function.built_in().is_some()
        && args.is_empty()
        && matches!(&*function.name, "gen_random_uuid" | "uuidv4" | "uuidv7")
}

/// Returns whether an expression is a possibly cast `nextval` of a given sequence.
fn is_nextval(expr: &Expr) -> bool {
    let Expr::Call { function, args, .. } = expr else { return false };
    function.built_in().is_some()
        && match &args[..] {
            [Expr::Const(Datum::Oid(_), _)] => &*function.name == "nextval",
            [inner] => function.volatility == Volatility::Immutable && is_nextval(inner),
            _ => false,
        }
}

/// Returns the program of a [`single_insert`] of the encoded row `proposed`. For ON CONFLICT DO
/// UPDATE, also returns the RETURNING list of an updated row.
pub(crate) fn insert_program(
    insert: &node::Insert,
    proposed: &Bytes,
    xmin: &Datum,
    evaluator: &Evaluator<'_>,
) -> Option<(Bytes, Option<Returning>)> {
    let table = &*insert.table;
    let mut program =
        RowProgram { version: VERSION, insert: Some(proposed.clone()), ..RowProgram::default() };
    let Some(OnConflict { update: Some(assignments), condition, .. }) = &insert.on_conflict else {
        program.keeps_existing = insert.on_conflict.is_some();
        return Some((encoded(&program)?, None));
    };
    // The clause reads the existing row and then `excluded`, whose values the gateway knows.
    let columns = table.columns.iter().enumerate();
    let mut slots: Vec<Expr> = columns.map(|(at, column)| Expr::Slot(at, column.ty)).collect();
    let excluded = row::decode_row(table, proposed).ok()?.into_iter().zip(&table.columns);
    slots.extend(excluded.map(|(value, column)| Expr::Const(value, column.ty)));
    let assignments: Vec<(usize, Expr)> =
        assignments.iter().map(|(at, expr)| (*at, substituted(expr, &slots))).collect();
    let mut compiler = Compiler::new(table, evaluator);
    if let Some(condition) = condition {
        program.filter.push(compiler.expr(&substituted(condition, &slots))?);
    }
    compiler.update(&assignments, &insert.rules, xmin, &mut program)?;
    // RETURNING reads the new row and then whether it is an update, which gives `xmax`.
    slots.truncate(table.columns.len());
    slots.push(Expr::Const(Datum::Bool(true), SqlType::Bool));
    compiler.finish(program, insert.returning.as_deref(), &slots)
}

/// Encodes a program, unless it is too large.
fn encoded(program: &RowProgram) -> Option<Bytes> {
    (program.encoded_len() <= MAX_PROGRAM_BYTES).then(|| program.encode_to_vec().into())
}

/// False if a write to the table does more than maintain its indexes and foreign keys.
fn is_plain(table: &TableDescriptor, rules: &WriteRules) -> bool {
    table.is_stored()
        && !table.is_temporary()
        && is_unobserved(table, rules)
        && table.building.is_empty()
        && table.layout.transition.is_none()
        && table.layout.change_logs.is_empty()
}

/// False if a write fires triggers, or shows `xmin` or old rows.
pub(super) fn is_unobserved(table: &TableDescriptor, rules: &WriteRules) -> bool {
    table.triggers.is_empty()
        && table.position(XMIN).is_none()
        && rules.fires.is_empty()
        && rules.shows.is_none()
        && !rules.returns_versions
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
        || table.foreign_keys.iter().any(|key| key.columns.contains(&column))
        || table.references.iter().any(|key| key.columns.contains(&column))
}

/// Restates the slots of a scan, and of the filters and projections above it, over the table's
/// columns. Adds the conditions to `filter`, in the order of their evaluation.
fn flatten(node: &Node, filter: &mut Vec<Expr>) -> Option<Vec<Expr>> {
    match node {
        Node::Scan(scan) => {
            let slot = |id: &ColumnId| {
                let at = scan.table.position(*id)?;
                Some(Expr::Slot(at, scan.table.columns[at].ty))
            };
            let slots: Vec<Expr> = scan.columns.iter().map(slot).collect::<Option<_>>()?;
            filter.extend(scan.filter.as_ref().map(|condition| substituted(condition, &slots)));
            Some(slots)
        }
        Node::Filter(node) => {
            let slots = flatten(&node.input, filter)?;
            filter.push(substituted(&node.predicate, &slots));
            Some(slots)
        }
        // A computed slot could fail, or have an effect, even if nothing reads it.
        Node::Project(node)
            if node.exprs.iter().all(|it| matches!(it, Expr::Slot(..) | Expr::Const(..))) =>
        {
            let slots = flatten(&node.input, filter)?;
            Some(node.exprs.iter().map(|expr| substituted(expr, &slots)).collect())
        }
        _ => None,
    }
}

pub(super) fn substituted(expr: &Expr, slots: &[Expr]) -> Expr {
    let mut expr = expr.clone();
    expr.map_slots(&mut |slot, ty| match &slots[slot] {
        Expr::Slot(column, _) => Expr::Slot(*column, ty),
        constant => constant.clone(),
    });
    expr
}

struct Compiler<'a> {
    table: &'a TableDescriptor,
    evaluator: &'a Evaluator<'a>,
    /// By column: an expression reads it.
    is_read: Vec<bool>,
}

impl<'a> Compiler<'a> {
    fn new(table: &'a TableDescriptor, evaluator: &'a Evaluator<'a>) -> Self {
        Compiler { table, evaluator, is_read: vec![false; table.columns.len()] }
    }

    fn expr(&mut self, expr: &Expr) -> Option<WireExpr> {
        for slot in expr.slots() {
            *self.is_read.get_mut(slot)? = true;
        }
        WireExpr::of(expr, self.evaluator)
    }

    fn assignment(&mut self, (at, expr): &(usize, Expr)) -> Option<Assignment> {
        let slot = *at as u32;
        if expr.waits() || expr.is_volatile() || !expr.slots().is_empty() {
            return Some(Assignment { slot, expr: Some(self.expr(expr)?), value: Bytes::new() });
        }
        // After an error, the ordinary path decides whether there is a row to report it for.
        let value = encode_datum(&self.evaluator.value(expr, &[]).ok()?).ok()?;
        Some(Assignment { slot, expr: None, value })
    }

    fn update(
        &mut self,
        assignments: &[(usize, Expr)],
        rules: &WriteRules,
        xmin: &Datum,
        program: &mut RowProgram,
    ) -> Option<()> {
        let WriteRules { generated, checks, partition, demands, policies, .. } = rules;
        program.xmin = Some(encode_datum(xmin).ok()?);
        for assignment in assignments {
            program.assignments.push(self.assignment(assignment)?);
        }
        // The inputs of the others are unchanged (R1), and they must keep matching their entries.
        let table = self.table;
        for column in generated.iter().filter(|(at, _)| !is_in_key(table, table.columns[*at].id)) {
            program.generated.push(self.assignment(column)?);
        }
        // NULL satisfies a constraint, but neither a policy nor a view's check option.
        for check in checks.iter().map(|(_, check)| check).chain(partition) {
            let parts = vec![check.clone(), Expr::Const(Datum::Bool(true), SqlType::Bool)];
            program.checks.push(self.expr(&Expr::Coalesce(parts, SqlType::Bool))?);
        }
        let policies = policies.iter().filter(|policy| policy.stage == PolicyStage::Updated);
        let demands = demands.iter().map(|(_, demand)| demand);
        for condition in policies.map(|policy| &policy.condition).chain(demands) {
            program.checks.push(self.expr(condition)?);
        }
        Some(())
    }

    /// Completes a program with its columns and a RETURNING list over `slots`.
    fn finish(
        mut self,
        mut program: RowProgram,
        returning: Option<&[Expr]>,
        slots: &[Expr],
    ) -> Option<(Bytes, Option<Returning>)> {
        let (table, functions) = (self.table, self.evaluator.ctx.eval.functions);
        let mut exprs = Vec::new();
        for expr in returning.unwrap_or_default() {
            exprs.push(match substituted(expr, slots) {
                column @ Expr::Slot(..) => column,
                computed => {
                    program.returning.push(self.expr(&computed)?);
                    program.returning.last()?.resolve(functions)?
                }
            });
        }
        for (column, is_read) in table.columns.iter().zip(self.is_read) {
            program.columns.push(RowColumn {
                stored: table.layout.stored(column.id).0.into(),
                missing: column.missing.as_ref().map(encode_datum).transpose().ok()?,
                ty: if is_read { Some(WireType::of(column.ty)?) } else { None },
                not_null: column.not_null,
            });
        }
        Some((encoded(&program)?, returning.map(|_| Returning { exprs, functions })))
    }
}
