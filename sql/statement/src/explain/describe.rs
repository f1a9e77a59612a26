//! Translates plan nodes into steps with the names of PostgreSQL's closest nodes.
//!
//! PostgreSQL has no nodes for filters and projections, so they become part of the step below them.

mod append;

use std::collections::BTreeMap;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_exec::profile::{NodeProfile, Profile};
use sql_parse::ExplainOptions;
use sql_plan::node::{self, JoinMethod};
use sql_plan::{Expr, JoinKind, Node, Plan};
use sql_planner::{Estimate, Estimates};
use sql_values::identifier::quoted_identifier;
use sql_values::stack::grow_stack;

use super::expr::{ExprPrinter, Names, Subplan, combine, slot_name};
use super::step::{Step, Value};

/// A step and the names of its output slots.
type Described = (Step, Names);

pub(super) fn describe(
    plan: &Plan,
    estimates: &Estimates,
    profile: &Profile,
    options: &ExplainOptions,
) -> Step {
    let relations: usize = plan.ctes.iter().chain([&plan.root]).map(count_relations).sum();
    let mut describer = Describer {
        estimates,
        profile,
        verbose: options.verbose,
        shows_network: options.network,
        qualifies: relations > 1,
        exprs: ExprPrinter::new(),
        aliases: BTreeMap::new(),
        ctes: Vec::new(),
    };
    let mut ctes = Vec::new();
    for (index, cte) in plan.ctes.iter().enumerate() {
        let (step, names) = describer.node(cte);
        describer.ctes.push(names);
        let subplan_name = Some(format!("CTE {}", cte_name(index)));
        ctes.push(Step { relationship: Some("InitPlan"), subplan_name, ..step });
    }
    let (mut root, _) = describer.node(&plan.root);
    root.children.splice(..0, ctes);
    root
}

struct Describer<'p> {
    estimates: &'p Estimates,
    profile: &'p Profile,
    verbose: bool,
    shows_network: bool,
    /// Column names need their relation's name.
    qualifies: bool,
    exprs: ExprPrinter<'p>,
    /// How often each relation name has occurred. Plans do not keep the query's aliases.
    aliases: BTreeMap<String, usize>,
    /// The output of each WITH query.
    ctes: Vec<Names>,
}

impl<'p> Describer<'p> {
    fn node(&mut self, node: &'p Node) -> Described {
        grow_stack(|| {
            let (mut inputs, rows) = self.inputs(node);
            let row: Names = rows.concat().into();
            let (mut step, names) = self.step(node, &mut inputs, &rows, &row);
            for (at, input) in inputs.into_iter().enumerate() {
                let side = if at == 0 { "Outer" } else { "Inner" };
                let relationship = match node {
                    Node::Append(_) => "Member",
                    Node::Sort(sort) if sort.merged().is_some() => "Member",
                    _ => side,
                };
                step.children.push(Step { relationship: Some(relationship), ..input });
            }
            // Include the subqueries of expressions that are not shown.
            for plan in node.subplans() {
                self.exprs.subplan(plan, &row);
            }
            for Subplan { plan, kind, name, row } in std::mem::take(&mut self.exprs.subplans) {
                self.exprs.outer.push(row);
                let (subplan, _) = self.node(plan);
                self.exprs.outer.pop();
                step.children.push(Step {
                    relationship: Some(kind),
                    subplan_name: Some(name),
                    ..subplan
                });
            }
            step.children.sort_by_key(|child| child.relationship != Some("InitPlan"));
            self.measure(&mut step, node);
            if self.verbose {
                step.output = names.iter().map(|name| name.to_string()).collect();
            }
            (step, names)
        })
    }

    fn inputs(&mut self, node: &'p Node) -> (Vec<Step>, Vec<Names>) {
        let mut steps = Vec::new();
        let mut rows = Vec::<Names>::new();
        node.inputs(&mut |input, further| {
            let depth = self.exprs.outer.len();
            self.exprs.outer.extend(rows.first().filter(|_| further > 0).cloned());
            let (step, names) = self.node(input);
            self.exprs.outer.truncate(depth);
            steps.push(step);
            rows.push(names);
        });
        (steps, rows)
    }

