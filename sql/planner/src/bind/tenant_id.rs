//! Lets the default of a primary key depend on the row's tenant, under `ids = per_tenant`.

use std::borrow::Cow;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::distribution::Ids;
use sql_catalog::function::{
    Body, EvalContext, ExecutorRequest, Function, FunctionRef, ParamType, TenantId, Volatility,
};
use sql_plan::{Expr, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

/// The generators whose last four bytes are random.
const UUIDS: [&str; 4] = ["gen_random_uuid", "uuid_generate_v4", "uuidv4", "uuidv7"];

/// No statement can name these functions. Their names decide their effects.
static INTEGER: Function = generator(1574, "nextval", SqlType::Int8);
static UUID: Function = generator(3432, "tenant_uuid", SqlType::Uuid);

const fn generator(oid: u32, name: &'static str, result: SqlType) -> Function {
    Function {
        oid,
        name: Cow::Borrowed(name),
        args: Cow::Borrowed(&[ParamType::AnyElement; 3]),
        variadic: false,
        result: ParamType::Exact(result),
        columns: Cow::Borrowed(&[]),
        with_values: false,
        with_type: false,
        strict: false,
        volatility: Volatility::Volatile,
        body: Body::Request(request),
        kernel: None,
    }
}

fn request(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let [source, tenant, Datum::Oid(table)] = args else {
        return Err(SqlError::internal("a generated ID without its table"));
    };
    let request = TenantId { source: source.clone(), tenant: tenant.clone(), table: *table };
    Ok(ExecutorRequest::TenantId(Box::new(request)))
}

/// Returns the positions of a table's key and tenant, if its IDs are generated for each tenant.
fn columns(table: &TableDescriptor) -> Option<(usize, usize)> {
    table.shards().filter(|shards| shards.ids == Ids::PerTenant)?;
    let key = table.position(table.plain_locator()?.key[0].0)?;
    let tenant = table.position(table.tenant()?)?;
    table.columns[tenant].generated.is_none().then_some((key, tenant))
}

/// Returns the call that replaces a key's value, if that is generated.
fn replaced(table: &TableDescriptor, value: &Expr, tenant: Expr) -> Option<Expr> {
    let Expr::Call { function, args, ty } = value else { return None };
    let (function, source) = match (&*function.built_in()?.name, &args[..]) {
        ("nextval", [sequence @ Expr::Const(Datum::Oid(_), _)]) => (&INTEGER, sequence),
        (name, []) if UUIDS.contains(&name) => (&UUID, value),
        _ => return None,
    };
    let args = vec![source.clone(), tenant, Expr::Const(Datum::Oid(table.id.0), SqlType::Oid)];
    Some(Expr::Call { function: FunctionRef::from(function), args, ty: *ty })
}

/// True if an expression may be evaluated twice.
fn is_repeatable(expr: &Expr) -> bool {
    !expr.any(&mut |part| match part {
        Expr::Call { function, .. } => function.volatility == Volatility::Volatile,
        part => matches!(part, Expr::Subquery { .. }),
    })
}

/// Changes the values of a new row, unless its tenant cannot be evaluated twice.
pub(super) fn in_row(table: &TableDescriptor, row: &mut [Expr]) {
    if let Some((key, tenant)) = columns(table)
        && is_repeatable(&row[tenant])
        && let Some(call) = replaced(table, &row[key], row[tenant].clone())
    {
        row[key] = call;
    }
}

/// Changes the input of an INSERT.
pub(super) fn in_input(table: &TableDescriptor, mut input: Node) -> Node {
    let Some((key, tenant)) = columns(table) else { return input };
    let mut rows: Vec<&mut Vec<Expr>> = match &mut input {
        Node::Values(values) => values.rows.iter_mut().collect(),
        Node::Project(project) => vec![&mut project.exprs],
        _ => Vec::new(),
    };
    let slot = |at: usize| Expr::Slot(at, table.columns[at].ty);
    let needs_layer = rows.iter().any(|row| !is_repeatable(&row[tenant]))
        && rows.iter().all(|row| row[key] == rows[0][key]);
    let call = needs_layer.then(|| replaced(table, &rows[0][key], slot(tenant))).flatten();
    let Some(call) = call else {
        rows.into_iter().for_each(|row| in_row(table, row));
        return input;
    };
    rows.iter_mut().for_each(|row| row[key] = Expr::Const(Datum::Null, table.columns[key].ty));
    let mut exprs: Vec<Expr> = (0..table.columns.len()).map(slot).collect();
    exprs[key] = call;
    Node::Project(node::Project { input: Box::new(input), exprs })
}
