//! The stored form of a `tsquery`, which can be evaluated without decoding.
//!
//! Nodes are in postfix order and end with a tag. A term has its word, weights and prefix flag. An
//! operator follows its operands and has the length of the right one (four bytes), its distance
//! and its depth (two bytes each). Numbers are big-endian. The empty query has no bytes.

use bytes::BufMut;

use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::tsvector::check_word;
use crate::types::{Datum, TypeId};

const TERM: u8 = 0;
/// The operators' tags are also their codes in the wire format.
pub(super) const NOT: u8 = 1;
pub(super) const AND: u8 = 2;
pub(super) const OR: u8 = 3;
pub(super) const PHRASE: u8 = 4;

/// The greatest depth. One call of [`crate::stack::grow_stack`] covers a recursion this deep.
const MAX_DEPTH: u16 = 10_000;
const MAX_BYTES: usize = 1 << 20;
const MAX_DISTANCE: u16 = 16_384;

/// A lexeme to search for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term<'a> {
    /// The word in UTF-8.
    pub word: &'a [u8],
    /// True if every lexeme that starts with the word matches.
    pub is_prefix: bool,
    /// A bit for each accepted weight, or zero to accept all.
    pub weights: u8,
}

impl Term<'_> {
    /// Returns whether an occurrence with this weight matches.
    #[inline]
    pub fn accepts(self, weight: u8) -> bool {
        self.weights == 0 || self.weights & (1 << weight) != 0
    }
}

/// A binary operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connective {
    /// `&`
    And,
    /// `|`
    Or,
    /// `<N>`: the right operand starts this many positions after the left one ends.
    Phrase(u16),
}

impl Connective {
    /// Creates a phrase operator. Fails with 22023 if the distance is out of range.
    pub fn phrase(distance: i64) -> SqlResult<Connective> {
        let distance = u16::try_from(distance).ok().filter(|distance| *distance <= MAX_DISTANCE);
        distance.map(Connective::Phrase).ok_or_else(|| {
            let text = format!(
                "distance in phrase operator must be an integer value between zero and \
                 {MAX_DISTANCE} inclusive"
            );
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        })
    }

    pub(super) fn precedence(self) -> u8 {
        match self {
            Connective::Or => 1,
            Connective::And => 2,
            Connective::Phrase(_) => 3,
        }
    }

    pub(super) fn tag(self) -> u8 {
        match self {
            Connective::And => AND,
            Connective::Or => OR,
            Connective::Phrase(_) => PHRASE,
        }
    }
}

/// The root of a query.
#[derive(Clone, Copy, Debug)]
pub enum Node<'a> {
    /// The query without terms, which matches nothing. It is never an operand.
    Empty,
    /// A lexeme.
    Term(Term<'a>),
    /// `!`
    Not(TsQuery<'a>),
    /// A binary operator with its left and right operands.
    Binary(Connective, TsQuery<'a>, TsQuery<'a>),
}

/// A view of a stored query, or of one of its operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TsQuery<'a>(&'a [u8]);

impl<'a> TsQuery<'a> {
    /// Views the bytes of a datum.
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Self {
        TsQuery(bytes)
    }

    /// Decodes the root.
    #[inline]
    pub fn node(self) -> Node<'a> {
        match self.0 {
            [word @ .., weights, prefix, TERM] => {
                Node::Term(Term { word, is_prefix: *prefix != 0, weights: *weights })
            }
            [operands @ .., a, b, c, d, high, low, _, _, tag] => {
                let connective = match *tag {
                    NOT => return Node::Not(TsQuery(operands)),
                    AND => Connective::And,
                    OR => Connective::Or,
                    _ => Connective::Phrase(u16::from_be_bytes([*high, *low])),
                };
                let right = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                let (left, right) = operands.split_at(operands.len().saturating_sub(right));
                Node::Binary(connective, TsQuery(left), TsQuery(right))
            }
            _ => Node::Empty,
        }
    }

    /// Returns the number of operators on the longest path from the root.
    pub fn depth(self) -> u16 {
        match self.0 {
            [.., high, low, tag] if *tag != TERM => u16::from_be_bytes([*high, *low]),
            _ => 0,
        }
    }

    /// Returns all nodes in the wire format's order: an operator, its right operand, its left one.
    pub fn nodes(self) -> impl Iterator<Item = Node<'a>> {
        let mut next = Some(self);
        let mut pending = Vec::new();
        std::iter::from_fn(move || {
            let node = next.take().or_else(|| pending.pop())?.node();
            match node {
                Node::Empty => return None,
                Node::Term(_) => {}
                Node::Not(operand) => next = Some(operand),
                Node::Binary(_, left, right) => {
                    pending.push(left);
                    next = Some(right);
                }
            }
            Some(node)
        })
    }

    /// Returns the equal query that has no weights and no prefix marks.
    pub fn unmarked(self) -> Datum {
        let mut bytes = self.0.to_vec();
        for term in self.terms() {
            let marks = term.word.as_ptr_range().end.addr() - self.0.as_ptr().addr();
            bytes[marks..marks + 2].fill(0);
        }
        Datum::Packed(TypeId::TsQuery, bytes.into())
    }

    /// Returns the terms from right to left.
    pub fn terms(self) -> impl Iterator<Item = Term<'a>> {
        self.nodes().filter_map(|node| if let Node::Term(term) = node { Some(term) } else { None })
    }
}

