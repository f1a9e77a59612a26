//! Imports the tables of a SQLite database, with their keys and indexes.

use anyhow::{Context, bail, ensure};
use cli_client::{Client, Failure, Report};

use crate::convert::{Conversion, Kind};
use crate::input::Input;
use crate::options::Import;
use crate::plan::{Mapping, plan};
use crate::record::shown;
use crate::source::{Source, Structure};
use crate::sqlite::definition::{self, Definition, Step};
use crate::sqlite::file::Database;
use crate::sqlite::rows::Scan;
use crate::sqlite::schema::{Schema, Table};
use crate::sqlite::types::Type;
use crate::target::Target;
use crate::{connection, copy, names};

/// The classes of SQLSTATE with which the server refuses one definition, or the data under it.
/// Other errors, such as conflicts and cancellations, end the import.
const REFUSALS: [&str; 5] = ["0A", "22", "23", "42", "54"];

/// Does everything but commit, and returns each table's name and number of rows.
pub(crate) async fn load(
    client: &mut Client,
    options: &Import,
    input: &Input,
) -> anyhow::Result<Vec<(String, u64)>> {
    let database = Database::open(input)?;
    let mut schema = Schema::read(&database, options)?;
    let source_of = |table: &Table| Source {
        options,
        input,
        structure: Structure::Sqlite(Scan::of(&database, table)),
    };
    if let (Some(name), [table]) = (&options.table, &schema.tables[..]) {
        eprintln!("reading the SQLite table {}", shown(&table.source));
        let target = names::quote_table(name)?;
        if let Some(existing) = connection::table_columns(client, &target).await? {
            let mut source = source_of(table);
            let mut mappings = plan(&mut source, Some(&existing))?;
            for Mapping { index, name, conversion, .. } in &mut mappings {
                if conversion.kind.is_date() && options.serial_dates.is_none() {
                    // Without a unit, a number is either a date such as 20240131, or refused later.
                    let unit = table.columns[*index].choose_time_unit(name, options);
                    conversion.time_unit = unit.unwrap_or(None);
                }
            }
            execute(client, options, "BEGIN").await?;
            return Ok(vec![(
                name.clone(),
                copy::send(client, &target, &source, &mappings).await?,
            )]);
        }
    }
    ensure!(
        options.columns.is_empty() && options.null.is_empty() && options.unit.is_empty(),
        "with SQLite, --columns, --null and --unit apply only to an existing table"
    );
    name_tables(client, options, &mut schema.tables).await?;
    schema.choose_types(options)?;
    execute(client, options, "BEGIN").await?;
    if schema.needs_citext() && !options.dry_run {
        provide_citext(client).await?;
    }
    let mut counts = Vec::new();
    let mut steps = Vec::new();
    let mut foreign_keys = Vec::new();
    let mut left_out = std::mem::take(&mut schema.left_out);
    for table in &schema.tables {
        let definition = Definition::of(table, options, &mut left_out);
        for key in definition.lost_keys {
            left_out.push(lose_key(key, options)?);
        }
        let mut source = source_of(table);
        let mappings: Vec<_> = definition.copied.iter().map(|at| mapping(table, *at)).collect();
        if let Structure::Sqlite(scan) = &mut source.structure {
            mappings.iter().for_each(|it| scan.targets[it.index] = Some(it.target));
        }
        let place = || format!("table {}", shown(&table.source));
        eprintln!("{}", one_line(&definition.create));
        execute(client, options, &definition.create).await.with_context(place)?;
        let rows = copy::send(client, &table.target, &source, &mappings).await;
        let name = options.table.clone().unwrap_or_else(|| one_line(&table.name));
        counts.push((name, rows.with_context(place)?));
        steps.extend(definition.steps);
        foreign_keys.extend(definition::foreign_keys(table, &schema.tables, &mut left_out));
    }
    // Foreign keys need the unique indexes of all tables.
    for step in steps.into_iter().chain(foreign_keys) {
        if options.dry_run {
            eprintln!("{}", one_line(&step.sql));
        } else {
            left_out.extend(apply(client, step, options).await?);
        }
    }
    left_out.iter().for_each(|item| eprintln!("left out: {}", one_line(item)));
    Ok(counts)
}

