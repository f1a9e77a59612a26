//! Historical reads with AS OF SYSTEM TIME.
//!
//! - AS-OF-1. A transaction reads data and catalog at one timestamp. A statement that names a
//!   different one than its block fails. Outside a block, it is its own transaction, even in a
//!   multi-statement query or pipeline.
//! - AS-OF-2. The transaction is read-only.
//! - AS-OF-3. INSERT and CREATE TABLE AS stay in the present, and only their query is such a
//!   transaction (`sql_statement::context::editor::past_rows`).

use std::sync::Arc;

use sql_parse::{AsOf, Control, CreateTableAs, Ddl, Parsed, Query, Statement};
use sql_statement::context::editor::past_rows::{self, PastQuery};
use sql_statement::context::transaction::{HistoricalRead, OpenTxn, State};
use sql_statement::engine::EPOCH_MS;
use sql_statement::sinks::Collected;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Interval, SqlType, TextFormat};
use txn::Timestamp;

use super::{Mode, Session};

/// Bounded-staleness functions, which give the oldest acceptable timestamp.
const BOUNDED: [&str; 2] = ["with_max_staleness", "with_min_timestamp"];

/// Opens a historical transaction if the statement has AS OF SYSTEM TIME.
pub(super) async fn find_time(session: &mut Session, parsed: &Parsed) -> SqlResult<()> {
    let as_of = match &parsed.statement {
        // The clause takes effect at EXECUTE.
        Statement::Control(Control::Prepare(_)) => None,
        Statement::Execute { name, .. } => {
            session.statements.get(name).and_then(|known| known.parsed.as_ref()?.as_of.clone())
        }
        _ if copies_past_rows(session, parsed) => None,
        _ => parsed.as_of.clone(),
    };
    let is_new = |open: &OpenTxn| !open.explicit && open.statements == 0;
    let Some(as_of) = as_of else {
        // Discard a historical transaction opened only to prepare another statement.
        if matches!(&session.state, State::Open(open) if is_new(open) && open.past().is_some()) {
            session.state = State::Idle;
        }
        return Ok(());
    };
    match &parsed.statement {
        // These statements handle the clause themselves.
        Statement::Control(Control::Begin(_) | Control::SetTransaction(_)) => return Ok(()),
        Statement::Control(Control::BackupCommand(_) | Control::RestoreTenant(_)) => return Ok(()),
        Statement::Ddl(Ddl::CreateDatabase(create)) if create.template().is_some() => return Ok(()),
        Statement::Control(_) | Statement::Ddl(_) => {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement"));
        }
        _ => {}
    }
    match &session.state {
        State::Open(open) if open.past().is_some_and(|past| past.as_of == as_of) => Ok(()),
        State::Open(open) if !is_new(open) => {
            let expected = open.past().map(|past| past.ts);
            let time = Box::pin(time_of(session, &as_of)).await?;
            if expected == Some(time) { Ok(()) } else { Err(inconsistent()) }
        }
        State::Failed(_) => Ok(()),
        State::Open(_) | State::Idle => {
            session.state = State::Idle;
            session.ensure_open();
            Box::pin(look_back(session, &as_of)).await
        }
    }
}

/// Returns whether the statement writes rows of the past into the present (AS-OF-3).
pub(super) fn copies_past_rows(session: &Session, parsed: &Parsed) -> bool {
    parsed.as_of.is_some()
        && match &parsed.statement {
            Statement::Query(query) => query.inserts_query(),
            Statement::Ddl(Ddl::CreateTableAs(create)) => create.query.as_of.is_some(),
            _ => false,
        }
        && !matches!(&session.state, State::Open(open) if open.explicit && open.past().is_some())
}

/// Plans the query of an INSERT for which [`copies_past_rows`] holds.
pub(super) async fn plan_inserted(
    session: &mut Session,
    (parsed, insert): (&Parsed, &Query),
    types: &[SqlType],
) -> SqlResult<PastQuery> {
    let as_of = parsed.as_of.clone().ok_or_else(|| SqlError::internal("expected a time"))?;
    let time = HistoricalRead { ts: Box::pin(time_of(session, &as_of)).await?, as_of };
    let query = (&insert.inserted_query()?, parsed.text.as_str());
    past_rows::plan_in_past(&mut session.statement_context()?, query, types, time).await
}

