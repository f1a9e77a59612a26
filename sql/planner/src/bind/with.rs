//! Common table expressions (WITH).
//!
//! A CTE that cannot reference outer rows is bound once and scanned by name. One that can,
//! including a recursion's work table, is rebound at each reference in the scope of its definition,
//! unless it turns out to be volatile. All references must then see the rows of one evaluation: per
//! statement if it references no outer row, and otherwise per run of the query that defines it.
//! The `recursion` module handles recursive CTEs.

mod recursion;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use sql_parse::syntax::{self, Name};
use sql_parse::walk;
use sql_plan::{Node, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::{Tree, grow_stack};

use super::join::move_outer;
use super::{Binder, Subplans};

/// A CTE in scope.
#[derive(Clone)]
pub(crate) struct With {
    pub(super) name: String,
    pub(super) kind: Kind,
}

#[derive(Clone)]
pub(super) enum Kind {
    /// Bound once: its index, its columns and its MATERIALIZED option.
    Once(usize, Vec<OutputColumn>, Option<bool>),
    /// A data-modifying CTE without RETURNING.
    Silent,
    /// Rebound at each reference, with the first `levels` levels and `withs` CTEs in scope.
    /// With `may_scope`, it can become [`Kind::Scoped`].
    Anew {
        cte: Arc<Tree<syntax::Cte>>,
        recursive: bool,
        levels: usize,
        withs: usize,
        may_scope: bool,
    },
    /// Volatile and correlated: the ID of its work table, its plan and its columns.
    Scoped(usize, Arc<Node>, Vec<OutputColumn>),
    /// The recursive CTE being bound: its ID, its columns, and the number hidden from `*`.
    Recursion(usize, Vec<OutputColumn>, usize),
}

/// A bound CTE reference.
pub(crate) struct CteReference {
    pub(crate) node: Node,
    pub(crate) columns: Vec<OutputColumn>,
    /// The number of trailing columns hidden from `*`.
    pub(crate) hidden: usize,
}

fn writes(query: &syntax::Query) -> bool {
    query.innermost_body().writes()
}

/// Refuses a subquery that writes, or whose WITH queries do.
pub(super) fn check_subquery(query: &syntax::Query) -> SqlResult<()> {
    if writes(query) {
        let text = "a subquery must not be INSERT, UPDATE, DELETE or MERGE";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(query.position));
    }
    let mut ctes = query.with.iter().flat_map(|with| &with.ctes);
    ctes.find(|cte| writes(&cte.query)).map_or(Ok(()), |cte| Err(nested_write(cte)))
}

fn nested_write(cte: &syntax::Cte) -> SqlError {
    let text = "WITH clause containing a data-modifying statement must be at the top level";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(cte.name.position)
}

