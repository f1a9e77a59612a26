//! `meridian workload stream`: a consumer of logical replication that only counts.

use std::io::Write;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use cli_client::pgoutput::{self, Lsn, Outline};
use cli_client::{Client, Config};
use hdrhistogram::Histogram;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde_json::json;

use crate::connection::{error, first};
use crate::options::Stream;

/// The start of the year 2000, in Unix time.
const POSTGRES_EPOCH: Duration = Duration::from_secs(946_684_800);
/// The interval between confirmations.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// What has arrived.
struct Tally {
    /// For each transaction, the microseconds from its commit time to the arrival of its end.
    lags: Histogram<u64>,
    changes: u64,
    /// From the start of the stream to the last commit.
    elapsed: Duration,
}

pub(crate) async fn run(options: &Stream) -> anyhow::Result<()> {
    let url = options.url.as_deref().unwrap_or_default();
    let mut config = Config::new(url, |name| std::env::var(name).ok())?;
    config.may_prompt = false;
    let control = Box::pin(cli_client::connect(config)).await?;
    let mut config = control.sibling();
    config.settings.push(("replication", "database".to_owned()));
    let stream = Box::pin(cli_client::connect(config)).await?;
    let Tally { lags, changes, elapsed } = consume(control, stream, options).await?;
    let lag_ms = |quantile| lags.value_at_quantile(quantile) as f64 / 1e3;
    let report = json!({
        "transactions": lags.len(), "changes": changes, "seconds": elapsed.as_secs_f64(),
        "lag_p50_ms": lag_ms(0.5), "lag_p99_ms": lag_ms(0.99), "lag_max_ms": lag_ms(1.0),
    });
    let mut out = std::io::stdout();
    if options.json {
        return Ok(writeln!(out, "{report}")?);
    }
    let mut figures = report.as_object().into_iter().flatten();
    Ok(figures.try_for_each(|(name, value)| writeln!(out, "{name}: {value}"))?)
}

async fn present(control: &mut Client) -> anyhow::Result<Lsn> {
    let rows = control.rows("SELECT pg_current_wal_lsn()").await?;
    first(rows).context("the server has no position")?.parse()
}

async fn consume(
    mut control: Client,
    mut stream: Client,
    options: &Stream,
) -> anyhow::Result<Tally> {
    // Asking later would count as time of the stream.
    let mut end = if options.seconds == 0 { Some(present(&mut control).await?) } else { None };
    let command = format!(
        "START_REPLICATION SLOT {} LOGICAL 0/0 (proto_version '1', publication_names {})",
        escape_identifier(&options.slot),
        escape_literal(&escape_identifier(&options.publication))
    );
    let mut tally = Tally { lags: Histogram::new(3)?, changes: 0, elapsed: Duration::ZERO };
    let start = Instant::now();
    let mut position = Lsn(0);
    stream.open_stream(&command).await.map_err(error)?;
    let mut ticks = tokio::time::interval(CONFIRM_INTERVAL);
    while end.is_none_or(|end| position < end) {
        // A backlog must not starve the confirmations, so neither branch has priority.
        let data = tokio::select! {
            data = stream.read_stream() => data.map_err(error)?.context("the stream has ended")?,
            _ = ticks.tick() => {
                if end.is_none() && start.elapsed().as_secs() >= u64::from(options.seconds) {
                    end = Some(present(&mut control).await?);
                }
                let status = pgoutput::status(position, position, end.is_some());
                stream.write_stream(&status).await.map_err(error)?;
                continue;
            }
        };
        match pgoutput::outline(&data)? {
            Outline::Change => tally.changes += 1,
            Outline::Commit(lsn, time) => {
                let now = (SystemTime::UNIX_EPOCH + POSTGRES_EPOCH).elapsed()?.as_micros() as i64;
                tally.lags += u64::try_from(now - time).unwrap_or(0);
                position = lsn;
                tally.elapsed = start.elapsed();
            }
            Outline::Keepalive(lsn, wants_status) => {
                position = position.max(lsn);
                if wants_status {
                    ticks.reset_immediately();
                }
            }
            Outline::Other => {}
        }
    }
    stream.write_stream(&pgoutput::status(position, position, false)).await.map_err(error)?;
    // The server has stored the position and released the slot when this returns.
    stream.close_stream().await.map_err(error)?;
    Ok(tally)
}
