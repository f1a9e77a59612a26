//! Derives the plans for DEFAULT and ON_ERROR from COPY's INSERT, whose parameters are the copied
//! columns. They keep its required privileges.

use sql_plan::{Expr, Node, Plan, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

/// Returns the values of a single-row INSERT, and the positions of the named columns among them.
fn inserted<'p>(plan: &'p Plan, names: &[String]) -> SqlResult<(&'p [Expr], Vec<usize>)> {
    let unexpected = || SqlError::internal("unexpected plan for COPY");
    let Node::Insert(insert) = &plan.root else { return Err(unexpected()) };
    let Node::Values(values) = &*insert.input else { return Err(unexpected()) };
    let row = values.rows.first().ok_or_else(unexpected)?;
    let columns = &insert.table.columns;
    let place = |name: &String| columns.iter().position(|it| !it.hidden && it.name == *name);
    let places: Option<Vec<usize>> = names.iter().map(place).collect();
    Ok((row.as_slice(), places.ok_or_else(unexpected)?))
}

/// Adds a Boolean parameter for each copied column, which selects the column's default. `defaults`
/// is the plan of INSERT DEFAULT VALUES. Also returns which columns have a default.
pub(super) fn with_default_flags(
    plan: &Plan,
    defaults: &Plan,
    names: &[String],
) -> SqlResult<(Plan, Vec<bool>)> {
    let (row, places) = inserted(plan, names)?;
    let (defaults, _) = inserted(defaults, names)?;
    let mut row = row.to_vec();
    let mut plan = plan.clone();
    let mut has_default = Vec::with_capacity(places.len());
    for at in places {
        has_default.push(!is_null(&defaults[at]));
        let flag = Expr::Param(plan.parameters.len(), SqlType::Bool);
        plan.parameters.push(SqlType::Bool);
        let branches = vec![(flag, defaults[at].clone())];
        let given = row[at].clone();
        row[at] = Expr::Case { branches, ty: given.ty(), otherwise: Some(Box::new(given)) };
    }
    if let Node::Insert(insert) = &mut plan.root
        && let Node::Values(values) = &mut *insert.input
    {
        values.rows = vec![row];
    }
    Ok((plan, has_default))
}

fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Checked { input, .. } => is_null(input),
        expr => matches!(expr, Expr::Const(Datum::Null, _)),
    }
}

/// Returns a query for each copied column whose text is not fully validated by parsing: one with
/// domain constraints or object names. The query fails if the column's parameter is invalid.
pub(super) fn value_checks(plan: &Plan, names: &[String]) -> SqlResult<Vec<(usize, Plan)>> {
    let (row, places) = inserted(plan, names)?;
    let mut checks = Vec::new();
    for (column, at) in places.into_iter().enumerate() {
        let value = &row[at];
        if value.ty().holds_names() || value.any(&mut |part| matches!(part, Expr::Checked { .. })) {
            let mut check = plan.clone();
            // The result must not hold object names, which would be looked up for output.
            let rows = vec![vec![Expr::IsNull(Box::new(value.clone()))]];
            check.root = Node::Values(node::Values { rows, types: vec![SqlType::Bool] });
            check.writes = false;
            checks.push((column, check));
        }
    }
    Ok(checks)
}
