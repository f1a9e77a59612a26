//! Writes the rows of a historical query into a table of the present, for INSERT and CREATE TABLE AS
//! with AS OF SYSTEM TIME.
//!
//! - PAST-ROWS-1. The query runs in a historical transaction of its own, so all rules of
//!   [`crate::context::privileges::history`] apply to it. The client's transaction inserts its rows as COPY does.
//! - PAST-ROWS-2. A value of a user-defined type passes as text, because the type may have changed
//!   or been created again since.

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog_store::store;
use sql_exec::Execution;
use sql_parse::Query;
use sql_plan::{OutputColumn, Plan};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat, UserType};
use txn::db::StatementOptions;

use crate::context::loads::Loader;
use crate::context::prepared::type_with_oid;
use crate::context::roles::exemption::{Exemption, exempt};
use crate::context::transaction::{HistoricalRead, OpenTxn};
use crate::context::{StatementContext, quote, quoted};

const BATCH_ROWS: usize = 1_000;

/// A planned query with its historical transaction.
pub struct PastQuery {
    open: Box<OpenTxn>,
    plan: Arc<Plan>,
    execution: Execution,
    /// Whether each column passes as text (PAST-ROWS-2).
    are_text: Vec<bool>,
}

/// Plans `query` as of a time. `text` is any text that contains it.
#[txn::boxed]
pub async fn plan_in_past(
    cx: &mut StatementContext<'_>,
    (query, text): (&Query, &str),
    types: &[SqlType],
    time: HistoricalRead,
) -> SqlResult<PastQuery> {
    let session = cx.session;
    let mut open = OpenTxn::begin(session.engine, false, cx.open.modes(), cx.open.started);
    open.look_back(time)?;
    let lock_timeout = session.settings.present().lock_timeout;
    let connection = session.connection_id;
    open.txn.configure(StatementOptions { connection, lock_timeout, ..open.txn.options() });
    open.catalog.begin_statement();
    open.catalog.set_lock_timeout(lock_timeout);
    let statement = store::Statement { changes_schema: false, is_first: true, is_read_only: true };
    open.catalog.set_statement(statement);
    open.catalog.set_schema_locks(cx.schema_locks);
    open.catalog.set_temporary_schema(session.temporary.map(|own| (own.name().clone(), own.oid())));

    let mut past = StatementContext::new(session, &mut open, cx.schema_locks);
    let has_names = past.load_named(text).await?;
    let plan = past.bind(query, types).await?;
    past.load_names(&plan, has_names).await?;
    past.check_needs(&plan).await?;
    let untyped = query.untyped_columns(plan.columns.len());
    let is_text = |(at, column): (usize, &OutputColumn)| {
        let ty = column.ty.underlying();
        let is_record = ty.element().unwrap_or(ty) == SqlType::Record;
        untyped.contains(&at) && ty == SqlType::Text || is_record || !ty.user_types().is_empty()
    };
    let are_text = plan.columns.iter().enumerate().map(is_text).collect();
    let execution = Execution::new(&plan, &cx.memory()).with_short_fetches();
    Ok(PastQuery { open, plan: Arc::new(plan), execution, are_text })
}

impl PastQuery {
    /// Returns the types of the query's parameters.
    pub fn parameters(&self) -> &[SqlType] {
        &self.plan.parameters
    }

    /// Returns the next rows, or none at the end.
    async fn fetch(
        &mut self,
        cx: &mut StatementContext<'_>,
        params: &[Datum],
        max: usize,
    ) -> SqlResult<Vec<Row>> {
        let mut past = StatementContext::new(cx.session, &mut self.open, cx.schema_locks);
        let mut rows = past.fetch_rows(&self.plan, &mut self.execution, params, max).await?;
        if !self.open.notes.is_empty() || !self.open.assignments.so_far().is_empty() {
            let what = "a notification or a change of a setting in a query that copies past rows";
            return Err(SqlError::unsupported(what));
        }
        for row in &mut rows {
            row.truncate(self.plan.columns.len());
            for ((value, column), is_text) in
                row.iter_mut().zip(&self.plan.columns).zip(&self.are_text)
            {
                if *is_text && !value.is_null() {
                    *value = Datum::text(value.to_text(column.ty, &TextFormat::UTC));
                }
            }
        }
        Ok(rows)
    }
}

