//! Functions of `xml`.
//!
//! The parser turns SQL/XML syntax into calls of `xmlelement`, `xmlforest`, `xmlparse` and
//! `xmlserialize`, with XML names as strings. Users can call these too, so they trust no argument.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::json::text_of;
use sql_values::types::xml::{self, Declaration, of_checked};
use sql_values::types::{Datum, TypeId};

use super::signature::*;
use super::{Accumulator, EvalContext, Function, ParamType, json};

const XML_ARRAY: ParamType = ParamType::Exact(TypeId::Xml.array());

fn xml_text(value: &Datum) -> Option<&str> {
    if let Datum::Packed(TypeId::Xml, bytes) = value { Some(text_of(bytes)) } else { None }
}

fn wants_documents(ctx: &EvalContext<'_>) -> bool {
    ctx.session.setting("xmloption").is_some_and(|option| option == "document")
}

fn checked(ctx: &EvalContext<'_>, text: &str, is_document: bool) -> SqlResult<Datum> {
    ctx.reserve(text.len())?;
    ctx.interrupt.spend_bytes(text.len())?;
    xml::parse(text, is_document)
}

fn from_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    checked(ctx, text(args, 0)?, wants_documents(ctx))
}

fn parse(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    checked(ctx, text(args, 0)?, boolean(args, 1)?)
}

fn well_formed(ctx: &EvalContext<'_>, args: &[Datum], is_document: bool) -> SqlResult<Datum> {
    ctx.interrupt.spend_bytes(text(args, 0)?.len())?;
    Ok(Datum::Bool(xml::parse(text(args, 0)?, is_document).is_ok()))
}

fn to_text(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text_of(packed(args, 0)?);
    ctx.reserve(text.len())?;
    Ok(Datum::text(text))
}

fn serialize(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if boolean(args, 1)? && xml::parse(text_of(packed(args, 0)?), true).is_err() {
        return Err(SqlError::new(SqlState::new("2200L"), "not an XML document"));
    }
    to_text(ctx, args)
}

fn comment(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    if text.contains("--") || text.ends_with('-') {
        return Err(SqlError::new(SqlState::new("2200S"), "invalid XML comment"));
    }
    ctx.reserve(text.len())?;
    Ok(of_checked(&format!("<!--{text}-->")))
}

/// Joins values under one declaration, which says what all of theirs have in common.
#[derive(Default)]
struct Concatenation {
    body: String,
    /// The version and `standalone`. `None` before the first value.
    declared: Option<(Option<String>, Option<bool>)>,
}

impl Concatenation {
    fn push(&mut self, text: &str) {
        let (own, rest) = Declaration::split(text).unwrap_or((Declaration::default(), text));
        let (version, standalone) =
            self.declared.get_or_insert_with(|| (own.version.map(str::to_owned), own.standalone));
        version.take_if(|version| Some(version.as_str()) != own.version);
        *standalone = standalone.zip(own.standalone).map(|(a, b)| a && b);
        self.body.push_str(rest);
    }
}

impl Accumulator for Concatenation {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if self.body.len() > MAX_VALUE_LEN {
            return ctx.reserve(usize::MAX);
        }
        args.iter().filter_map(xml_text).for_each(|text| self.push(text));
        Ok(())
    }

    fn finish(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let Concatenation { body, declared } = std::mem::take(self);
        let Some((version, standalone)) = declared else { return Ok(Datum::Null) };
        ctx.reserve(body.len())?;
        let mut text = String::new();
        Declaration { version: version.as_deref(), standalone }.write(&mut text);
        Ok(of_checked(&(text + &body)))
    }

    fn held(&self) -> usize {
        self.body.capacity()
    }
}

fn concat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut all = Concatenation::default();
    for text in array(args, 0)?.iter().filter_map(xml_text) {
        ctx.reserve_piece(text.len())?;
        all.push(text);
    }
    all.finish(ctx)
}

/// Formats a value as XML Schema does, without escapes.
fn plain(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<String> {
    Ok(match value {
        Datum::Bool(value) => value.to_string(),
        Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_) => {
            let text = json::construct::time(ctx, value);
            if text.ends_with("infinity") {
                let ty = if matches!(value, Datum::Date(_)) { "date" } else { "timestamp" };
                return Err(SqlError::new(SqlState::new("22008"), format!("{ty} out of range"))
                    .detail(format!("XML does not support infinite {ty} values.")));
            }
            text
        }
        Datum::Bytea(bytes) if ctx.session.setting("xmlbinary").is_some_and(|it| it == "hex") => {
            bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(hex_digit).collect()
        }
        Datum::Bytea(bytes) => {
            bytes.chunks(54).map(|line| BASE64.encode(line)).collect::<Vec<_>>().join("\r\n")
        }
        Datum::Array(values) => {
            let mut out = String::new();
            for value in values.iter().filter(|value| !value.is_null()) {
                write_element(ctx, "element", value, &mut out)?;
            }
            out
        }
        value => ctx.output(value.natural_type(), value)?,
    })
}

fn hex_digit(digit: u8) -> char {
    char::from(b"0123456789ABCDEF"[usize::from(digit)])
}

