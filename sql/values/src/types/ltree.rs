//! `ltree`, a path of labels, and `lquery`, a pattern for such paths.
//!
//! A path is stored as its labels, each followed by a space. Byte order is then label order, and
//! ancestors are prefixes. A pattern is stored as its canonical text.

use std::fmt;

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::{Datum, SqlType, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// The maximum number of labels in a path, and of items in a pattern.
pub const MAX_LEVELS: usize = 65_535;
const MAX_LABEL_CHARS: usize = 1_000;
const WIRE_VERSION: u8 = 1;

pub(super) static LTREE: TypeDef = TypeDef {
    array_oid: 13_801,
    functions: [
        (13_802, "ltree_in"),
        (13_803, "ltree_out"),
        (13_804, "ltree_recv"),
        (13_805, "ltree_send"),
    ],
    comparisons: Some(&Comparisons {
        less: (13_820, "ltree_lt", 13_860),
        less_equal: (13_821, "ltree_le", 13_861),
        equal: (13_822, "ltree_eq", 13_862),
        greater_equal: (13_823, "ltree_ge", 13_863),
        greater: (13_824, "ltree_gt", 13_864),
        not_equal: (13_825, "ltree_ne", 13_865),
        order: (13_826, "ltree_cmp"),
    }),
    examples: &["", "a", "a.z", "a-b", "a_b.c"],
    ..TypeDef::base(SqlType::Ltree, 13_800, "ltree", Form::Packed, CODEC)
};

pub(super) static LQUERY: TypeDef = TypeDef {
    array_oid: 13_811,
    functions: [
        (13_812, "lquery_in"),
        (13_813, "lquery_out"),
        (13_814, "lquery_recv"),
        (13_815, "lquery_send"),
    ],
    ordered: false,
    examples: &["!a|b%@*{2,}", "*{,3}.z", "a.*"],
    ..TypeDef::base(SqlType::Lquery, 13_810, "lquery", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, _| parse(ty, text),
    write: |value, ty, format, out| match value {
        Datum::Packed(TypeId::Ltree | TypeId::Lquery, bytes) => out.push_str(&to_text(bytes)),
        other => other.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, _| match bytes {
        [WIRE_VERSION, text @ ..] => parse(ty, wire::checked_text(text)?),
        _ => {
            Err(SqlError::new(SqlState::new("22P03"), format!("unsupported {} version", ty.name())))
        }
    },
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Ltree | TypeId::Lquery, bytes) => {
            out.put_u8(WIRE_VERSION);
            out.put_slice(to_text(bytes).as_bytes());
        }
        other => other.send_as_natural_type(ty, out),
    },
};

fn as_str(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}

/// Returns the text form of a stored path or pattern.
pub fn to_text(bytes: &[u8]) -> String {
    as_str(bytes).trim_end().replace(' ', ".")
}

/// Returns the labels of a stored path.
pub fn labels(bytes: &[u8]) -> impl Iterator<Item = &str> {
    as_str(bytes).split_terminator(' ')
}

/// Returns the stored forms of a path's ancestors, from the empty path to the path itself.
pub fn ancestors(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..=bytes.len()).map(move |len| &bytes[..len]).filter(|path| matches!(path, [] | [.., b' ']))
}

fn too_many_levels(ty: &str) -> SqlError {
    let text = format!("number of {ty} levels exceeds the maximum allowed ({MAX_LEVELS})");
    SqlError::new(SqlState::new("54000"), text)
}

fn syntax_error(ty: &str, level: usize) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("{ty} syntax error at level {}", level + 1)).hint(
        format!("A label has 1 to {MAX_LABEL_CHARS} letters, digits, underscores and hyphens."),
    )
}

fn is_label(text: &str) -> bool {
    (1..=MAX_LABEL_CHARS).contains(&text.chars().count())
        && text.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'))
}

/// Checks labels and joins them into a path.
pub fn from_labels<'a>(labels: impl Iterator<Item = &'a str>) -> SqlResult<Datum> {
    let mut path = String::new();
    for (level, label) in labels.enumerate() {
        if level == MAX_LEVELS {
            return Err(too_many_levels("ltree"));
        }
        if !is_label(label) {
            return Err(syntax_error("ltree", level));
        }
        path.extend([label, " "]);
    }
    Ok(Datum::Packed(TypeId::Ltree, path.into_bytes().into()))
}

/// Splits the text form of a path, without checking the labels.
pub fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split('.').filter(move |_| !text.is_empty())
}

