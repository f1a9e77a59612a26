//! Reads the parents of many new rows together, before each row asks for its own (DISTRIBUTION-5).

use sql_catalog::descriptor::TableId;
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{At, OwnWrites};

use crate::context::Run;

/// Returns the parent's key and table, if an expression is the copy of that parent's tenant.
pub(super) fn source_of(expr: &Expr) -> Option<(&Expr, TableId)> {
    match expr {
        // A transition keeps the copy that a row already has.
        Expr::Coalesce(values, _) => source_of(values.last()?),
        Expr::Call { function, args, .. }
            if let [key, Expr::Const(Datum::Oid(table), _), _] = &args[..]
                && function.built_in().is_some_and(|it| it.name == "parent_tenant") =>
        {
            Some((key, TableId(*table)))
        }
        _ => None,
    }
}

/// Announces the keys of the parents that the next rows will ask for.
pub(super) async fn expect(table: TableId, keys: Vec<Datum>, run: &mut Run<'_>) -> SqlResult<()> {
    let txn = &mut *run.txn.with((OwnWrites::ALL, At::Transaction));
    run.ctx.sequences.expect_parents(txn, table, keys).await
}
