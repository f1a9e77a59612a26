//! Functions that set, insert or delete parts of a JSON value. Unchanged parts are copied verbatim.

use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;
use sql_values::types::json::{Event, Json, Node, Reader, Step, Writer, write_string};

use super::access::{place, type_name};
use super::*;

/// Copies the elements of an array. A scalar or object counts as one element.
fn copy_elements(json: Json<'_>, writer: &mut Writer) {
    match json.node() {
        Node::Array(elements) => elements.for_each(|element| writer.copy(element)),
        _ => writer.copy(json),
    }
}

fn concat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = jsonb(args, 0)?;
    let b = jsonb(args, 1)?;
    written(ctx, |writer| {
        if let (Node::Object(a), Node::Object(b)) = (a.node(), b.node()) {
            writer.object();
            for (key, value) in a.chain(b) {
                writer.key(key);
                writer.copy(value);
            }
        } else {
            writer.array();
            copy_elements(a, writer);
            copy_elements(b, writer);
        }
        Ok(())
    })
}

/// Removes the object keys or string elements that match `is_gone`.
fn without(
    ctx: &EvalContext<'_>,
    json: Json<'_>,
    is_gone: impl Fn(&str) -> bool,
) -> SqlResult<Datum> {
    written(ctx, |writer| {
        match json.node() {
            Node::Object(members) => {
                writer.object();
                for (key, value) in members.filter(|(key, _)| !is_gone(key)) {
                    writer.key(key);
                    writer.copy(value);
                }
            }
            Node::Array(elements) => {
                writer.array();
                let stays = |element: &Json<'_>| !element.as_str().is_some_and(&is_gone);
                elements.filter(stays).for_each(|element| writer.copy(element));
            }
            _ => return Err(invalid("cannot delete from scalar")),
        }
        Ok(())
    })
}

fn delete(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let name = text(args, 1)?;
    without(ctx, jsonb(args, 0)?, |key| key == name)
}

fn delete_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let names = array(args, 1)?;
    if names.is_nested() {
        let text = "wrong number of array subscripts";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
    }
    let json = jsonb(args, 0)?;
    ctx.spend(names.len().saturating_mul(1 + json.bytes().len() / 1024))?;
    let names: std::collections::BTreeSet<&str> = names
        .iter()
        .filter_map(|name| match name {
            Datum::Text(name) => Some(&**name),
            _ => None,
        })
        .collect();
    without(ctx, json, |key| names.contains(key))
}

fn delete_element(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let elements = match jsonb(args, 0)?.node() {
        Node::Array(elements) => elements,
        Node::Object(_) => return Err(invalid("cannot delete from object using integer index")),
        _ => return Err(invalid("cannot delete from scalar")),
    };
    let at = int(args, 1)?;
    let at = if at < 0 { at + elements.len() as i64 } else { at };
    written(ctx, |writer| {
        writer.array();
        let stays = elements.enumerate().filter(|(index, _)| *index as i64 != at);
        stays.for_each(|(_, element)| writer.copy(element));
        Ok(())
    })
}

/// The operation to apply at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Delete,
    /// Replace the value only if it exists.
    Replace,
    /// Replace the value, or add it if missing.
    Set,
    InsertBefore,
    InsertAfter,
    /// Like `Set`, but also creates missing parents. Used for subscript assignment.
    Fill,
}

impl Change {
    fn adds(self) -> bool {
        !matches!(self, Change::Delete | Change::Replace)
    }
}

/// An edit of the value at a path.
struct Edit<'a> {
    ctx: &'a EvalContext<'a>,
    path: &'a [Datum],
    change: Change,
    value: Option<Json<'a>>,
}

