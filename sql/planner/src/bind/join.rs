//! Joins: conditions, USING, NATURAL.

use sql_parse::syntax::JoinKind as JoinSyntax;
use sql_parse::syntax::{self, JoinCondition};
use sql_plan::walk::own_slot;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Binder;
use super::level::{Clause, Level};
use super::scope::{Entry, PresenceMarkers, Scope};

/// A bound FROM item and its scope.
pub(crate) struct Source {
    pub(crate) node: Node,
    pub(crate) scope: Scope,
    /// True if it reads preceding FROM items through [`Expr::Outer`].
    pub(crate) lateral: bool,
}

impl Binder<'_> {
    /// Joins a FROM item to `left`.
    pub(super) fn bind_join(&mut self, left: Source, join: &syntax::Join) -> SqlResult<Source> {
        self.budget.joined()?;
        let written = join.kind;
        let mut right = self.factor(&join.item, Some(&left.scope))?;
        if right.lateral && matches!(written, JoinSyntax::Right | JoinSyntax::Full) {
            if reads_row(&mut right.node) {
                return Err(lateral_refused(right.node, &left.scope));
            }
            // The item reads at most those that precede the whole join.
            move_outer(&mut right.node, -1);
            right.lateral = false;
        }
        let may_lack = |side| {
            self.hidden_columns.presence_markers == PresenceMarkers::Made
                && [side, JoinSyntax::Full].contains(&written)
        };
        let left = if may_lack(JoinSyntax::Right) { with_presence_markers(left) } else { left };
        let right = if may_lack(JoinSyntax::Left) { with_presence_markers(right) } else { right };
        // The condition sees only rows that exist, so its virtual columns need no test for that.
        let mut padded = Scope::default();
        for (side, scope) in [(JoinSyntax::Right, &left.scope), (JoinSyntax::Left, &right.scope)] {
            let mut values = scope.virtual_values.clone();
            if [side, JoinSyntax::Full].contains(&written) {
                values.allow_absence();
            }
            padded.append(Scope {
                virtual_values: values,
                width: scope.width,
                ..Scope::default()
            })?;
        }
        // Only USING and NATURAL need the two scopes separately.
        let merges = matches!(join.condition, JoinCondition::Using { .. } | JoinCondition::Natural);
        let sides = merges.then(|| (left.scope.clone(), right.scope.clone()));
        let (left_scope, right_scope) = sides.unwrap_or_default();
        let left_width = left.scope.width;
        let right_width = right.scope.width;
        let mut scope = left.scope;
        let before = scope.items.len();
        scope.append(right.scope)?;
        for (at, item) in scope.items.iter_mut().enumerate() {
            let side = if at < before { JoinSyntax::Right } else { JoinSyntax::Left };
            item.nullable |= written == JoinSyntax::Full || written == side;
        }
        let condition = match &join.condition {
            JoinCondition::Cross => None,
            JoinCondition::On(on) => {
                let level = Level::new(scope, Clause::On);
                let (condition, level) = self.within(level, |binder| {
                    let (condition, place) = binder.located(on)?;
                    binder.boolean(condition, "JOIN/ON", place)
                })?;
                scope = level.scope;
                Some(condition)
            }
            JoinCondition::Using { columns, alias } => {
                let condition =
                    self.merge_columns(columns, written, &left_scope, &right_scope, &mut scope)?;
                if let Some(alias) = alias {
                    scope.name_merged(alias.clone(), columns.len())?;
                }
                condition
            }
            JoinCondition::Natural => {
                let names = common_names(&left_scope, &right_scope);
                self.merge_columns(&names, written, &left_scope, &right_scope, &mut scope)?
            }
        };
        scope.virtual_values = padded.virtual_values;
        let lateral = left.lateral;
        let node = match written {
            JoinSyntax::Inner => {
                pair(JoinKind::Inner, left.node, right.node, right.lateral, condition)
            }
            JoinSyntax::Left => {
                pair(JoinKind::Left, left.node, right.node, right.lateral, condition)
            }
            JoinSyntax::Full => pair(JoinKind::Full, left.node, right.node, false, condition),
            JoinSyntax::Right => {
                right_join(left.node, right.node, left_width, right_width, condition)
            }
        };
        Ok(Source { node, scope, lateral })
    }

    /// Binds USING: equates each pair of columns and merges it into one.
    fn merge_columns(
        &mut self,
        names: &[String],
        written: JoinSyntax,
        left: &Scope,
        right: &Scope,
        scope: &mut Scope,
    ) -> SqlResult<Option<Expr>> {
        let mut conditions = Vec::new();
        let mut merged = Vec::new();
        for (at, name) in names.iter().enumerate() {
            if names[..at].contains(name) {
                let text = format!("column name \"{name}\" appears more than once in USING clause");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
            }
            let one = left_or_error(left, name, "left")?.clone();
            let mut other = left_or_error(right, name, "right")?.clone();
            other.expr.shift(left.width);
            self.require_column(one.source);
            self.require_column(other.source);
            let operands =
                vec![(self.budget.copy(&one.expr)?, None), (self.budget.copy(&other.expr)?, None)];
            let mut equal = self.operator("=", operands, None)?;
            scope.virtual_values.expand(&mut equal);
            conditions.push(equal);
            let types = [(one.expr.ty(), None), (other.expr.ty(), None)];
            let ty = self.resolver.common_type(&types, "JOIN/USING")?;
            // The values are equal, so prefer the side that needs no cast, as PostgreSQL does.
            let takes_right =
                written == JoinSyntax::Inner && one.expr.ty() != ty && other.expr.ty() == ty;
            let expr = match written {
                _ if takes_right => other.expr,
                JoinSyntax::Inner | JoinSyntax::Left => self.merged_side(one.expr, ty)?,
                JoinSyntax::Right => self.merged_side(other.expr, ty)?,
                JoinSyntax::Full => {
                    let sides =
                        vec![self.merged_side(one.expr, ty)?, self.merged_side(other.expr, ty)?];
                    Expr::Coalesce(sides, ty)
                }
            };
            let source = match written {
                JoinSyntax::Full => None,
                _ if takes_right => other.source,
                JoinSyntax::Right => other.source,
                _ => one.source,
            };
            for entry in scope.entries.iter_mut().filter(|entry| entry.name == *name) {
                entry.qualified = true;
            }
            merged.push(Entry {
                table: None,
                name: name.clone(),
                expr,
                source,
                qualified: false,
                fields: None,
            });
        }
        let entries = &scope.entries;
        let hidden = |index: &usize| {
            entries.get(*index).is_some_and(|e| e.qualified && names.contains(&e.name))
        };
        let mut star: Vec<usize> = (entries.len()..entries.len() + merged.len()).collect();
        star.extend(scope.star.iter().copied().filter(|index| !hidden(index)));
        scope.star = star;
        scope.entries.extend(merged);
        Ok(match conditions.len() {
            0 => None,
            1 => conditions.pop(),
            _ => Some(Expr::And(conditions)),
        })
    }

    fn merged_side(&mut self, expr: Expr, ty: SqlType) -> SqlResult<Expr> {
        self.common(expr, ty, "JOIN/USING", None)
    }
}

