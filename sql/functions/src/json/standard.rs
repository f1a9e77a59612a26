//! The SQL/JSON constructors, the aggregates that skip NULLs or require unique keys, and IS JSON.
//! [`sql_catalog::function::sql_json`] describes the arguments of the internal functions.

use std::collections::BTreeSet;

use sql_catalog::function::sql_json::{
    ARRAY, ARRAY_AGGREGATE, IS_JSON, IS_JSONB, IS_UNIQUE, NO_ARRAY, NO_OBJECT, NO_SCALAR, OBJECT,
    OBJECT_AGGREGATE, SKIPS_NULLS, UNIQUE_KEYS,
};
use sql_values::types::json::{Event, Reader, write_string};

use super::construct::{
    json_build_array, json_build_object, jsonb_build_array, jsonb_build_object, key,
};
use super::text::{Shape, shape};
use super::*;

/// The memory that a set needs for a key, beyond its text.
const KEY_BYTES: usize = 64;

fn duplicate_key(name: Option<&str>) -> SqlError {
    let mut text = String::from("duplicate JSON object key value");
    if let Some(name) = name {
        text.push_str(": ");
        write_string(name, &mut text);
    }
    SqlError::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, text)
}

/// Decides which members an object gets.
#[derive(Default)]
struct Members {
    keys: BTreeSet<String>,
    bytes: usize,
}

impl Members {
    /// Checks a member's key, and returns whether the member is kept.
    fn admits(&mut self, ctx: &EvalContext<'_>, pair: &[Datum; 2], flags: i32) -> SqlResult<bool> {
        if pair[0].is_null() {
            // The builder of a `jsonb` reports the NULL key.
            let text = "null value not allowed for object key";
            let error = SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text);
            return if flags & IS_JSONB == 0 { Err(error) } else { Ok(true) };
        }
        if flags & IS_UNIQUE != 0 {
            let name = key(ctx, &pair[0])?.into_owned();
            if self.keys.contains(&name) {
                return Err(duplicate_key((flags & IS_JSONB == 0).then_some(name.as_str())));
            }
            self.bytes += name.len() + KEY_BYTES;
            self.keys.insert(name);
        }
        Ok(flags & SKIPS_NULLS == 0 || !pair[1].is_null())
    }
}

fn object_of(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let flags = int4(args, 0)?;
    let mut members = Members::default();
    let mut kept = Vec::new();
    for pair in args[1..].as_chunks::<2>().0 {
        if members.admits(ctx, pair, flags)? {
            kept.extend_from_slice(pair);
        }
    }
    if flags & IS_JSONB == 0 {
        json_build_object(ctx, &kept)
    } else {
        jsonb_build_object(ctx, &kept)
    }
}

fn array_of(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let flags = int4(args, 0)?;
    let is_kept = |value: &&Datum| flags & SKIPS_NULLS == 0 || !value.is_null();
    let kept: Vec<Datum> = args[1..].iter().filter(is_kept).cloned().collect();
    if flags & IS_JSONB == 0 { json_build_array(ctx, &kept) } else { jsonb_build_array(ctx, &kept) }
}