    /// Gives a step the figures of its topmost node, and the reads and spills of all its nodes.
    fn measure(&self, step: &mut Step, node: &Node) {
        // JSON has no infinity.
        let finite = |number: f64| if number.is_finite() { number } else { f64::MAX };
        step.estimate = self.estimates.of(node).map(|estimate| Estimate {
            rows: finite(estimate.rows),
            startup_cost: finite(estimate.startup_cost),
            total_cost: finite(estimate.total_cost),
            width: estimate.width,
        });
        if let Some(actual) = self.profile.of(node) {
            let below = std::mem::replace(&mut step.actual, actual.clone());
            step.actual.reads.add(&below.reads);
            step.actual.spilled_bytes += below.spilled_bytes;
        }
    }

    /// Describes a node without its children. `rows` names the slots of each input, and `row` is
    /// their concatenation. The steps that remain in `inputs` become the children.
    fn step(
        &mut self,
        node: &'p Node,
        inputs: &mut Vec<Step>,
        rows: &[Names],
        row: &Names,
    ) -> Described {
        let step = match node {
            Node::Scan(scan) => return self.scan(scan),
            Node::VirtualScan(scan) => {
                let (step, alias) = self.on_table(Step::new("Seq Scan"), &scan.table);
                return self.filtered(step, (&scan.table, &alias), &scan.columns, &scan.filter);
            }
            Node::LockRows(lock) => {
                let step = Step::new("LockRows");
                let alias = lock.table.name.as_str();
                return self.filtered(step, (&lock.table, alias), &lock.columns, &lock.filter);
            }
            Node::Values(values) => return self.values(values),
            Node::TableFunction(function) => return self.function(function),
            Node::CteScan(scan) => {
                let name = cte_name(scan.index);
                let (step, _) =
                    self.on(Step::new("CTE Scan").attribute("CTE Name", &name), None, &name);
                return (step, self.ctes.get(scan.index).cloned().unwrap_or_default());
            }
            Node::WorkTableScan(scan) => {
                return (Step::new("WorkTable Scan"), numbered_columns(scan.types.len()));
            }
            Node::RecursiveUnion(_) => {
                return (Step::new("Recursive Union"), numbered_columns(rows[0].len()));
            }
            Node::Project(project) => {
                return (inputs.remove(0), self.computed(&project.exprs, row));
            }
            Node::Filter(filter) => self.filter(node, filter, inputs, row),
            Node::Join(join) => {
                return (self.join(join, inputs, rows, row), joined(join.kind, rows));
            }
            Node::Apply(apply) => {
                let step = join_step("Nested Loop", join_type(apply.kind, false))
                    .text("Join Filter", self.exprs.optional(&apply.condition, row))
                    .text("Lookups", apply.batched_scan().map(|_| "batched".to_owned()));
                return (step, joined(apply.kind, rows));
            }
            Node::Materialize(cache) if cache.by.is_empty() => Step::new("Materialize"),
            Node::Materialize(cache) => {
                Step::new("Memoize").text("Cache Key", Some(self.exprs.list(&cache.by, row)))
            }
            Node::Aggregate(aggregate) => return self.aggregate(aggregate, row),
            Node::Window(window) => {
                let calls =
                    window.calls.iter().map(|call| self.exprs.aggregate(call, row) + " OVER (?)");
                return (
                    Step::new("WindowAgg"),
                    row.iter().cloned().chain(calls.map(slot_name)).collect(),
                );
            }
            Node::Distinct(distinct) if distinct.on.is_empty() => {
                grouping(row.iter().map(|name| name.to_string()).collect())
            }
            Node::Distinct(distinct) => {
                Step::new("Unique").list("Group Key", self.exprs.each(&distinct.on, row))
            }
            Node::Sort(sort) => {
                if sort.merged().is_some() {
                    // The sort runs the inputs of its Append itself.
                    *inputs = inputs.pop().map(|append| append.children).unwrap_or_default();
                }
                Step::new(sort.name()).list("Sort Key", self.exprs.sort_keys(&sort.keys, row))
            }
            Node::Limit(_) => Step::new("Limit"),
            Node::ScopedWith(_) => Step::new("Result"),
            Node::LockSources(_) => Step::new("LockRows"),
            Node::Sample(sample) => Step::new("Sample Scan")
                .text("Sampling", Some(self.exprs.expr(&sample.percent, row))),
            Node::Append(append) => append::step(append),
            Node::SetOp(operation) => {
                let command = if operation.except { "Except" } else { "Intersect" };
                let command = format!("{command}{}", if operation.all { " All" } else { "" });
                Step::titled("SetOp", format!("HashSetOp {command}"))
                    .attribute("Strategy", "Hashed")
                    .attribute("Command", command)
            }
            Node::Insert(insert) => return self.insert(insert),
            Node::Update(update) => {
                return self.write("Update", &update.table, &update.returning, row);
            }
            Node::Delete(delete) => {
                return self.write("Delete", &delete.table, &delete.returning, row);
            }
            Node::Merge(merge) => return self.write("Merge", &merge.table, &merge.returning, row),
        };
        (step, rows.first().cloned().unwrap_or_default())
    }