/// True iff a plan reads the row that it is applied to.
pub(super) fn reads_row(node: &mut Node) -> bool {
    let mut reads = false;
    node.change(1, &mut |expr, depth| {
        reads |= own_slot(expr, depth).is_some();
        true
    });
    reads
}

/// Shifts a plan's outer references by `by` levels. When moving outward, the plan must not read the
/// removed level.
pub(super) fn move_outer(node: &mut Node, by: isize) {
    node.change(1, &mut |expr, depth| {
        if let Expr::Outer { level, .. } = expr
            && *level + 1 >= depth
        {
            *level = level.saturating_add_signed(by);
        }
        true
    });
}

/// Adds a non-NULL marker slot to the nullable side of an outer join.
pub(super) fn with_presence_markers(Source { node, mut scope, lateral }: Source) -> Source {
    for item in scope.items.iter_mut().filter(|item| !item.nullable) {
        item.witness = Some(scope.width);
    }
    scope.width += 1;
    let slots = node.types().into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty));
    let exprs = slots.chain([Expr::Const(Datum::Bool(true), SqlType::Bool)]).collect();
    Source { node: Node::Project(node::Project { input: Box::new(node), exprs }), scope, lateral }
}

/// Returns the error for a LATERAL reference across a RIGHT or FULL join.
fn lateral_refused(mut part: Node, left: &Scope) -> SqlError {
    let mut found = None;
    part.change(1, &mut |expr, depth| {
        found = found.or(own_slot(expr, depth));
        true
    });
    let entry = left.entries.iter().find(|entry| match (&entry.expr, found) {
        (Expr::Slot(slot, _), Some((wanted, _))) => *slot == wanted,
        _ => false,
    });
    let table = entry.and_then(|entry| left.items.get(entry.table?));
    let table = table.map_or("", |item| item.name.as_str());
    let text = format!("invalid reference to FROM-clause entry for table \"{table}\"");
    SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text)
        .detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference.")
}

