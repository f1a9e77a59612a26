//! Types and values of the parameters of prepared statements.
//!
//! A user-defined type can change between Parse and Bind, so each Bind looks it up again.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_parse::{Parsed, Statement};
use sql_settings::settings::ParsedSettings;
use sql_statement::clock_literals;
use sql_statement::context::StatementContext;
use sql_statement::context::prepared::type_with_oid;
use sql_statement::sinks::Collected;
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::recode;
use sql_values::types::{Datum, Form, SqlType, TextFormat, checked_text};

use super::{LiteralContext, Prepared};
use crate::session::{Session, as_of};

/// Parameters smaller than this in total are not counted against the node's memory.
const SMALL_PARAMS: usize = 64 << 10;

/// A parameter's value as the client sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// NULL.
    Null,
    /// Text.
    Text(Bytes),
    /// The type's binary form.
    Binary(Bytes),
}

/// Resolves the type OIDs of a Parse message. Zero leaves the type to the binder.
pub(in crate::session) async fn declared_types(
    session: &mut Session,
    parsed: Option<&Parsed>,
    oids: &[u32],
) -> SqlResult<Vec<SqlType>> {
    let mut types = Vec::with_capacity(oids.len());
    for &oid in oids {
        let found = match (oid, parsed) {
            (0, _) | (FIRST_USER_OID.., None) => Some(SqlType::Unknown),
            (FIRST_USER_OID.., Some(parsed)) => Box::pin(look_up(session, parsed, oid)).await?,
            _ => SqlType::from_oid(oid),
        };
        types.push(found.ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type with oid {oid} does not exist"))
        })?);
    }
    Ok(types)
}

/// Returns a prepared statement with the current versions of its user-defined types.
pub(in crate::session) async fn refreshed(
    session: &mut Session,
    name: &str,
    prepared: Arc<Prepared>,
) -> SqlResult<Arc<Prepared>> {
    let prepared = match is_keeping_literals(session.settings.present(), &prepared) {
        true => Box::pin(with_current_literals(session, name, prepared)).await?,
        false => prepared,
    };
    let Some(parsed) = &prepared.parsed else { return Ok(prepared) };
    let mut changed = Vec::new();
    for ty in prepared.user_types() {
        let current = Box::pin(look_up(session, parsed, ty.oid())).await?;
        changed.extend(current.filter(|current| current.is_other_version_of(ty)));
    }
    if changed.is_empty() {
        return Ok(prepared);
    }
    session.statements.keep(name, prepared.with_types(&changed))
}

/// True if the statement's literals may have other values than they would get now.
pub(super) fn is_keeping_literals(present: &ParsedSettings, prepared: &Prepared) -> bool {
    let Some(Statement::Query(query)) = prepared.statement() else { return false };
    let map = &query.source_map;
    map.literal_time.is_some() || map.earlier_format(&present.time_zone, present.style).is_some()
}

/// Makes the statement read its literals again if one of its tables or the search path has changed.
async fn with_current_literals(
    session: &mut Session,
    name: &str,
    prepared: Arc<Prepared>,
) -> SqlResult<Arc<Prepared>> {
    let Some(parsed) = &prepared.parsed else { return Ok(prepared) };
    let then = prepared.read_under().clone();
    session.check_not_failed(&parsed.statement)?;
    session.running.started = session.engine.now();
    as_of::find_time(session, parsed).await?;
    let read =
        session.read_catalog_ahead(&then.tables, |cx, tables| Box::pin(versions(cx, tables)));
    let tables = read.await?;
    let Some(mut current) = with_context(&prepared, tables, session.settings.present()) else {
        return Ok(prepared);
    };
    current.fix_clock(session);
    session.statements.keep(name, current)
}

/// Like [`with_current_literals`], for a function's EXECUTE. Returns `None` if nothing has changed.
pub(super) async fn reread_literals(
    cx: &mut StatementContext<'_>,
    prepared: &Prepared,
) -> SqlResult<Option<Prepared>> {
    if !is_keeping_literals(cx.session.settings.present(), prepared) {
        return Ok(None);
    }
    let then = prepared.read_under().tables.clone();
    let tables = versions(cx, &then).await?;
    let mut current = with_context(prepared, tables, cx.session.settings.present());
    if let Some(parsed) = current.as_mut().and_then(|current| current.parsed.as_mut()) {
        clock_literals::fix(parsed, cx.open.started);
    }
    Ok(current)
}

/// Returns a copy that reads its literals with the present settings, if the versions of its tables
/// or the search path have changed.
fn with_context(
    prepared: &Prepared,
    tables: Vec<(TableId, u64)>,
    present: &ParsedSettings,
) -> Option<Prepared> {
    let then = prepared.read_under().clone();
    if tables == then.tables && present.search_path == then.search_path {
        return None;
    }
    let mut current = prepared.with_types(&[]);
    *current.read_under() = LiteralContext { tables, search_path: present.search_path.clone() };
    if let Some(parsed) = &mut current.parsed {
        fix_format(parsed, present);
    }
    Some(current)
}

/// Makes a query's literals keep the present time zone and styles.
pub(super) fn fix_format(parsed: &mut Parsed, present: &ParsedSettings) {
    if let Statement::Query(query) = &mut parsed.statement
        && (parsed.text.contains('\'') || parsed.text.contains("$$"))
    {
        let format = (present.time_zone.clone(), present.style);
        Arc::make_mut(&mut query.source_map).literal_format = Some(format);
    }
}