impl Binder<'_> {
    /// Brings CTEs into scope. Returns the previous count, for `pop_with`.
    pub(super) fn push_with(&mut self, with: Option<&syntax::With>) -> SqlResult<usize> {
        let before = self.subplans.withs.len();
        let Some(with) = with else { return Ok(before) };
        let mut names = BTreeSet::new();
        for cte in &with.ctes {
            let name = &cte.name.name;
            if !names.insert(name) {
                let text = format!("WITH query name \"{name}\" specified more than once");
                let error = SqlError::new(SqlState::DUPLICATE_ALIAS, text);
                return Err(error.at_if(cte.name.position));
            }
        }
        for cte in order(with)? {
            let name = cte.name.name.clone();
            let recursive = with.recursive && refers(&cte.query, &name);
            let is_top = self.levels.is_empty() && self.budget.queries <= 1;
            let kind = if writes(&cte.query) && !is_top {
                return Err(nested_write(cte));
            } else if self.levels.is_empty() && self.subplans.steps == 0 {
                let (node, columns) = self.bind_cte(cte, recursive)?;
                let materialized = cte.materialized;
                let is_silent = columns.is_empty() && writes(&cte.query);
                self.subplans.ctes.push(node);
                match is_silent {
                    true => Kind::Silent,
                    false => Kind::Once(self.subplans.ctes.len() - 1, columns, materialized),
                }
            } else {
                Kind::Anew {
                    cte: Arc::new(Tree::new(cte.clone())),
                    recursive,
                    levels: self.levels.len(),
                    withs: self.subplans.withs.len(),
                    may_scope: false,
                }
            };
            self.subplans.withs.push(With { name, kind });
        }
        Ok(before)
    }

    /// Binds a query's body with its CTEs in scope.
    pub(super) fn with_ctes(
        &mut self,
        with: Option<&syntax::With>,
        body: &mut dyn FnMut(&mut Self) -> Bound,
    ) -> Bound {
        let before = self.push_with(with)?;
        for with in &mut self.subplans.withs[before..] {
            if let Kind::Anew { may_scope, .. } = &mut with.kind {
                *may_scope = true;
            }
        }
        let result = body(self);
        let own = self.subplans.withs.split_off(before);
        let (mut node, columns) = result?;
        // A CTE reads only earlier ones, which must enclose it.
        for with in own.into_iter().rev() {
            let Kind::Scoped(number, query, _) = with.kind else { continue };
            let query = Arc::unwrap_or_clone(query);
            let is_single = count_scans(&node, number) == 1;
            // A single reader may stop early, so the CTE runs on demand there.
            if is_single && let Some(scan) = unrepeated_scan(&mut node, number) {
                *scan = query;
                continue;
            }
            let body = Box::new(node);
            let query = Box::new(query);
            node = Node::ScopedWith(node::ScopedWith { body, query, number });
        }
        Ok((node, columns))
    }

    fn bind_cte(
        &mut self,
        cte: &syntax::Cte,
        recursive: bool,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let name = &cte.name.name;
        if recursive {
            let (node, columns) = self.bind_recursive(cte)?;
            return Ok((node, without_fields(columns)));
        }
        if cte.recursion != syntax::Recursion::default() {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "WITH query is not recursive"));
        }
        let (node, mut columns) = self.query_or_write(&cte.query, None)?;
        let place = cte.name.position;
        rename(&mut columns, cte, name).map_err(|error| error.at_if(place))?;
        Ok((node, columns))
    }

    /// Resolves a CTE by name.
    pub(super) fn resolve_cte(&mut self, name: &str) -> SqlResult<Option<CteReference>> {
        let Some(at) = self.subplans.withs.iter().rposition(|with| with.name == name) else {
            return Ok(None);
        };
        let with = self.subplans.withs[at].clone();
        let types = |columns: &[OutputColumn]| columns.iter().map(|column| column.ty).collect();
        let (node, columns, hidden) = match with.kind {
            Kind::Once(index, columns, materialized) => {
                let types = types(&columns);
                let scan = node::CteScan { index, types, materialized };
                (Node::CteScan(scan), columns, 0)
            }
            Kind::Silent => {
                let text = format!("WITH query \"{name}\" does not have a RETURNING clause");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            Kind::Recursion(number, columns, hidden) => {
                let types = types(&columns);
                (
                    Node::WorkTableScan(node::WorkTableScan { number, types }),
                    without_fields(columns),
                    hidden,
                )
            }
            Kind::Scoped(number, _, columns) => {
                let types = types(&columns);
                (Node::WorkTableScan(node::WorkTableScan { number, types }), columns, 0)
            }
            Kind::Anew { cte, recursive, levels, withs, may_scope } => {
                // Hide the names of the levels between definition and reference. They still count
                // as correlation levels.
                let hidden = self.subplans.withs.split_off(withs);
                let mut closed = Vec::new();
                for (index, level) in self.levels.iter_mut().enumerate().skip(levels) {
                    if !level.closed {
                        level.closed = true;
                        closed.push(index);
                    }
                }
                let result = self.rebind(|binder| binder.bind_cte(&cte, recursive));
                for index in closed {
                    self.levels[index].closed = false;
                }
                self.subplans.withs.truncate(withs);
                self.subplans.withs.extend(hidden);
                let (mut node, columns) = result?;
                let is_volatile = node.is_volatile();
                if is_volatile && !node.is_correlated() && !node.reads_outer_work_table() {
                    self.subplans.ctes.push(node);
                    let index = self.subplans.ctes.len() - 1;
                    self.subplans.withs[at].kind = Kind::Once(index, columns, cte.materialized);
                    return self.resolve_cte(name);
                }
                if is_volatile && may_scope {
                    // The plan moves from the reference to the definition.
                    move_outer(&mut node, -(self.levels.len().saturating_sub(levels) as isize));
                    self.subplans.recursions += 1;
                    self.subplans.withs[at].kind =
                        Kind::Scoped(self.subplans.recursions, Arc::new(node), columns);
                    return self.resolve_cte(name);
                }
                (node, columns, 0)
            }
        };
        Ok(Some(CteReference { node, columns, hidden }))
    }
}

