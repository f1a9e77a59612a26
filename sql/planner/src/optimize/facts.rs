//! Expression analysis shared by the optimizer rules.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use sql_catalog::CatalogView;
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_catalog::function::{Function, ParamType};
pub(crate) use sql_plan::conjuncts;
use sql_plan::{Expr, Node, Plan, PlanMethod, PlanOptions, SubqueryKind, node};
use sql_values::error::SqlError;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::question::{Question, is_of_parameters};
use super::statistics::{self, StatisticsSource, TableProfile};
use crate::bind::{Environment, Functions, bind_any};

/// Limits the alternative plans that are tried for one statement, in plan and expression nodes.
const PLANNING_BUDGET: usize = 200_000;
/// The least that one alternative takes from the budget.
const MIN_ALTERNATIVE: usize = 20;
/// The most questions about estimates, each of which every execution must answer.
const MAX_QUESTIONS: usize = 8;

/// What the optimizer knows while it plans one statement.
pub(crate) struct Facts<'a> {
    pub(crate) functions: &'static Functions,
    pub(crate) catalog: &'a dyn CatalogView,
    /// True if reading a CTE may lock rows or call a volatile function.
    pub(super) has_volatile_cte: bool,
    /// True if reading a CTE may call a function with side effects.
    pub(super) has_cte_effects: bool,
    /// True if the statement writes.
    pub(super) writes: bool,
    /// True if policies or a security barrier hide rows from the role. Estimates show in EXPLAIN,
    /// so only comparisons, which are leakproof, may then use the values in the statistics.
    pub(super) hides_rows: bool,
    /// The estimated row counts of the CTEs planned so far.
    pub(super) cte_rows: RefCell<Vec<f64>>,
    source: StatisticsSource,
    /// Statistics are read once, so that all rules see the same ones.
    tables: RefCell<BTreeMap<TableId, Rc<TableProfile>>>,
    /// The results of `bind::indexed`, which parses a stored expression.
    pub(super) indexed: RefCell<IndexedExpressions>,
    budget: Cell<usize>,
    /// Typical values of the parameters, if known. Only estimates may use them.
    pub(super) values: &'a [Datum],
    pub(super) questions: RefCell<Vec<Question>>,
    /// The settings and hints that apply.
    pub(super) options: PlanOptions,
    /// See [`PlanOptions::depends_on_tolerance`].
    pub(super) depends_on_tolerance: Cell<bool>,
    /// Set once the statement is cancelled. The remaining choices are then made without a search.
    pub(super) interruption: OnceCell<SqlError>,
}

/// The expression of each hidden column, if it has one, and whether that uses a user's function or text
/// search object.
type IndexedExpressions = BTreeMap<(TableId, ColumnId), Option<(Expr, bool)>>;

/// A comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
}

impl Comparison {
    /// Returns the commuted comparison.
    pub(crate) fn reversed(self) -> Self {
        match self {
            Comparison::Equal => Comparison::Equal,
            Comparison::Less => Comparison::Greater,
            Comparison::LessEqual => Comparison::GreaterEqual,
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterEqual => Comparison::LessEqual,
        }
    }
}

/// Comparison functions by OID. Cached globally, because the registry is the same process-wide.
static COMPARISONS: OnceLock<BTreeMap<u32, Comparison>> = OnceLock::new();

fn hides_rows(plan: &Plan, catalog: &dyn CatalogView) -> bool {
    let is_barrier = |id: TableId| {
        let table = catalog.table_by_id(id).ok().flatten();
        table.is_some_and(|table| table.view().is_some_and(|view| view.is_barrier()))
    };
    plan.row_security.iter().any(|applied| applied.positions.is_some())
        || plan.tables.len() > 1 && plan.tables.iter().any(|(id, _)| is_barrier(*id))
}

