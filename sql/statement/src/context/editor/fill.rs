//! Runs the query of CREATE TABLE AS.

use sql_catalog::descriptor::TableId;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::{Validate, WithPolicy};

use crate::context::StatementContext;
use crate::context::roles::exemption::{Exemption, exempt};
use crate::context::routines::nested::{self, Wanted};
use crate::sinks::Collected;

/// Fills a new table from a user's query and returns the row count. Checks privileges on the
/// sources only, since the table's may already have been assigned to other roles.
pub(super) async fn fill(
    cx: &mut StatementContext<'_>,
    table: TableId,
    text: &str,
    (types, values): (&[SqlType], &[Datum]),
) -> SqlResult<u64> {
    cx.load_named(text).await?;
    let plan = cx.bind(&sql_parse::parse_written_query(text)?, types).await?;
    cx.load_names(&plan, false).await?;
    // The query reads at the transaction's isolation level, like any other.
    let cx = &mut *cx.with_policy(Validate::ByLevel);
    let cx = &mut exempt(cx, Exemption::Target(table));
    match cx.calls.pin {
        // The query is that of an EXECUTE whose arguments have written rows.
        Some(_) => {
            let outcome = Box::pin(nested::collect(cx, plan.into(), values, Wanted::Count)).await;
            outcome.map(|outcome| outcome.count)
        }
        None => cx.run(&plan, values, &mut Collected::default()).await,
    }
}
