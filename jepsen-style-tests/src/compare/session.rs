//! One side of the comparison: a session with a server of PostgreSQL's protocol.

#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "real servers have ports")]

use std::time::Duration;

use anyhow::Context;
use bytes::BytesMut;
use futures::TryStreamExt;
use tokio::net::TcpStream;
use tokio_postgres::config::Host;
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Config, NoTls, Row, SimpleQueryMessage, Statement};

use crate::distribution;
use crate::rng::SeedRng;

/// Client-side timeout.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The `statement_timeout`. A statement that hits it is not compared.
const STATEMENT_MS: u32 = 1000;

/// A server's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// Each statement's rows as text, and its row count.
    Rows(Vec<Vec<String>>),
    /// An SQLSTATE and message.
    Refused(String, String),
    /// The connection closed or timed out.
    Nothing(String),
}

/// A statement in one of the protocol's forms.
pub(super) enum Request<'a> {
    Simple(&'a str),
    /// Parsed and executed in one round trip.
    Unnamed(&'a str, &'a [TextValue]),
    Named(&'a Statement, &'a [TextValue]),
}

/// A parameter of any type, in its text format. `None` is NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TextValue(pub(super) Option<String>);

impl ToSql for TextValue {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        self.0.to_sql(&Type::TEXT, out)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

/// A session.
pub(super) struct Session {
    client: Client,
}

impl Session {
    /// Connects and fixes the settings that affect results.
    pub(super) async fn connect(url: &str) -> anyhow::Result<Session> {
        let config: Config = url.parse()?;
        let Some(Host::Tcp(host)) = config.get_hosts().first() else {
            anyhow::bail!("{url} names no host");
        };
        let port = config.get_ports().first().copied().unwrap_or(5432);
        let stream = TcpStream::connect((&host[..], port)).await;
        let stream = stream.with_context(|| format!("no server is listening at {host}:{port}"))?;
        stream.set_nodelay(true)?;
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        // The client reports connection errors.
        tokio::spawn(async move { drop(connection.await) });
        let settings =
            "SET timezone = 'UTC'; SET datestyle = 'ISO, MDY'; SET intervalstyle = 'postgres'";
        client.batch_execute(settings).await?;
        // PostgreSQL would compile for longer than it runs.
        client.batch_execute("SET jit = off").await?;
        client.batch_execute(&format!("SET statement_timeout = {STATEMENT_MS}")).await?;
        Ok(Session { client })
    }

    /// Sends a statement, or several.
    pub(super) async fn submit(&self, text: &str) -> Response {
        let answer = match tokio::time::timeout(TIMEOUT, self.client.simple_query(text)).await {
            Ok(answer) => answer,
            Err(_) => return Response::Nothing("no answer in time".into()),
        };
        match answer {
            Ok(messages) => Response::Rows(shown(&messages)),
            Err(error) => error_response(error),
        }
    }

    /// Prepares a statement with two integer parameters.
    pub(super) async fn prepare(&self, text: &str) -> Result<Statement, Response> {
        self.client.prepare_typed(text, &[Type::INT4, Type::INT4]).await.map_err(error_response)
    }

    /// Executes the result of [`Session::prepare`]. The values are shown in their binary format.
    pub(super) async fn execute(
        &self,
        statement: &Statement,
        values: [Option<i32>; 2],
    ) -> Response {
        let run = async {
            let rows = self.client.query_raw(statement, values).await?;
            let mut rows = std::pin::pin!(rows);
            let mut shown = Vec::new();
            while let Some(row) = rows.try_next().await? {
                shown.push(binary_values(&row));
            }
            shown.push(format!("({:?} rows)", rows.rows_affected()));
            Ok(Response::Rows(vec![shown]))
        };
        match tokio::time::timeout(TIMEOUT, run).await {
            Ok(answer) => answer.unwrap_or_else(error_response),
            Err(_) => Response::Nothing("no answer in time".into()),
        }
    }

    /// Prepares a statement for one execution.
    pub(super) async fn execute_once(&self, text: &str, values: [Option<i32>; 2]) -> Response {
        match self.prepare(text).await {
            Ok(statement) => self.execute(&statement, values).await,
            Err(refusal) => refusal,
        }
    }

    /// Prepares a statement whose parameters have no declared types.
    pub(super) async fn prepare_untyped(&self, text: &str) -> Result<Statement, Response> {
        self.client.prepare(text).await.map_err(error_response)
    }

