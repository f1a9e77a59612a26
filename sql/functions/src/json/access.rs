//! Extracts JSON fields and elements by key, index or path.

use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;
use sql_values::types::json::{Json, Node, key_order};

use super::text::{Part, Shape, parts, shape};
use super::*;

/// A part of a `json` as a value or, without quotes, as text.
fn given(ctx: &EvalContext<'_>, part: &Part<'_>, plain: bool) -> SqlResult<Datum> {
    ctx.reserve(part.value.len())?;
    Ok(match plain {
        false => Datum::json(part.value),
        true => part.plain().map_or(Datum::Null, Datum::text),
    })
}

/// Returns the value of a key. The last duplicate wins.
fn text_field(ctx: &EvalContext<'_>, text: &str, name: &str, plain: bool) -> SqlResult<Datum> {
    let mut found = None;
    if shape(text) == Shape::Object {
        parts(text, |part| {
            if part.key.as_deref() == Some(name) {
                found = Some(part);
            }
            Ok(())
        })?;
    }
    found.map_or(Ok(Datum::Null), |part| given(ctx, &part, plain))
}

fn text_element(ctx: &EvalContext<'_>, text: &str, place: i64, plain: bool) -> SqlResult<Datum> {
    if shape(text) != Shape::Array {
        return Ok(Datum::Null);
    }
    let place = match place {
        0.. => place,
        _ => place + text_length(text)?,
    };
    let mut at = 0;
    let mut found = None;
    parts(text, |part| {
        if at == place {
            found = Some(part);
        }
        at += 1;
        Ok(())
    })?;
    found.map_or(Ok(Datum::Null), |part| given(ctx, &part, plain))
}

fn text_length(text: &str) -> SqlResult<i64> {
    let mut count = 0;
    parts(text, |_| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

fn json_field<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    text_field(ctx, json_text(args, 0)?, text(args, 1)?, PLAIN)
}

fn json_element<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    text_element(ctx, json_text(args, 0)?, int(args, 1)?, PLAIN)
}

fn jsonb_field(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = jsonb(args, 0)?.get(text(args, 1)?);
    found.map_or(Ok(Datum::Null), |json| part(ctx, json))
}

fn jsonb_field_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    plain(ctx, jsonb(args, 0)?.get(text(args, 1)?))
}

/// Returns the element at an index. A scalar acts as a one-element array.
fn element_of(args: &[Datum]) -> SqlResult<Option<Json<'_>>> {
    let json = jsonb(args, 0)?;
    let place = int(args, 1)?;
    Ok(if json.is_scalar() { matches!(place, 0 | -1).then_some(json) } else { json.at(place) })
}

fn jsonb_element(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    element_of(args)?.map_or(Ok(Datum::Null), |json| part(ctx, json))
}

fn jsonb_element_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    plain(ctx, element_of(args)?)
}

/// Returns the path steps, or `None` if any is NULL, since such a path matches nothing.
pub(super) fn path(args: &[Datum], at: usize) -> SqlResult<Option<Vec<&str>>> {
    fn step(value: &Datum) -> Option<&str> {
        match value {
            Datum::Text(text) => Some(text),
            _ => None,
        }
    }
    Ok(array(args, at)?.iter().map(step).collect())
}

/// Parses a path step as an array index, as PostgreSQL does.
pub(super) fn place(text: &str) -> Option<i64> {
    let text = text.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b');
    text.parse::<i32>().ok().map(i64::from)
}

fn json_path<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let whole = json_text(args, 0)?;
    let Some(path) = path(args, 1)? else { return Ok(Datum::Null) };
    let Some((last, steps)) = path.split_last() else {
        let mut found = None;
        parts(whole, |part| {
            found = Some(part);
            Ok(())
        })?;
        return match (shape(whole), found) {
            (Shape::Scalar, Some(part)) => given(ctx, &part, PLAIN),
            _ if PLAIN => Ok(Datum::text(whole)),
            _ => Ok(Datum::json(whole)),
        };
    };
    let mut within = Datum::json(whole);
    for step in steps {
        within = text_step(ctx, &within, step, false)?;
        ctx.spend(1)?;
    }
    text_step(ctx, &within, last, PLAIN)
}

