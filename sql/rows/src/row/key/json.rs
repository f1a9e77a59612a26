//! Key encoding of `jsonb`: nodes in document order, each with a type tag that sorts in jsonb
//! order.

use sql_values::error::SqlResult;
use sql_values::types::json::{Json, Node, Step, Writer};
use sql_values::types::{Datum, Numeric};

use super::{Reader, corrupted, ordered, put_numeric, put_string};

/// A top-level empty array sorts before all other values.
const EMPTY: u8 = 1;
const NULL: u8 = 2;
const STRING: u8 = 3;
const NUMBER: u8 = 4;
const FALSE: u8 = 5;
const TRUE: u8 = 6;
/// Container tags are followed by an element count.
const ARRAY: u8 = 7;
const OBJECT: u8 = 8;

pub(super) fn put(out: &mut Vec<u8>, json: Json<'_>) {
    if matches!(json.node(), Node::Array(elements) if elements.len() == 0) {
        return out.push(EMPTY);
    }
    for step in json.steps() {
        match step {
            Step::Array(count) => {
                out.push(ARRAY);
                ordered::put_integer(out, count as i128);
            }
            Step::Object(count) => {
                out.push(OBJECT);
                ordered::put_integer(out, count as i128);
            }
            Step::Key(key) => put_string(out, key.as_bytes()),
            Step::End => {}
            Step::Scalar(value) => match value.node() {
                Node::String(text) => {
                    out.push(STRING);
                    put_string(out, text.as_bytes());
                }
                Node::Number => {
                    out.push(NUMBER);
                    put_numeric(out, &value.number());
                }
                Node::Bool(value) => out.push(if value { TRUE } else { FALSE }),
                _ => out.push(NULL),
            },
        }
    }
}

pub(super) fn take(reader: &mut Reader<'_, '_>) -> SqlResult<Datum> {
    let mut writer = Writer::default();
    // Stack of open containers: the remaining element count, and whether it is an object.
    let mut open: Vec<(u32, bool)> = Vec::new();
    loop {
        match open.last_mut() {
            Some((0, _)) => {
                writer.end();
                open.pop();
                if open.is_empty() {
                    break;
                }
                continue;
            }
            Some((left, has_keys)) => {
                *left -= 1;
                if *has_keys {
                    writer.key(&reader.text()?);
                }
            }
            None => {}
        }
        match reader.byte()? {
            EMPTY if open.is_empty() => writer.array(),
            NULL => writer.null(),
            STRING => writer.string(&reader.text()?),
            NUMBER => writer.number(&finite(reader.numeric()?)?),
            tag @ (FALSE | TRUE) => writer.bool(tag == TRUE),
            tag @ (ARRAY | OBJECT) => {
                open.push((reader.integer()?, tag == OBJECT));
                if tag == OBJECT { writer.object() } else { writer.array() }
            }
            _ => return Err(corrupted("a key has an unknown part of a jsonb")),
        }
        if open.is_empty() {
            break;
        }
    }
    Ok(writer.finish()?.into())
}

fn finite(number: Numeric) -> SqlResult<Numeric> {
    match number.is_finite() {
        true => Ok(number),
        false => Err(corrupted("key has a non-finite jsonb number")),
    }
}