/// Gives each table its qualified name, and fails if one exists.
async fn name_tables(
    client: &mut Client,
    options: &Import,
    tables: &mut [Table],
) -> anyhow::Result<()> {
    if let (Some(name), [table]) = (&options.table, &mut *tables) {
        table.target = names::quote_table(name)?;
        return Ok(());
    }
    // An unqualified name could find a system table.
    let schema = connection::value(client, "SELECT current_schema()", &[]).await?;
    let schema = names::quote(&schema.context("the search path has no schema for the tables")?);
    for table in tables {
        table.target = format!("{schema}.{}", names::quote(&table.name));
        ensure!(
            connection::table_columns(client, &table.target).await?.is_none(),
            "{} exists already. Drop it, import into another schema or database, \
            or append to it with --table",
            one_line(&table.target)
        );
    }
    Ok(())
}

/// The type was chosen to fit every value, so the server can parse each as it is, except for
/// numbers that are times.
fn mapping(table: &Table, index: usize) -> Mapping {
    let column = &table.columns[index];
    let name = column.name.clone();
    let sql_type = column.kind.name().to_owned();
    let kind = match (column.time_unit, column.kind) {
        (None, _) => Kind::Text,
        (Some(_), Type::TimestampTz) => Kind::TimestampTz,
        (Some(_), _) => Kind::Timestamp,
    };
    let conversion = Conversion { time_unit: column.time_unit, ..Conversion::standard(kind) };
    let target = Target::of_type(&sql_type);
    Mapping { index, name, conversion, sql_type, target }
}

async fn provide_citext(client: &mut Client) -> anyhow::Result<()> {
    if connection::is_type(client, Type::NoCase.name()).await {
        return Ok(());
    }
    if let Some(report) = attempt(client, "CREATE EXTENSION citext").await? {
        bail!(
            "the columns with COLLATE NOCASE need the extension citext: {} Have it created, or \
            name those columns with --text to compare them exactly",
            connection::error(Failure::Sql(report))
        );
    }
    eprintln!("note: created the extension citext for the columns with COLLATE NOCASE");
    Ok(())
}

/// Adds a definition, or its substitute. Returns what was left out, with the reason.
async fn apply(
    client: &mut Client,
    step: Step,
    options: &Import,
) -> anyhow::Result<Option<String>> {
    let Step { what, sql, substitute, is_key } = step;
    let Some(mut report) = attempt(client, &sql).await.with_context(|| what.clone())? else {
        return Ok(None);
    };
    if let Some(substitute) = substitute.filter(|it| it.after_code == report.code) {
        match attempt(client, &substitute.sql).await.with_context(|| what.clone())? {
            Some(second) => report = second,
            None => {
                let reason = connection::error(Failure::Sql(report));
                return Ok(Some(format!("{} {what}: {reason}", substitute.lacks)));
            }
        }
    }
    let lost =
        format!("{what}: {} The statement was: {sql}", connection::error(Failure::Sql(report)));
    Ok(Some(if is_key { lose_key(lost, options)? } else { lost }))
}

/// Returns the description of a unique key for the list of what was left out, if that is allowed.
fn lose_key(key: String, options: &Import) -> anyhow::Result<String> {
    ensure!(
        options.skip_failed_keys,
        "cannot create {}. Pass --skip-failed-keys to import the rows without it",
        one_line(&key)
    );
    Ok(key)
}

/// Runs a statement that the import can do without. Returns the server's refusal, if any.
async fn attempt(client: &mut Client, sql: &str) -> anyhow::Result<Option<Box<Report>>> {
    connection::execute(client, "SAVEPOINT step").await?;
    let refusal = match client.query(sql, |_| Ok(()), || Ok(None)).await {
        Ok(()) => None,
        Err(Failure::Sql(report)) if REFUSALS.iter().any(|it| report.code.starts_with(it)) => {
            connection::execute(client, "ROLLBACK TO step").await?;
            Some(report)
        }
        Err(failure) => return Err(connection::error(failure)),
    };
    connection::execute(client, "RELEASE step").await?;
    Ok(refusal)
}

async fn execute(client: &mut Client, options: &Import, sql: &str) -> anyhow::Result<()> {
    if options.dry_run { Ok(()) } else { connection::execute(client, sql).await }
}

/// Keeps text from the file from starting a line of its own.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