/// Runs such an INSERT, and returns its command tag.
pub(super) async fn insert(
    session: &mut Session,
    statement: (&Parsed, &Query),
    mode: Mode<'_>,
) -> SqlResult<String> {
    let mut rows = plan_inserted(session, statement, mode.types).await?;
    session.read_ahead().await?;
    session.set_alone(false);
    let cx = &mut session.statement_context()?;
    let count = past_rows::insert(cx, statement.1, &mut rows, mode.params).await?;
    session.apply_loads(false).await?;
    Ok(sql_exec::Tag::insert(count).to_string())
}

/// Returns CREATE TABLE AS with its time evaluated, if it has one.
pub(super) async fn with_time(session: &mut Session, change: &Ddl) -> SqlResult<Option<Ddl>> {
    let Ddl::CreateTableAs(create) = change else { return Ok(None) };
    let Some(ts) = evaluate(session, create.query.as_of.as_deref()).await? else { return Ok(None) };
    Ok(Some(Ddl::CreateTableAs(CreateTableAs { read_at: Some(ts.raw()), ..create.clone() })))
}

/// Sets the historical timestamp of a transaction that has run no statement yet.
pub(super) async fn look_back(session: &mut Session, as_of: &Arc<AsOf>) -> SqlResult<()> {
    session.ensure_open();
    if matches!(&session.state, State::Open(open) if open.statements > 0 || open.past().is_some()) {
        return Err(inconsistent());
    }
    let ts = time_of(session, as_of).await?;
    match &mut session.state {
        State::Open(open) => open.look_back(HistoricalRead { as_of: as_of.clone(), ts }),
        _ => Err(SqlError::internal("no open transaction")),
    }
}

/// Returns whether the transaction is historical and ends with its only statement (AS-OF-1).
pub(super) fn is_single_statement(session: &Session) -> bool {
    matches!(&session.state, State::Open(open) if !open.explicit && open.past().is_some())
}

/// Evaluates the clause of a statement whose own transaction stays in the present.
pub(super) async fn evaluate(
    session: &mut Session,
    as_of: Option<&AsOf>,
) -> SqlResult<Option<Timestamp>> {
    let Some(as_of) = as_of else { return Ok(None) };
    Box::pin(time_of(session, as_of)).await.map(Some)
}

/// Evaluates the clause to a timestamp.
async fn time_of(session: &mut Session, as_of: &AsOf) -> SqlResult<Timestamp> {
    let format = session.text_format();
    let invalid = |text: &str| {
        let text = format!("AS OF SYSTEM TIME: {text}");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text).at_if(as_of.position)
    };
    let had_read = matches!(&session.state, State::Open(open) if open.txn.reads().has_read);
    let text = format!("SELECT {}", as_of.text);
    let placed = |error| SqlError { position: as_of.position, ..error };
    let mut cx = session.statement_context()?;
    let plan = cx.bind_text(&text).await.map_err(placed)?;
    if !plan.parameters.is_empty() {
        return Err(SqlError::unsupported("a parameter in AS OF SYSTEM TIME").at_if(as_of.position));
    }
    // The plan was bound without policies.
    if !plan.row_security.is_empty() {
        return Err(invalid("only constant expressions are allowed"));
    }
    let mut rows = Collected::default();
    cx.run(&plan, &[], &mut rows).await.map_err(placed)?;
    let mut rows = rows.0;
    let has_read = matches!(&session.state, State::Open(open) if open.txn.reads().has_read);
    if has_read != had_read || rows.len() != 1 {
        return Err(invalid("only constant expressions are allowed"));
    }
    let value = rows.pop().and_then(|mut row| row.pop()).unwrap_or(Datum::Null);
    let now = session.engine.env.clock.now();
    let ts = match parse_value(value, &format) {
        Some(AsOfValue::Exactly(ts)) => ts,
        Some(AsOfValue::Micros(micros)) => timestamp(micros),
        Some(AsOfValue::Offset(interval)) => {
            timestamp(format.zone.add_interval(session.running.started, interval)?)
        }
        None => return Err(invalid("value is neither timestamp, decimal, nor interval")),
    };
    let name = as_of.text.trim_start().to_ascii_lowercase();
    if BOUNDED.iter().any(|function| name.starts_with(function)) {
        // Use the local closed timestamp unless it is too old.
        let here = session.engine.db.closed_here().unwrap_or(now);
        return Ok(ts.max(here).min(now));
    }
    if ts.wall_ms() > now.wall_ms() {
        return Err(invalid("cannot specify timestamp in the future"));
    }
    // A time stands for the end of its millisecond, which may be the current one. Reading before
    // that end would miss commits that a later read at the same time sees.
    session.engine.env.clock.reach(ts).await;
    Ok(ts)
}