impl<'a> Facts<'a> {
    /// Returns the environment in which a table's stored expressions are bound.
    pub(crate) fn environment(&self) -> Environment<'_> {
        let Facts { functions, catalog, .. } = *self;
        Environment { catalog, functions, parameters: &[], arguments: None, keeps_calls: false }
    }

    pub(super) fn new(
        plan: &Plan,
        functions: &'static Functions,
        catalog: &'a dyn CatalogView,
        source: StatisticsSource,
    ) -> Self {
        Facts {
            functions,
            catalog,
            has_volatile_cte: false,
            has_cte_effects: false,
            writes: false,
            hides_rows: hides_rows(plan, catalog),
            cte_rows: RefCell::default(),
            source,
            tables: RefCell::default(),
            indexed: RefCell::default(),
            budget: Cell::new(PLANNING_BUDGET),
            values: &[],
            questions: RefCell::default(),
            options: PlanOptions::default(),
            depends_on_tolerance: Cell::new(false),
            interruption: OnceCell::new(),
        }
    }

    /// Notes a question, if the parameters answer it.
    pub(super) fn ask(&self, question: Question) {
        let mut known = self.questions.borrow_mut();
        if known.len() < MAX_QUESTIONS
            && question.exprs().into_iter().any(is_of_parameters)
            && !known.iter().any(|old| old.repeats(&question))
        {
            known.push(question);
        }
    }

    /// Returns [`PlanOptions::tolerates_stale_entries`], and notes that the plan depends on it.
    pub(super) fn tolerates_stale_entries(&self) -> bool {
        self.depends_on_tolerance.set(true);
        self.options.tolerates_stale_entries
    }

    /// True if a setting or a hint turns the method off.
    pub(super) fn avoids(&self, method: PlanMethod) -> bool {
        self.options.disabled.contains(&method) || self.options.avoided.contains(&method)
    }

    /// Returns the cost that keeps a method from being chosen while it is turned off.
    pub(super) fn penalty(&self, method: PlanMethod) -> f64 {
        if self.avoids(method) { super::cost::DISABLED } else { 0.0 }
    }

    /// Returns the assumed contents of a stored table.
    pub(super) fn table(&self, table: &TableDescriptor) -> Rc<TableProfile> {
        let load = || {
            let found = match self.source {
                StatisticsSource::Defaults => None,
                StatisticsSource::Random(seed) => statistics::random(table, seed),
                StatisticsSource::Catalog => self.catalog.statistics(table),
            };
            Rc::new(TableProfile::new(table, found, &|text| self.analyzed_expression(table, text)))
        };
        self.tables.borrow_mut().entry(table.id).or_insert_with(load).clone()
    }

    /// Binds an expression of a statistics object, with the IDs of the table's columns as its slots.
    fn analyzed_expression(&self, table: &TableDescriptor, text: &str) -> Option<Expr> {
        // The expression need not be leakproof.
        if self.hides_rows {
            return None;
        }
        let environment = Environment { keeps_calls: true, ..self.environment() };
        let parsed = sql_parse::parse_expression(text).ok()?;
        let mut expr = bind_any(&parsed, &Arc::new(table.clone()), &environment).ok()?;
        expr.map_slots(&mut |at, ty| Expr::Slot(table.columns[at].id.0.into(), ty));
        Some(expr)
    }

    /// Charges an alternative of this size to the planning budget. False if too little is left.
    pub(super) fn spend(&self, size: usize) -> bool {
        let rest = self.budget.get().checked_sub(size.max(MIN_ALTERNATIVE));
        rest.inspect(|rest| self.budget.set(*rest)).is_some()
    }

    /// Reports work to the session. False if the statement was cancelled.
    pub(super) fn may_continue(&self, units: usize) -> bool {
        if let Err(error) = self.catalog.report_work(u32::try_from(units).unwrap_or(u32::MAX)) {
            self.interruption.get_or_init(|| error);
            self.budget.set(0);
        }
        self.interruption.get().is_none()
    }

    /// Returns the slot that an expression reads, also under a cast that keeps values distinct.
    pub(super) fn plain_slot(&self, expr: &Expr) -> Option<usize> {
        let input = match expr {
            Expr::Cast { input, ty: SqlType::Text, .. }
                if matches!(input.ty(), SqlType::Varchar(_)) =>
            {
                input
            }
            Expr::Call { function, args, .. } if self.widens(function, args) => &args[0],
            expr => expr,
        };
        if let Expr::Slot(slot, _) = input { Some(*slot) } else { None }
    }

    /// Returns the comparison that `function` implements.
    pub(crate) fn comparison(&self, function: &Function) -> Option<Comparison> {
        let all = COMPARISONS.get_or_init(|| {
            let mut all = BTreeMap::new();
            for (name, comparison) in [
                ("=", Comparison::Equal),
                ("<", Comparison::Less),
                ("<=", Comparison::LessEqual),
                (">", Comparison::Greater),
                (">=", Comparison::GreaterEqual),
            ] {
                for operator in
                    self.functions.operators(name).iter().filter(|it| !it.is_geometric())
                {
                    all.insert(operator.function, comparison);
                }
            }
            all
        });
        all.get(&function.oid).copied()
    }

    /// Returns the comparison that is true exactly when `function` is false.
    pub(crate) fn negated_comparison(&self, function: &Function) -> Option<Comparison> {
        match self.comparison(function) {
            None => self.is_comparison(function).then_some(Comparison::Equal),
            Some(Comparison::Equal) => None,
            Some(Comparison::Less) => Some(Comparison::GreaterEqual),
            Some(Comparison::LessEqual) => Some(Comparison::Greater),
            Some(Comparison::Greater) => Some(Comparison::LessEqual),
            Some(Comparison::GreaterEqual) => Some(Comparison::Less),
        }
    }

    /// Returns a type's equality function.
    pub(crate) fn equality(&self, ty: SqlType) -> Option<&'static Function> {
        const ENUM_EQUALS: u32 = 3508;
        if ty.form() == Form::Enum {
            return self.functions.function(ENUM_EQUALS);
        }
        let exact = ParamType::Exact(ty.base());
        let operators = self.functions.operators("=");
        let found = operators.iter().find(|o| o.left == Some(exact) && o.right == exact);
        self.functions.function_of(found?).ok()
    }

    /// Returns whether NULLs in `slots` make the condition NULL or false.
    pub(crate) fn rejects_nulls(&self, expr: &Expr, slots: &dyn Fn(usize) -> bool) -> bool {
        grow_stack(|| match expr {
            Expr::And(parts) => parts.iter().any(|part| self.rejects_nulls(part, slots)),
            Expr::Or(parts) => parts.iter().all(|part| self.rejects_nulls(part, slots)),
            Expr::Not(inner) => match &**inner {
                Expr::IsNull(inner) => self.follows_null(inner, slots),
                inner => self.follows_null(inner, slots),
            },
            // IS TRUE.
            Expr::Coalesce(parts, _) => {
                matches!(&parts[..], [condition, Expr::Const(Datum::Bool(false), _)]
                    if self.rejects_nulls(condition, slots))
            }
            // Without elements or rows these are false, and otherwise NULL.
            Expr::Quantified { input, function, all: false, .. }
            | Expr::Subquery { kind: SubqueryKind::In { input, equals: function }, .. } => {
                function.strict && self.follows_null(input, slots)
            }
            expr => self.follows_null(expr, slots),
        })
    }

    /// True iff NULLs in these slots make the expression NULL.
    fn follows_null(&self, expr: &Expr, slots: &dyn Fn(usize) -> bool) -> bool {
        grow_stack(|| match expr {
            Expr::Slot(slot, _) => slots(*slot),
            Expr::Call { function, args, .. } => {
                function.strict && args.iter().any(|arg| self.follows_null(arg, slots))
            }
            Expr::Cast { input, .. } => self.follows_null(input, slots),
            Expr::InList { input, list, .. } => !list.is_empty() && self.follows_null(input, slots),
            _ => false,
        })
    }

    /// Returns whether the expression is provably non-NULL over `node`'s rows.
    pub(crate) fn never_null(&self, expr: &Expr, node: &Node) -> bool {
        match expr {
            Expr::Const(value, _) => !value.is_null(),
            Expr::Slot(slot, _) => slot_never_null(*slot, node),
            _ => false,
        }
    }

    /// Returns whether the expression provably cannot raise an error.
    pub(crate) fn never_fails(&self, expr: &Expr) -> bool {
        let all = |parts: &[Expr]| parts.iter().all(|part| self.never_fails(part));
        grow_stack(|| match expr {
            Expr::Const(..) | Expr::Slot(..) | Expr::Outer { .. } | Expr::Param(..) => true,
            Expr::And(parts) | Expr::Or(parts) | Expr::Coalesce(parts, _) => all(parts),
            Expr::Not(input) | Expr::IsNull(input) => self.never_fails(input),
            Expr::IsDistinct { sides, .. } => {
                self.never_fails(&sides.0) && self.never_fails(&sides.1)
            }
            Expr::InList { input, list, .. } => self.never_fails(input) && all(list),
            Expr::Case { branches, otherwise, .. } => {
                let both =
                    |(when, then): &(Expr, Expr)| self.never_fails(when) && self.never_fails(then);
                branches.iter().all(both) && otherwise.iter().all(|expr| self.never_fails(expr))
            }
            Expr::Cast { input, ty: SqlType::Text, .. } => {
                matches!(input.ty(), SqlType::Varchar(_)) && self.never_fails(input)
            }
            Expr::Call { function, args, .. } => {
                (self.is_comparison(function) || self.widens(function, args)) && all(args)
            }
            _ => false,
        })
    }

    fn is_comparison(&self, function: &Function) -> bool {
        let differs = || {
            self.functions
                .operators("<>")
                .iter()
                .any(|o| o.function == function.oid && !o.is_geometric())
        };
        self.comparison(function).is_some() || differs()
    }

    /// Returns whether the call is a lossless integer widening cast.
    fn widens(&self, function: &Function, args: &[Expr]) -> bool {
        let [arg] = args else { return false };
        let from = arg.ty().base();
        let wider: &[SqlType] = match from {
            SqlType::Int2 => &[SqlType::Int4, SqlType::Int8, SqlType::Numeric(None)],
            SqlType::Int4 => &[SqlType::Int8, SqlType::Numeric(None)],
            SqlType::Int8 => &[SqlType::Numeric(None)],
            _ => &[],
        };
        wider.iter().any(|to| {
            use sql_catalog::function::CastMethod;
            let method = self.functions.cast(from, *to).map(|cast| cast.method);
            matches!(method, Some(CastMethod::Function(of_cast)) if of_cast == function.oid)
        })
    }

    /// Casts with a cast function, if one exists. The values must fit both types.
    pub(crate) fn cast(&self, expr: Expr, to: SqlType) -> Option<Expr> {
        use sql_catalog::function::CastMethod;
        if expr.ty().base() == to.base() {
            return Some(expr);
        }
        match self.functions.cast(expr.ty().base(), to.base())?.method {
            CastMethod::Function(oid) => {
                let function = self.functions.function(oid)?;
                let call =
                    Expr::Call { function: function.into(), args: vec![expr], ty: to.base() };
                crate::bind::fold_call(call, self.functions, self.catalog, false).ok()
            }
            _ => None,
        }
    }
}