/// A query under construction. The default, an empty query, stands for a stop word: operators drop
/// it, and phrases add the position that it occupied to their distance.
#[derive(Clone, Default)]
pub struct TsQueryBuilder {
    bytes: Vec<u8>,
    /// The distances of dropped phrase operators before and after the query. They are equal while
    /// the query is empty.
    gaps: (u16, u16),
}

impl From<TsQuery<'_>> for TsQueryBuilder {
    fn from(query: TsQuery<'_>) -> Self {
        TsQueryBuilder { bytes: query.0.to_vec(), gaps: (0, 0) }
    }
}

impl TsQueryBuilder {
    /// Creates a query of one term.
    pub fn term(term: Term<'_>) -> SqlResult<Self> {
        check_word(term.word)?;
        let bytes = [term.word, &[term.weights, u8::from(term.is_prefix), TERM]].concat();
        Ok(TsQueryBuilder { bytes, gaps: (0, 0) })
    }

    /// Returns whether the query has no terms.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn append(mut self, tag: u8, distance: u16, right: &[u8]) -> SqlResult<Self> {
        let depth = TsQuery(&self.bytes).depth().max(TsQuery(right).depth()) + 1;
        if depth > MAX_DEPTH || self.bytes.len() + right.len() > MAX_BYTES {
            let detail =
                format!("The limits are {MAX_DEPTH} chained operators and {MAX_BYTES} bytes.");
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large");
            return Err(error.detail(detail));
        }
        self.bytes.put_slice(right);
        self.bytes.put_u32(right.len() as u32);
        self.bytes.put_u16(distance);
        self.bytes.put_u16(depth);
        self.bytes.put_u8(tag);
        Ok(self)
    }

    /// Negates the query.
    pub fn negate(self) -> SqlResult<Self> {
        if self.is_empty() { Ok(self) } else { self.append(NOT, 0, &[]) }
    }

    /// Combines the query with a right operand.
    pub fn join(self, connective: Connective, right: Self) -> SqlResult<Self> {
        let Connective::Phrase(distance) = connective else {
            return match (self.is_empty(), right.is_empty()) {
                (true, true) => Ok(Self { gaps: self.gaps.max(right.gaps), ..self }),
                (true, false) => Ok(right),
                (false, true) => Ok(self),
                _ => Self { gaps: (0, 0), ..self }.append(connective.tag(), 0, &right.bytes),
            };
        };
        let between = (self.gaps.1 + distance.min(MAX_DISTANCE) + right.gaps.0).min(MAX_DISTANCE);
        let before = self.gaps.0;
        let after = right.gaps.1;
        match (self.is_empty(), right.is_empty()) {
            (true, true) => Ok(Self { gaps: (between, between), ..self }),
            (true, false) => Ok(Self { gaps: (between, after), ..right }),
            (false, true) => Ok(Self { gaps: (before, between), ..self }),
            _ => Self { gaps: (before, after), ..self }.append(PHRASE, between, &right.bytes),
        }
    }

    /// Creates the value.
    pub fn finish(self) -> Datum {
        Datum::Packed(TypeId::TsQuery, self.bytes.into())
    }
}
