//! Connections that return whole results and cache their prepared statements.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use cli_client::{Client, Config, Event, Failure, Parameter};

use crate::options::{Kind, Target};

/// The approximate size of one message of COPY data.
const CHUNK_BYTES: usize = 64 << 10;
/// Rows between two progress lines of a load.
const PROGRESS_ROWS: u64 = 250_000;

/// A result in text form. `None` is NULL.
pub(crate) type Rows = Vec<Vec<Option<String>>>;

/// An error that the server reported.
#[derive(Debug)]
struct ServerError {
    code: String,
    message: String,
}

impl fmt::Display for ServerError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} (SQLSTATE {})", self.message, self.code)
    }
}

impl std::error::Error for ServerError {}

pub(crate) fn error(failure: Failure) -> anyhow::Error {
    match failure {
        Failure::Sql(report) => ServerError { code: report.code, message: report.message }.into(),
        Failure::Connection(error) => error,
    }
}

/// Returns whether the error is a serialization failure or a deadlock.
pub(crate) fn is_retryable(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<ServerError>()
        .is_some_and(|error| matches!(&*error.code, "40001" | "40P01"))
}

/// A server under test.
pub(crate) struct Server {
    /// Its name in reports, which must not show a URL's password.
    pub label: &'static str,
    /// One for each node. An empty URL selects the defaults.
    urls: Vec<String>,
    settings: String,
}

impl Server {
    /// Returns the target, followed by the server to compare it with, if any.
    pub(crate) fn list(target: &Target, settings: &str) -> Vec<Server> {
        let extensions = match target.workload {
            Kind::Search | Kind::Vector => ", public",
            _ => "",
        };
        let settings =
            format!("SET search_path = {}{extensions};{settings}", target.workload.schema());
        let server = |label, url: String, gateways: &[String]| Server {
            label,
            urls: [&[url][..], gateways].concat(),
            settings: settings.clone(),
        };
        let peer = target.compare.clone().map(|url| server("peer", url, &target.compare_gateway));
        let url = target.url.clone().unwrap_or_default();
        std::iter::once(server("target", url, &target.gateway)).chain(peer).collect()
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        self.connect_client(0).await
    }

    /// Connects to the node that serves the client with this number.
    pub(crate) async fn connect_client(&self, number: u32) -> anyhow::Result<Connection> {
        let url = &self.urls[number as usize % self.urls.len()];
        let mut config = Config::new(url, |name| std::env::var(name).ok())?;
        config.may_prompt = false;
        let client = Box::pin(cli_client::connect(config)).await.context(self.label)?;
        let mut connection = Connection { client, prepared: BTreeMap::new() };
        connection.query(&self.settings).await?;
        Ok(connection)
    }
}

pub(crate) struct Connection {
    client: Client,
    /// The names of prepared statements, by their text.
    prepared: BTreeMap<String, String>,
}

fn collect(rows: &mut Rows) -> impl FnMut(Event) -> anyhow::Result<()> {
    move |event| {
        if let Event::Row(row) = event {
            rows.push(row);
        }
        Ok(())
    }
}

impl Connection {
    /// Runs statements with the simple query protocol.
    pub(crate) async fn query(&mut self, text: &str) -> anyhow::Result<Rows> {
        let mut rows = Rows::new();
        self.client.query(text, collect(&mut rows), || Ok(None)).await.map_err(error)?;
        Ok(rows)
    }

    /// As [`Connection::query`]. COPY TO STDOUT fills `copied`, and COPY FROM STDIN empties it.
    pub(crate) async fn query_with_copy(
        &mut self,
        text: &str,
        copied: &mut Vec<u8>,
    ) -> anyhow::Result<Rows> {
        let mut rows = Rows::new();
        let mut output = Vec::new();
        let on_event = |event| {
            match event {
                Event::Row(row) => rows.push(row),
                Event::Copy(data) => output.extend_from_slice(&data),
                _ => {}
            }
            Ok(())
        };
        let mut sent = 0;
        let next_chunk = || {
            let chunk = &copied[sent..copied.len().min(sent + CHUNK_BYTES)];
            sent += chunk.len();
            Ok((!chunk.is_empty()).then(|| chunk.to_vec()))
        };
        self.client.query(text, on_event, next_chunk).await.map_err(error)?;
        copied.drain(..sent);
        copied.append(&mut output);
        Ok(rows)
    }

    /// Runs each statement in its own transaction. A statement ends at a line's final semicolon.
    pub(crate) async fn script(&mut self, script: &str) -> anyhow::Result<()> {
        for text in script.split_terminator(";\n") {
            let title = text.trim().lines().next().unwrap_or_default();
            eprintln!("  {title}");
            self.query(text).await.with_context(|| title.to_owned())?;
        }
        Ok(())
    }

    /// Runs a statement, preparing it at its first use.
    pub(crate) async fn execute(
        &mut self,
        text: &str,
        parameters: &[Parameter<'_>],
    ) -> anyhow::Result<Rows> {
        if !self.prepared.contains_key(text) {
            let name = format!("s{}", self.prepared.len());
            self.client.prepare(&name, text).await.map_err(error)?;
            self.prepared.insert(text.to_owned(), name);
        }
        let name = &self.prepared[text];
        let mut rows = Rows::new();
        self.client.execute(name, parameters, collect(&mut rows)).await.map_err(error)?;
        Ok(rows)
    }

    /// Returns the first value of a statement that must have one.
    pub(crate) async fn value<T: FromStr>(
        &mut self,
        text: &str,
        parameters: &[Parameter<'_>],
    ) -> anyhow::Result<T> {
        let value = first(self.execute(text, parameters).await?);
        value.and_then(|value| value.parse().ok()).with_context(|| format!("no value from: {text}"))
    }

    /// Ends an open or failed transaction.
    pub(crate) async fn roll_back(&mut self) -> anyhow::Result<()> {
        if self.client.status != b'I' {
            self.query("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Loads rows whose fields are separated, and optionally terminated, by `|`.
    pub(crate) async fn copy(
        &mut self,
        table: &str,
        rows: impl Iterator<Item = impl ToString>,
    ) -> anyhow::Result<()> {
        let statement = format!("COPY {table} FROM STDIN (DELIMITER '|')");
        let mut rows = rows.peekable();
        let mut count = 0_u64;
        let next_chunk = || {
            let mut data = Vec::new();
            while data.len() < CHUNK_BYTES
                && let Some(row) = rows.next()
            {
                data.extend(row.to_string().trim_end_matches('|').bytes().chain(*b"\n"));
                count += 1;
                if rows.peek().is_none() || count.is_multiple_of(PROGRESS_ROWS) {
                    eprintln!("  {table}: {count} rows");
                }
            }
            Ok((!data.is_empty()).then_some(data))
        };
        // One statement for the whole table lets Meridian ingest it.
        let copied = self.client.query(&statement, |_| Ok(()), next_chunk).await;
        copied.map_err(error).with_context(|| format!("cannot load {table}"))?;
        Ok(())
    }
}

/// Returns the first value of a result, unless it is missing or NULL.
pub(crate) fn first(rows: Rows) -> Option<String> {
    rows.into_iter().flatten().next().flatten()
}