fn slot_never_null(slot: usize, node: &Node) -> bool {
    grow_stack(|| match node {
        Node::Scan(node::Scan { table, columns, .. })
        | Node::VirtualScan(node::VirtualScan { table, columns, .. }) => {
            let position = columns.get(slot).and_then(|id| table.position(*id));
            let declared = position.is_some_and(|position| table.columns[position].not_null);
            let primary = table.primary().is_some_and(|index| {
                columns.get(slot).is_some_and(|id| index.identity().iter().any(|it| it.0 == *id))
            });
            declared || primary
        }
        Node::Filter(node::Filter { input, .. })
        | Node::Sort(node::Sort { input, .. })
        | Node::Limit(node::Limit { input, .. })
        | Node::LockSources(node::LockSources { input, .. })
        | Node::Distinct(node::Distinct { input, .. }) => slot_never_null(slot, input),
        Node::Project(node::Project { input, exprs }) => match exprs.get(slot) {
            Some(Expr::Slot(inner, _)) => slot_never_null(*inner, input),
            Some(Expr::Const(value, _)) => !value.is_null(),
            _ => false,
        },
        _ => false,
    })
}

/// Returns an integer type's width in bytes.
pub(crate) fn rank(ty: SqlType) -> Option<u8> {
    match ty {
        SqlType::Int2 => Some(2),
        SqlType::Int4 => Some(4),
        SqlType::Int8 => Some(8),
        _ => None,
    }
}

