//! Prepares a statement: determines the types of its parameters and of its result.

use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use sql_parse::{DeclareCursor, Parsed, Query, Statement};
use sql_plan::{OutputColumn, Plan};
use sql_statement::context::StatementContext;
use sql_statement::plan_cache::Shape;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::{LiteralContext, Prepared, parameters, signature};
use crate::session::retry::Attempts;
use crate::session::{Session, as_of, control};

impl Session {
    /// Determines a statement's parameter and result types.
    pub(in crate::session) async fn prepare(
        &mut self,
        parsed: Option<Parsed>,
        types: Vec<SqlType>,
    ) -> SqlResult<Prepared> {
        self.prepare_as(parsed, types, Shape::Plain).await
    }

    /// Like [`Session::prepare`], for a query whose plan will have this shape.
    pub(in crate::session) async fn prepare_as(
        &mut self,
        mut parsed: Option<Parsed>,
        types: Vec<SqlType>,
        shape: Shape,
    ) -> SqlResult<Prepared> {
        if let Some(parsed) = &mut parsed {
            parameters::fix_format(parsed, self.settings.present());
        }
        let Some(statement) = parsed.as_ref().map(|parsed| &parsed.statement) else {
            return Ok(Prepared::new(None, Vec::new(), None));
        };
        self.check_not_failed(statement)?;
        if let Some(parsed) = &parsed {
            self.find_schema_for(parsed).await?;
            self.running.started = self.engine.now();
            if !self.recorder.is_running() {
                // Planning for a Parse message may wait for a schema change.
                self.recorder.set_idle();
                self.show_active(&parsed.text, None);
            }
            as_of::find_time(self, parsed).await?;
        }
        let text = parsed.as_ref().map_or("", |parsed| parsed.text.as_str());
        let mut read_under = Mutex::default();
        let mut kept = None;
        let (types, columns) = match statement {
            Statement::Query(insert)
                if let Some(parsed) = &parsed
                    && as_of::copies_past_rows(self, parsed) =>
            {
                let rows = Box::pin(as_of::plan_inserted(self, (parsed, insert), &types)).await?;
                (rows.parameters().to_vec(), None)
            }
            Statement::Query(query) => {
                let has_plain_shape = matches!(shape, Shape::Plain);
                let (plan, is_plain) = self.plan_ahead(query, text, &types, shape).await?;
                if query.source_map.literal_format.is_some() {
                    read_under = Mutex::new(LiteralContext::of(&plan, self.settings.present()));
                } else if has_plain_shape && is_plain && plan.parameters == types {
                    // An execution would find this plan: no type was inferred, and no literal
                    // depends on the time.
                    kept = Some(plan.clone());
                }
                signature(query, &plan)
            }
            Statement::DeclareCursor(DeclareCursor { query, .. }) => {
                let Statement::Query(inner) = &query.statement else {
                    return Err(SqlError::internal("a cursor without a query"));
                };
                let (plan, _) =
                    self.plan_ahead(inner, &query.text, &types, Shape::WithKeys).await?;
                (plan.parameters.clone(), None)
            }
            Statement::Explain { statement: inner, .. }
                if let Statement::Query(query) = &**inner =>
            {
                let (plan, _) = self.plan_ahead(query, text, &types, Shape::Plain).await?;
                (plan.parameters.clone(), columns_of_control(statement))
            }
            other => {
                let columns = match stands_for(self, other) {
                    Some(prepared) => prepared.columns.clone(),
                    None => columns_of_control(other),
                };
                (Vec::new(), columns)
            }
        };
        let prepared = Prepared::new(parsed, types, columns);
        if let Some(plan) = kept {
            prepared.keep(&plan, Some(self.settings.present()));
        }
        Ok(Prepared { since: self.running.started, read_under, ..prepared })
    }

    /// Plans a query that does not run yet.
    async fn plan_ahead(
        &mut self,
        query: &Query,
        text: &str,
        types: &[SqlType],
        shape: Shape,
    ) -> SqlResult<(Arc<Plan>, bool)> {
        self.read_catalog_ahead(&(query, text, types, shape), |cx, (query, text, types, shape)| {
            cx.defer_leaves();
            Box::pin(cx.plan_ahead_as(query, text, types, shape.clone()))
        })
        .await
    }

    /// Reads the catalog for a statement that does not run yet. At READ COMMITTED the read is a
    /// statement of its own, unless it is part of one: it gets a new snapshot and is retried.
    pub(super) async fn read_catalog_ahead<I, T>(
        &mut self,
        input: &I,
        read: impl for<'w> Fn(&'w mut StatementContext<'_>, &'w I) -> BoxFuture<'w, SqlResult<T>>,
    ) -> SqlResult<T> {
        let open = self.statement_context()?.open;
        if !open.is_read_committed() || open.can_repeat_statement() {
            return read(&mut self.statement_context()?, input).await;
        }
        self.begin_statement(None).await?;
        let mut attempts = Attempts::new(self);
        let mut cx = self.statement_context()?;
        loop {
            let planned = read(&mut cx, input).await;
            if !planned.as_ref().is_err_and(|error| attempts.may_repeat_step(cx.open, error)) {
                cx.open.end_statement();
                return planned;
            }
            cx.open.repeat_statement().await?;
        }
    }
}

/// Returns the result columns of a control statement or EXPLAIN.
fn columns_of_control(statement: &Statement) -> Option<Vec<OutputColumn>> {
    match statement {
        Statement::Control(control) => control::columns(control),
        Statement::Explain { options, .. } => Some(vec![sql_statement::explain::column(options)]),
        _ => None,
    }
}

/// Returns the prepared statement behind EXECUTE or FETCH.
fn stands_for(session: &Session, statement: &Statement) -> Option<Arc<Prepared>> {
    match statement {
        Statement::Execute { name, .. } => session.statements.get(name),
        Statement::Fetch { name, only_move: false, .. } => {
            session.portals.get(name).map(|portal| portal.prepared.clone())
        }
        _ => None,
    }
}