fn text_step(ctx: &EvalContext<'_>, within: &Datum, step: &str, plain: bool) -> SqlResult<Datum> {
    let Datum::Packed(_, bytes) = within else { return Ok(Datum::Null) };
    let text = text_of(bytes);
    match (shape(text), place(step)) {
        (Shape::Object, _) => text_field(ctx, text, step, plain),
        (Shape::Array, Some(place)) => text_element(ctx, text, place, plain),
        _ => Ok(Datum::Null),
    }
}

/// Returns the value at `path`.
pub(super) fn follow<'j>(json: Json<'j>, path: &[&str]) -> Option<Json<'j>> {
    path.iter().try_fold(json, |json, step| match json.node() {
        Node::Object(_) => json.get(step),
        Node::Array(_) => json.at(place(step)?),
        _ => None,
    })
}

fn jsonb_path(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = path(args, 1)?.and_then(|path| follow(jsonb(args, 0).ok()?, &path));
    found.map_or(Ok(Datum::Null), |json| part(ctx, json))
}

fn jsonb_path_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    plain(ctx, path(args, 1)?.and_then(|path| follow(jsonb(args, 0).ok()?, &path)))
}

fn json_typeof(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(match json_text(args, 0)?.trim_start().as_bytes().first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }))
}

pub(super) fn type_name(json: Json<'_>) -> &'static str {
    match json.node() {
        Node::Object(_) => "object",
        Node::Array(_) => "array",
        Node::String(_) => "string",
        Node::Bool(_) => "boolean",
        Node::Null => "null",
        Node::Number => "number",
    }
}

fn jsonb_typeof(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(type_name(jsonb(args, 0)?)))
}

fn json_array_length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = json_text(args, 0)?;
    match shape(text) {
        Shape::Array => Ok(Datum::Int4(text_length(text)? as i32)),
        Shape::Object => Err(invalid("cannot get array length of a non-array")),
        Shape::Scalar => Err(invalid("cannot get array length of a scalar")),
    }
}

fn jsonb_array_length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match jsonb(args, 0)?.node() {
        Node::Array(elements) => Ok(Datum::Int4(elements.len() as i32)),
        Node::Object(_) => Err(invalid("cannot get array length of a non-array")),
        _ => Err(invalid("cannot get array length of a scalar")),
    }
}

/// Accounts for the work and memory of one output row.
fn count(ctx: &EvalContext<'_>, bytes: usize) -> SqlResult<()> {
    ctx.spend(1)?;
    ctx.reserve_piece(bytes + 4 * size_of::<Datum>())
}

fn rows(rows: Vec<Vec<Datum>>) -> SqlResult<SetRows> {
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// The members of an object, or the elements of an array, as rows.
fn json_rows(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    wanted: Shape,
    (of_array, of_object, of_scalar): (&str, &str, &str),
    mut row: impl FnMut(&Part<'_>) -> SqlResult<Vec<Datum>>,
) -> SqlResult<SetRows> {
    let text = json_text(args, 0)?;
    let mut all = Vec::new();
    match shape(text) {
        found if found == wanted => {}
        Shape::Array => return Err(invalid(of_array)),
        Shape::Object => return Err(invalid(of_object)),
        Shape::Scalar => return Err(invalid(of_scalar)),
    }
    parts(text, |part| {
        count(ctx, part.value.len())?;
        all.push(row(&part)?);
        Ok(())
    })?;
    rows(all)
}

fn key_of(part: &Part<'_>) -> Datum {
    part.key.as_deref().map_or(Datum::Null, Datum::text)
}

fn json_each<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let errors = ("cannot deconstruct an array as an object", "", "cannot deconstruct a scalar");
    json_rows(ctx, args, Shape::Object, errors, |part| {
        Ok(vec![key_of(part), given(ctx, part, PLAIN)?])
    })
}

fn json_object_keys(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let errors = (
        "cannot call json_object_keys on an array",
        "",
        "cannot call json_object_keys on a scalar",
    );
    json_rows(ctx, args, Shape::Object, errors, |part| Ok(vec![key_of(part)]))
}

fn json_elements<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let name = if PLAIN { "json_array_elements_text" } else { "json_array_elements" };
    let errors = (
        "",
        &*format!("cannot call {name} on a non-array"),
        &*format!("cannot call {name} on a scalar"),
    );
    json_rows(ctx, args, Shape::Array, errors, |part| Ok(vec![given(ctx, part, PLAIN)?]))
}

