//! `crosstab` of the `tablefunc` extension, which turns the rows of a query into columns.

use std::collections::BTreeMap;

use sql_catalog::function::UserFunctionCall;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, datum_bytes};

use super::nested::{self, Outcome, Wanted};
use crate::context::StatementContext;
use crate::plan_cache::Shape;

fn mismatch(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}

fn bad_source() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid source data SQL statement")
        .detail("The provided SQL must return 3 columns: rowid, category, and values.")
}

/// Runs a query with the caller's privileges. It may not write.
async fn query(cx: &mut StatementContext<'_>, text: &Datum) -> SqlResult<(Outcome, Vec<SqlType>)> {
    let Datum::Text(text) = text else { return Err(SqlError::internal("a query is not text")) };
    let unplaced = |error| SqlError { position: None, ..error };
    let statements = sql_parse::parse(text).map_err(unplaced)?;
    let [statement] = statements.as_slice() else { return Err(bad_source()) };
    if !matches!(statement.statement, sql_parse::Statement::Query(_)) {
        return Err(nested::refusal(statement));
    }
    let outcome = nested::run(cx, statement, Shape::Plain, (&[], &[]), Wanted::All).await;
    let outcome = outcome.map_err(unplaced)?;
    let types = outcome.columns().iter().map(|column| column.ty).collect();
    Ok((outcome, types))
}

/// Converts a value through its text, as PostgreSQL does here.
async fn convert(
    cx: &mut StatementContext<'_>,
    value: &Datum,
    from: SqlType,
    to: SqlType,
) -> SqlResult<Datum> {
    if from == to {
        return Ok(value.clone());
    }
    let text = cx.cast(value.clone(), from, SqlType::Text).await?;
    cx.cast(text, SqlType::Text, to).await
}

async fn text_of(
    cx: &mut StatementContext<'_>,
    value: &Datum,
    ty: SqlType,
) -> SqlResult<Option<String>> {
    Ok(match convert(cx, value, ty, SqlType::Text).await? {
        Datum::Text(text) => Some(text.to_string()),
        _ => None,
    })
}

/// Returns the position of each category that a query lists.
async fn categories(
    cx: &mut StatementContext<'_>,
    text: &Datum,
) -> SqlResult<BTreeMap<String, usize>> {
    let (outcome, types) = query(cx, text).await?;
    let (&[ty], false) = (types.as_slice(), outcome.rows.is_empty()) else {
        return Err(mismatch(
            "provided \"categories\" SQL must return 1 column of at least one row",
        ));
    };
    let mut all = BTreeMap::new();
    for (at, row) in outcome.rows.iter().enumerate() {
        let null = || mismatch("provided \"categories\" SQL must not return NULL values");
        if all.insert(text_of(cx, &row[0], ty).await?.ok_or_else(null)?, at).is_some() {
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, "duplicate category name"));
        }
    }
    Ok(all)
}

/// Checks the columns of the source and of the result, and returns how many precede the values.
fn leading_columns(
    source: &[SqlType],
    result: &[SqlType],
    categories: Option<usize>,
) -> SqlResult<usize> {
    match (source, categories) {
        ([_, _, _, ..], Some(count)) if source.len() - 2 + count == result.len() => {
            Ok(source.len() - 2)
        }
        ([_, _, _, ..], Some(count)) => Err(mismatch("invalid return type").detail(format!(
            "Query-specified return tuple has {} columns but crosstab returns {}.",
            result.len(),
            source.len() - 2 + count
        ))),
        ([name, _, value], None) => match result {
            [first, _, ..] if first.oid() != name.oid() => {
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, "invalid return type")
                    .detail("SQL rowid datatype does not match return rowid datatype."))
            }
            [_, rest @ ..] if !rest.is_empty() && rest.iter().all(|ty| ty.oid() == value.oid()) => {
                Ok(1)
            }
            _ => Err(mismatch("return and sql tuple descriptions are incompatible")),
        },
        _ => Err(bad_source()),
    }
}

/// Returns one record for each run of source rows with the same first column.
pub(in crate::context) async fn run(
    cx: &mut StatementContext<'_>,
    call: &UserFunctionCall,
) -> SqlResult<Vec<Datum>> {
    cx.calls.is_read_only = true;
    let categories = match call.args.get(1) {
        Some(text @ Datum::Text(_)) => Some(categories(cx, text).await?),
        _ => None,
    };
    let (source, types) = query(cx, &call.args[0]).await?;
    if source.rows.is_empty() {
        return Ok(Vec::new());
    }
    let leading = leading_columns(&types, &call.result, categories.as_ref().map(BTreeMap::len))?;
    let mut rows = Vec::<Vec<Datum>>::new();
    let mut held = cx.memory().reserve();
    let mut current = None;
    let mut filled = 0;
    for row in &source.rows {
        cx.session.interrupt.spend(1)?;
        let name = Some(text_of(cx, &row[0], types[0]).await?);
        if name != current {
            let mut new = Vec::with_capacity(call.result.len());
            for (at, ty) in call.result.iter().enumerate() {
                new.push(match at < leading {
                    true => convert(cx, &row[at], types[at], *ty).await?,
                    false => Datum::Null,
                });
            }
            held.grow(new.iter().map(datum_bytes).sum())?;
            rows.push(new);
            current = name;
            filled = 0;
        }
        let place = match &categories {
            Some(all) => text_of(cx, &row[leading], types[leading])
                .await?
                .and_then(|it| all.get(&it).copied()),
            None => Some(filled),
        };
        filled += 1;
        let Some(at) = place.map(|place| leading + place).filter(|at| *at < call.result.len())
        else {
            continue;
        };
        let value = convert(cx, &row[leading + 1], types[leading + 1], call.result[at]).await?;
        held.grow(datum_bytes(&value))?;
        if let Some(last) = rows.last_mut() {
            last[at] = value;
        }
    }
    Ok(rows.into_iter().map(Datum::record).collect())
}
