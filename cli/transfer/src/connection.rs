//! The connection of an import or export, and its catalog queries.

use std::fmt::Write;

use anyhow::{anyhow, bail};
use cli_client::{Client, Config, Event, Failure, Parameter};

use crate::convert::{Kind, Precision};
use crate::options::Server;
use crate::target::Target;

/// Type OIDs.
pub(crate) mod oid {
    pub(crate) const BOOL: u32 = 16;
    pub(crate) const BYTEA: u32 = 17;
    pub(crate) const INT8: u32 = 20;
    pub(crate) const INT2: u32 = 21;
    pub(crate) const INT4: u32 = 23;
    pub(crate) const FLOAT4: u32 = 700;
    pub(crate) const FLOAT8: u32 = 701;
    pub(crate) const MONEY: u32 = 790;
    pub(crate) const DATE: u32 = 1082;
    pub(crate) const TIME: u32 = 1083;
    pub(crate) const TIMESTAMP: u32 = 1114;
    pub(crate) const TIMESTAMPTZ: u32 = 1184;
    pub(crate) const TIMETZ: u32 = 1266;
    pub(crate) const NUMERIC: u32 = 1700;
    pub(crate) const UUID: u32 = 2950;
    pub(crate) const JSONB: u32 = 3802;
}

/// Overrides stored defaults that change how values are written. Notices are off because nothing
/// reads them during a COPY FROM.
const SETTINGS: &str = "SET DateStyle = 'ISO, YMD'; SET IntervalStyle = 'postgres'; \
    SET extra_float_digits = 3; SET bytea_output = 'hex'; SET client_min_messages = 'error'";

/// A column of an existing table.
pub(crate) struct TableColumn {
    pub name: String,
    pub kind: Kind,
    pub precision: Option<Precision>,
    pub target: Target,
    pub is_generated: bool,
    pub holds_zones: bool,
}

pub(crate) async fn connect(server: &Server) -> anyhow::Result<Client> {
    let url = server.url.as_deref().unwrap_or_default();
    let mut config = Config::new(url, |name| std::env::var(name).ok())?;
    config.may_prompt = !server.no_password;
    let mut client = Box::pin(cli_client::connect(config)).await?;
    execute(&mut client, SETTINGS).await?;
    Ok(client)
}

pub(crate) fn error(failure: Failure) -> anyhow::Error {
    match failure {
        Failure::Connection(error) => error,
        Failure::Sql(report) => {
            let mut text = format!("{} (SQLSTATE {}).", report.message, report.code);
            for line in report.detail.iter().chain(&report.hint) {
                let _ = write!(text, " {line}");
            }
            anyhow!(text)
        }
    }
}

pub(crate) async fn execute(client: &mut Client, text: &str) -> anyhow::Result<()> {
    client.query(text, |_| Ok(()), || Ok(None)).await.map_err(error)
}

/// Returns a query's rows, with NULL as empty text.
async fn select(
    client: &mut Client,
    text: &str,
    parameters: &[Parameter<'_>],
) -> anyhow::Result<Vec<Vec<String>>> {
    let mut rows = Vec::new();
    let collect = |event| {
        if let Event::Row(row) = event {
            rows.push(row.into_iter().map(Option::unwrap_or_default).collect());
        }
        Ok(())
    };
    client.prepare("", text).await.map_err(error)?;
    client.execute("", parameters, collect).await.map_err(error)?;
    Ok(rows)
}

/// Returns a query's first value, unless it is missing, NULL or empty.
pub(crate) async fn value(
    client: &mut Client,
    text: &str,
    parameters: &[Parameter<'_>],
) -> anyhow::Result<Option<String>> {
    let first = select(client, text, parameters).await?.into_iter().flatten().next();
    Ok(first.filter(|value| !value.is_empty()))
}

/// Returns the columns of a table, or `None` if it does not exist.
pub(crate) async fn table_columns(
    client: &mut Client,
    table: &str,
) -> anyhow::Result<Option<Vec<TableColumn>>> {
    let Some(id) = value(client, "SELECT to_regclass($1)::oid", &[&table]).await? else {
        return Ok(None);
    };
    let query = "SELECT attname, attgenerated, typcategory, \
        CASE WHEN typtype = 'd' THEN typbasetype ELSE t.oid END, \
        CASE WHEN typtype = 'd' THEN typtypmod ELSE atttypmod END, \
        pg_catalog.format_type(CASE WHEN typtype = 'd' THEN typbasetype ELSE t.oid END, NULL) \
        FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type t ON t.oid = atttypid \
        WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";
    let mut columns = Vec::new();
    for row in select(client, query, &[&id]).await? {
        let [name, generated, category, base, modifier, type_name] = &row[..] else {
            bail!("unexpected catalog row")
        };
        let (base, modifier): (u32, i32) = (base.parse()?, modifier.parse()?);
        let kind = match (base, category.as_str()) {
            (oid::INT2 | oid::INT4 | oid::INT8, _) => Kind::Integer,
            (_, "N") => Kind::Number,
            (oid::TIME, _) => Kind::Time,
            (oid::TIMETZ, _) => Kind::TimeTz,
            (oid::UUID | oid::JSONB, _) => Kind::Token,
            (_, "A" | "B" | "I" | "R" | "T") => Kind::Token,
            (oid::DATE, _) => Kind::Date,
            (oid::TIMESTAMP, _) => Kind::Timestamp,
            (_, "D") => Kind::TimestampTz,
            _ => Kind::Text,
        };
        let scale = match base {
            // The modifier's last 11 bits are a signed scale.
            oid::NUMERIC if modifier >= 4 => Some((((modifier - 4) & 0x7ff) ^ 0x400) - 0x400),
            oid::TIME | oid::TIMESTAMP | oid::TIMESTAMPTZ => {
                Some(if modifier < 0 { 6 } else { modifier })
            }
            oid::MONEY => Some(2),
            _ => None,
        };
        let precision = match base {
            oid::FLOAT4 => Some(Precision::Real),
            oid::FLOAT8 => Some(Precision::Double),
            _ => scale.map(Precision::Places),
        };
        let target = Target::of_type(type_name);
        let is_generated = !generated.is_empty();
        let holds_zones = type_name.ends_with(" with time zone[]")
            || ["tstzrange", "tstzmultirange"].contains(&type_name.trim_end_matches("[]"));
        let name = name.clone();
        columns.push(TableColumn { name, kind, precision, target, is_generated, holds_zones });
    }
    Ok(Some(columns))
}

/// Returns whether text from a file names a type of this database and is safe to use in SQL.
pub(crate) async fn is_type(client: &mut Client, name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || " _.,()[]".contains(c))
        && matches!(value(client, "SELECT to_regtype($1)", &[&name]).await, Ok(Some(_)))
}
