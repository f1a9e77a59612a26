//! Assignment to a part of a variable: a field, an element, a slice or a `jsonb` or `hstore` key.

use futures::future::BoxFuture;
use sql_parse::procedural::PathItem;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, CompositeType, Datum, Loaded, MAX_ARRAY_LEN, SqlType, TypeId};

use super::{Interpreter, Variable};

pub(super) fn field_of(ty: SqlType, name: &str) -> Option<(Loaded<CompositeType>, usize)> {
    let SqlType::Composite(row) = ty.underlying() else { return None };
    let row = row.get();
    let at = row.fields.iter().position(|field| *field.name == *name)?;
    Some((row, at))
}

/// Returns `whole` with the part at `path` replaced.
pub(super) fn replaced<'f>(
    call: &'f mut Interpreter<'_, '_>,
    (whole, ty): (Datum, SqlType),
    path: &'f [PathItem],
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
            [PathItem::Name(name), rest @ ..] => {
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
            [PathItem::Subscripts(texts)] if ty.underlying() == SqlType::Jsonb => {
                Box::pin(with_jsonb_part(call, whole, texts, value)).await?
            }
            [PathItem::Subscripts(keys)] if ty.underlying() == SqlType::Hstore => {
                let key = keys.first().ok_or_else(mismatch)?;
                Box::pin(with_hstore_value(call, whole, key, value)).await?
            }
            [PathItem::Subscripts(texts), rest @ ..] => {
                let mut subscripts = Vec::new();
                for text in texts {
                    subscripts.push(subscript(call, text).await?);
                }
                let element = (
                    array.element(&subscripts, 1),
                    ty.underlying().element().ok_or_else(mismatch)?,
                );
                let value = replaced(call, element, rest, value).await?;
                check_growth(call, &array, subscripts.iter().copied())?;
                Datum::Array(array.with_element(&subscripts, value)?)
            }
            [PathItem::Slice(texts), ..] => {
                let mut bounds = Vec::new();
                for [lower, upper] in texts {
                    bounds.push((bound(call, lower).await?, bound(call, upper).await?));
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
            SqlType::Domain(_) => Box::pin(call.cx.cast(whole, ty.underlying(), ty)).await,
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
    call.held.pool().check_value(len.unwrap_or(0) * size_of::<Datum>())
}

async fn subscript(call: &mut Interpreter<'_, '_>, text: &str) -> SqlResult<i32> {
    let Datum::Int4(at) = call.value(text, Some(SqlType::Int4)).await?.0 else {
        let text = "array subscript in assignment must not be null";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    };
    Ok(at)
}

async fn bound(call: &mut Interpreter<'_, '_>, text: &str) -> SqlResult<Option<i32>> {
    if text.is_empty() { Ok(None) } else { subscript(call, text).await.map(Some) }
}

async fn with_hstore_value(
    call: &mut Interpreter<'_, '_>,
    whole: Datum,
    key: &str,
    value: Datum,
) -> SqlResult<Datum> {
    let key = call.value(key, Some(SqlType::Text)).await?.0;
    let before = call.variables.len();
    call.declare_all(vec![
        Variable::new("Whole", SqlType::Hstore, whole),
        Variable::new("Key", SqlType::Text, key),
        Variable::new("Part", SqlType::Text, value),
    ]);
    let result = call.value(r#"hstore_set_element("Whole", "Key", "Part")"#, None).await;
    call.forget(before);
    Ok(result?.0)
}

async fn with_jsonb_part(
    call: &mut Interpreter<'_, '_>,
    whole: Datum,
    texts: &[String],
    value: Datum,
) -> SqlResult<Datum> {
    let (mut path, mut begins_with_index) = (Vec::new(), false);
    for text in texts {
        let (key, ty) = call.value(text, None).await?;
        begins_with_index |= path.is_empty() && matches!(ty, SqlType::Int2 | SqlType::Int4);
        path.push(call.cx.cast(key, ty, SqlType::Text).await?);
    }
    let before = call.variables.len();
    call.declare_all(vec![
        Variable::new("Whole", SqlType::Jsonb, whole),
        Variable::new("Path", TypeId::Text.array(), Datum::Array(path.into())),
        Variable::new("Part", SqlType::Jsonb, value),
    ]);
    let text = format!(r#"jsonb_set_element("Whole", "Path", "Part", {begins_with_index})"#);
    let result = call.value(&text, None).await;
    call.forget(before);
    Ok(result?.0)
}
