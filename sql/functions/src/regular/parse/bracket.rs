//! Bracket expressions such as `[^a-z[:digit:]]`.

use sql_values::error::{SqlError, SqlResult};

use super::escape::{self, Escape};
use super::{Assertion, Node, Parser, Syntax, invalid, named_class};
use crate::char_set::CharSet;
use crate::regular::class::add_cases;

/// Pending ranges are merged above this number, so that repeated classes do not add up.
const PENDING_RANGES: usize = 1 << 14;

enum Item {
    Character(u32),
    Class(CharSet),
}

fn unbalanced() -> SqlError {
    invalid("brackets [] not balanced")
}

fn bad_range() -> SqlError {
    invalid("invalid character range")
}

/// Reads what follows an opening bracket.
pub(super) fn read(parser: &mut Parser<'_>) -> SqlResult<Node> {
    if parser.eat("[:<:]]") {
        return Ok(Node::Assert(Assertion::WordStart));
    }
    if parser.eat("[:>:]]") {
        return Ok(Node::Assert(Assertion::WordEnd));
    }
    let is_negated = parser.eat("^");
    let mut ranges = Vec::new();
    let mut is_first = true;
    let mut merge_at = PENDING_RANGES;
    // A closing bracket in the first place is an ordinary character.
    while std::mem::take(&mut is_first) || !parser.eat("]") {
        let first = item(parser)?;
        let is_range = !parser.rest.starts_with("-]") && parser.eat("-");
        let before = ranges.len();
        let mut examined = 0;
        match first {
            Item::Class(_) if is_range => return Err(bad_range()),
            Item::Class(set) => ranges.extend(set.ranges()),
            Item::Character(first) => {
                let range = match is_range.then(|| item(parser)).transpose()? {
                    None => (first, first),
                    Some(Item::Character(last)) if first <= last => (first, last),
                    Some(_) => return Err(bad_range()),
                };
                ranges.push(range);
                if parser.options.ignore_case {
                    examined = add_cases(range, parser.options.rules, &mut ranges);
                }
            }
        }
        parser.ctx.interrupt.spend_on_cache(1 + (examined + ranges.len() - before) as u32 / 16)?;
        if ranges.len() > merge_at {
            ranges = CharSet::new(ranges).ranges().to_vec();
            merge_at = ranges.len() + PENDING_RANGES;
        }
    }
    if is_negated { parser.all_but(ranges) } else { parser.set(CharSet::new(ranges)) }
}

fn item(parser: &mut Parser<'_>) -> SqlResult<Item> {
    if parser.eat("[:") {
        let name = parser.until(":]").ok_or_else(unbalanced)?;
        let (name, is_negated) =
            name.strip_prefix('^').map_or((&*name, false), |name| (name, true));
        let is_case = parser.options.ignore_case && matches!(name, "lower" | "upper");
        let class = named_class(if is_case { "alpha" } else { name }, parser.options.rules);
        let class = class.ok_or_else(|| invalid("invalid character class"))?;
        return Ok(Item::Class(if is_negated { class.complement() } else { class.clone() }));
    }
    // A collating element or an equivalence class stands for its one character.
    for (opener, closer) in [("[.", ".]"), ("[=", "=]")] {
        if parser.eat(opener) {
            let name = parser.until(closer).ok_or_else(unbalanced)?;
            let only = name.parse::<char>().map_err(|_| invalid("invalid collating element"))?;
            return Ok(Item::Character(only.into()));
        }
    }
    match parser.next().ok_or_else(unbalanced)? {
        '\\' if parser.options.syntax == Syntax::Advanced => match escape::read(parser)? {
            Escape::Character(code) => Ok(Item::Character(code)),
            Escape::Class(set) => Ok(Item::Class(set)),
            Escape::Assert(_) | Escape::Backreference(_) => Err(escape::bad()),
        },
        c => Ok(Item::Character(c.into())),
    }
}
