//! `xml`: a well-formed document or fragment, kept as it was written.
//!
//! The check expands no entity and reads nothing external, and it takes linear time.

use std::collections::BTreeSet;

use bytes::BufMut;
use quick_xml::Reader;
use quick_xml::events::Event;

use super::definition::{Codec, Form, TypeDef};
use super::json::text_of;
use super::{Datum, SqlType, TextStyle, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

pub(super) static XML: TypeDef = TypeDef {
    array_oid: 143,
    ordered: false,
    functions: [(2893, "xml_in"), (2894, "xml_out"), (2898, "xml_recv"), (2899, "xml_send")],
    examples: &["<a b=\"c\">d</a>", "a &amp; <b/>"],
    ..TypeDef::base(SqlType::Xml, 142, "xml", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, format| parse(text, format.style.xml_documents),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Xml, bytes) => write(text_of(bytes), out),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| parse(wire::checked_text(bytes)?, false),
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Xml, bytes) => {
            let mut text = String::new();
            write(text_of(bytes), &mut text);
            out.put_slice(text.as_bytes());
        }
        other => other.send_as_natural_type(ty, out),
    },
};

const BLANKS: [char; 4] = [' ', '\t', '\r', '\n'];

/// True for the names of the type and its functions.
pub fn is_member(name: &str) -> bool {
    const SUFFIXES: [&str; 12] = [
        "",
        "_is_well_formed",
        "_is_well_formed_content",
        "_is_well_formed_document",
        "_send",
        "agg",
        "comment",
        "concat",
        "element",
        "forest",
        "parse",
        "serialize",
    ];
    name.strip_prefix("xml").is_some_and(|suffix| SUFFIXES.contains(&suffix))
}

/// Wraps text that is known to be well-formed.
pub fn of_checked(text: &str) -> Datum {
    Datum::Packed(TypeId::Xml, text.as_bytes().into())
}

/// Checks a text. A document has exactly one root element; other content may have any number.
pub fn parse(text: &str, is_document: bool) -> SqlResult<Datum> {
    let (state, what) = if is_document { ("2200M", "document") } else { ("2200N", "content") };
    match check(text, is_document) {
        Ok(()) => Ok(of_checked(text)),
        Err(why) => {
            Err(SqlError::new(SqlState::new(state), format!("invalid XML {what}")).detail(why))
        }
    }
}

/// Applies `xmloption` to a value that was read in binary form, and to its elements and fields.
pub fn check_option(value: &Datum, style: TextStyle) -> SqlResult<()> {
    match value {
        _ if !style.xml_documents => Ok(()),
        Datum::Packed(TypeId::Xml, bytes) => parse(text_of(bytes), true).map(drop),
        Datum::Array(parts) => parts.iter().try_for_each(|part| check_option(part, style)),
        Datum::Record(parts) => parts.iter().try_for_each(|part| check_option(part, style)),
        _ => Ok(()),
    }
}

/// What an XML declaration says, apart from the encoding.
#[derive(Clone, Copy, Default)]
pub struct Declaration<'a> {
    /// The version. `None` if there is no declaration.
    pub version: Option<&'a str>,
    /// The value of `standalone`.
    pub standalone: Option<bool>,
}

impl<'a> Declaration<'a> {
    /// Splits a text into its declaration and the rest. Returns `None` if that is malformed.
    pub fn split(text: &'a str) -> Option<(Declaration<'a>, &'a str)> {
        let after = text.strip_prefix("<?xml").filter(|rest| !rest.starts_with(continues_name));
        let Some(after) = after else { return Some((Declaration::default(), text)) };
        let (mut list, rest) = after.split_once("?>")?;
        let ("version", version) = attribute(&mut list)? else { return None };
        let mut next = attribute(&mut list);
        if let Some(("encoding", _)) = next {
            next = attribute(&mut list);
        }
        let standalone = match next {
            None => None,
            Some(("standalone", value @ ("yes" | "no"))) => Some(value == "yes"),
            Some(_) => return None,
        };
        let declaration = Declaration { version: Some(version), standalone };
        (is_blank(list) && !version.contains('"')).then_some((declaration, rest))
    }

