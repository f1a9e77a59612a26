//! Connections to the two servers, and which of their errors a new attempt can overcome.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use cli_client::{Client, Config, Event, Failure, Report, Row};

use crate::text::{literal, shown};

/// Marks the sessions that a cutover must not end.
pub(crate) const APPLICATION: &str = "meridian migrate";

/// How long a new connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes both servers read and write values alike, whatever their stored defaults are.
const SETTINGS: &str = "SET search_path = ''; SET standard_conforming_strings = on; \
    SET DateStyle = 'ISO, YMD'; SET IntervalStyle = 'postgres'; SET TimeZone = 'UTC'; \
    SET extra_float_digits = 3; SET bytea_output = 'hex'; SET xmloption = content; \
    SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0; \
    SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed'; \
    SET row_security = off; SET check_function_bodies = off; SET client_min_messages = warning";

/// Settings that only some versions have. Without a sender's timeout, a slow target cannot break
/// the stream. TCP keepalives detect a dead client instead. Constraint exclusion would evaluate
/// a table's checks, and an owner could replace a table with a view that calls its code. A
/// synchronized scan would start anywhere, and so give a line of COPY data no fixed row.
const OPTIONAL_SETTINGS: &str = "SELECT pg_catalog.set_config(name, wanted, false) \
    FROM pg_catalog.pg_settings JOIN (VALUES ('idle_session_timeout', '0'), \
    ('transaction_timeout', '0'), ('lc_monetary', 'C'), ('wal_sender_timeout', '0'), \
    ('tcp_keepalives_idle', '20'), ('tcp_keepalives_interval', '5'), ('array_nulls', 'on'), \
    ('quote_all_identifiers', 'off'), ('synchronous_commit', 'local'), \
    ('constraint_exclusion', 'partition'), ('restrict_nonsystem_relation_kind', 'view'), \
    ('synchronize_seqscans', 'off'), ('jit', 'off')) \
    AS w (name, wanted) \
    USING (name) WHERE context = 'user' AND setting <> wanted";

/// An error that a server returned.
#[derive(Debug)]
pub(crate) struct Rejection {
    server: &'static str,
    pub report: Report,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { message, code, detail, hint, context, .. } = &self.report;
        write!(f, "the {} reports: {} (SQLSTATE {code}).", self.server, shown(message))?;
        [detail, hint, context].into_iter().flatten().try_for_each(|it| write!(f, " {}", shown(it)))
    }
}

impl std::error::Error for Rejection {}

/// A lost connection, or another failure that a new attempt can overcome.
#[derive(Debug)]
pub(crate) struct Interruption(pub String);

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Interruption {}

pub(crate) fn sqlstate(error: &anyhow::Error) -> Option<&str> {
    Some(&error.downcast_ref::<Rejection>()?.report.code)
}

/// Returns whether it is worth connecting again and resuming from the stored state.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    let is_passing = |code: &str| {
        ["40", "08", "57P0", "55006", "55P03", "53300"].iter().any(|it| code.starts_with(it))
    };
    error.is::<Interruption>() || sqlstate(error).is_some_and(is_passing)
}

/// A server that has accepted a login.
pub(crate) struct Endpoint {
    name: &'static str,
    pub config: Config,
}

impl Endpoint {
    /// Logs in once, which may prompt for the password.
    pub(crate) async fn new(name: &'static str, url: &str, prompts: bool) -> anyhow::Result<Self> {
        let login = async {
            let mut config = Config::new(url, |name| std::env::var(name).ok())?;
            config.settings = vec![("application_name", APPLICATION.to_owned())];
            config.may_prompt = prompts;
            config.accepts_md5 = name == "source";
            let client = Box::pin(cli_client::connect(config)).await?;
            // The server that answered comes first. The others take over if it fails.
            let mut config = client.sibling();
            let others = client.config.servers.iter().filter(|it| **it != client.server);
            config.servers.extend(others.cloned());
            anyhow::Ok(Endpoint { name, config })
        };
        login.await.with_context(|| format!("cannot log in to the {name}"))
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        self.open(self.config.clone()).await
    }

    /// Opens a connection that also accepts replication commands.
    pub(crate) async fn connect_for_replication(&self) -> anyhow::Result<Connection> {
        let mut config = self.config.clone();
        config.settings.push(("replication", "database".to_owned()));
        self.open(config).await
    }

