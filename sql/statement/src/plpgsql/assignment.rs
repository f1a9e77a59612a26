//! Assignment to a part of a variable: a field, an element, a slice or a `jsonb` or `hstore` key.

use futures::future::BoxFuture;
use sql_parse::procedural::PathItem;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, CompositeType, Datum, SqlType, TypeId};

use super::{Interpreter, Variable};

pub(super) fn field_of(ty: SqlType, name: &str) -> Option<(&'static CompositeType, usize)> {
    let SqlType::Composite(row) = ty.underlying() else { return None };
    Some((row, row.fields.iter().position(|field| *field.name == *name)?))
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
                Datum::Array(array.with_element(&subscripts, value)?)
            }
            [PathItem::Slice(texts), ..] => {
                let mut bounds = Vec::new();
                for [lower, upper] in texts {
                    bounds.push((bound(call, lower).await?, bound(call, upper).await?));
                }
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