    /// Runs one statement, and returns its row count.
    pub(super) async fn count(&self, request: Request<'_>) -> Result<u64, Response> {
        let run = async {
            let rows = match request {
                Request::Simple(text) => {
                    return Ok(match self.client.simple_query(text).await?.pop() {
                        Some(SimpleQueryMessage::CommandComplete(count)) => count,
                        _ => 0,
                    });
                }
                Request::Unnamed(text, values) => {
                    // The server infers the type of a parameter whose OID is 0.
                    let undeclared = Type::new(String::new(), 0, Kind::Pseudo, String::new());
                    let values = values.iter().map(|value| (value, undeclared.clone()));
                    self.client.query_typed_raw(text, values).await?
                }
                Request::Named(statement, values) => {
                    self.client.query_raw(statement, values).await?
                }
            };
            let mut rows = std::pin::pin!(rows);
            while rows.try_next().await?.is_some() {}
            Ok(rows.rows_affected().unwrap_or_default())
        };
        let answer = tokio::time::timeout(TIMEOUT, run).await;
        answer.map_err(|_| Response::Nothing("no answer in time".into()))?.map_err(error_response)
    }

    /// Returns the first column of a statement's result.
    pub(super) async fn values(&self, text: &str) -> Result<Vec<Option<String>>, Response> {
        let answer = tokio::time::timeout(TIMEOUT, self.client.simple_query(text)).await;
        let answer = answer.map_err(|_| Response::Nothing("no answer in time".into()))?;
        let messages = answer.map_err(error_response)?;
        let rows = messages.iter().filter_map(|message| match message {
            // Invalid UTF-8 must show up as a difference.
            SimpleQueryMessage::Row(row) => {
                Some(row.try_get(0).unwrap_or(Some("(no UTF-8)")).map(str::to_owned))
            }
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Returns the rows of a query that must succeed. NULL becomes an empty string.
    pub(super) async fn rows(&self, text: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let messages = self.client.simple_query(text).await?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|at| row.get(at).unwrap_or_default().to_owned()).collect())
            }
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Distributes the session's database by a column, and checks that this has an effect.
    pub(super) async fn distribute(&self, rng: &SeedRng, column: &str) -> anyhow::Result<()> {
        let database = self.rows("SELECT current_database()").await?.concat().concat();
        self.must(&distribution::by(rng, &database, column)).await?;
        let reversal = self.rows(&format!("EXPLAIN {}", distribution::none(&database))).await?;
        let moves = reversal.concat().concat().contains("its rows move");
        anyhow::ensure!(moves, "no table is distributed by {column}");
        Ok(())
    }

    /// Like [`Session::submit`], but must succeed and has no statement timeout. Call it outside a
    /// transaction.
    pub(super) async fn must(&self, text: &str) -> anyhow::Result<()> {
        self.client.batch_execute("SET statement_timeout = 0").await?;
        let response = self.submit(text).await;
        self.client.batch_execute(&format!("SET statement_timeout = {STATEMENT_MS}")).await?;
        match response {
            Response::Rows(_) => Ok(()),
            Response::Refused(state, message) => anyhow::bail!("{text}: {state} {message}"),
            Response::Nothing(why) => anyhow::bail!("{text}: {why}"),
        }
    }
}

/// A value of any type, in its binary format.
struct Binary<'a>(&'a [u8]);

impl<'a> FromSql<'a> for Binary<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Binary(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

fn binary_values(row: &Row) -> String {
    let value = |at| match row.get::<_, Option<Binary<'_>>>(at) {
        Some(Binary(bytes)) => bytes.escape_ascii().to_string(),
        None => "∅".to_owned(),
    };
    (0..row.len()).map(value).collect::<Vec<_>>().join(" | ")
}

fn error_response(error: tokio_postgres::Error) -> Response {
    match error.as_db_error() {
        Some(refusal) => Response::Refused(refusal.code().code().into(), refusal.message().into()),
        None => Response::Nothing(error.to_string()),
    }
}

/// The answers of several statements, apart.
fn shown(messages: &[SimpleQueryMessage]) -> Vec<Vec<String>> {
    let (mut answers, mut rows) = (Vec::new(), Vec::new());
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                let value = |at| row.try_get(at).unwrap_or(Some("(no UTF-8)")).unwrap_or("∅");
                let values = (0..row.len()).map(value);
                rows.push(values.collect::<Vec<_>>().join(" | "));
            }
            SimpleQueryMessage::CommandComplete(count) => {
                rows.push(format!("({count} rows)"));
                answers.push(std::mem::take(&mut rows));
            }
            _ => {}
        }
    }
    answers
}
