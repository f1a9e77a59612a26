//! Gives a new row of a distributed table the values that depend on its tenant: the hidden copy of its
//! parent's tenant (DISTRIBUTION-5), and under `ids = per_tenant` the default of its primary key.

use std::borrow::Cow;

use sql_catalog::descriptor::distribution::Ids;
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::function::{
    Body, EvalContext, ExecutorRequest, Function, FunctionRef, ParamType, ParentTenant, TenantId,
    Volatility,
};
use sql_plan::{Expr, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

/// The generators whose last four bytes are random.
const UUIDS: [&str; 4] = ["gen_random_uuid", "uuid_generate_v4", "uuidv4", "uuidv7"];

/// No statement can name these functions. Their names decide their effects.
static INTEGER: Function =
    generator(1574, "nextval", ParamType::Exact(SqlType::Int8), Body::Request(request));
static UUID: Function =
    generator(3432, "tenant_uuid", ParamType::Exact(SqlType::Uuid), Body::Request(request));
static PARENT: Function =
    generator(0, "parent_tenant", ParamType::AnyElement, Body::Request(request_of_parent));

const fn generator(oid: u32, name: &'static str, result: ParamType, body: Body) -> Function {
    Function {
        oid,
        name: Cow::Borrowed(name),
        args: Cow::Borrowed(&[ParamType::AnyElement; 3]),
        variadic: false,
        result,
        columns: Cow::Borrowed(&[]),
        with_values: false,
        with_type: false,
        strict: false,
        volatility: Volatility::Volatile,
        body,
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

fn request_of_parent(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let incomplete = || SqlError::internal("a parent without its table");
    let [key, Datum::Oid(table), Datum::Oid(ty)] = args else { return Err(incomplete()) };
    let ty = SqlType::from_oid(*ty).ok_or_else(incomplete)?;
    let request = ParentTenant { key: key.clone(), table: *table, ty };
    Ok(ExecutorRequest::ParentTenant(Box::new(request)))
}

/// Returns the value of a column of `table` in a new row, if it is a copy of the parent's tenant. `source`
/// gives the value of the foreign key's column.
pub fn tenant_copy(
    table: &TableDescriptor,
    copy: &ColumnDescriptor,
    source: impl FnOnce(&ColumnDescriptor) -> Option<Expr>,
) -> Option<Expr> {
    let column = table.source_of_copy(copy.id)?;
    // A table keeps its shards when it loses the key, and no table has the OID zero.
    let parent = table.key_of_column(column).map_or(0, |key| key.target.0);
    let oid = |oid: u32| Expr::Const(Datum::Oid(oid), SqlType::Oid);
    let key = source(&table.columns[table.position(column)?])?;
    let args = vec![key, oid(parent), oid(copy.ty.oid())];
    Some(Expr::Call { function: FunctionRef::from(&PARENT), args, ty: copy.ty })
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

/// Returns the position of the column whose value decides a row's tenant.
fn source(table: &TableDescriptor) -> Option<usize> {
    table.position(table.shards()?.through.or_else(|| table.tenant())?)
}

/// Changes the values of a new row, unless its tenant cannot be evaluated twice.
pub(super) fn in_row(table: &TableDescriptor, row: &mut [Expr]) {
    let Some(source) = source(table).filter(|at| is_repeatable(&row[*at])) else { return };
    if let Some(at) = table.tenant().and_then(|id| table.position(id))
        && let Some(copy) = tenant_copy(table, &table.columns[at], |_| Some(row[source].clone()))
    {
        row[at] = copy;
    }
    if let Some((key, tenant)) = columns(table)
        && let Some(call) = replaced(table, &row[key], row[tenant].clone())
    {
        row[key] = call;
    }
}

/// Changes the input of an INSERT.
pub(super) fn in_input(table: &TableDescriptor, mut input: Node) -> Node {
    let Some(source) = source(table) else { return input };
    let mut rows: Vec<&mut Vec<Expr>> = match &mut input {
        Node::Values(values) => values.rows.iter_mut().collect(),
        Node::Project(project) => vec![&mut project.exprs],
        _ => Vec::new(),
    };
    let slot = |at: usize| Expr::Slot(at, table.columns[at].ty);
    let is_generated = |key: &usize| {
        *key != source
            && rows.iter().all(|row| row[*key] == rows[0][*key])
            && rows.iter().any(|row| replaced(table, &row[*key], slot(source)).is_some())
    };
    let key = columns(table).map(|(key, _)| key).filter(is_generated);
    let has_copy = table.shards().is_some_and(|shards| shards.through.is_some());
    if key.is_none() && !has_copy || rows.iter().all(|row| is_repeatable(&row[source])) {
        rows.into_iter().for_each(|row| in_row(table, row));
        return input;
    }
    // Another layer evaluates the source only once.
    let mut exprs: Vec<Expr> = (0..table.columns.len()).map(slot).collect();
    if let Some(key) = key {
        let null = Expr::Const(Datum::Null, table.columns[key].ty);
        rows.iter_mut().for_each(|row| exprs[key] = std::mem::replace(&mut row[key], null.clone()));
    }
    in_row(table, &mut exprs);
    Node::Project(node::Project { input: Box::new(input), exprs })
}
