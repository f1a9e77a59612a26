//! Follows the columns that may have large values from a plan's scans to its root.
//!
//! A query defers those that it only passes on (`deferred`). For a write, this checks the planner's
//! list of unread columns, which it finds in the other direction. An unknown node reads all its input.

use std::collections::BTreeSet;

use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_plan::walk::own_slot;
use sql_plan::{Expr, JoinKind, Node, Plan, WriteRules, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;

type Column = (TableId, ColumnId);
/// The output slots of a node that may hold a stored value, each with its column.
type Carried = Vec<(usize, Column)>;

#[derive(Default)]
pub(crate) struct ColumnUses {
    is_write: bool,
    /// A locking read may replace a row that it has passed on.
    locks: bool,
    /// The columns whose values something looks at. In a query, IS NULL does not count.
    read: BTreeSet<Column>,
    /// The result columns that may hold a deferred value.
    pub(crate) outputs: BTreeSet<usize>,
}

impl ColumnUses {
    pub(crate) fn of(plan: &Plan) -> ColumnUses {
        let mut uses = ColumnUses { is_write: plan.root.is_modification(), ..Default::default() };
        plan.ctes.iter().for_each(|cte| uses.read_all(cte));
        uses.outputs = uses.follow(&plan.root).into_iter().map(|(slot, _)| slot).collect();
        uses
    }

    /// Returns true if only the client needs a query's values of the column.
    pub(crate) fn may_defer(&self, column: Column) -> bool {
        !self.locks && !self.read.contains(&column)
    }

    /// Fails if a write uses a column whose large values it reads as NULL.
    pub(crate) fn check_unread(&self, plan: &Plan) -> SqlResult<()> {
        let mut unread = plan.unread.as_deref().unwrap_or_default().iter();
        match unread.any(|it| self.read.contains(&(it.table, it.column))) {
            true => Err(SqlError::internal("the plan uses a large value that it does not read")),
            false => Ok(()),
        }
    }

    fn read_all(&mut self, node: &Node) {
        let carried = self.follow(node);
        self.read.extend(carried.into_iter().map(|(_, column)| column));
    }

    /// Notes what an expression reads of the row that is `depth` levels out.
    fn note(&mut self, expr: &Expr, depth: usize, row: &[(usize, Column)]) {
        if row.is_empty() {
            return;
        }
        let mut is_only_tested = false;
        expr.look(&mut |part, below| {
            if let Some((slot, _)) = own_slot(part, depth + below).filter(|_| !is_only_tested) {
                self.read.extend(row.iter().filter(|it| it.0 == slot).map(|it| it.1));
            }
            // The next part is this one's operand.
            is_only_tested = !self.is_write && matches!(part, Expr::IsNull(_));
        });
    }

    fn note_correlated(&mut self, node: &Node, depth: usize, row: &[(usize, Column)]) {
        node.exprs(&mut |expr| self.note(expr, depth, row));
        grow_stack(|| {
            node.inputs(&mut |input, below| self.note_correlated(input, depth + below, row))
        });
    }

    /// Follows a node's inputs, and notes what its own expressions read of them.
    fn follow_inputs(&mut self, node: &Node) -> Carried {
        let mut row = Carried::new();
        node.inputs(&mut |input, _| row.extend(self.follow(input)));
        node.exprs(&mut |expr| self.note(expr, 0, &row));
        row
    }

    fn follow(&mut self, node: &Node) -> Carried {
        self.locks |= matches!(node, Node::LockRows(_) | Node::LockSources(_));
        grow_stack(|| {
            node.subplans().into_iter().for_each(|plan| self.read_all(plan));
            self.follow_here(node)
        })
    }

    fn follow_here(&mut self, node: &Node) -> Carried {
        match node {
            Node::Scan(scan) => {
                self.locks |= scan.is_locking();
                let row =
                    varying(&scan.table, scan.columns.iter().map(|id| scan.table.position(*id)));
                node.exprs(&mut |expr| self.note(expr, 0, &row));
                row
            }
            Node::Filter(_)
            | Node::Sort(_)
            | Node::Limit(_)
            | Node::Window(_)
            | Node::Append(_)
            | Node::Materialize(_)
            | Node::LockSources(_) => self.follow_inputs(node),
            Node::Aggregate(_) => {
                self.follow_inputs(node);
                Carried::new()
            }
            Node::Project(project) => {
                let row = self.follow(&project.input);
                let mut out = Carried::new();
                for (at, expr) in project.exprs.iter().enumerate() {
                    // A write carries a partition's own columns in a record.
                    let parts = match expr {
                        Expr::Row(fields, _) if self.is_write => &fields[..],
                        other => std::slice::from_ref(other),
                    };
                    for part in parts {
                        match part {
                            Expr::Slot(slot, _) => {
                                out.extend(
                                    row.iter().filter(|it| it.0 == *slot).map(|it| (at, it.1)),
                                );
                            }
                            other => self.note(other, 0, &row),
                        }
                    }
                }
                out
            }
            Node::Join(join) => {
                let left = self.follow(&join.left);
                let right = self.follow(&join.right);
                for (own, other) in &join.equal {
                    self.note(own, 0, &left);
                    self.note(other, 0, &right);
                }
                self.pair(join.kind, &join.left, (left, right), join.condition.as_ref())
            }
            Node::Apply(apply) => {
                let outer = self.follow(&apply.input);
                let inner = self.follow(&apply.inner);
                self.note_correlated(&apply.inner, 1, &outer);
                self.pair(apply.kind, &apply.input, (outer, inner), apply.condition.as_ref())
            }
            Node::Update(node::Update { table, rules, leaves, .. })
            | Node::Delete(node::Delete { table, rules, leaves, .. })
            | Node::Merge(node::Merge { table, rules, leaves, .. })
            | Node::Insert(node::Insert { table, rules, leaves, .. }) => {
                match node {
                    Node::Insert(insert) => self.read_all(&insert.input),
                    _ => drop(self.follow_inputs(node)),
                }
                match leaves {
                    None => self.note_target(node, table, rules, &whole_row(table)),
                    Some(leaves) => leaves.all.iter().for_each(|leaf| {
                        let row = varying(&leaf.table, leaf.places.iter().copied());
                        self.note_target(node, &leaf.table, &leaf.rules, &row);
                    }),
                }
                Carried::new()
            }
            _ => {
                if let Node::LockRows(node::LockRows { table, columns, .. }) = node {
                    self.read.extend(columns.iter().map(|id| (table.id, *id)));
                }
                node.inputs(&mut |input, _| self.read_all(input));
                Carried::new()
            }
        }
    }

    /// Returns the output of a join.
    fn pair(
        &mut self,
        kind: JoinKind,
        left: &Node,
        (mut row, right): (Carried, Carried),
        condition: Option<&Expr>,
    ) -> Carried {
        let count = row.len();
        let width = left.types().len();
        row.extend(right.into_iter().map(|(slot, column)| (width + slot, column)));
        condition.into_iter().for_each(|condition| self.note(condition, 0, &row));
        if matches!(kind, JoinKind::Semi | JoinKind::Anti) {
            row.truncate(count);
        }
        row
    }

    /// Notes what a write needs of every row that it changes. `row` has the write's own slots.
    fn note_target(
        &mut self,
        write: &Node,
        table: &TableDescriptor,
        rules: &WriteRules,
        row: &[(usize, Column)],
    ) {
        write.exprs(&mut |expr| self.note(expr, 0, row));
        let own = whole_row(table);
        let exprs =
            rules.generated.iter().map(|it| &it.1).chain(rules.checks.iter().map(|it| &it.1));
        exprs.for_each(|expr| self.note(expr, 0, &own));
        let keys = table.indexes.iter().filter(|it| it.is_ordered()).flat_map(|it| &it.key);
        let foreign = table.foreign_keys.iter().flat_map(|key| &key.columns);
        self.read.extend(keys.map(|it| &it.0).chain(foreign).map(|id| (table.id, *id)));
        let mut triggers = rules.fires.iter().filter_map(|it| table.triggers.get(it.at));
        if rules.shows.is_some() || rules.returns_versions || triggers.any(|it| it.is_row) {
            self.read.extend(own.into_iter().map(|(_, column)| column));
        }
    }
}

/// Takes each slot's position in a table, and returns the slots of variable length.
fn varying(table: &TableDescriptor, positions: impl Iterator<Item = Option<usize>>) -> Carried {
    let columns =
        positions.enumerate().filter_map(|(slot, at)| Some((slot, table.columns.get(at?)?)));
    columns
        .filter(|(_, it)| it.ty.typlen() < 0)
        .map(|(slot, it)| (slot, (table.id, it.id)))
        .collect()
}

fn whole_row(table: &TableDescriptor) -> Carried {
    varying(table, (0..table.columns.len()).map(Some))
}