/// Returns the operands of an AND, or else the condition itself.
pub(crate) fn conjuncts_of(condition: &Expr) -> &[Expr] {
    match condition {
        Expr::And(parts) => parts,
        condition => std::slice::from_ref(condition),
    }
}

/// Combines conditions with AND.
pub(crate) fn conjunction(mut parts: Vec<Expr>) -> Option<Expr> {
    match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(Expr::And(parts)),
    }
}

/// Returns an expression for each column of a node.
pub(super) fn slots(node: &Node) -> Vec<Expr> {
    node.types().into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty)).collect()
}

/// Adds a Filter if there are conditions.
pub(crate) fn filtered(node: Node, parts: Vec<Expr>) -> Node {
    match conjunction(parts) {
        None => node,
        Some(predicate) => Node::Filter(node::Filter { input: Box::new(node), predicate }),
    }
}

/// The sides of a join that an expression reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// It reads no slot.
    Neither,
    Left,
    Right,
    Both,
}

/// Classifies an expression, given the left side's width.
pub(crate) fn side(expr: &Expr, width: usize) -> Side {
    let slots = expr.slots();
    let left = slots.iter().any(|slot| *slot < width);
    let right = slots.iter().any(|slot| *slot >= width);
    match (left, right) {
        (false, false) => Side::Neither,
        (true, false) => Side::Left,
        (false, true) => Side::Right,
        (true, true) => Side::Both,
    }
}

/// Renumbers a join's right-side slots as slots of the right input.
pub(crate) fn to_right(mut expr: Expr, width: usize) -> Expr {
    expr.map_slots(&mut |slot, ty| Expr::Slot(slot.saturating_sub(width), ty));
    expr
}

/// Rewrites an expression over both sides of an Apply for use in its inner plan.
pub(crate) fn to_inner(mut expr: Expr, width: usize) -> Expr {
    // Lift every reference, then turn the right side's back into the inner plan's slots.
    expr.lift(1);
    expr.change(0, &mut |part, depth| {
        if let Expr::Outer { level, slot, ty } = part
            && *level == depth
            && *slot >= width
        {
            let own = *slot - width;
            *part = match depth {
                0 => Expr::Slot(own, *ty),
                _ => Expr::Outer { level: depth - 1, slot: own, ty: *ty },
            };
        }
        true
    });
    expr
}

/// Adjusts a plan's references to outer rows for its use as the inner plan of an Apply.
pub(super) fn add_outer_level(mut node: Node) -> Node {
    node.change(0, &mut |expr, depth| {
        if let Expr::Outer { level, .. } = expr
            && *level >= depth
        {
            *level += 1;
        }
        true
    });
    node
}
