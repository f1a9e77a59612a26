//! The type definition of `tsquery`, with its text output and binary format.

use bytes::{Buf, BufMut, BytesMut};

use super::parse::parse_with;
use super::tree::{AND, Connective, NOT, Node, OR, PHRASE, Term, TsQuery, TsQueryBuilder};
use crate::error::SqlResult;
use crate::stack::grow_stack;
use crate::types::definition::{Codec, Comparisons, Form, TypeDef};
use crate::types::tsvector::{WEIGHT_LETTERS, receive_word, write_word};
use crate::types::{Datum, SqlType, TypeId, wire};

const WIRE_TERM: u8 = 1;
const WIRE_OPERATOR: u8 = 2;
/// More nodes than fit in the largest query.
const MAX_NODES: u32 = 1 << 18;

pub(in crate::types) static TSQUERY: TypeDef = TypeDef {
    array_oid: 3645,
    functions: [
        (3612, "tsqueryin"),
        (3613, "tsqueryout"),
        (3641, "tsqueryrecv"),
        (3640, "tsquerysend"),
    ],
    comparisons: Some(&Comparisons {
        less: (3662, "tsquery_lt", 3674),
        less_equal: (3663, "tsquery_le", 3675),
        equal: (3664, "tsquery_eq", 3676),
        greater_equal: (3666, "tsquery_ge", 3678),
        greater: (3667, "tsquery_gt", 3679),
        not_equal: (3665, "tsquery_ne", 3677),
        order: (3668, "tsquery_cmp"),
    }),
    examples: &["", "'a'", "'a':*AB & !( 'b' | 'c' <2> 'd' )"],
    ..TypeDef::base(SqlType::TsQuery, 3615, "tsquery", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse_with(text, &TsQueryBuilder::term),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::TsQuery, bytes) => grow_stack(|| write(TsQuery::of(bytes), 0, out)),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive,
    send,
};

/// Appends a query, in parentheses if its operator has less than the `required` precedence.
fn write(query: TsQuery<'_>, required: u8, out: &mut String) {
    match query.node() {
        Node::Empty => {}
        Node::Term(term) => {
            write_word(term.word, out);
            out.extend((term.is_prefix || term.weights != 0).then_some(':'));
            out.extend(term.is_prefix.then_some('*'));
            let weights = (0..4usize).rev().filter(|weight| term.weights & (1 << weight) != 0);
            out.extend(weights.map(|weight| WEIGHT_LETTERS[weight]));
        }
        Node::Not(operand) => {
            out.push('!');
            write(operand, u8::MAX, out);
        }
        Node::Binary(connective, ..) if connective.precedence() < required => {
            out.push_str("( ");
            write(query, 0, out);
            out.push_str(" )");
        }
        Node::Binary(connective, left, right) => {
            write(left, connective.precedence(), out);
            match connective {
                Connective::And => out.push_str(" & "),
                Connective::Or => out.push_str(" | "),
                Connective::Phrase(1) => out.push_str(" <-> "),
                Connective::Phrase(distance) => out.push_str(&format!(" <{distance}> ")),
            }
            write(right, connective.precedence() + u8::from(connective.tag() == PHRASE), out);
        }
    }
}

fn receive(_: SqlType, mut bytes: &[u8], _: u8) -> SqlResult<Datum> {
    let malformed = || wire::invalid("malformed tsquery");
    let short = |_| wire::too_short();
    let count = bytes.try_get_u32().map_err(short)?;
    if count > MAX_NODES {
        return Err(malformed());
    }
    // The operands are filled in by the second pass.
    let mut nodes = Vec::new();
    let none = TsQuery::of(&[]);
    for _ in 0..count {
        nodes.push(match bytes.try_get_u16().map_err(short)?.to_be_bytes() {
            [WIRE_TERM, weights @ 0..16] => {
                let is_prefix = bytes.try_get_u8().map_err(short)? != 0;
                Node::Term(Term { word: receive_word(&mut bytes)?, is_prefix, weights })
            }
            [WIRE_OPERATOR, NOT] => Node::Not(none),
            [WIRE_OPERATOR, AND] => Node::Binary(Connective::And, none, none),
            [WIRE_OPERATOR, OR] => Node::Binary(Connective::Or, none, none),
            [WIRE_OPERATOR, PHRASE] => {
                let distance = bytes.try_get_u16().map_err(short)?;
                Node::Binary(Connective::phrase(distance.into())?, none, none)
            }
            _ => return Err(malformed()),
        });
    }
    wire::check_consumed(bytes)?;
    let mut stack: Vec<TsQueryBuilder> = Vec::new();
    for node in nodes.into_iter().rev() {
        let mut pop = || stack.pop().ok_or_else(malformed);
        let query = match node {
            Node::Term(term) => TsQueryBuilder::term(term),
            Node::Binary(connective, ..) => {
                let right = pop()?;
                pop()?.join(connective, right)
            }
            Node::Not(_) | Node::Empty => pop()?.negate(),
        };
        stack.push(query?);
    }
    let root = stack.pop().unwrap_or_default();
    if stack.is_empty() { Ok(root.finish()) } else { Err(malformed()) }
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let Datum::Packed(TypeId::TsQuery, bytes) = value else {
        return value.send_as_natural_type(ty, out);
    };
    out.put_u32(TsQuery::of(bytes).nodes().count() as u32);
    for node in TsQuery::of(bytes).nodes() {
        match node {
            Node::Empty => {}
            Node::Term(term) => {
                out.put_slice(&[WIRE_TERM, term.weights, u8::from(term.is_prefix)]);
                out.put_slice(term.word);
                out.put_u8(0);
            }
            Node::Not(_) => out.put_slice(&[WIRE_OPERATOR, NOT]),
            Node::Binary(connective, ..) => {
                out.put_slice(&[WIRE_OPERATOR, connective.tag()]);
                if let Connective::Phrase(distance) = connective {
                    out.put_u16(distance);
                }
            }
        }
    }
}
