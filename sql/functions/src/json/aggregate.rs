//! JSON aggregates.

use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::types::json::write_string;

use super::construct::{key, write_json, write_jsonb};
use super::*;

/// `json_agg` and `json_object_agg`: the text so far.
struct Text {
    out: String,
    is_object: bool,
}

/// `jsonb_agg` and `jsonb_object_agg`.
struct Value {
    writer: Option<Writer>,
    is_object: bool,
}

fn no_name() -> SqlError {
    invalid("field name must not be null")
}

/// Runs `add` without charging its memory to the row, because the group accounts for it.
pub(super) fn counted<T>(
    ctx: &EvalContext<'_>,
    add: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<T> {
    let before = ctx.memory.scratch();
    let added = add();
    ctx.memory.set_scratch(before);
    added
}

/// Returns the name, if it has one, and the value that a row adds.
fn member(is_object: bool, args: &[Datum]) -> SqlResult<Option<(Option<&Datum>, &Datum)>> {
    match args {
        [name, _] if is_object && name.is_null() => Err(no_name()),
        [name, value] if is_object => Ok(Some((Some(name), value))),
        _ => Ok(args.first().map(|value| (None, value))),
    }
}

impl Accumulator for Text {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some((name, value)) = member(self.is_object, args)? else { return Ok(()) };
        if self.out.len() > MAX_VALUE_LEN {
            return ctx.reserve(usize::MAX);
        }
        let out = &mut self.out;
        let is_large = matches!(value, Datum::Array(_) | Datum::Record(_));
        out.push_str(match (out.is_empty(), name) {
            (true, Some(_)) => "{ ",
            (true, None) => "[",
            (false, None) if is_large => ", \n ",
            (false, _) => ", ",
        });
        counted(ctx, || {
            if let Some(name) = name {
                write_string(&key(ctx, name)?, out);
                out.push_str(" : ");
            }
            write_json(ctx, value, ",", out)
        })
    }

    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.out.is_empty() {
            return Ok(Datum::Null);
        }
        self.out.push_str(if self.is_object { " }" } else { "]" });
        ctx.reserve(self.out.len())?;
        Ok(Datum::json(&std::mem::take(&mut self.out)))
    }

    fn held(&self) -> usize {
        self.out.capacity()
    }
}

impl Accumulator for Value {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some((name, value)) = member(self.is_object, args)? else { return Ok(()) };
        let writer = self.writer.get_or_insert_with(|| {
            let mut writer = Writer::default();
            if self.is_object {
                writer.object()
            } else {
                writer.array()
            }
            writer
        });
        if writer.len() > MAX_VALUE_LEN {
            return ctx.reserve(usize::MAX);
        }
        counted(ctx, || {
            if let Some(name) = name {
                writer.key(&key(ctx, name)?);
            }
            write_jsonb(ctx, value, writer)
        })
    }

    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let Some(writer) = self.writer.take() else { return Ok(Datum::Null) };
        ctx.reserve(writer.len())?;
        Ok(writer.finish()?.into())
    }

    fn held(&self) -> usize {
        self.writer.as_ref().map_or(0, |writer| 2 * writer.len())
    }
}

pub(super) fn text<const IS_OBJECT: bool>() -> Box<dyn Accumulator> {
    Box::new(Text { out: String::new(), is_object: IS_OBJECT })
}

pub(super) fn value<const IS_OBJECT: bool>() -> Box<dyn Accumulator> {
    Box::new(Value { writer: None, is_object: IS_OBJECT })
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    aggregate(3175, "json_agg", &[ANY_ELEMENT], JSON, text::<false>),
    aggregate(3197, "json_object_agg", &[ANY, ANY], JSON, text::<true>),
    aggregate(3267, "jsonb_agg", &[ANY_ELEMENT], JSONB, value::<false>),
    aggregate(3270, "jsonb_object_agg", &[ANY, ANY], JSONB, value::<true>),
];
