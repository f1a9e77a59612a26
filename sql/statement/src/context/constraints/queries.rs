//! Runs the internal queries of constraint checks.

use sql_parse::Statement;
use sql_plan::{Node, node};
use sql_rows::{OrSql, Row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use txn::db::{At, Validate, WithPolicy, Writers};

use super::{Columns, Key, own};
use crate::context::roles::exemption::{Exemption, exempt};
use crate::context::{RunMode, StatementContext, quote};
use crate::plan_cache::Shape;
use crate::sinks::Collected;

impl StatementContext<'_> {
    /// At READ COMMITTED, waits for the writers of the rows that a check has just found in violation,
    /// whose buffered deletions it cannot see. Those rows are in the read set, so a change restarts
    /// the statement. `clauses` limit and lock them.
    pub(super) async fn await_removal(
        &mut self,
        columns: &Columns,
        types: &[SqlType],
        key: &Key,
        clauses: &str,
    ) -> SqlResult<()> {
        let is_loading = self.open.constraints.loading == Some(columns.table.id);
        if is_loading || !self.open.can_repeat_statement() {
            return Ok(());
        }
        let table = own(&columns.table);
        let equal = columns.not_distinct(key);
        let text = format!("select 1 from {table} where {equal} {clauses}");
        Box::pin(self.look(&text, types, key)).await.map(drop)
    }

    /// Returns whether a row has these values, treating NULLs as equal. See
    /// [`StatementContext::ask_with`].
    pub(super) async fn has(
        &mut self,
        columns: &Columns,
        types: &[SqlType],
        key: &Key,
        is_held: bool,
    ) -> SqlResult<bool> {
        // The key comes from a row of the COPY, and nothing can have changed that row.
        if self.open.constraints.loading == Some(columns.table.id) {
            return Ok(true);
        }
        let table = own(&columns.table);
        if !key.iter().any(Datum::is_null) {
            let text = format!("select 1 from {table} where {} limit 1", columns.equal(1));
            return Ok(!self.ask_with(&text, types, key, is_held).await?.is_empty());
        }
        let mut parts = Vec::new();
        let mut given = Vec::new();
        let mut values = Vec::new();
        for (((name, _), ty), value) in columns.all().zip(types).zip(key) {
            if value.is_null() {
                parts.push(format!("{} is null", quote(name)));
                continue;
            }
            given.push(*ty);
            values.push(value.clone());
            parts.push(format!("{} = ${}", quote(name), given.len()));
        }
        let text = format!("select 1 from {table} where {} limit 1", parts.join(" and "));
        Ok(!self.ask_with(&text, &given, &values, is_held).await?.is_empty())
    }

    /// `Key (a, b)=(1, 2)`.
    pub(super) fn shown(&self, columns: &Columns, key: &Key) -> String {
        let format = self.key_format();
        let shown = columns.types().into_iter().zip(key).map(|(ty, value)| match value {
            Datum::Null => "null".to_owned(),
            value => value.to_text(ty, &format),
        });
        format!("Key ({})=({})", columns.names(), shown.collect::<Vec<_>>().join(", "))
    }

    /// Runs a query about keys that the transaction has locked or written as intents. A conflicting
    /// writer either waits or came first (CONSTRAINTS-4). At READ COMMITTED the query sees all such
    /// writers, so the commit does not validate it; otherwise two transactions could not both write
    /// a table that lacks a suitable index. Other levels validate it at commit (CONSTRAINTS-2).
    pub(super) async fn ask_held(
        &mut self,
        text: &str,
        types: &[SqlType],
        values: &[Datum],
    ) -> SqlResult<Vec<Row>> {
        self.ask_with(text, types, values, true).await
    }

    /// Runs a check query. Unless `is_held`, the commit validates its reads at every isolation
    /// level.
    pub(super) async fn ask_with(
        &mut self,
        text: &str,
        types: &[SqlType],
        values: &[Datum],
        is_held: bool,
    ) -> SqlResult<Vec<Row>> {
        self.ask(text, (types, values), is_held, false).await
    }

    /// Like [`Self::ask_with`]. With `must_pass`, even a validated query passes open writers.
    pub(super) async fn ask(
        &mut self,
        text: &str,
        (types, values): (&[SqlType], &[Datum]),
        is_held: bool,
        must_pass: bool,
    ) -> SqlResult<Vec<Row>> {
        // Others may have committed while the statement waited for its locks.
        let sees_all =
            self.open.is_read_committed() && self.open.txn.try_catch_up().await.or_sql()?;
        let validate = if sees_all && is_held { Validate::ByLevel } else { Validate::AtCommit };
        // Under CONSTRAINTS-4, an open writer's intents matter no more than its buffered writes. A
        // wait for them would, without an index, be a wait for every writer of the table.
        let passes = sees_all && is_held && self.open.can_repeat_statement();
        let writers = if passes || must_pass { Writers::Pass } else { Writers::Wait };
        self.with_policy((At::Latest, validate, writers)).look(text, types, values).await
    }

    /// Runs a query whose rows are protected by locks. Its writes are queued for later checks.
    pub(super) async fn look(
        &mut self,
        text: &str,
        types: &[SqlType],
        values: &[Datum],
    ) -> SqlResult<Vec<Row>> {
        let no_query = || SqlError::internal("one query was expected");
        let parse = |text: &str| sql_parse::parse(text)?.pop().ok_or_else(no_query);
        let parsed = self.session.engine.parsed_statements.get(text, parse)?;
        let Statement::Query(query) = &parsed.statement else { return Err(no_query()) };
        let plan = exempt(self, Exemption::NamedTables)
            .plan_run((query, text), (types, values), Shape::Plain)
            .await?;
        let mut rows = Collected::default();
        // A referential action runs BEFORE triggers and defaults as the table's owner.
        let owner = match &plan.root {
            Node::Update(node::Update { table, .. }) | Node::Delete(node::Delete { table, .. }) => {
                Box::pin(self.owner_of(table)).await?
            }
            _ => None,
        };
        let mut cx = self.as_role(owner.as_ref());
        // A foreign key requires no SELECT on either table.
        let mut cx = exempt(&mut cx, Exemption::NamedTables);
        cx.execute_plan(values, &plan, RunMode::Run(&mut rows)).await?;
        Ok(rows.0)
    }
}