impl Edit<'_> {
    fn put(&self, writer: &mut Writer) {
        if let Some(value) = self.value {
            writer.copy(value);
        }
    }

    /// Creates the missing path from step `at` on: arrays for integer steps, otherwise objects.
    fn make(&self, at: usize, writer: &mut Writer) -> SqlResult<()> {
        let Some(Datum::Text(step)) = self.path.get(at) else {
            self.put(writer);
            return Ok(());
        };
        match place(step) {
            Some(place) => {
                writer.array();
                self.nulls(place, writer)?;
                grow_stack(|| self.make(at + 1, writer))?;
            }
            None => {
                writer.object();
                writer.key(step);
                grow_stack(|| self.make(at + 1, writer))?;
            }
        }
        writer.end();
        Ok(())
    }

    /// Pads an array with nulls up to the assigned element.
    fn nulls(&self, count: i64, writer: &mut Writer) -> SqlResult<()> {
        let count = usize::try_from(count).unwrap_or(0);
        self.ctx.reserve(count)?;
        for _ in 0..count {
            self.ctx.spend(1)?;
            writer.null();
        }
        Ok(())
    }

    /// Writes `json`, the value at path step `at`, with the edit applied.
    fn write(&self, json: Json<'_>, at: usize, writer: &mut Writer) -> SqlResult<()> {
        self.ctx.spend(1)?;
        let step = match self.path.get(at) {
            Some(Datum::Text(step)) => &**step,
            _ => {
                let text = format!("path element at position {} is null", at + 1);
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
            }
        };
        let is_last = at + 1 == self.path.len();
        match json.node() {
            Node::Object(members) => {
                writer.object();
                let mut is_found = false;
                for (key, value) in members {
                    if key != step {
                        writer.key(key);
                        writer.copy(value);
                        continue;
                    }
                    is_found = true;
                    match self.change {
                        _ if !is_last => {
                            writer.key(key);
                            grow_stack(|| self.write(value, at + 1, writer))?;
                        }
                        Change::Delete => {}
                        Change::Replace | Change::Set | Change::Fill => {
                            writer.key(key);
                            self.put(writer);
                        }
                        Change::InsertBefore | Change::InsertAfter => {
                            return Err(invalid("cannot replace existing key")
                                .hint("Try using the function jsonb_set to replace key value."));
                        }
                    }
                }
                if !is_found && self.change == Change::Fill {
                    writer.key(step);
                    self.make(at + 1, writer)?;
                } else if !is_found && is_last && self.change.adds() {
                    writer.key(step);
                    self.put(writer);
                }
                writer.end();
            }
            Node::Array(elements) => {
                let place = place(step).ok_or_else(|| {
                    let text = format!(
                        "path element at position {} is not an integer: \"{step}\"",
                        at + 1
                    );
                    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text)
                })?;
                let len = elements.len() as i64;
                let from_end = place;
                let place = if place < 0 { place + len } else { place };
                if place < 0 && self.change == Change::Fill {
                    return Err(invalid(format!(
                        "path element at position {} is out of range: {from_end}",
                        at + 1
                    )));
                }
                writer.array();
                let adds = is_last && self.change.adds();
                if adds && place < 0 {
                    self.put(writer);
                }
                for (index, element) in elements.enumerate() {
                    match self.change {
                        _ if index as i64 != place => writer.copy(element),
                        _ if !is_last => grow_stack(|| self.write(element, at + 1, writer))?,
                        Change::Delete => {}
                        Change::Replace | Change::Set | Change::Fill => self.put(writer),
                        Change::InsertBefore => {
                            self.put(writer);
                            writer.copy(element);
                        }
                        Change::InsertAfter => {
                            writer.copy(element);
                            self.put(writer);
                        }
                    }
                }
                if place >= len && self.change == Change::Fill {
                    self.nulls(place - len, writer)?;
                    self.make(at + 1, writer)?;
                } else if adds && place >= len {
                    self.put(writer);
                }
                writer.end();
            }
            _ if self.change == Change::Fill => {
                return Err(invalid("cannot replace existing key").detail(
                    "The path assumes key is a composite object, but it is a scalar value.",
                ));
            }
            _ => writer.copy(json),
        }
        Ok(())
    }
}

/// Implements `value[path] = element`. A NULL value becomes an array or an object, depending on the
/// first subscript.
fn set_element(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let path = array(args, 1)?;
    if path.iter().any(Datum::is_null) {
        let text = "jsonb subscript in assignment must not be null";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    }
    let mut null = Writer::default();
    null.null();
    let null = null.finish()?;
    let value = if args[2].is_null() { null.json() } else { jsonb(args, 2)? };
    let edit = Edit { ctx, path, change: Change::Fill, value: Some(value) };
    if !args[0].is_null() {
        let json = jsonb(args, 0)?;
        return written(ctx, |writer| edit.write(json, 0, writer));
    }
    let mut empty = Writer::default();
    if boolean(args, 3)? {
        empty.array()
    } else {
        empty.object()
    }
    empty.end();
    let empty = empty.finish()?;
    written(ctx, |writer| edit.write(empty.json(), 0, writer))
}

