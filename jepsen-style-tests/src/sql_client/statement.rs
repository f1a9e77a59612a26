//! Runs simple, unnamed and prepared statements, and parses their numeric results.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use tokio_postgres::error::Error;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{CancelToken, Client, RowStream, SimpleQueryMessage, Statement};

/// A statement's parameter.
#[derive(Clone, Copy, Debug)]
pub enum Param {
    /// INT.
    Int(i32),
    /// BIGINT.
    Big(i64),
}

impl Param {
    /// A key of a workload.
    pub fn key(number: u64) -> Param {
        Param::Int(i32::try_from(number).expect("keys are small"))
    }

    fn ty(self) -> Type {
        match self {
            Param::Int(_) => Type::INT4,
            Param::Big(_) => Type::INT8,
        }
    }

    pub(super) fn value(self) -> i64 {
        match self {
            Param::Int(value) => value.into(),
            Param::Big(value) => value,
        }
    }

    fn literal(self) -> String {
        format!("({})", self.value())
    }
}

impl ToSql for Param {
    fn to_sql(
        &self,
        ty: &Type,
        out: &mut bytes::BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        match self {
            Param::Int(value) => value.to_sql(ty, out),
            Param::Big(value) => value.to_sql(ty, out),
        }
    }

    fn accepts(ty: &Type) -> bool {
        [Type::INT4, Type::INT8].contains(ty)
    }

    to_sql_checked!();
}

/// A statement's result.
#[derive(Debug, Default)]
pub struct Reply {
    /// Rows of numbers. A comma-separated text column expands to several numbers.
    pub rows: Vec<Vec<Option<i64>>>,
    /// The number in the command tag.
    pub count: u64,
}

impl Reply {
    /// The first value of the first row.
    pub fn value(&self) -> Option<i64> {
        *self.rows.first()?.first()?
    }
}

/// A session that takes statements. Every column of every result is a number, or a list of them.
pub(super) struct Statements {
    client: Client,
    /// Prepared statements by text.
    prepared: BTreeMap<String, Statement>,
}

impl Statements {
    /// A session in which nothing is prepared.
    pub(super) fn new(client: Client) -> Self {
        Statements { client, prepared: BTreeMap::new() }
    }

    /// True when the connection has ended.
    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Returns the token for cancel requests.
    pub(super) fn cancel_token(&self) -> CancelToken {
        self.client.cancel_token()
    }

    /// Runs a simple query with the parameters inlined.
    pub(super) async fn simple(&self, text: &str, params: &[Param]) -> Result<Reply, Error> {
        let mut whole = text.to_owned();
        for (index, param) in params.iter().enumerate() {
            whole = whole.replace(&format!("${}", index + 1), &param.literal());
        }
        let mut reply = Reply::default();
        for message in self.client.simple_query(&whole).await? {
            match message {
                SimpleQueryMessage::Row(row) => {
                    let mut values = Vec::with_capacity(row.len());
                    for index in 0..row.len() {
                        push_text(&mut values, row.try_get(index)?);
                    }
                    reply.rows.push(values);
                }
                SimpleQueryMessage::CommandComplete(count) => reply.count = count,
                _ => {}
            }
        }
        Ok(reply)
    }

    /// As an unnamed statement: parsed, bound and executed in one batch.
    pub(super) async fn unnamed(&self, text: &str, params: &[Param]) -> Result<Reply, Error> {
        let params: Vec<_> = params.iter().map(|param| (*param, param.ty())).collect();
        collect(self.client.query_typed_raw(text, params).await?).await
    }

    /// Prepares a statement, unless that was done.
    pub(super) async fn prepare(
        &mut self,
        text: &str,
        params: &[Param],
    ) -> Result<Statement, Error> {
        if let Some(statement) = self.prepared.get(text) {
            return Ok(statement.clone());
        }
        let types: Vec<_> = params.iter().map(|param| param.ty()).collect();
        let statement = self.client.prepare_typed(text, &types).await?;
        self.prepared.insert(text.to_owned(), statement.clone());
        Ok(statement)
    }

    /// Runs a prepared statement.
    pub(super) async fn prepared(
        &self,
        statement: &Statement,
        params: &[Param],
    ) -> Result<Reply, Error> {
        collect(self.client.query_raw(statement, params.iter().copied()).await?).await
    }

    /// Runs COPY FROM STDIN with text rows. The outer error means that the COPY did not start.
    pub(super) async fn copy(
        &self,
        text: &str,
        rows: String,
    ) -> Result<Result<Reply, Error>, Error> {
        let mut sink = std::pin::pin!(self.client.copy_in(text).await?);
        let copied = async {
            sink.send(Bytes::from(rows)).await?;
            Ok(Reply { rows: Vec::new(), count: sink.finish().await? })
        };
        Ok(copied.await)
    }

    /// A query's plan.
    pub(super) async fn explain(&self, query: &str) -> Result<String, Error> {
        let messages = self.client.simple_query(&format!("EXPLAIN {query}")).await?;
        let lines = messages.into_iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            row.get(0).map(str::to_owned)
        });
        Ok(lines.collect::<Vec<_>>().join("\n"))
    }
}

/// Appends a text's numbers, or `None` for NULL. An invalid number becomes `i64::MIN`, which no
/// client writes.
fn push_text(values: &mut Vec<Option<i64>>, text: Option<&str>) {
    let Some(text) = text else { return values.push(None) };
    let numbers = text.split(',').filter(|number| !number.is_empty());
    values.extend(numbers.map(|number| Some(number.parse().unwrap_or(i64::MIN))));
}

async fn collect(stream: RowStream) -> Result<Reply, Error> {
    let mut stream = std::pin::pin!(stream);
    let mut reply = Reply::default();
    while let Some(row) = stream.try_next().await? {
        let mut values = Vec::with_capacity(row.len());
        for (index, column) in row.columns().iter().enumerate() {
            match *column.type_() {
                Type::INT4 => {
                    values.push(row.try_get::<_, Option<i32>>(index)?.map(i64::from));
                }
                Type::TEXT => push_text(&mut values, row.try_get(index)?),
                _ => values.push(row.try_get(index)?),
            }
        }
        reply.rows.push(values);
    }
    reply.count = stream.rows_affected().unwrap_or(0);
    Ok(reply)
}