    /// Appends the declaration unless it has only default values. Returns true if it did.
    pub fn write(&self, out: &mut String) -> bool {
        let version = self.version.unwrap_or("1.0");
        let standalone = match self.standalone {
            None if version == "1.0" => return false,
            None => "",
            Some(true) => " standalone=\"yes\"",
            Some(false) => " standalone=\"no\"",
        };
        out.extend(["<?xml version=\"", version, "\"", standalone, "?>"]);
        true
    }
}

/// Appends a value as clients see it: a declared encoding would not be theirs.
fn write(text: &str, out: &mut String) {
    let (declaration, rest) = Declaration::split(text).unwrap_or((Declaration::default(), text));
    let has_declaration = declaration.write(out);
    out.push_str(rest.strip_prefix('\n').filter(|_| !has_declaration).unwrap_or(rest));
}

fn is_blank(text: &str) -> bool {
    text.trim_start_matches(BLANKS).is_empty()
}

fn is_char(c: char) -> bool {
    c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}') || BLANKS.contains(&c)
}

fn starts_name(c: char) -> bool {
    matches!(c, ':' | '_' | 'A'..='Z' | 'a'..='z' | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}'
        | '\u{f8}'..='\u{2ff}' | '\u{370}'..='\u{37d}' | '\u{37f}'..='\u{1fff}'
        | '\u{200c}'..='\u{200d}' | '\u{2070}'..='\u{218f}' | '\u{2c00}'..='\u{2fef}'
        | '\u{3001}'..='\u{d7ff}' | '\u{f900}'..='\u{fdcf}' | '\u{fdf0}'..='\u{fffd}'
        | '\u{10000}'..='\u{effff}')
}

fn continues_name(c: char) -> bool {
    starts_name(c)
        || matches!(c, '-' | '.' | '0'..='9' | '\u{b7}' | '\u{300}'..='\u{36f}')
        || matches!(c, '\u{203f}'..='\u{2040}')
}

/// True for a valid name of an element or attribute.
pub fn is_name(text: &str) -> bool {
    text.starts_with(starts_name) && text.chars().all(continues_name)
}

/// Maps an SQL identifier to an XML name. The name of a column also loses its colons and a leading
/// `xml`, which an explicit label keeps.
pub fn name_of(identifier: &str, is_column: bool) -> String {
    let mut name = String::new();
    for (at, c) in identifier.char_indices() {
        let is_reserved = identifier.get(..3).is_some_and(|it| it.eq_ignore_ascii_case("xml"));
        let is_escaped = c == ':' && (at == 0 || is_column)
            || identifier[at..].starts_with("_x")
            || at == 0 && (is_column && is_reserved || !starts_name(c))
            || !continues_name(c);
        match is_escaped {
            true => name.push_str(&format!("_x{:04X}_", u32::from(c))),
            false => name.push(c),
        }
    }
    name
}

/// Reverses [`name_of`].
pub fn identifier_of(mut name: &str) -> String {
    let mut identifier = String::new();
    while let Some((before, after)) = name.split_once("_x") {
        identifier.push_str(before);
        let escape = after.split_once('_').and_then(|(digits, rest)| {
            Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest))
        });
        match escape {
            Some((c, _)) => identifier.push(c),
            None => identifier.push_str("_x"),
        }
        name = escape.map_or(after, |(_, rest)| rest);
    }
    identifier + name
}

/// Takes a blank and `name="value"` from the start of `rest`.
fn attribute<'a>(rest: &mut &'a str) -> Option<(&'a str, &'a str)> {
    let (name, after) = rest.strip_prefix(BLANKS)?.split_once('=')?;
    let after = after.trim_start_matches(BLANKS);
    let quote = after.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let (value, after) = after[1..].split_once(quote)?;
    *rest = after;
    Some((name.trim_matches(BLANKS), value))
}