fn jsonb_each<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let Node::Object(members) = jsonb(args, 0)?.node() else {
        let name = if PLAIN { "jsonb_each_text" } else { "jsonb_each" };
        return Err(invalid(format!("cannot call {name} on a non-object")));
    };
    let mut all = Vec::new();
    for (key, value) in members {
        count(ctx, key.len())?;
        let value = if PLAIN { plain(ctx, Some(value))? } else { part(ctx, value)? };
        all.push(vec![Datum::text(key), value]);
    }
    rows(all)
}

fn jsonb_object_keys(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let members = match jsonb(args, 0)?.node() {
        Node::Object(members) => members,
        Node::Array(_) => return Err(invalid("cannot call jsonb_object_keys on an array")),
        _ => return Err(invalid("cannot call jsonb_object_keys on a scalar")),
    };
    let mut all = Vec::new();
    for (key, _) in members {
        count(ctx, key.len())?;
        all.push(vec![Datum::text(key)]);
    }
    rows(all)
}

fn jsonb_elements<const PLAIN: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let elements = match jsonb(args, 0)?.node() {
        Node::Array(elements) => elements,
        Node::Object(_) => return Err(invalid("cannot extract elements from an object")),
        _ => return Err(invalid("cannot extract elements from a scalar")),
    };
    let mut all = Vec::new();
    for value in elements {
        count(ctx, 0)?;
        all.push(vec![if PLAIN { plain(ctx, Some(value))? } else { part(ctx, value)? }]);
    }
    rows(all)
}

/// True iff an object has the key, or an array the string.
fn has(json: Json<'_>, key: &str) -> bool {
    match json.node() {
        Node::Object(_) => json.get(key).is_some(),
        Node::Array(mut elements) => elements.any(|element| element.as_str() == Some(key)),
        Node::String(text) => text == key,
        _ => false,
    }
}

fn exists(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(has(jsonb(args, 0)?, text(args, 1)?)))
}

/// Returns the non-NULL keys of the second argument.
fn keys(args: &[Datum]) -> SqlResult<impl Iterator<Item = &str>> {
    Ok(array(args, 1)?.iter().filter_map(|key| match key {
        Datum::Text(key) => Some(&**key),
        _ => None,
    }))
}