/// Returns the current versions of those tables that still exist.
async fn versions(
    cx: &mut StatementContext<'_>,
    tables: &[(TableId, u64)],
) -> SqlResult<Vec<(TableId, u64)>> {
    let mut current = Vec::new();
    let before = cx.open.catalog.looked_up();
    for &(id, version) in tables {
        if id.0 < FIRST_USER_OID {
            current.push((id, version));
        } else if let Some(table) = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, id).await? {
            current.push((id, table.version));
        }
    }
    // The plan acquires those that the role may use.
    cx.open.catalog.release_looked_up_since(&before);
    Ok(current)
}

/// Finds a user-defined type in the catalog that the statement will see.
async fn look_up(session: &mut Session, parsed: &Parsed, oid: u32) -> SqlResult<Option<SqlType>> {
    session.check_not_failed(&parsed.statement)?;
    session.running.started = session.engine.now();
    as_of::find_time(session, parsed).await?;
    session.read_catalog_ahead(&oid, |cx, oid| Box::pin(type_with_oid(cx, *oid))).await
}

/// Reserves memory for the decoded values. They count against the node's limit and not against
/// `work_mem`, since the size of a message already bounds them.
pub(in crate::session) fn reserve(
    session: &Session,
    values: &[Value],
    prepared: &Prepared,
) -> SqlResult<Option<Reservation>> {
    let is_as_sent = prepared.ignores_time && session.encoding().is_native();
    let bytes = values.iter().zip(&prepared.types).map(|(value, ty)| match value {
        Value::Null => 0,
        // Such types are scalars.
        Value::Text(bytes) | Value::Binary(bytes) if is_as_sent => bytes.len(),
        // Invalid text is refused before it is parsed.
        Value::Text(text) => {
            let text = session.encoding().decode(text).unwrap_or_default();
            std::str::from_utf8(&text)
                .map_or(0, |text| sql_functions::parsed_bytes(ty.base(), text))
        }
        Value::Binary(bytes) if ty.base().element().is_some() => {
            bytes.len() + binary_elements(bytes) * 2 * size_of::<Datum>()
        }
        Value::Binary(bytes) => bytes.len(),
    });
    let bytes: usize = bytes.sum();
    if bytes < SMALL_PARAMS {
        return Ok(None);
    }
    let mut held = session.engine.memory.statement(usize::MAX).reserve();
    held.grow(bytes)?;
    Ok(Some(held))
}

/// Returns the number of elements that a binary array declares, or the most that its bytes hold.
fn binary_elements(array: &[u8]) -> usize {
    let (words, _) = array.as_chunks::<4>();
    let mut header = words.iter().map(|word| u32::from_be_bytes(*word) as usize);
    let dimensions = header.next().unwrap_or(0);
    // Flags and element type come first, then a length and a lower bound per dimension.
    header.skip(2).step_by(2).take(dimensions).fold(1, usize::saturating_mul).min(words.len())
}

/// True if reading values of `types` depends on neither the time nor the time zone.
pub(super) fn ignore_time(types: &[SqlType]) -> bool {
    let is_plain = |form| {
        matches!(form, Form::Bool | Form::Int2 | Form::Int4 | Form::Int8 | Form::Text | Form::Uuid)
            || matches!(
                form,
                Form::Float4 | Form::Float8 | Form::Numeric | Form::Padded | Form::Bytea
            )
    };
    // A domain's constraints may read the time.
    types.iter().all(|ty| is_plain(ty.form()) && !matches!(ty.uncollated(), SqlType::Domain(_)))
}

/// Returns the format for parsing the parameters. Looks up the time zone only if it can matter.
pub(in crate::session) fn text_format(session: &Session, prepared: &Prepared) -> TextFormat {
    match prepared.ignores_time {
        true => TextFormat::UTC.with_style(session.settings.present().style),
        false => session.text_format(),
    }
}

/// Decodes one value.
pub(in crate::session) fn decode(
    value: &Value,
    ty: SqlType,
    format: &TextFormat,
    encoding: Encoding,
) -> SqlResult<Datum> {
    match value {
        Value::Null => Ok(Datum::Null),
        Value::Binary(bytes) => {
            let value = recode::read_binary(ty, bytes, encoding)?;
            sql_values::types::xml::check_option(&value, format.style).map(|()| value)
        }
        Value::Text(bytes) if ty.holds_names() || ty.is_search_object() => {
            checked_text(&encoding.decode(bytes)?).map(Datum::text)
        }
        Value::Text(bytes) => {
            Datum::parse_text(ty, checked_text(&encoding.decode(bytes)?)?, format)
        }
    }
}

/// True if the type is a domain, or has one among its elements or fields.
pub(in crate::session) fn contains_domain(ty: SqlType) -> bool {
    match ty.uncollated() {
        SqlType::Domain(_) => true,
        SqlType::Composite(row) => row.get().fields.iter().any(|field| contains_domain(field.ty)),
        ty => ty.element().is_some_and(contains_domain),
    }
}

/// Checks a value against the constraints of the domains in its type, by a cast from text. The
/// statement does not: it trusts a value that already has the type.
pub(in crate::session) async fn check_domains(
    session: &mut Session,
    value: &Datum,
    ty: SqlType,
) -> SqlResult<()> {
    let text = match value {
        Datum::Null => Datum::Null,
        value => Datum::text(value.to_text(ty, &session.text_format())),
    };
    session.read_catalog_ahead(&text, |cx, text| Box::pin(cast_text(cx, text.clone(), ty))).await
}

async fn cast_text(cx: &mut StatementContext<'_>, text: Datum, ty: SqlType) -> SqlResult<()> {
    let statement = sql_parse::parse("select $1")?.pop().map(|parsed| parsed.statement);
    let Some(Statement::Query(query)) = statement else {
        return Err(SqlError::internal("expected a query"));
    };
    let plan = cx.bind_with(&[SqlType::Text], |env| sql_planner::plan_value(&query, ty, env));
    let plan = plan.await?;
    cx.run(&plan, &[text], &mut Collected::default()).await.map(drop)
}
