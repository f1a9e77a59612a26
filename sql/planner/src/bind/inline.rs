//! Inlining of SQL functions whose body is a single SELECT.
//!
//! - INLINE-1. Inlining preserves how often an argument is evaluated, unless it is cheap and
//!   non-volatile.
//! - INLINE-2. An inlined body reads at the calling statement's snapshot, so only non-volatile
//!   functions may be inlined if they read tables.
//! - INLINE-3. A function that cannot be inlined is called normally and reports its errors at run
//!   time.

use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::routine::{BodyForm, Language, RoutineDescriptor};
use sql_catalog::function::{Body, CastContext, Function, UserFunction, Volatility};
use sql_parse::{Parsed, QueryKind, Statement};
use sql_plan::{Expr, Node, OutputColumn, merge_privileges, node};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::udf::Arguments;
use super::{Binder, Environment, SMALL};

/// Maximum inlining depth.
const MAX_WITHIN: usize = 20;

/// The statements of a function.
pub fn statements_of(routine: &RoutineDescriptor) -> SqlResult<Vec<Parsed>> {
    let parse = if routine.is_bound { sql_parse::parse_stored } else { sql_parse::parse };
    match routine.form {
        BodyForm::Text | BodyForm::Atomic => parse(&routine.text),
        BodyForm::Return => parse(&format!("select {}", routine.text)),
    }
}

/// The bound body of a single-statement function.
struct BoundBody {
    root: Node,
    columns: Vec<OutputColumn>,
}

impl Binder<'_> {
    /// Inlines a scalar call, if possible.
    pub(super) fn inline_scalar(
        &mut self,
        function: &Function,
        written: &UserFunction,
        args: &[Expr],
        ty: SqlType,
    ) -> Option<Expr> {
        let takes_row = matches!(ty.underlying(), SqlType::Composite(_) | SqlType::Record);
        if written.is_set || takes_row || ty == SqlType::Void {
            return None;
        }
        let BoundBody { root, columns } = self.bind_inline_body(function, written, args)?;
        let Node::Project(node::Project { input, mut exprs }) = root else { return None };
        let is_alone =
            matches!(&*input, Node::Values(node::Values { rows, .. }) if rows.len() == 1);
        let (1, 1, true, Some(mut expr)) = (columns.len(), exprs.len(), is_alone, exprs.pop())
        else {
            return None;
        };
        if expr.has_subquery() && function.volatility == Volatility::Volatile {
            return None;
        }
        if columns[0].ty != ty {
            expr = self.try_coerce(expr, ty, CastContext::Assignment, None).ok()??;
        }
        // Applications wrap stable functions in immutable ones to use them in indexes.
        if function.volatility == Volatility::Immutable && !expr.is_immutable() {
            return None;
        }
        let mut uses = vec![0; args.len()];
        expr.look(&mut |part, _| count(part, &mut uses));
        if function.strict && (!is_strict(&expr) || uses.contains(&0)) {
            // A domain's check cannot call functions, so checks test for NULL arguments themselves.
            if self.levels.last()?.clause != super::level::Clause::Check || expr.has_subquery() {
                return None;
            }
            let guards = args.iter().enumerate().map(|(at, arg)| {
                (Expr::IsNull(Box::new(Expr::Param(at, arg.ty()))), Expr::Const(Datum::Null, ty))
            });
            if !args.is_empty() {
                expr =
                    Expr::Case { branches: guards.collect(), otherwise: Some(Box::new(expr)), ty };
            }
            uses.iter_mut().for_each(|uses| *uses += 1);
        }
        if !may_replace(args, &uses) {
            return None;
        }
        self.budget.repeat(expr.size()).ok()?;
        expr.change(0, &mut |part, depth| replace(part, depth, args));
        Some(expr)
    }

    /// Inlines a call in FROM, if possible. The arguments read preceding items as outer rows.
    pub(super) fn inline_table_function(
        &mut self,
        function: &Function,
        args: &[Expr],
        types: &[SqlType],
    ) -> Option<Node> {
        let Body::UserFunction(ref written) = function.body else { return None };
        if !written.is_set || function.strict || function.volatility == Volatility::Volatile {
            return None;
        }
        let BoundBody { mut root, columns } = self.bind_inline_body(function, written, args)?;
        if columns.iter().map(|column| column.ty).ne(types.iter().copied()) {
            return None;
        }
        let mut uses = vec![0; args.len()];
        root.change(0, &mut |part, _| {
            count(part, &mut uses);
            true
        });
        // Each use may be evaluated for many rows.
        uses.iter_mut().for_each(|uses| *uses *= 2);
        if !may_replace(args, &uses) {
            return None;
        }
        self.budget.repeat(root.size()).ok()?;
        root.change(0, &mut |part, depth| replace(part, depth, args));
        Some(root)
    }

    fn bind_inline_body(
        &mut self,
        function: &Function,
        written: &UserFunction,
        args: &[Expr],
    ) -> Option<BoundBody> {
        let is_known = self.origin.inlining.contains(&function.oid);
        let has_names = args.iter().any(|arg| arg.ty().holds_names());
        // `written.writes` is also true for an unchecked body, as in a restored dump. Binding
        // decides.
        if self.mode.keeps_calls || written.is_procedure || is_known || has_names {
            return None;
        }
        let group = self.resolver.catalog.descriptor_by_id(TableId(written.group)).ok()??;
        let routine = group.routine(function.oid)?;
        let is_sql = routine.language == Language::Sql && routine.aggregate.is_none();
        let is_marked = routine.options.iter().any(|option| option == "SECURITY DEFINER");
        if !is_sql
            || !routine.settings.is_empty()
            || is_marked
            || self.origin.inlining.len() >= MAX_WITHIN
        {
            return None;
        }
        let mut statements = statements_of(routine).ok()?;
        let (Some(only), true) = (statements.pop(), statements.is_empty()) else { return None };
        let Statement::Query(query) = only.statement else { return None };
        if query.kind != QueryKind::Select || only.as_of.is_some() {
            return None;
        }
        let names = routine.inputs().map(|input| input.name.clone()).collect();
        let arguments =
            Arguments { function: function.name.to_string(), names, ..Arguments::default() };
        let types: Vec<SqlType> = args.iter().map(Expr::ty).collect();
        let catalog: &dyn CatalogView = self.resolver.catalog;
        let environment = Environment {
            catalog,
            functions: self.resolver.functions,
            parameters: &types,
            arguments: Some(&arguments),
            keeps_calls: false,
        };
        let mut nested = Binder::new(&environment, query.source_map.clone());
        nested.origin.inlining.clone_from(&self.origin.inlining);
        nested.origin.inlining.push(function.oid);
        let (root, columns) = nested.statement(&query).ok()?;
        if !nested.subplans.ctes.is_empty()
            || nested.access.writes
            || nested.parameters.types.len() > types.len()
        {
            return None;
        }
        if function.volatility != Volatility::Volatile && is_volatile(&root) {
            return None;
        }
        // Only a statement's plan records the policies and table versions that a read depends on.
        if self.mode.is_standalone && !root.subplans().is_empty() {
            return None;
        }
        self.budget.repeat(nested.budget.repeated).ok()?;
        self.budget.joins += nested.budget.joins;
        self.hidden_columns.has_other_xmin |= nested.hidden_columns.reads_xmin();
        self.hidden_columns.reads_ctid |= nested.hidden_columns.reads_ctid;
        self.access.policies.applied.append(&mut nested.access.policies.applied);
        self.resolver.look_up(nested.resolver.looks_up);
        nested.access.required_privileges.iter_mut().for_each(|need| need.is_inlined = true);
        merge_privileges(
            &mut self.access.required_privileges,
            std::mem::take(&mut nested.access.required_privileges),
        );
        for entry in std::mem::take(&mut nested.resolver.tables) {
            if !self.resolver.tables.contains(&entry) {
                self.resolver.tables.push(entry);
            }
        }
        Some(BoundBody { root, columns })
    }
}