    async fn open(&self, config: Config) -> anyhow::Result<Connection> {
        let client =
            tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(cli_client::connect(config))).await;
        let client = client.unwrap_or_else(|_| Err(anyhow!("no answer")));
        let client = client.map_err(|error| convert(self.name, error.into()))?;
        client.enable_keepalive()?;
        let mut connection =
            Connection { name: self.name, client, is_streaming: false, warnings: Vec::new() };
        connection.run(SETTINGS).await?;
        if connection.is_source() {
            // An owner's restricted code can leave temporary types behind. Unless the path names
            // `pg_temp`, they hide the built-in ones, and their checks run with the session's rights.
            connection.run("SET search_path = pg_catalog, pg_temp").await?;
        }
        connection.run(OPTIONAL_SETTINGS).await?;
        connection.silence_event_triggers().await?;
        Ok(connection)
    }
}

fn convert(server: &'static str, failure: Failure) -> anyhow::Error {
    match failure {
        Failure::Sql(report) => Rejection { server, report: *report }.into(),
        Failure::Connection(error) => {
            let cause = shown(&format!("{error:#}"));
            Interruption(format!("the connection to the {server} failed: {cause}")).into()
        }
    }
}

/// A session. Its errors name the server.
pub(crate) struct Connection {
    pub name: &'static str,
    client: Client,
    /// The server has not finished its answer to [`Connection::open_stream`], or that has not been read.
    is_streaming: bool,
    /// The warnings of the last query.
    pub warnings: Vec<String>,
}

impl Connection {
    pub(crate) fn is_source(&self) -> bool {
        self.name == "source"
    }

    /// Keeps the command's own DDL from firing the database's event triggers. One that writes would fail
    /// while writes are stopped, or change one server only. The check refuses those that still fire.
    async fn silence_event_triggers(&mut self) -> anyhow::Result<()> {
        if !self.holds("EXISTS (SELECT FROM pg_event_trigger WHERE evtenabled = 'O')").await? {
            return Ok(());
        }
        match self.run("SET session_replication_role = replica").await {
            Err(error) if sqlstate(&error) == Some("42501") => Ok(()),
            outcome => outcome,
        }
    }

    pub(crate) fn database(&self) -> &str {
        &self.client.database
    }

    /// Runs statements. Returns all their rows, and the sum of the counts in their command tags.
    async fn query(&mut self, sql: &str) -> anyhow::Result<(Vec<Row>, u64)> {
        let mut rows = Vec::new();
        let mut count = 0;
        self.warnings.clear();
        let on_event = |event| {
            match event {
                Event::Row(row) => rows.push(row),
                Event::Complete(tag) => count += count_in(&tag),
                Event::Notice(report) => self.warnings.push(report.message),
                Event::Columns(_) | Event::Copy(_) => {}
            }
            Ok(())
        };
        let outcome = self.client.query(sql, on_event, || Ok(None)).await;
        outcome.map_err(|failure| convert(self.name, failure))?;
        Ok((rows, count))
    }

    pub(crate) async fn run(&mut self, sql: &str) -> anyhow::Result<()> {
        self.query(sql).await.map(drop)
    }

    /// Returns how many rows the statements affected.
    pub(crate) async fn count(&mut self, sql: &str) -> anyhow::Result<u64> {
        Ok(self.query(sql).await?.1)
    }

    /// Like [`Connection::count`], for one statement with parameters.
    pub(crate) async fn count_with(&mut self, sql: &str, values: &[&str]) -> anyhow::Result<u64> {
        let values: Vec<_> = values.iter().map(|it| it as &(dyn fmt::Display + Sync)).collect();
        let mut count = 0;
        let on_event = |event| {
            if let Event::Complete(tag) = event {
                count += count_in(&tag);
            }
            Ok(())
        };
        self.client.prepare("", sql).await.map_err(|failure| convert(self.name, failure))?;
        let outcome = self.client.execute("", &values, on_event).await;
        outcome.map(|()| count).map_err(|failure| convert(self.name, failure))
    }

    /// Passes each row of a query to `each` as it arrives, and returns their number.
    pub(crate) async fn for_each_row(
        &mut self,
        sql: &str,
        mut each: impl FnMut(Row) + Send,
    ) -> anyhow::Result<u64> {
        let mut count = 0;
        let on_event = |event| {
            if let Event::Row(row) = event {
                count += 1;
                each(row);
            }
            Ok(())
        };
        let outcome = self.client.query(sql, on_event, || Ok(None)).await;
        outcome.map(|_| count).map_err(|failure| convert(self.name, failure))
    }

    pub(crate) async fn nullable_rows(&mut self, sql: &str) -> anyhow::Result<Vec<Row>> {
        Ok(self.query(sql).await?.0)
    }

