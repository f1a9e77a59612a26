//! `meridian export`: writes the output of one COPY to a temporary file, then renames it.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use cli_client::content::has_extension;
use cli_client::{Client, Event};
use indicatif::ProgressBar;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::csv::writer::CsvWriter;
use crate::options::{Export, Format};
use crate::parquet::writer::ParquetWriter;
use crate::record::Record;
use crate::{connection, names, progress};

/// Writes a table or a query's result to a file.
pub fn run(runtime: &Runtime, options: &Export) -> anyhow::Result<ExitCode> {
    let rows = runtime
        .block_on(Box::pin(export(options)))
        .with_context(|| format!("cannot export to {}", options.path.display()))?;
    eprintln!("exported {rows} {}", if rows == 1 { "row" } else { "rows" });
    Ok(ExitCode::SUCCESS)
}

async fn export(options: &Export) -> anyhow::Result<u64> {
    let client = &mut connection::connect(&options.server).await?;
    if options.path.as_os_str() == "-" {
        return write(client, options, &mut cli_client::terminal::stdout()).await;
    }
    let existing = options.path.metadata().ok();
    if existing.as_ref().is_some_and(|found| !found.is_file()) {
        // A pipe or device cannot be replaced.
        return write(
            client,
            options,
            &mut cli_client::terminal::Escaped::on_terminal(File::create(&options.path)?),
        )
        .await;
    }
    let path = options.path.canonicalize().unwrap_or_else(|_| options.path.clone());
    let directory =
        path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    ensure!(directory.is_dir(), "the directory {} does not exist", directory.display());
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut file = tempfile::Builder::new()
        .prefix(".meridian-export-")
        .permissions(existing.map_or(Permissions::from_mode(0o666), |found| found.permissions()))
        .tempfile_in(directory)?;
    let rows = tokio::select! {
        biased;
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
        rows = write(client, options, file.as_file_mut()) => rows?,
    };
    file.as_file().sync_all()?;
    file.persist(&path).map_err(|failure| failure.error)?;
    Ok(rows)
}

async fn write(
    client: &mut Client,
    options: &Export,
    out: &mut (dyn Write + Send),
) -> anyhow::Result<u64> {
    let is_parquet = match options.format {
        Some(format) => format == Format::Parquet,
        None => has_extension(&options.path, "parquet"),
    };
    let has_csv_option =
        options.separator.is_some() || options.no_header || options.escape_formulas;
    ensure!(
        !(is_parquet && has_csv_option),
        "--separator, --no-header and --escape-formulas apply only to CSV"
    );
    connection::execute(client, "SET TimeZone = 'UTC'; SET default_transaction_read_only = on")
        .await?;
    let (query, estimate) = query_of(client, options).await?;
    let columns = client.describe(&query).await.map_err(connection::error)?;
    ensure!(!columns.is_empty(), "the query returns no columns");
    let bar = match options.path.as_os_str() == "-" && io::stdout().is_terminal() {
        true => ProgressBar::hidden(),
        false => progress::bar("exporting", estimate),
    };
    let mut out = BufWriter::with_capacity(64 << 10, out);
    let rows;
    if is_parquet {
        let mut types = Vec::new();
        for column in &columns {
            let text = "SELECT format_type($1, $2)";
            let name = connection::value(client, text, &[&column.oid, &column.modifier]).await?;
            types.push(name.unwrap_or_default());
        }
        let mut writer = ParquetWriter::new(&mut out, &columns, types)?;
        rows = copy(client, &query, &bar, |row| writer.write(row)).await?;
        writer.finish()?;
    } else {
        let mut writer = CsvWriter::new(&mut out, &columns, options)?;
        rows = copy(client, &query, &bar, |row| Ok(writer.write(row)?)).await?;
    }
    // COPY does not describe its columns, so a concurrent change would go unnoticed.
    let after = client.describe(&query).await.map_err(connection::error)?;
    ensure!(after == columns, "the columns changed during the export");
    out.flush()?;
    Ok(rows)
}

/// Returns the query and, for a table with statistics, its estimated rows.
async fn query_of(client: &mut Client, options: &Export) -> anyhow::Result<(String, Option<u64>)> {
    if let Some(query) = &options.query {
        return Ok((query.trim_end().trim_end_matches(';').to_owned(), None));
    }
    let table = names::quote_table(options.table.as_deref().unwrap_or_default())?;
    let text = "SELECT reltuples::bigint FROM pg_catalog.pg_class \
        WHERE oid = to_regclass($1) AND reltuples > 0";
    let estimate = connection::value(client, text, &[&table]).await?;
    Ok((format!("SELECT * FROM {table}"), estimate.and_then(|rows| rows.parse().ok())))
}

async fn copy(
    client: &mut Client,
    query: &str,
    bar: &ProgressBar,
    mut on_row: impl FnMut(&Record) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let mut row = Record::default();
    let mut count = 0_u64;
    let on_event = |event| {
        let Event::Copy(data) = event else { return Ok(()) };
        // A server's CopyData message holds whole rows.
        for line in std::str::from_utf8(&data)?.split_terminator('\n') {
            count += 1;
            row.reset(count);
            for field in line.split('\t') {
                match field {
                    "\\N" => row.push("", false),
                    _ if field.contains('\\') => row.push(&unescape(field), true),
                    _ => row.push(field, true),
                }
            }
            on_row(&row)?;
            if count.is_multiple_of(progress::STEP_ROWS) {
                bar.set_position(count);
            }
        }
        Ok(())
    };
    let statement = format!("COPY ({query}\n) TO STDOUT");
    client.query(&statement, on_event, || Ok(None)).await.map_err(connection::error)?;
    Ok(count)
}

fn unescape(field: &str) -> String {
    let mut text = String::with_capacity(field.len());
    let mut characters = field.chars();
    while let Some(character) = characters.next() {
        let escaped = if character == '\\' { characters.next() } else { None };
        text.push(match escaped {
            Some('b') => '\x08',
            Some('f') => '\x0c',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('v') => '\x0b',
            other => other.unwrap_or(character),
        });
    }
    text
}
