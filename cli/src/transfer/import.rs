//! `meridian import`: creates the table and copies the rows in one transaction.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use tokio::runtime::Runtime;

use super::input::Input;
use super::options::Import;
use super::plan::{Mapping, plan};
use super::record::{counted, shown};
use super::source::{Source, Structure};
use super::{connection, copy, names};
use crate::client::{Client, Failure};

const STATEMENT_COMPLETION_UNKNOWN: &str = "40003";

pub(crate) fn run(runtime: &Runtime, options: &Import) -> anyhow::Result<ExitCode> {
    let rows = runtime.block_on(Box::pin(import(options)))?;
    let verb = if options.dry_run { "would import" } else { "imported" };
    // A closed output must not make a committed import look failed.
    let _ = writeln!(std::io::stdout(), "{verb} {} into {}", counted(rows, "row"), options.table);
    Ok(ExitCode::SUCCESS)
}

async fn import(options: &Import) -> anyhow::Result<u64> {
    let failed = || format!("nothing was imported from {}", options.path.display());
    let mut client = connection::connect(&options.server).await?;
    // After an error, closing the connection rolls the transaction back.
    let rows = load(&mut client, options).await.with_context(failed)?;
    if options.dry_run {
        return Ok(rows);
    }
    client.query("COMMIT", |_| Ok(()), || Ok(None)).await.map_err(|failure| {
        let outcome = match &failure {
            Failure::Sql(report) if report.code != STATEMENT_COMPLETION_UNKNOWN => failed(),
            _ => "the import may have committed; check the table before you repeat it".to_owned(),
        };
        connection::error(failure).context(outcome)
    })?;
    Ok(rows)
}

/// Does everything but commit, and returns the number of rows.
async fn load(client: &mut Client, options: &Import) -> anyhow::Result<u64> {
    let table = names::quote_table(&options.table)?;
    let existing = connection::table_columns(client, &table).await?;
    let input = Input::open(options)?;
    let format = input.format(options)?;
    options.check_applies(format)?;
    let mut source = Source::open(options, &input, format, existing.as_deref())?;
    match &mut source.structure {
        Structure::Csv(layout) => eprintln!("reading {layout}"),
        Structure::Json(document) => eprintln!("reading {document}"),
        Structure::Sheet(sheet) => eprintln!("reading {sheet}"),
        Structure::Parquet(footer) => {
            for column in footer.columns.iter_mut().filter(|_| existing.is_none()) {
                if let Some(name) = &column.exported_type
                    && !connection::is_type(client, name).await
                {
                    eprintln!(
                        "note: using {} for the unknown type {}",
                        column.sql_type,
                        shown(name)
                    );
                    column.exported_type = None;
                }
            }
        }
    }
    let mappings = plan(&mut source, existing.as_deref())?;
    let create = existing.is_none().then(|| {
        let define = |it: &Mapping| format!("{} {}", names::quote(&it.name), it.sql_type);
        let columns: Vec<_> = mappings.iter().map(define).collect();
        format!("CREATE TABLE {table} ({})", columns.join(", "))
    });
    create.iter().for_each(|create| eprintln!("{}", create.replace(char::is_control, " ")));
    if !options.dry_run {
        connection::execute(client, &format!("BEGIN; {}", create.unwrap_or_default())).await?;
    }
    copy::send(client, &table, &source, &mappings).await
}