fn left_or_error<'a>(scope: &'a Scope, name: &str, side: &str) -> SqlResult<&'a Entry> {
    let mut found = scope.entries.iter().filter(|e| !e.qualified && e.name == name);
    match (found.next(), found.next()) {
        (Some(entry), None) => Ok(entry),
        (Some(_), Some(_)) => Err(SqlError::new(
            SqlState::AMBIGUOUS_COLUMN,
            format!("common column name \"{name}\" appears more than once in {side} table"),
        )),
        (None, _) => Err(SqlError::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{name}\" specified in USING clause does not exist in {side} table"),
        )),
    }
}

/// Names that both sides have, in the left's order.
pub(crate) fn common_names(left: &Scope, right: &Scope) -> Vec<String> {
    let has = |scope: &Scope, name: &str| {
        scope.star.iter().any(|index| scope.entries.get(*index).is_some_and(|e| e.name == name))
    };
    let mut names: Vec<String> = Vec::new();
    for index in &left.star {
        if let Some(entry) = left.entries.get(*index)
            && has(right, &entry.name)
            && !names.contains(&entry.name)
        {
            names.push(entry.name.clone());
        }
    }
    names
}

/// A right join is a left join of the exchanged sides, with the slots put back in order.
pub(crate) fn right_join(
    left: Node,
    right: Node,
    left_width: usize,
    right_width: usize,
    condition: Option<Expr>,
) -> Node {
    let exchanged = |slot: usize| {
        if slot < left_width { slot + right_width } else { slot - left_width }
    };
    let mut condition = condition;
    if let Some(condition) = &mut condition {
        condition.map_slots(&mut |slot, ty| Expr::Slot(exchanged(slot), ty));
    }
    let left_types = left.types();
    let right_types = right.types();
    let types = left_types.into_iter().chain(right_types);
    let exprs = types.enumerate().map(|(slot, ty)| Expr::Slot(exchanged(slot), ty)).collect();
    let node = pair(JoinKind::Left, right, left, false, condition);
    Node::Project(node::Project { input: Box::new(node), exprs })
}

/// Joins two items, using an Apply if the right one is lateral.
pub(crate) fn pair(
    kind: JoinKind,
    left: Node,
    right: Node,
    lateral: bool,
    condition: Option<Expr>,
) -> Node {
    let left = Box::new(left);
    let right = Box::new(right);
    if lateral {
        return Node::Apply(node::Apply { kind, input: left, inner: right, condition });
    }
    Node::Join(node::Join::new(kind, left, right, Vec::new(), condition))
}
