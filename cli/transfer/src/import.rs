//! `meridian import`: creates the tables and copies the rows in one transaction.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use cli_client::{Client, Failure};
use tokio::runtime::Runtime;

use crate::input::Input;
use crate::options::{Import, ImportFormat};
use crate::plan::{Mapping, plan};
use crate::record::{counted, shown};
use crate::source::{Source, Structure};
use crate::{connection, copy, database, names};

const STATEMENT_COMPLETION_UNKNOWN: &str = "40003";

/// The exit status for wrong arguments.
const USAGE: u8 = 2;

/// Only a SQLite database names its own tables, and only the file's content shows its format.
#[derive(Debug)]
struct NoTable;

impl std::fmt::Display for NoTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("pass --table to name the table for its rows")
    }
}

/// Loads a file into the server.
pub fn run(runtime: &Runtime, options: &Import) -> anyhow::Result<ExitCode> {
    let tables = match runtime.block_on(Box::pin(import(options))) {
        Err(error) if error.is::<NoTable>() => {
            eprintln!("meridian: {error:#}");
            return Ok(ExitCode::from(USAGE));
        }
        tables => tables?,
    };
    let verb = if options.dry_run { "would import" } else { "imported" };
    for (table, rows) in tables {
        // A closed output must not make a committed import look failed.
        let _ = writeln!(
            cli_client::terminal::stdout(),
            "{verb} {} into {table}",
            counted(rows, "row")
        );
    }
    Ok(ExitCode::SUCCESS)
}

async fn import(options: &Import) -> anyhow::Result<Vec<(String, u64)>> {
    let failed = || format!("nothing was imported from {}", options.path.display());
    let mut client = connection::connect(&options.server).await?;
    // After an error, closing the connection rolls the transaction back.
    let tables = load(&mut client, options).await.with_context(failed)?;
    if options.dry_run {
        return Ok(tables);
    }
    client.query("COMMIT", |_| Ok(()), || Ok(None)).await.map_err(|failure| {
        let outcome = match &failure {
            Failure::Sql(report) if report.code != STATEMENT_COMPLETION_UNKNOWN => failed(),
            _ => "the import may have committed; check the table before you repeat it".to_owned(),
        };
        connection::error(failure).context(outcome)
    })?;
    Ok(tables)
}

/// Does everything but commit, and returns each table's name and number of rows.
async fn load(client: &mut Client, options: &Import) -> anyhow::Result<Vec<(String, u64)>> {
    let input = Input::open(options)?;
    let format = input.format(options)?;
    options.check_applies(format)?;
    if format == ImportFormat::Sqlite {
        return Box::pin(database::load(client, options, &input)).await;
    }
    let name = options.table.clone().context(NoTable)?;
    let table = names::quote_table(&name)?;
    let existing = connection::table_columns(client, &table).await?;
    let mut source = Source::open(options, &input, format, existing.as_deref())?;
    match &mut source.structure {
        Structure::Csv(layout) => eprintln!("reading {layout}"),
        Structure::Json(document) => eprintln!("reading {document}"),
        Structure::Sheet(sheet) => eprintln!("reading {sheet}"),
        Structure::Sqlite(_) => {}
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
    Ok(vec![(name, copy::send(client, &table, &source, &mappings).await?)])
}