fn exists_any(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    for key in keys(args)? {
        ctx.spend(1 + json.bytes().len() / 1024)?;
        if has(json, key) {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

fn exists_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    for key in keys(args)? {
        ctx.spend(1 + json.bytes().len() / 1024)?;
        if !has(json, key) {
            return Ok(Datum::Bool(false));
        }
    }
    Ok(Datum::Bool(true))
}

/// True if `outer` contains `inner`. The order and multiplicity of array elements are ignored.
fn includes(ctx: &EvalContext<'_>, outer: Json<'_>, inner: Json<'_>) -> SqlResult<bool> {
    ctx.spend(1)?;
    match (outer.node(), inner.node()) {
        (Node::Object(mut all), Node::Object(members)) => {
            if members.len() > all.len() {
                return Ok(false);
            }
            ctx.spend(all.len() / 64)?;
            for (key, value) in members {
                // Both objects are sorted, so one pass finds all keys.
                let next = all.find(|(name, _)| key_order(name, key).is_ge());
                let Some((_, found)) = next.filter(|(name, _)| *name == key) else {
                    return Ok(false);
                };
                if !grow_stack(|| includes(ctx, found, value))? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (Node::Array(all), Node::Array(elements)) => {
            for element in elements {
                let mut is_found = false;
                for candidate in all {
                    // An array contains a bare scalar only at the top level.
                    if candidate.is_scalar() == element.is_scalar()
                        && grow_stack(|| includes(ctx, candidate, element))?
                    {
                        is_found = true;
                        break;
                    }
                }
                if !is_found {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        _ => Ok(outer.is_scalar() && inner.is_scalar() && outer.compare(inner).is_eq()),
    }
}

fn contains_all(ctx: &EvalContext<'_>, outer: Json<'_>, inner: Json<'_>) -> SqlResult<Datum> {
    if let (Node::Array(mut all), true) = (outer.node(), inner.is_scalar()) {
        return Ok(Datum::Bool(all.any(|e| e.is_scalar() && e.compare(inner).is_eq())));
    }
    includes(ctx, outer, inner).map(Datum::Bool)
}

fn contains(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    contains_all(ctx, jsonb(args, 0)?, jsonb(args, 1)?)
}

fn contained(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    contains_all(ctx, jsonb(args, 1)?, jsonb(args, 0)?)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3207, "jsonb_array_length", &[JSONB], INT4, jsonb_array_length),
    set(3208, "jsonb_each", &[JSONB], RECORD, jsonb_each::<false>, &["key", "value"]).columns(&[SqlType::Text, SqlType::Jsonb]),
    scalar(3210, "jsonb_typeof", &[JSONB], TEXT, jsonb_typeof),
    scalar(3214, "jsonb_object_field_text", &[JSONB, TEXT], TEXT, jsonb_field_text),
    scalar(3215, "jsonb_array_element", &[JSONB, INT4], JSONB, jsonb_element),
    scalar(3216, "jsonb_array_element_text", &[JSONB, INT4], TEXT, jsonb_element_text),
    scalar(3217, "jsonb_extract_path", &[JSONB, TEXT_ARRAY], JSONB, jsonb_path).variadic(),
    set(3219, "jsonb_array_elements", &[JSONB], JSONB, jsonb_elements::<false>, &["value"]),
    set(3465, "jsonb_array_elements_text", &[JSONB], TEXT, jsonb_elements::<true>, &["value"]),
    scalar(3478, "jsonb_object_field", &[JSONB, TEXT], JSONB, jsonb_field),
    set(3931, "jsonb_object_keys", &[JSONB], TEXT, jsonb_object_keys, &["jsonb_object_keys"]),
    set(3932, "jsonb_each_text", &[JSONB], RECORD, jsonb_each::<true>, &["key", "value"]).columns(&[SqlType::Text, SqlType::Text]),
    scalar(3940, "jsonb_extract_path_text", &[JSONB, TEXT_ARRAY], TEXT, jsonb_path_text).variadic(),
    scalar(3947, "json_object_field", &[JSON, TEXT], JSON, json_field::<false>),
    scalar(3948, "json_object_field_text", &[JSON, TEXT], TEXT, json_field::<true>),
    scalar(3949, "json_array_element", &[JSON, INT4], JSON, json_element::<false>),
    scalar(3950, "json_array_element_text", &[JSON, INT4], TEXT, json_element::<true>),
    scalar(3951, "json_extract_path", &[JSON, TEXT_ARRAY], JSON, json_path::<false>).variadic(),
    scalar(3953, "json_extract_path_text", &[JSON, TEXT_ARRAY], TEXT, json_path::<true>).variadic(),
    set(3955, "json_array_elements", &[JSON], JSON, json_elements::<false>, &["value"]),
    scalar(3956, "json_array_length", &[JSON], INT4, json_array_length),
    set(3957, "json_object_keys", &[JSON], TEXT, json_object_keys, &["json_object_keys"]),
    set(3958, "json_each", &[JSON], RECORD, json_each::<false>, &["key", "value"]).columns(&[SqlType::Text, SqlType::Json]),
    set(3959, "json_each_text", &[JSON], RECORD, json_each::<true>, &["key", "value"]).columns(&[SqlType::Text, SqlType::Text]),
    scalar(3968, "json_typeof", &[JSON], TEXT, json_typeof),
    set(3969, "json_array_elements_text", &[JSON], TEXT, json_elements::<true>, &["value"]),
    scalar(4046, "jsonb_contains", &[JSONB, JSONB], BOOL, contains),
    scalar(4047, "jsonb_exists", &[JSONB, TEXT], BOOL, exists),
    scalar(4048, "jsonb_exists_any", &[JSONB, TEXT_ARRAY], BOOL, exists_any),
    scalar(4049, "jsonb_exists_all", &[JSONB, TEXT_ARRAY], BOOL, exists_all),
    scalar(4050, "jsonb_contained", &[JSONB, JSONB], BOOL, contained),
];