fn parse(ty: SqlType, text: &str) -> SqlResult<Datum> {
    if ty.underlying() == SqlType::Ltree {
        return from_labels(split(text));
    }
    let mut items = Vec::new();
    for (level, item) in text.split('.').enumerate() {
        if level == MAX_LEVELS {
            return Err(too_many_levels("lquery"));
        }
        items.push(Item::parse(item).ok_or_else(|| syntax_error("lquery", level))?.to_string());
    }
    Ok(Datum::Packed(TypeId::Lquery, items.join(".").into_bytes().into()))
}

/// Returns the items of a stored pattern.
pub fn items(bytes: &[u8]) -> impl Iterator<Item = Item<'_>> {
    as_str(bytes).split('.').filter_map(Item::parse)
}

/// Returns the stored form of an ancestor of all paths that match a pattern.
pub fn fixed_prefix(pattern: &[u8]) -> Vec<u8> {
    let fixed = as_str(pattern).split('.').take_while(|item| is_label(item));
    fixed.flat_map(|label| label.bytes().chain(*b" ")).collect()
}

/// One level of a pattern.
pub struct Item<'a> {
    is_negated: bool,
    /// `*`, or labels with their modifiers, separated by `|`.
    choices: &'a str,
    quantifier: Option<(usize, usize)>,
}

impl<'a> Item<'a> {
    const MODIFIERS: [char; 3] = ['%', '@', '*'];

    fn parse(text: &'a str) -> Option<Self> {
        let bound = |digits: &str, default: usize| match digits {
            "" => Some(default),
            _ if digits.starts_with('+') => None,
            _ => digits.parse::<u16>().ok().map(usize::from),
        };
        let (body, quantifier) = match text.split_once('{') {
            None => (text, None),
            Some((body, bounds)) => {
                let bounds = bounds.strip_suffix('}').filter(|bounds| !bounds.is_empty())?;
                let (min, max) = bounds.split_once(',').unwrap_or((bounds, bounds));
                (body, Some((bound(min, 0)?, bound(max, MAX_LEVELS)?)))
            }
        };
        let choices = body.strip_prefix('!').unwrap_or(body);
        let item = Item { is_negated: body.starts_with('!'), choices, quantifier };
        let is_valid = body == "*" || item.choices().all(|(label, _)| is_label(label));
        (is_valid && quantifier.is_none_or(|(min, max)| min <= max)).then_some(item)
    }

    /// Returns each alternative label with its modifiers.
    fn choices(&self) -> impl Iterator<Item = (&str, &str)> {
        let choices = self.choices.split('|');
        choices.map(|choice| choice.split_at(choice.trim_end_matches(Self::MODIFIERS).len()))
    }

    /// Returns the minimum and maximum number of labels that the item matches.
    pub fn repetitions(&self) -> (usize, usize) {
        self.quantifier.unwrap_or(if self.choices == "*" { (0, MAX_LEVELS) } else { (1, 1) })
    }

    /// Tests one label. `spend` accounts for the work and may cancel it.
    pub fn accepts(&self, label: &str, spend: &dyn Fn(usize) -> SqlResult<()>) -> SqlResult<bool> {
        if self.choices == "*" {
            return Ok(true);
        }
        for (wanted, modifiers) in self.choices() {
            spend(1 + wanted.len() * label.len() / 1_024)?;
            let is_match = match modifiers.contains('@') {
                true => fits(&wanted.to_lowercase(), modifiers, &label.to_lowercase()),
                false => fits(wanted, modifiers, label),
            };
            if is_match {
                return Ok(!self.is_negated);
            }
        }
        Ok(self.is_negated)
    }
}

/// Compares labels: by prefix with `*`, and by underscore-separated words with `%`.
fn fits(wanted: &str, modifiers: &str, label: &str) -> bool {
    let is_prefix = modifiers.contains('*');
    let same = |wanted: &str, own: &str| own == wanted || is_prefix && own.starts_with(wanted);
    if !modifiers.contains('%') {
        return same(wanted, label);
    }
    wanted.split('_').all(|word| word.is_empty() || label.split('_').any(|own| same(word, own)))
}

impl fmt::Display for Item<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = if self.is_negated { "!" } else { "" };
        for (label, modifiers) in self.choices() {
            let sorted: String =
                Self::MODIFIERS.iter().filter(|c| modifiers.contains(**c)).collect();
            write!(f, "{before}{label}{sorted}")?;
            before = "|";
        }
        match self.quantifier {
            None => Ok(()),
            Some((0, MAX_LEVELS)) => f.write_str(if self.choices == "*" { "" } else { "{,}" }),
            Some((min, max)) if min == max => write!(f, "{{{min}}}"),
            Some((0, max)) => write!(f, "{{,{max}}}"),
            Some((min, MAX_LEVELS)) => write!(f, "{{{min},}}"),
            Some((min, max)) => write!(f, "{{{min},{max}}}"),
        }
    }
}