/// A parsed AS OF SYSTEM TIME value.
enum AsOfValue {
    Exactly(Timestamp),
    /// Microseconds since 2000.
    Micros(i64),
    /// An offset from the statement's start.
    Offset(Interval),
}

fn parse_value(value: Datum, format: &TextFormat) -> Option<AsOfValue> {
    match value {
        Datum::TimestampTz(micros) => Some(AsOfValue::Micros(micros)),
        Datum::Timestamp(micros) => {
            // Interpret it in the session's time zone.
            let text = Datum::Timestamp(micros).to_text(SqlType::Timestamp(None), format);
            match Datum::parse_text(SqlType::TimestampTz(None), &text, format).ok()? {
                Datum::TimestampTz(micros) => Some(AsOfValue::Micros(micros)),
                _ => None,
            }
        }
        Datum::Interval { months, days, micros } => {
            Some(AsOfValue::Offset(Interval { months, days, micros }))
        }
        Datum::Int2(nanos) => parse_decimal(&nanos.to_string()).map(AsOfValue::Exactly),
        Datum::Int4(nanos) => parse_decimal(&nanos.to_string()).map(AsOfValue::Exactly),
        Datum::Int8(nanos) => parse_decimal(&nanos.to_string()).map(AsOfValue::Exactly),
        Datum::Numeric(nanos) => parse_decimal(&nanos.to_string()).map(AsOfValue::Exactly),
        Datum::Text(text) => {
            if let Some(ts) = parse_decimal(text.trim()) {
                return Some(AsOfValue::Exactly(ts));
            }
            let parsed = |ty| Datum::parse_text(ty, &text, format).ok();
            match parsed(SqlType::TimestampTz(None)).or_else(|| parsed(SqlType::Interval(None)))? {
                Datum::Text(_) => None,
                value => parse_value(value, format),
            }
        }
        _ => None,
    }
}

/// Parses Unix nanoseconds, with the hybrid clock's counter as ten fractional digits.
pub fn parse_decimal(text: &str) -> Option<Timestamp> {
    let (nanos, counter) = text.split_once('.').unwrap_or((text, ""));
    let nanos: u64 = nanos.parse().ok()?;
    if counter.len() > 10 || !counter.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let counter: u64 = format!("{counter:0<10}").parse().ok()?;
    if !nanos.is_multiple_of(1_000_000) {
        return Some(end_of_millisecond(nanos / 1_000_000));
    }
    let ms = Timestamp::from_wall_ms(nanos / 1_000_000);
    Some(
        Timestamp::from_raw(ms.raw().saturating_add(counter))
            .min(end_of_millisecond(nanos / 1_000_000)),
    )
}

/// Returns a millisecond's last timestamp, so a read within it sees all earlier acknowledged
/// writes.
pub fn end_of_millisecond(unix_ms: u64) -> Timestamp {
    Timestamp::from_wall_ms(unix_ms.saturating_add(1)).prev().unwrap_or_default()
}

/// Converts microseconds since 2000.
pub fn timestamp(micros: i64) -> Timestamp {
    let ms = micros.div_euclid(1_000).saturating_add(EPOCH_MS);
    let ms = u64::try_from(ms).unwrap_or(0);
    if micros.rem_euclid(1_000) == 0 { Timestamp::from_wall_ms(ms) } else { end_of_millisecond(ms) }
}

fn inconsistent() -> SqlError {
    let text = "inconsistent AS OF SYSTEM TIME timestamp: the transaction reads as of another time";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
        .hint("try SET TRANSACTION AS OF SYSTEM TIME")
}
