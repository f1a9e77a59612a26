//! Assignment to a part of a variable: a field, an element, a slice or a `jsonb` or `hstore` key.

use futures::future::BoxFuture;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::heap_bytes;
use sql_values::types::{Array, CompositeType, Datum, Loaded, MAX_ARRAY_LEN, SqlType, TypeId};

use super::Interpreter;
use super::state::subscript;
use crate::plpgsql_code::program::{Part, Source, Target};

pub(super) fn field_of(ty: SqlType, name: &str) -> Option<(Loaded<CompositeType>, usize)> {
    let SqlType::Composite(row) = ty.underlying() else { return None };
    let row = row.get();
    let at = row.fields.iter().position(|field| *field.name == *name)?;
    Some((row, at))
}

/// Assigns a part of a variable.
pub(super) fn store_part<'f>(
    call: &'f mut Interpreter<'_, '_>,
    target: &'f Target,
    value: Datum,
) -> BoxFuture<'f, SqlResult<()>> {
    Box::pin(async move {
        let variable = &target.variable;
        let interrupt = call.cx.session.interrupt;
        let ty = call.state.variables.types()[variable.slot];
        // An array changes in place, unless a domain must first accept the result.
        if let ([Part::Subscripts(sources), rest @ ..], SqlType::Array(_), Some(element)) =
            (&target.path[..], ty.uncollated(), ty.element())
        {
            let subscripts = subscripts(call, sources).await?;
            let old = match call.state.variables.get(variable.slot) {
                Datum::Array(array) => array.element(&subscripts, 1),
                _ => Datum::Null,
            };
            let value = replaced(call, (old, element), rest, value).await?;
            return call.state.variables.set_element(variable, &subscripts, value, interrupt);
        }
        let whole = call.state.variables.get(variable.slot).clone();
        interrupt.spend_bytes(heap_bytes(&whole))?;
        let value = replaced(call, (whole, ty), &target.path, value).await?;
        call.state.variables.set(variable, value)
    })
}

/// Returns `whole` with the part at `path` replaced.
fn replaced<'f>(
    call: &'f mut Interpreter<'_, '_>,
    (whole, ty): (Datum, SqlType),
    path: &'f [Part],
    value: Datum,
) -> BoxFuture<'f, SqlResult<Datum>> {
    let mismatch = || SqlError::internal("assignment target does not match the variable's type");
    Box::pin(async move {
        let array = match &whole {
            Datum::Array(array) => array.clone(),
            _ => Array::from([]),
        };
        let whole = match path {
            [] => return Ok(value),
            [Part::Field(name), rest @ ..] => {
                let (row, at) = field_of(ty, name).ok_or_else(mismatch)?;
                let mut values = match whole {
                    Datum::Record(values) => values.to_vec(),
                    _ => Vec::new(),
                };
                values.resize(row.fields.len(), Datum::Null);
                values[at] =
                    replaced(call, (values[at].clone(), row.fields[at].ty), rest, value).await?;
                row.row(values)
            }
            [Part::Subscripts(sources)] if ty.underlying() == SqlType::Jsonb => {
                Box::pin(with_jsonb_part(call, whole, sources, value)).await?
            }
            [Part::Subscripts(keys)] if ty.underlying() == SqlType::Hstore => {
                let key = keys.first().ok_or_else(mismatch)?;
                Box::pin(with_hstore_value(call, whole, key, value)).await?
            }
            [Part::Subscripts(sources), rest @ ..] => {
                let subscripts = subscripts(call, sources).await?;
                let element = (
                    array.element(&subscripts, 1),
                    ty.underlying().element().ok_or_else(mismatch)?,
                );
                let value = replaced(call, element, rest, value).await?;
                check_growth(call, &array, subscripts.iter().copied())?;
                Datum::Array(array.with_element(&subscripts, value)?)
            }
            [Part::Slice(sources), ..] => {
                let mut bounds = Vec::new();
                for [lower, upper] in sources {
                    bounds.push((
                        bound(call, lower.as_ref()).await?,
                        bound(call, upper.as_ref()).await?,
                    ));
                }
                check_growth(
                    call,
                    &array,
                    bounds.iter().flat_map(|(from, to)| [*from, *to]).flatten(),
                )?;
                match value {
                    Datum::Array(source) => Datum::Array(array.with_slice(&bounds, &source)?),
                    _ => Datum::Array(array),
                }
            }
        };
        match ty {
            SqlType::Domain(_) => Box::pin(call.convert(whole, ty.underlying(), ty)).await,
            _ => Ok(whole),
        }
    })
}

/// Fails with 53200 if an assignment at these subscripts would extend an array beyond the limit for
/// one value. Only an array of one dimension can grow.
fn check_growth(
    call: &Interpreter<'_, '_>,
    array: &Array,
    subscripts: impl Iterator<Item = i32>,
) -> SqlResult<()> {
    let [only] = array.dimensions(1)[..] else { return Ok(()) };
    let widen = |(lower, upper): (i32, i32), at| (lower.min(at), upper.max(at));
    let (lower, upper) = subscripts.fold((only.lower, only.upper()), widen);
    // The array itself refuses a length that no array can have.
    let len = Some(upper.abs_diff(lower) as usize).filter(|len| *len < MAX_ARRAY_LEN);
    call.state.held.pool().check_value(len.unwrap_or(0) * size_of::<Datum>())
}

async fn subscripts(call: &mut Interpreter<'_, '_>, sources: &[Source]) -> SqlResult<Vec<i32>> {
    let mut subscripts = Vec::with_capacity(sources.len());
    for source in sources {
        subscripts.push(subscript(call.integer(source).await?)?);
    }
    Ok(subscripts)
}

async fn bound(call: &mut Interpreter<'_, '_>, source: Option<&Source>) -> SqlResult<Option<i32>> {
    let Some(source) = source else { return Ok(None) };
    subscript(call.integer(source).await?).map(Some)
}

async fn with_hstore_value(
    call: &mut Interpreter<'_, '_>,
    whole: Datum,
    key: &Source,
    value: Datum,
) -> SqlResult<Datum> {
    let key = call.value(key, Some(SqlType::Text)).await?.0;
    let types = [SqlType::Hstore, SqlType::Text, SqlType::Text];
    call.apply("SELECT hstore_set_element($1, $2, $3)", (&types, &[whole, key, value]), None).await
}

async fn with_jsonb_part(
    call: &mut Interpreter<'_, '_>,
    whole: Datum,
    sources: &[Source],
    value: Datum,
) -> SqlResult<Datum> {
    let mut path = Vec::new();
    let mut begins_with_index = false;
    for source in sources {
        let (key, ty) = call.value(source, None).await?;
        begins_with_index |= path.is_empty() && matches!(ty, SqlType::Int2 | SqlType::Int4);
        path.push(call.convert(key, ty, SqlType::Text).await?);
    }
    let types = [SqlType::Jsonb, TypeId::Text.array(), SqlType::Jsonb, SqlType::Bool];
    let values = [whole, Datum::Array(path.into()), value, Datum::Bool(begins_with_index)];
    call.apply("SELECT jsonb_set_element($1, $2, $3, $4)", (&types, &values), None).await
}