    fn computed(&mut self, exprs: &'p [Expr], row: &Names) -> Names {
        self.exprs.each(exprs, row).into_iter().map(slot_name).collect()
    }

    /// Adds the relation that a step reads, and returns an alias that no earlier step has.
    fn on(&mut self, step: Step, schema: Option<&str>, name: &str) -> (Step, String) {
        let earlier = self.aliases.entry(name.to_owned()).or_default();
        let alias = if *earlier == 0 { name.to_owned() } else { format!("{name}_{earlier}") };
        *earlier += 1;
        (with_target(step, schema.filter(|_| self.verbose), name, &alias), alias)
    }

    fn on_table(&mut self, step: Step, table: &TableDescriptor) -> (Step, String) {
        self.on(step.attribute("Relation Name", &table.name), Some(&table.schema), &table.name)
    }

    fn scan(&mut self, scan: &'p node::Scan) -> Described {
        let table = &*scan.table;
        let index = sql_exec::access::index_used(scan);
        let step = index.map_or(Step::new("Seq Scan"), |index| {
            let node_type = if scan.reads_no_rows() { "Index Only Scan" } else { "Index Scan" };
            let backward = if scan.reverse { " Backward" } else { "" };
            let name = if index.name.is_empty() { "rowid" } else { index.name.as_str() };
            Step::titled(
                node_type,
                format!("{node_type}{backward} using {}", quoted_identifier(name)),
            )
            .attribute("Scan Direction", if scan.reverse { "Backward" } else { "Forward" })
            .attribute("Index Name", name)
        });
        let (step, alias) = self.on_table(step, table);
        let key: Vec<_> = index.iter().flat_map(|index| &index.key).map(|(id, _)| *id).collect();
        let key = column_names(table, &key, self.verbose.then_some(&alias));
        let mut step = step.text("Index Cond", self.exprs.spans(&scan.spans, &key));
        let shards = sql_exec::by_parent::describe(scan).filter(|_| self.shows_network);
        step = step.text("Shards", shards.map(str::to_owned));
        if let Some(search) = &scan.search {
            let others = scan.searched_indexes().skip(1).map(|it| quoted_identifier(&it.name));
            step = step.text("Other Indexes", others.reduce(|a, b| format!("{a}, {b}")));
            let qualifier = self.verbose.then_some(alias.as_str());
            let names = |id| column_names(table, &[id], qualifier);
            let shown = super::search::condition(&mut self.exprs, table, &search.condition, &names);
            if let Some((title, text)) = shown {
                step = step.text(title, Some(text));
            }
        }
        self.filtered(step, (table, &alias), &scan.columns, &scan.filter)
    }

    /// Completes a step that reads columns of a table.
    fn filtered(
        &mut self,
        step: Step,
        (table, alias): (&TableDescriptor, &str),
        columns: &[ColumnId],
        filter: &'p Option<Expr>,
    ) -> Described {
        let own = column_names(table, columns, self.verbose.then_some(alias));
        let names = column_names(table, columns, self.qualifies.then_some(alias));
        let step = step.text("Filter", self.exprs.optional(filter, &own));
        self.exprs.subplans.iter_mut().for_each(|subplan| subplan.row = names.clone());
        (step, names)
    }

    fn values(&mut self, values: &'p node::Values) -> Described {
        let step = match values.rows.as_slice() {
            [only] => return (Step::new("Result"), self.computed(only, &Names::default())),
            [] => Step::new("Result").text("One-Time Filter", Some("false".to_owned())),
            _ => self.on(Step::new("Values Scan"), None, "*VALUES*").0,
        };
        (step, numbered_columns(values.types.len()))
    }