/// Returns the query's columns with the present versions of their types.
pub(super) async fn present_columns(
    cx: &mut StatementContext<'_>,
    rows: &PastQuery,
) -> SqlResult<Vec<OutputColumn>> {
    let mut columns = Vec::new();
    for OutputColumn { name, ty: old, .. } in &rows.plan.columns {
        let mut ty = old.uncollated();
        if UserType::of(ty.element().unwrap_or(ty)).is_some() {
            ty = type_with_oid(cx, ty.oid()).await?.ok_or_else(|| {
                let text = format!("type {} of column \"{name}\" has been dropped", old.name());
                SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                    .hint("Cast the column to text, or use RESTORE TABLE.")
            })?;
        }
        if let SqlType::Collated(collated) = old {
            let oid = old.collation_oid();
            let open = &mut *cx.open;
            // A column whose collation has been dropped gets the default one.
            if oid < FIRST_USER_OID
                || open.catalog.descriptor_by_id(&mut open.txn, TableId(oid)).await?.is_some()
            {
                ty = ty.collated(Some(collated.get().derivation))?;
            }
        }
        columns.push(OutputColumn::new(name.clone(), ty));
    }
    Ok(columns)
}

/// Fills the new table of CREATE TABLE AS, and returns the row count. As in `fill`, the role needs no
/// privilege on it.
pub(super) async fn fill_from_past(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
    rows: &mut PastQuery,
) -> SqlResult<u64> {
    let text = format!("insert into {} default values", quoted(table));
    let statement = sql_parse::parse_written_query(&text)?;
    insert(&mut exempt(cx, Exemption::Target(table.id)), &statement, rows, &[]).await
}

/// Runs the INSERT `statement` with `rows` in place of its query, and returns the row count.
#[txn::boxed]
pub async fn insert(
    cx: &mut StatementContext<'_>,
    statement: &Query,
    rows: &mut PastQuery,
    params: &[Datum],
) -> SqlResult<u64> {
    if rows.parameters().len() > params.len() {
        let text = format!("there is no parameter ${}", params.len() + 1);
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
    }
    let plan = plan_insert(cx, statement, rows).await?;
    let mut loader = Loader::of(cx, &plan);
    let mut count = 0;
    let mut is_first = true;
    let copied = async {
        loop {
            let max = loader.as_ref().and_then(Loader::first_batch).unwrap_or(BATCH_ROWS);
            let batch = rows.fetch(cx, params, max).await?;
            // Statement triggers fire even without rows.
            if batch.is_empty() && !is_first {
                return Ok(());
            }
            is_first = false;
            let inserted = match &mut loader {
                Some(loader) => loader.run_each(cx, &plan, &batch).await,
                None => cx.run_each(&plan, &batch, &mut None).await,
            };
            count += inserted.map_err(|(_, error)| error)?;
            if batch.is_empty() {
                return Ok(());
            }
            cx.settle_batch(&plan).await?;
        }
    };
    let copied: SqlResult<()> = Box::pin(copied).await;
    match (copied, loader) {
        (Ok(()), Some(loader)) => Box::pin(loader.finish(cx)).await.map_err(|(_, error)| error)?,
        (Err(error), Some(loader)) => return Err(Box::pin(loader.first_error(cx, error)).await.1),
        (copied, None) => copied?,
    }
    cx.settle().await?;
    cx.check_leases().await?;
    Ok(count)
}

/// Plans the INSERT of one row, whose values are its parameters.
async fn plan_insert(
    cx: &mut StatementContext<'_>,
    statement: &Query,
    rows: &PastQuery,
) -> SqlResult<Plan> {
    rows.plan.check_keepable()?;
    let columns = || rows.plan.columns.iter().zip(&rows.are_text);
    let types = |of_text: SqlType| -> Vec<SqlType> {
        columns()
            .map(|(column, is_text)| if *is_text { of_text } else { column.ty.base() })
            .collect()
    };
    let mut values: Vec<_> = (1..=rows.are_text.len()).map(|it| format!("${it}")).collect();
    // Untyped parameters take the types of their target columns.
    let mut plan = cx.bind(&with_values(statement, &values)?, &types(SqlType::Unknown)).await?;
    if rows.are_text.contains(&true) {
        for ((value, target), is_text) in
            values.iter_mut().zip(&plan.parameters).zip(&rows.are_text)
        {
            if *is_text {
                *value = format!("CAST({value} AS {})", qualified_name(target.base()));
            }
        }
        plan = cx.bind(&with_values(statement, &values)?, &types(SqlType::Text)).await?;
    }
    cx.load_names(&plan, false).await?;
    if !plan.ctes.is_empty() || !sql_exec::is_single_row(&plan) {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME in this INSERT"));
    }
    Ok(plan)
}

fn with_values(statement: &Query, values: &[String]) -> SqlResult<Query> {
    let text = (!values.is_empty()).then(|| format!("VALUES ({})", values.join(", ")));
    statement.with_source(text.as_deref().map(sql_parse::parse_written_query).transpose()?.as_ref())
}

/// Names a type so that a cast to it adds no length, which would cut a value instead of refusing it.
fn qualified_name(ty: SqlType) -> String {
    match (ty.element(), UserType::of(ty)) {
        (Some(element), _) => format!("{}[]", qualified_name(element.base())),
        (None, Some(user)) => format!("{}.{}", quote(&user.schema()), quote(&user.name())),
        (None, None) => format!("pg_catalog.{}", quote(&ty.typname())),
    }
}