/// Returns whether the plan calls a volatile function or locks rows.
fn is_volatile(node: &Node) -> bool {
    let mut found = matches!(node, Node::Scan(node::Scan { lock: Some(_), .. }));
    if let Node::TableFunction(functions) = node {
        let is_free = |call: &node::SetCall| call.function.volatility != Volatility::Volatile;
        found |= !functions.calls.iter().all(is_free);
    }
    node.exprs(&mut |expr| found = found || expr.is_volatile());
    let plans = node.subplans();
    found = found || plans.into_iter().any(is_volatile);
    node.inputs(&mut |input, _| found = found || is_volatile(input));
    found
}

fn count(part: &Expr, uses: &mut [usize]) {
    if let Expr::Param(at, _) = part
        && let Some(uses) = uses.get_mut(*at)
    {
        *uses += 1;
    }
}

/// Returns whether each argument is used once, or is safe to drop or duplicate (INLINE-1).
fn may_replace(args: &[Expr], uses: &[usize]) -> bool {
    // The body could hide an operand with one of its own, or move it into a subquery.
    if args.iter().any(|arg| arg.any(&mut |part| matches!(part, Expr::Operand(_)))) {
        return false;
    }
    args.iter().zip(uses).all(|(arg, uses)| {
        *uses == 1
            || columns_of(arg).is_some()
            || !arg.is_volatile() && (*uses == 0 || arg.size() <= SMALL && !arg.waits())
    })
}

/// Returns the columns of an argument that is a table's whole row.
fn columns_of(arg: &Expr) -> Option<&[Expr]> {
    let Expr::Cast { input, ty: SqlType::Composite(_), explicit: false } = arg else { return None };
    let Expr::Row(columns, _) = &**input else { return None };
    let mut computes = |part: &Expr| {
        !matches!(part, Expr::Slot(..) | Expr::Outer { .. } | Expr::Checked { rule: None, .. })
    };
    columns.iter().all(|column| !column.any(&mut computes)).then_some(&columns[..])
}

/// Replaces a parameter with its argument, and a field of a whole row with its column.
fn replace(part: &mut Expr, depth: usize, args: &[Expr]) -> bool {
    let value = match &*part {
        Expr::Param(at, _) => args.get(*at),
        Expr::Field(row, field, ty) if let Expr::Param(at, _) = **row => {
            let columns = args.get(at).and_then(columns_of);
            columns.and_then(|columns| columns.get(*field)).filter(|column| column.ty() == *ty)
        }
        _ => None,
    };
    let Some(value) = value else { return true };
    *part = value.clone();
    part.lift(depth);
    false
}

/// Returns whether any NULL input makes the expression NULL.
fn is_strict(expr: &Expr) -> bool {
    let mut is_strict = true;
    expr.look(&mut |part, _| {
        is_strict &= match part {
            Expr::Const(value, _) => *value != Datum::Null,
            Expr::Param(..) | Expr::Cast { .. } => true,
            Expr::Call { function, .. } => {
                function.strict && matches!(function.body, Body::Scalar(_))
            }
            _ => false,
        };
    });
    is_strict
}