/// The entities that a document type declares.
#[derive(Default)]
struct Entities {
    names: BTreeSet<String>,
    /// An external subset may declare any.
    are_unknown: bool,
}

impl Entities {
    fn of(doctype: &str) -> Entities {
        let declared = doctype.split("<!ENTITY").skip(1);
        let names = declared.filter_map(|rest| rest.split_whitespace().next()).map(str::to_owned);
        let are_unknown = matches!(doctype.split_whitespace().nth(1), Some("SYSTEM" | "PUBLIC"));
        Entities { names: names.collect(), are_unknown }
    }

    /// Checks the text between `&` and `;`.
    fn check(&self, name: &str) -> Result<(), String> {
        let is_valid = match name.strip_prefix('#') {
            Some(number) => {
                let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |it| (it, 16));
                let code = u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
                code.is_some_and(is_char) && !digits.starts_with('+')
            }
            None => {
                ["amp", "apos", "gt", "lt", "quot"].contains(&name)
                    || is_name(name) && (self.are_unknown || self.names.contains(name))
            }
        };
        require(is_valid, "A reference names no entity or character.")
    }
}

fn require(condition: bool, otherwise: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(otherwise.to_owned()) }
}

/// Checks the text between the angle brackets of a start tag.
fn check_tag(tag: &str, entities: &Entities) -> Result<(), String> {
    let (name, mut rest) = tag.split_at(tag.find(BLANKS).unwrap_or(tag.len()));
    require(is_name(name), "An element has an invalid name.")?;
    let mut seen = BTreeSet::new();
    while let Some((name, value)) = attribute(&mut rest) {
        require(is_name(name) && !value.contains('<'), "An attribute is malformed.")?;
        require(seen.insert(name), "An element has two attributes of the same name.")?;
        for reference in value.split('&').skip(1) {
            entities.check(reference.split_once(';').map_or("", |(name, _)| name))?;
        }
    }
    require(is_blank(rest), "An attribute is malformed.")
}

/// Returns the reason if the text is not well-formed.
fn check(text: &str, mut is_document: bool) -> Result<(), String> {
    require(text.chars().all(is_char), "XML does not allow control characters.")?;
    let (_, body) = Declaration::split(text).ok_or("The XML declaration is malformed.")?;
    let mut reader = Reader::from_str(body);
    reader.config_mut().check_comments = true;
    let mut entities: Option<Entities> = None;
    let mut depth = 0usize;
    let mut roots = 0usize;
    let mut has_outer_text = false;
    loop {
        let event = reader.read_event().map_err(|error| format!("{error}."))?;
        let none = Entities::default();
        let known = entities.as_ref().unwrap_or(&none);
        match &event {
            Event::Start(tag) | Event::Empty(tag) => {
                check_tag(tag, known)?;
                roots += usize::from(depth == 0);
                depth += usize::from(matches!(event, Event::Start(_)));
            }
            Event::End(_) => depth = depth.saturating_sub(1),
            Event::Text(text) => {
                require(!text.contains("]]>"), "Text contains \"]]>\".")?;
                has_outer_text |= depth == 0 && !is_blank(text);
            }
            Event::CData(_) => has_outer_text |= depth == 0,
            Event::GeneralRef(name) => {
                known.check(name)?;
                has_outer_text |= depth == 0;
            }
            Event::Comment(_) => {}
            Event::PI(instruction) => {
                let target = instruction.target();
                let is_valid = is_name(target) && !target.eq_ignore_ascii_case("xml");
                require(is_valid, "A processing instruction has an invalid target.")?;
            }
            Event::Decl(_) => return Err("The XML declaration must come first.".to_owned()),
            Event::DocType(doctype) => {
                let is_first = entities.is_none() && roots == 0;
                require(is_first, "The document type must precede all elements.")?;
                entities = Some(Entities::of(doctype));
                is_document = true;
            }
            Event::Eof => break,
        }
    }
    require(depth == 0, "An element has no end tag.")?;
    let has_one_root = roots == 1 && !has_outer_text;
    require(has_one_root || !is_document, "A document must have exactly one root element.")
}