    fn function(&mut self, function: &'p node::TableFunction) -> Described {
        let first = function.calls.first().map_or("", |call| &*call.function.name);
        let (step, alias) =
            self.on(Step::new("Function Scan").attribute("Function Name", first), None, first);
        let alias = quoted_identifier(&alias);
        let calls = function.calls.iter().map(|call| {
            format!("{}({})", call.function.name, self.exprs.list(&call.args, &Names::default()))
        });
        let calls = calls.collect::<Vec<_>>().join(", ");
        let name = |slot: usize| match function.types.len() {
            1 => slot_name(alias.clone()),
            _ => slot_name(format!("{alias}.column{}", slot + 1)),
        };
        let names = (0..function.types.len()).map(name).collect();
        (step.text("Function Call", self.verbose.then_some(calls)), names)
    }

    fn filter(
        &mut self,
        node: &Node,
        filter: &'p node::Filter,
        inputs: &mut Vec<Step>,
        row: &Names,
    ) -> Step {
        let condition = Some(self.exprs.expr(&filter.predicate, row));
        if node::Filter::is_one_time(&filter.predicate) {
            return Step::new("Result").text("One-Time Filter", condition);
        }
        let input = &inputs[0];
        let removed = self
            .profile
            .of(node)
            .map(|own| input.per_loop(input.actual.rows.saturating_sub(own.rows)));
        let is_separate =
            matches!(input.node_type, "Limit" | "Sort" | "Append" | "Unique" | "LockRows")
                || input.properties.iter().any(|(name, _)| *name == "Filter");
        let step = if is_separate { Step::new("Result") } else { inputs.remove(0) };
        let mut step = step.text("Filter", condition);
        step.properties
            .extend(removed.map(|count| ("Rows Removed by Filter", Value::Count(count))));
        step
    }

    fn join(
        &mut self,
        join: &'p node::Join,
        inputs: &mut Vec<Step>,
        rows: &[Names],
        row: &Names,
    ) -> Step {
        let keys = join.equal.iter().map(|(left, right)| {
            format!("({} = {})", self.exprs.expr(left, &rows[0]), self.exprs.expr(right, &rows[1]))
        });
        let keys = combine(keys.collect(), " AND ");
        // PostgreSQL shows the buffered input second.
        let is_swapped = join.method == JoinMethod::BuildLeft;
        if is_swapped {
            inputs.reverse();
        }
        let kind = join_type(join.kind, is_swapped);
        let (step, buffer) = match join.method {
            JoinMethod::Merge { .. } => {
                (join_step("Merge Join", kind).text("Merge Cond", keys), None)
            }
            _ if keys.is_none() => (join_step("Nested Loop", kind), Some("Materialize")),
            _ => (join_step("Hash Join", kind).text("Hash Cond", keys), Some("Hash")),
        };
        if let Some(buffer) = buffer {
            let input = inputs.remove(1);
            inputs.push(buffered(buffer, input));
        }
        step.text("Join Filter", self.exprs.optional(&join.condition, row))
    }

    fn aggregate(&mut self, aggregate: &'p node::Aggregate, row: &Names) -> Described {
        let keys = self.exprs.each(&aggregate.keys, row);
        let calls = aggregate.aggregates.iter().map(|call| self.exprs.aggregate(call, row));
        let set_number = (!aggregate.sets.is_empty()).then(|| "grouping_set".to_owned());
        let names = keys.iter().cloned().chain(calls).chain(set_number).map(slot_name).collect();
        let set = |set: &Vec<usize>| {
            let keys: Vec<_> = set.iter().filter_map(|at| keys.get(*at)).cloned().collect();
            format!("({})", keys.join(", "))
        };
        let sets = aggregate.sets.iter().map(set).collect();
        (grouping(keys).list("Hash Keys", sets), names)
    }

    fn insert(&mut self, insert: &'p node::Insert) -> Described {
        let table = &*insert.table;
        let columns: Vec<_> = table.columns.iter().map(|column| column.id).collect();
        let row = column_names(table, &columns, Some(&table.name));
        let (step, names) = self.write("Insert", table, &insert.returning, &row);
        let Some(conflict) = &insert.on_conflict else { return (step, names) };
        let resolution = if conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
        let arbiter = conflict.index.and_then(|id| table.index(id)).map(|index| index.name.clone());
        let step = step
            .text("Conflict Resolution", Some(resolution.to_owned()))
            .list("Conflict Arbiter Indexes", arbiter.into_iter().collect());
        (step, names)
    }