    /// Returns rows of `N` columns, with NULL as empty text.
    pub(crate) async fn rows<const N: usize>(
        &mut self,
        sql: &str,
    ) -> anyhow::Result<Vec<[String; N]>> {
        let fixed = |row: Row| {
            let row: Vec<_> = row.into_iter().map(Option::unwrap_or_default).collect();
            row.try_into().map_err(|_| anyhow!("a query returned the wrong number of columns"))
        };
        self.nullable_rows(sql).await?.into_iter().map(fixed).collect()
    }

    pub(crate) async fn row<const N: usize>(&mut self, sql: &str) -> anyhow::Result<[String; N]> {
        self.rows(sql).await?.pop().context("a query returned no row")
    }

    pub(crate) async fn column(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.rows::<1>(sql).await?.into_iter().flatten().collect())
    }

    pub(crate) async fn value(&mut self, sql: &str) -> anyhow::Result<String> {
        self.row(sql).await.map(|[value]| value)
    }

    /// Evaluates a condition.
    pub(crate) async fn holds(&mut self, condition: &str) -> anyhow::Result<bool> {
        Ok(self.value(&format!("SELECT {condition}")).await? == "t")
    }

    /// Runs a statement under a savepoint of the open transaction, and returns its error, if any.
    pub(crate) async fn attempt(&mut self, sql: &str) -> anyhow::Result<Option<Report>> {
        // A syntax error rejects a whole query, which would include the savepoint.
        self.run("SAVEPOINT attempt").await?;
        match self.run(&format!("{sql}; RELEASE attempt")).await {
            Ok(()) => Ok(None),
            Err(error) if is_transient(&error) => Err(error),
            Err(error) => {
                let report = error.downcast::<Rejection>()?.report;
                self.run("ROLLBACK TO attempt; RELEASE attempt").await?;
                Ok(Some(report))
            }
        }
    }

    pub(crate) async fn has_relation(&mut self, name: &str) -> anyhow::Result<bool> {
        self.holds(&format!("pg_catalog.to_regclass({}::text) IS NOT NULL", literal(name))).await
    }

    /// Runs statements after an error, which may have interrupted a COPY in either direction.
    pub(crate) async fn undo(&mut self, sql: &str) -> anyhow::Result<()> {
        // A server ignores the end of the data unless it is waiting for that.
        if self.is_streaming
            && let Err(error) = self.close_stream().await
            && !error.is::<Rejection>()
        {
            return Err(error);
        }
        self.run(sql).await
    }

    /// Runs statements that need strong locks, as one transaction. Each wait for a lock is short,
    /// because applications queue behind it.
    pub(crate) async fn run_politely(&mut self, sql: &str) -> anyhow::Result<()> {
        let mut tries = 1;
        loop {
            match self.run(&format!("SET LOCAL lock_timeout = '200ms'; {sql}")).await {
                Err(error) if sqlstate(&error) == Some("55P03") && tries < 20 => tries += 1,
                outcome => return outcome,
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    pub(crate) async fn open_stream(&mut self, sql: &str) -> anyhow::Result<()> {
        self.is_streaming = true;
        self.client.open_stream(sql).await.map_err(|failure| convert(self.name, failure))
    }

    pub(crate) async fn read_stream(&mut self) -> anyhow::Result<Option<Bytes>> {
        let data = self.client.read_stream().await;
        self.is_streaming = !matches!(data, Ok(None));
        data.map_err(|failure| convert(self.name, failure))
    }

    pub(crate) async fn write_stream(&mut self, data: &[u8]) -> anyhow::Result<()> {
        self.client.write_stream(data).await.map_err(|failure| convert(self.name, failure))
    }

    /// Sends rows of a COPY FROM, unless it has already failed.
    pub(crate) async fn write_rows(&mut self, data: &[u8]) -> anyhow::Result<()> {
        self.client.check_stream().await.map_err(|failure| convert(self.name, failure))?;
        self.write_stream(data).await
    }

    /// Ends a COPY FROM, and returns the number of rows that it stored.
    pub(crate) async fn close_stream(&mut self) -> anyhow::Result<u64> {
        let tag = self.client.close_stream().await;
        self.is_streaming = false;
        Ok(count_in(&tag.map_err(|failure| convert(self.name, failure))?))
    }
}

fn count_in(tag: &str) -> u64 {
    tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_and_unknown_outcomes_are_transient_under_any_context() {
        let is_retried = |code: &str| {
            let report = Report { code: code.to_owned(), ..Report::default() };
            is_transient(&convert("target", Failure::Sql(report.into())).context("copying"))
        };
        assert_eq!(["40001", "40003", "57P01", "23505"].map(is_retried), [true, true, true, false]);
        assert!(is_transient(&convert("source", anyhow!("closed").into()).context("copying")));
    }
}