fn edit(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    change: Change,
    value: Option<Json<'_>>,
) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    if array(args, 1)?.dimensions(1).len() > 1 {
        let text = "wrong number of array subscripts";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
    }
    if json.is_scalar() {
        let what = if change == Change::Delete { "delete" } else { "set" };
        return Err(invalid(format!("cannot {what} path in scalar")));
    }
    let path = array(args, 1)?;
    // Deleting or replacing in an empty container is a no-op, even with an invalid path.
    let is_empty = match json.node() {
        Node::Array(mut elements) => elements.next().is_none(),
        Node::Object(mut members) => members.next().is_none(),
        _ => false,
    };
    if path.is_empty() || is_empty && matches!(change, Change::Delete | Change::Replace) {
        return part(ctx, json);
    }
    let edit = Edit { ctx, path, change, value };
    written(ctx, |writer| edit.write(json, 0, writer))
}

fn delete_path(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    edit(ctx, args, Change::Delete, None)
}

fn set_path(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let change = if boolean(args, 3)? { Change::Set } else { Change::Replace };
    edit(ctx, args, change, Some(jsonb(args, 2)?))
}

fn insert(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let change = if boolean(args, 3)? { Change::InsertAfter } else { Change::InsertBefore };
    edit(ctx, args, change, Some(jsonb(args, 2)?))
}

/// `jsonb_set` with configurable handling of a NULL value.
fn set_lax(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [target, path, value, create, treatment] = args else { return Ok(Datum::Null) };
    if target.is_null() || path.is_null() || create.is_null() {
        return Ok(Datum::Null);
    }
    let unknown = || {
        invalid(
            "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", or \"raise_exception\"",
        )
    };
    let Datum::Text(treatment) = treatment else { return Err(unknown()) };
    if !value.is_null() {
        return set_path(ctx, &args[..4]);
    }
    match &**treatment {
        "raise_exception" => {
            let text = "JSON value must not be null";
            Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
                .detail("Exception was raised because null_value_treatment is \"raise_exception\".")
                .hint(
                    "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed.",
                ))
        }
        "use_json_null" => {
            let mut writer = Writer::default();
            writer.null();
            let null = Datum::from(writer.finish()?);
            set_path(ctx, &[target.clone(), path.clone(), null, create.clone()])
        }
        "delete_key" => delete_path(ctx, &args[..2]),
        "return_target" => Ok(target.clone()),
        _ => Err(unknown()),
    }
}

fn json_strip_nulls(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = json_text(args, 0)?;
    ctx.reserve(text.len().saturating_mul(2))?;
    let mut reader = Reader::decoding(text);
    let mut out = String::with_capacity(text.len());
    let mut key = None;
    let in_arrays = args.len() > 1 && boolean(args, 1)?;
    let begins = |out: &str| out.is_empty() || out.ends_with(['[', '{', ':']);
    while let Some(event) = reader.next()? {
        let name = key.take();
        match &event {
            Event::Null if name.is_some() || in_arrays && reader.depth() > 0 => continue,
            Event::Key(name) => {
                key = Some(name.clone());
                continue;
            }
            Event::End => {}
            // A string ends in a quote, so `begins` cannot mistake it for a delimiter.
            _ if !begins(&out) => out.push(','),
            _ => {}
        }
        if let Some(name) = name {
            write_string(&name, &mut out);
            out.push(':');
        }
        match event {
            Event::String(value) => write_string(&value, &mut out),
            _ => out.push_str(&text[reader.place()]),
        }
    }
    Ok(Datum::json(&out))
}