/// Reads a JSON text to its end. With `is_unique`, also fails if an object has a key twice.
fn check(ctx: &EvalContext<'_>, text: &str, is_unique: bool) -> SqlResult<()> {
    let mut reader = if is_unique { Reader::decoding(text) } else { Reader::checking(text) };
    let mut open = Vec::new();
    while let Some(event) = reader.next()? {
        ctx.spend(1)?;
        match event {
            _ if !is_unique => {}
            Event::Array | Event::Object => open.push(BTreeSet::new()),
            Event::End => drop(open.pop()),
            Event::Key(name) => {
                ctx.reserve_piece(name.len() + KEY_BYTES)?;
                if open.last_mut().is_some_and(|keys| !keys.insert(name)) {
                    return Err(duplicate_key(None));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_json(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = text(args, 0)?;
    let flags = int4(args, 1)?;
    let refusal = match shape(value) {
        Shape::Object => NO_OBJECT,
        Shape::Array => NO_ARRAY,
        Shape::Scalar => NO_SCALAR,
    };
    match check(ctx, value, flags & IS_UNIQUE != 0) {
        Err(error) if !path::is_of_data(&error) => Err(error),
        checked => Ok(Datum::Bool(checked.is_ok() && flags & refusal == 0)),
    }
}

fn unique_keys(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    check(ctx, json_text(args, 0)?, true)?;
    Ok(args[0].clone())
}

/// An aggregate that passes some of its rows on to a plain one.
struct Filtered {
    inner: Box<dyn Accumulator>,
    is_object: bool,
    /// An argument after the value adds to these.
    flags: i32,
    members: Members,
    has_rows: bool,
}

impl Accumulator for Filtered {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some((own, more)) = args.split_at_checked(1 + usize::from(self.is_object)) else {
            return Ok(());
        };
        let flags =
            self.flags | (more.first().and_then(Datum::as_i64).unwrap_or(0) as i32 & !IS_JSONB);
        self.has_rows = true;
        let is_kept = match own.first_chunk::<2>() {
            Some(pair) => self.members.admits(ctx, pair, flags)?,
            None => flags & SKIPS_NULLS == 0 || !own[0].is_null(),
        };
        if is_kept { self.inner.add(ctx, own) } else { Ok(()) }
    }

    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let value = self.inner.finish(ctx)?;
        if !value.is_null() || !self.has_rows {
            return Ok(value);
        }
        // Every row was skipped.
        let empty = if self.is_object { "{  }" } else { "[]" };
        Ok(match self.flags & IS_JSONB {
            0 => Datum::json(empty),
            _ => Document::parse(empty)?.into(),
        })
    }

    fn held(&self) -> usize {
        self.inner.held() + self.members.bytes
    }
}

fn filtered<const IS_OBJECT: bool, const FLAGS: i32>() -> Box<dyn Accumulator> {
    let inner = match FLAGS & IS_JSONB {
        0 => aggregate::text::<IS_OBJECT>(),
        _ => aggregate::value::<IS_OBJECT>(),
    };
    let members = Members::default();
    Box::new(Filtered { inner, is_object: IS_OBJECT, flags: FLAGS, members, has_rows: false })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    aggregate(6276, "json_agg_strict", &[ANY_ELEMENT], JSON, filtered::<false, SKIPS_NULLS>),
    aggregate(6280, "json_object_agg_strict", &[ANY, ANY], JSON, filtered::<true, SKIPS_NULLS>),
    aggregate(6281, "json_object_agg_unique", &[ANY, ANY], JSON, filtered::<true, IS_UNIQUE>),
    aggregate(6282, "json_object_agg_unique_strict", &[ANY, ANY], JSON, filtered::<true, { IS_UNIQUE | SKIPS_NULLS }>),
    aggregate(6284, "jsonb_agg_strict", &[ANY_ELEMENT], JSONB, filtered::<false, { IS_JSONB | SKIPS_NULLS }>),
    aggregate(6288, "jsonb_object_agg_strict", &[ANY, ANY], JSONB, filtered::<true, { IS_JSONB | SKIPS_NULLS }>),
    aggregate(6289, "jsonb_object_agg_unique", &[ANY, ANY], JSONB, filtered::<true, { IS_JSONB | IS_UNIQUE }>),
    aggregate(6290, "jsonb_object_agg_unique_strict", &[ANY, ANY], JSONB, filtered::<true, { IS_JSONB | IS_UNIQUE | SKIPS_NULLS }>),
    scalar(OBJECT, "sql_json_object", &[], JSON, object_of).lenient(),
    scalar(OBJECT + 1, "sql_json_object_stable", &[], JSON, object_of).lenient().stable(),
    scalar(ARRAY, "sql_json_array", &[], JSON, array_of).lenient(),
    scalar(ARRAY + 1, "sql_json_array_stable", &[], JSON, array_of).lenient().stable(),
    scalar(IS_JSON, "sql_json_is_valid", &[TEXT, INT4], BOOL, is_json),
    scalar(UNIQUE_KEYS, "sql_json_unique_keys", &[JSON], JSON, unique_keys),
    aggregate(12_810, ARRAY_AGGREGATE, &[ANY, INT4], JSON, filtered::<false, 0>),
    aggregate(12_811, ARRAY_AGGREGATE, &[JSONB, INT4], JSONB, filtered::<false, IS_JSONB>),
    aggregate(12_812, OBJECT_AGGREGATE, &[ANY, ANY, INT4], JSON, filtered::<true, 0>),
    aggregate(12_813, OBJECT_AGGREGATE, &[ANY, JSONB, INT4], JSONB, filtered::<true, IS_JSONB>),
];