fn write_escaped(
    ctx: &EvalContext<'_>,
    text: &str,
    is_attribute: bool,
    out: &mut String,
) -> SqlResult<()> {
    let escapes = text.bytes().filter(|byte| b"&<>\"\t\r\n".contains(byte)).count();
    ctx.reserve_piece(text.len() + 5 * escapes)?;
    ctx.interrupt.spend_bytes(text.len())?;
    for c in text.chars() {
        match (c, is_attribute) {
            ('&', _) => out.push_str("&amp;"),
            ('<', _) => out.push_str("&lt;"),
            ('>', _) => out.push_str("&gt;"),
            ('\r', false) => out.push_str("&#x0d;"),
            ('\r', true) => out.push_str("&#13;"),
            ('\n', true) => out.push_str("&#10;"),
            ('\t', true) => out.push_str("&#9;"),
            ('"', true) => out.push_str("&quot;"),
            (c, _) => out.push(c),
        }
    }
    Ok(())
}

fn write_content(ctx: &EvalContext<'_>, value: &Datum, out: &mut String) -> SqlResult<()> {
    let text = plain(ctx, value)?;
    if !matches!(value, Datum::Packed(TypeId::Xml, _) | Datum::Array(_) | Datum::Bytea(_)) {
        return write_escaped(ctx, &text, false, out);
    }
    ctx.reserve_piece(text.len())?;
    out.push_str(&text);
    Ok(())
}

fn write_element(
    ctx: &EvalContext<'_>,
    name: &str,
    value: &Datum,
    out: &mut String,
) -> SqlResult<()> {
    ctx.reserve_piece(2 * name.len() + 5)?;
    out.extend(["<", name, ">"]);
    write_content(ctx, value, out)?;
    out.extend(["</", name, ">"]);
    Ok(())
}

fn malformed() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "expected XML names, each with a value")
}

fn name(value: &Datum) -> SqlResult<&str> {
    optional_text(value).filter(|name| xml::is_name(name)).ok_or_else(malformed)
}

/// Pairs names with their values, and drops the NULLs.
fn labelled(args: &[Datum]) -> SqlResult<Vec<(&str, &Datum)>> {
    let (pairs, []) = args.as_chunks::<2>() else { return Err(malformed()) };
    let present = pairs.iter().filter(|[_, value]| !value.is_null());
    present.map(|[label, value]| Ok((name(label)?, value))).collect()
}

/// Takes the name, the number of attributes, their names and values, and the content.
fn element(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [tag, Datum::Int4(count @ 0..), rest @ ..] = args else { return Err(malformed()) };
    let (attributes, content) = rest.split_at_checked(2 * *count as usize).ok_or_else(malformed)?;
    let tag = name(tag)?;
    let mut seen = BTreeSet::new();
    ctx.reserve_piece(2 * tag.len() + 5)?;
    let mut out = format!("<{tag}");
    for (label, value) in labelled(attributes)? {
        if !seen.insert(label) {
            return Err(malformed());
        }
        ctx.reserve_piece(label.len() + 4)?;
        out.extend([" ", label, "=\""]);
        write_escaped(ctx, &plain(ctx, value)?, true, &mut out)?;
        out.push('"');
    }
    if content.iter().all(Datum::is_null) {
        return Ok(of_checked(&(out + "/>")));
    }
    out.push('>');
    for value in content.iter().filter(|value| !value.is_null()) {
        write_content(ctx, value, &mut out)?;
    }
    out.extend(["</", tag, ">"]);
    Ok(of_checked(&out))
}

fn forest(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut out = String::new();
    for (label, value) in labelled(args)? {
        write_element(ctx, label, value, &mut out)?;
    }
    Ok(if out.is_empty() { Datum::Null } else { of_checked(&out) })
}

/// Functions to register, listed by oid. PostgreSQL has no functions for the syntax.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(2895, "xmlcomment", &[TEXT], XML, comment),
    scalar(2896, "xml", &[TEXT], XML, from_text).stable(),
    aggregate(2901, "xmlagg", &[XML], XML, || Box::<Concatenation>::default()),
    scalar(2922, "text", &[XML], TEXT, to_text),
    scalar(3051, "xml_is_well_formed", &[TEXT], BOOL, |ctx, args| well_formed(ctx, args, wants_documents(ctx))).stable(),
    scalar(3052, "xml_is_well_formed_document", &[TEXT], BOOL, |ctx, args| well_formed(ctx, args, true)),
    scalar(3053, "xml_is_well_formed_content", &[TEXT], BOOL, |ctx, args| well_formed(ctx, args, false)),
    scalar(12_950, "xmlconcat", &[XML_ARRAY], XML, concat).variadic(),
    scalar(12_951, "xmlelement", &[ANY], XML, element).stable().lenient().variadic(),
    scalar(12_952, "xmlforest", &[ANY], XML, forest).stable().lenient().variadic(),
    scalar(12_953, "xmlparse", &[TEXT, BOOL], XML, parse),
    scalar(12_954, "xmlserialize", &[XML, BOOL], TEXT, serialize),
];