/// Removes CTEs from scope.
pub(super) fn pop_with(subplans: &mut Subplans, before: usize) {
    subplans.withs.truncate(before);
}

/// A query's plan and columns.
type Bound = SqlResult<(Node, Vec<OutputColumn>)>;

fn is_scan_of(node: &Node, number: usize) -> bool {
    matches!(node, Node::WorkTableScan(scan) if scan.number == number)
}

fn count_scans(node: &Node, number: usize) -> usize {
    let mut parts = node.subplans();
    node.inputs(&mut |input, _| parts.push(input));
    let below: usize = grow_stack(|| parts.iter().map(|part| count_scans(part, number)).sum());
    below + usize::from(is_scan_of(node, number))
}

/// Finds a scan of a work table that runs once for each run of `node`.
fn unrepeated_scan(node: &mut Node, number: usize) -> Option<&mut Node> {
    if is_scan_of(node, number) {
        return Some(node);
    }
    if matches!(node, Node::RecursiveUnion(_)) {
        return None;
    }
    let inputs = node.inputs_mut();
    grow_stack(move || {
        let mut once = inputs.into_iter().filter(|(_, further)| *further == 0);
        once.find_map(|(input, _)| unrepeated_scan(input, number))
    })
}

/// Forgets the fields of `record` columns, which may differ between the terms of a recursion.
fn without_fields(columns: Vec<OutputColumn>) -> Vec<OutputColumn> {
    columns.into_iter().map(|column| OutputColumn { fields: None, ..column }).collect()
}

/// Applies a CTE's column aliases.
pub(super) fn rename(outputs: &mut [OutputColumn], cte: &syntax::Cte, with: &str) -> SqlResult<()> {
    let names = &cte.columns;
    if names.len() > outputs.len() {
        return Err(SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!(
                "WITH query \"{with}\" has {} columns available but {} columns specified",
                outputs.len(),
                names.len()
            ),
        ));
    }
    for (output, column) in outputs.iter_mut().zip(names) {
        output.name.clone_from(column);
    }
    Ok(())
}

/// Returns whether a query contains this unqualified table name, ignoring scope.
pub(super) fn refers(query: &syntax::Query, name: &str) -> bool {
    let is_it = |relation: &Name| match relation.unqualified() == Some(name) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    walk::relations(query, is_it).is_break()
}

/// Sorts CTEs in dependency order, since RECURSIVE allows forward references.
pub(super) fn order(with: &syntax::With) -> SqlResult<Vec<&syntax::Cte>> {
    let all = &with.ctes;
    if !with.recursive {
        return Ok(all.iter().collect());
    }
    let names: BTreeMap<&str, usize> =
        all.iter().enumerate().map(|(at, cte)| (cte.name.name.as_str(), at)).collect();
    let read_by = |at: usize| {
        let mut read = BTreeSet::new();
        let _: ControlFlow<()> = walk::relations(&all[at].query, |relation| {
            read.extend(relation.unqualified().and_then(|name| names.get(name)).copied());
            ControlFlow::Continue(())
        });
        read.remove(&at);
        read
    };
    let mut ordered = Vec::with_capacity(all.len());
    let mut begun = vec![false; all.len()];
    let mut done = vec![false; all.len()];
    for at in 0..all.len() {
        // The depth-first search stack: each CTE with its unvisited dependencies.
        let mut under_way = vec![(at, BTreeSet::from([at]))];
        while let Some((_, rest)) = under_way.last_mut() {
            let Some(next) = rest.pop_first() else {
                let Some((whose, _)) = under_way.pop() else { break };
                if !under_way.is_empty() && !std::mem::replace(&mut done[whose], true) {
                    ordered.push(&all[whose]);
                }
                continue;
            };
            if done[next] {
                continue;
            }
            if std::mem::replace(&mut begun[next], true) {
                let text = "mutual recursion between WITH items is not implemented";
                let position = all[next].name.position;
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position));
            }
            under_way.push((next, read_by(next)));
        }
    }
    Ok(ordered)
}
