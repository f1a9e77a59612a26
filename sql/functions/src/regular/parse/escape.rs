//! Backslash escapes of the advanced syntax.

use sql_values::error::{SqlError, SqlResult};

use super::{Assertion, Node, Parser, invalid, named_class};
use crate::char_set::{CharSet, MAX_CODE};

pub(super) enum Escape {
    Character(u32),
    Class(CharSet),
    Assert(Assertion),
    Backreference(usize),
}

pub(super) fn bad() -> SqlError {
    invalid("invalid escape \\ sequence")
}

/// Reads the atom after a backslash.
pub(super) fn atom(parser: &mut Parser<'_>) -> SqlResult<Node> {
    match read(parser)? {
        Escape::Character(code) => parser.literal(code),
        Escape::Class(set) => parser.set(set),
        Escape::Assert(assertion) => Ok(Node::Assert(assertion)),
        Escape::Backreference(group) => parser.backreference(group),
    }
}

/// Reads what follows a backslash.
pub(super) fn read(parser: &mut Parser<'_>) -> SqlResult<Escape> {
    let before = parser.rest;
    let c = parser.next().ok_or_else(bad)?;
    let signed = |set: Option<CharSet>| match set.ok_or_else(bad)? {
        set if c.is_ascii_uppercase() => Ok(Escape::Class(set.complement())),
        set => Ok(Escape::Class(set)),
    };
    let rules = parser.options.rules;
    Ok(Escape::Character(match c {
        'd' | 'D' => return signed(named_class("digit", rules).cloned()),
        's' | 'S' => return signed(named_class("space", rules).cloned()),
        'w' | 'W' => return signed(named_class("word", rules).cloned()),
        'p' | 'P' => {
            let name =
                if parser.eat("{") { parser.until("}") } else { parser.next().map(Into::into) };
            parser.ctx.interrupt.spend_on_cache(64)?;
            let case = if parser.options.ignore_case { "(?i)" } else { "" };
            return signed(
                name.and_then(|name| CharSet::of_class(&format!("{case}\\p{{{name}}}"))),
            );
        }
        'A' => return Ok(Escape::Assert(Assertion::TextStart)),
        'Z' | 'z' => return Ok(Escape::Assert(Assertion::TextEnd)),
        'm' => return Ok(Escape::Assert(Assertion::WordStart)),
        'M' => return Ok(Escape::Assert(Assertion::WordEnd)),
        'y' => return Ok(Escape::Assert(Assertion::WordEdge)),
        'Y' => return Ok(Escape::Assert(Assertion::NoWordEdge)),
        '0'..='9' => {
            parser.rest = before;
            return numbered(parser, c);
        }
        'a' => 7,
        'b' => 8,
        'B' => '\\'.into(),
        'c' => u32::from(parser.next().ok_or_else(bad)?) & 31,
        'e' => 27,
        'f' => 12,
        'n' => 10,
        'r' => 13,
        't' => 9,
        'v' => 11,
        'x' | 'u' | 'U' if parser.eat("{") => {
            let code = digits(parser, 16, 1, 8)?;
            parser.eat("}").then_some(code).ok_or_else(bad)?
        }
        'x' => digits(parser, 16, 1, 255)?,
        'u' => digits(parser, 16, 4, 4)?,
        'U' => digits(parser, 16, 8, 8)?,
        c if c.is_ascii_alphabetic() => return Err(bad()),
        c => c.into(),
    }))
}

/// Reads a backreference or an octal code. One digit other than zero is always a backreference;
/// more digits are one only if that group has been opened.
fn numbered(parser: &mut Parser<'_>, first: char) -> SqlResult<Escape> {
    let count = parser.rest.bytes().take_while(u8::is_ascii_digit).count();
    let (number, rest) = parser.rest.split_at(count);
    if let Ok(group) = number.parse::<usize>()
        && first != '0'
        && (count == 1 || group <= parser.pattern.groups.len())
    {
        parser.rest = rest;
        return Ok(Escape::Backreference(group));
    }
    // An octal code ends before it would exceed one byte.
    digits(parser, 8, 1, if first <= '3' { 3 } else { 2 }).map(Escape::Character)
}

fn digits(parser: &mut Parser<'_>, radix: u32, min: usize, max: usize) -> SqlResult<u32> {
    let count = parser.rest.chars().take(max).take_while(|c| c.is_digit(radix)).count();
    let (number, rest) = parser.rest.split_at(count);
    parser.rest = rest;
    let code = u32::from_str_radix(number, radix).ok();
    code.filter(|code| count >= min && *code <= MAX_CODE).ok_or_else(bad)
}