    fn write(
        &mut self,
        operation: &str,
        table: &TableDescriptor,
        returning: &'p Option<Vec<Expr>>,
        row: &Names,
    ) -> Described {
        let step = Step::titled("ModifyTable", operation)
            .attribute("Operation", operation)
            .attribute("Relation Name", &table.name);
        let step =
            with_target(step, self.verbose.then_some(&table.schema), &table.name, &table.name);
        (step, self.computed(returning.as_deref().unwrap_or_default(), row))
    }
}

fn count_relations(node: &Node) -> usize {
    let is_relation = matches!(node, Node::Scan(_) | Node::VirtualScan(_) | Node::TableFunction(_));
    grow_stack(|| {
        let mut count: usize = node.subplans().into_iter().map(count_relations).sum();
        node.inputs(&mut |input, _| count += count_relations(input));
        count + usize::from(is_relation)
    })
}

fn cte_name(index: usize) -> String {
    format!("cte{}", index + 1)
}

fn numbered_columns(count: usize) -> Names {
    (1..=count).map(|number| slot_name(format!("column{number}"))).collect()
}

fn column_names(table: &TableDescriptor, columns: &[ColumnId], alias: Option<&str>) -> Names {
    let prefix = alias.map(|alias| quoted_identifier(alias) + ".").unwrap_or_default();
    let name = |id: &ColumnId| match table.position(*id).map(|at| &table.columns[at]) {
        Some(column) if column.hidden && !column.is_row_id() => {
            table.display_name(column).into_owned()
        }
        Some(column) => format!("{prefix}{}", quoted_identifier(&column.name)),
        None => "?column?".to_owned(),
    };
    columns.iter().map(name).map(slot_name).collect()
}

fn with_target(mut step: Step, schema: Option<&str>, name: &str, alias: &str) -> Step {
    step.title += " on ";
    if let Some(schema) = schema {
        step.title += &format!("{}.", quoted_identifier(schema));
        step = step.attribute("Schema", schema);
    }
    step.title += &quoted_identifier(name);
    if alias != name {
        step.title += &format!(" {}", quoted_identifier(alias));
    }
    step.attribute("Alias", alias)
}

fn grouping(keys: Vec<String>) -> Step {
    let (title, strategy) =
        if keys.is_empty() { ("Aggregate", "Plain") } else { ("HashAggregate", "Hashed") };
    Step::titled("Aggregate", title).attribute("Strategy", strategy).list("Group Key", keys)
}

fn joined(kind: JoinKind, rows: &[Names]) -> Names {
    match kind {
        JoinKind::Semi | JoinKind::Anti => rows[0].clone(),
        _ => rows.concat().into(),
    }
}

fn join_type(kind: JoinKind, is_swapped: bool) -> &'static str {
    match (kind, is_swapped) {
        (JoinKind::Inner, _) => "Inner",
        (JoinKind::Full, _) => "Full",
        (JoinKind::Left, false) => "Left",
        (JoinKind::Left, true) => "Right",
        (JoinKind::Semi, false) => "Semi",
        (JoinKind::Semi, true) => "Right Semi",
        (JoinKind::Anti, false) => "Anti",
        (JoinKind::Anti, true) => "Right Anti",
    }
}

fn join_step(node_type: &'static str, join_type: &str) -> Step {
    let title = match join_type {
        "Inner" => node_type.to_owned(),
        _ => format!("{} {join_type} Join", node_type.trim_end_matches(" Join")),
    };
    Step::titled(node_type, title).attribute("Join Type", join_type)
}

/// Marks the input that a join buffers. The work of buffering counts toward the join.
fn buffered(node_type: &'static str, input: Step) -> Step {
    let NodeProfile { loops, rows, total_time, .. } = input.actual;
    Step {
        estimate: input
            .estimate
            .map(|estimate| Estimate { startup_cost: estimate.total_cost, ..estimate }),
        actual: NodeProfile {
            loops,
            rows,
            startup_time: total_time,
            total_time,
            ..NodeProfile::default()
        },
        output: input.output.clone(),
        children: vec![Step { relationship: Some("Outer"), ..input }],
        ..Step::new(node_type)
    }
}