fn jsonb_strip_nulls(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    let in_arrays = args.len() > 1 && boolean(args, 1)? && !json.is_scalar();
    written(ctx, |writer| {
        let mut key = None;
        for step in json.steps() {
            let name = key.take();
            match step {
                Step::Scalar(value) if (name.is_some() || in_arrays) && value.is_null() => continue,
                Step::Key(name) => {
                    key = Some(name);
                    continue;
                }
                _ => {}
            }
            if let Some(name) = name {
                writer.key(name);
            }
            match step {
                Step::Array(_) => writer.array(),
                Step::Object(_) => writer.object(),
                Step::End => writer.end(),
                Step::Scalar(value) => writer.copy(value),
                Step::Key(_) => {}
            }
        }
        Ok(())
    })
}

fn pretty(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    let mut depth = 0usize;
    let mut blanks = 0usize;
    for step in json.steps() {
        match step {
            Step::Array(_) | Step::Object(_) => depth += 1,
            Step::End => depth -= 1,
            _ => {}
        }
        blanks += 4 * depth + 2;
    }
    ctx.reserve(json.shown_bytes().saturating_add(blanks))?;
    let mut out = String::new();
    json.write_pretty(&mut out);
    Ok(Datum::text(out))
}

/// Casts a JSON scalar to an SQL type.
fn scalar_as(ctx: &EvalContext<'_>, args: &[Datum], to: SqlType) -> SqlResult<Datum> {
    let json = jsonb(args, 0)?;
    match (json.node(), to) {
        (Node::Bool(value), SqlType::Bool) => Ok(Datum::Bool(value)),
        (Node::Number, to) if to != SqlType::Bool => {
            ctx.cast(Datum::Numeric(json.number()), SqlType::Numeric(None), to, true)
        }
        _ => {
            let found = type_name(json);
            Err(invalid(format!("cannot cast jsonb {found} to type {}", to.name())))
        }
    }
}

macro_rules! casts {
    ($($name:ident: $ty:expr;)*) => { $(
        fn $name(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
            scalar_as(ctx, args, $ty)
        }
    )* };
}

casts! {
    to_bool: SqlType::Bool;
    to_int2: SqlType::Int2;
    to_int4: SqlType::Int4;
    to_int8: SqlType::Int8;
    to_float4: SqlType::Float4;
    to_float8: SqlType::Float8;
    to_numeric: SqlType::Numeric(None);
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(2580, "float8", &[JSONB], FLOAT8, to_float8),
    scalar(3261, "json_strip_nulls", &[JSON], JSON, json_strip_nulls),
    scalar(3262, "jsonb_strip_nulls", &[JSONB], JSONB, jsonb_strip_nulls),
    scalar(3301, "jsonb_concat", &[JSONB, JSONB], JSONB, concat),
    scalar(3302, "jsonb_delete", &[JSONB, TEXT], JSONB, delete),
    scalar(3303, "jsonb_delete", &[JSONB, INT4], JSONB, delete_element),
    scalar(3304, "jsonb_delete_path", &[JSONB, TEXT_ARRAY], JSONB, delete_path),
    scalar(3305, "jsonb_set", &[JSONB, TEXT_ARRAY, JSONB, BOOL], JSONB, set_path),
    scalar(3306, "jsonb_pretty", &[JSONB], TEXT, pretty),
    scalar(3343, "jsonb_delete", &[JSONB, TEXT_ARRAY], JSONB, delete_all).variadic(),
    scalar(3449, "numeric", &[JSONB], NUMERIC, to_numeric),
    scalar(3450, "int2", &[JSONB], INT2, to_int2),
    scalar(3451, "int4", &[JSONB], INT4, to_int4),
    scalar(3452, "int8", &[JSONB], INT8, to_int8),
    scalar(3453, "float4", &[JSONB], FLOAT4, to_float4),
    scalar(3556, "bool", &[JSONB], BOOL, to_bool),
    scalar(3579, "jsonb_insert", &[JSONB, TEXT_ARRAY, JSONB, BOOL], JSONB, insert),
    scalar(5054, "jsonb_set_lax", &[JSONB, TEXT_ARRAY, JSONB, BOOL, TEXT], JSONB, set_lax).lenient(),
    scalar(12_830, "json_strip_nulls", &[JSON, BOOL], JSON, json_strip_nulls),
    scalar(12_831, "jsonb_strip_nulls", &[JSONB, BOOL], JSONB, jsonb_strip_nulls),
    scalar(15_530, "jsonb_set_element", &[JSONB, TEXT_ARRAY, JSONB, BOOL], JSONB, set_element).lenient(),
];
