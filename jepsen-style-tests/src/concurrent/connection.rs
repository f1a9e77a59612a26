//! A session with either server.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::Context;
use futures::TryStreamExt;
use tokio::task::JoinHandle;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config, Error, NoTls, Row, SimpleQueryMessage, Statement};

use super::trace::{Answer, DISCONNECTED, Failure, NULL, Rows};
use crate::sql_client::Pipe;

/// Undoes the SET statements of a schedule.
pub(super) const DEFAULTS: &str =
    "RESET ROLE; SET default_transaction_isolation = 'read committed'";

/// A connection. It breaks off when it is dropped.
pub(super) struct Connection {
    client: Client,
    task: JoinHandle<()>,
    pub(super) pid: i32,
    prepared: RefCell<BTreeMap<String, Statement>>,
}

impl Connection {
    pub(super) async fn open(pipe: Box<dyn Pipe>, config: &Config) -> anyhow::Result<Connection> {
        let (client, connection) = config.connect_raw(pipe, NoTls).await?;
        // The client reports connection errors.
        let task = tokio::task::spawn_local(async move { drop(connection.await) });
        let mut connection = Connection { client, task, pid: 0, prepared: RefCell::default() };
        let answer = connection.must(&format!("{DEFAULTS}; SELECT pg_backend_pid()")).await?;
        connection.pid = answer.rows.concat().concat().parse()?;
        Ok(connection)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Returns the result of each statement in a text.
    pub(super) async fn batch(&self, sql: &str) -> Result<Vec<Rows>, Failure> {
        let messages = match self.client.simple_query(sql).await {
            Ok(messages) => messages,
            Err(error) => return Err(self.failure(error).await),
        };
        let (mut results, mut next) = (Vec::new(), Rows::default());
        for message in messages {
            match message {
                SimpleQueryMessage::Row(row) => {
                    next.columns = row.columns().iter().map(|it| it.name().to_owned()).collect();
                    let values = (0..row.len()).map(|at| row.get(at).unwrap_or(NULL).to_owned());
                    next.rows.push(values.collect());
                }
                SimpleQueryMessage::CommandComplete(count) => {
                    next.rows.sort();
                    results.push(Rows { count, ..std::mem::take(&mut next) });
                }
                _ => {}
            }
        }
        Ok(results)
    }

    /// Returns the last result of a text that is not under test.
    pub(super) async fn must(&self, sql: &str) -> anyhow::Result<Rows> {
        self.run(sql, false).await.with_context(|| sql.to_owned())
    }

    pub(super) async fn run(&self, sql: &str, prepares: bool) -> Answer {
        let verbs = ["SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "WITH"];
        if !prepares || !verbs.iter().any(|verb| sql.starts_with(verb)) {
            return Ok(self.batch(sql).await?.pop().unwrap_or_default());
        }
        match self.run_prepared(sql).await {
            Ok(rows) => Ok(rows),
            Err(error) => Err(self.failure(error).await),
        }
    }

    async fn run_prepared(&self, sql: &str) -> Result<Rows, Error> {
        let (text, values) = with_parameters(sql);
        let known = self.prepared.borrow().get(&text).cloned();
        let statement = match known {
            Some(statement) => statement,
            None => self.client.prepare_typed(&text, &vec![Type::INT4; values.len()]).await?,
        };
        self.prepared.borrow_mut().insert(text, statement.clone());
        let mut stream = std::pin::pin!(self.client.query_raw(&statement, values).await?);
        let mut result = Rows::default();
        while let Some(row) = stream.try_next().await? {
            result.columns = row.columns().iter().map(|it| it.name().to_owned()).collect();
            result.rows.push((0..row.len()).map(|at| text_of(&row, at)).collect::<Result<_, _>>()?);
        }
        result.rows.sort();
        Ok(Rows { count: stream.rows_affected().unwrap_or(0), ..result })
    }

    async fn failure(&self, error: Error) -> Failure {
        // PostgreSQL sends an error before it releases the transaction's locks.
        let _ = self.client.batch_execute("").await;
        match error.as_db_error() {
            Some(error) => Failure::new(error.code().code(), error.message()),
            None => Failure::new(DISCONNECTED, &error.to_string()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn text_of(row: &Row, at: usize) -> Result<String, Error> {
    let text = match *row.columns()[at].type_() {
        Type::INT4 => row.try_get::<_, Option<i32>>(at)?.map(|n| n.to_string()),
        Type::INT8 => row.try_get::<_, Option<i64>>(at)?.map(|n| n.to_string()),
        Type::BOOL => row.try_get::<_, Option<bool>>(at)?.map(|it| it.to_string()[..1].to_owned()),
        _ => row.try_get(at)?,
    };
    Ok(text.unwrap_or_else(|| NULL.to_owned()))
}

/// Replaces each integer by a parameter.
fn with_parameters(sql: &str) -> (String, Vec<i32>) {
    const ENDS: [char; 4] = [' ', ',', '(', ')'];
    let (mut text, mut values) = (String::new(), Vec::new());
    for piece in sql.split_inclusive(ENDS) {
        let word = piece.trim_end_matches(ENDS);
        match word.parse() {
            Ok(value) => {
                values.push(value);
                text += &format!("${}{}", values.len(), &piece[word.len()..]);
            }
            Err(_) => text += piece,
        }
    }
    (text, values)
}
