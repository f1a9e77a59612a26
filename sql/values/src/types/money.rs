//! `money`: an amount in cents, formatted in the "C" locale (`$1,234.56`).

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::invalid_syntax;
use super::{Datum, SqlType, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

pub(super) static MONEY: TypeDef = TypeDef {
    array_oid: 791,
    len: 8,
    align: 'd',
    category: 'N',
    functions: [(886, "cash_in"), (887, "cash_out"), (2492, "cash_recv"), (2493, "cash_send")],
    comparisons: Some(&Comparisons {
        less: (890, "cash_lt", 902),
        less_equal: (891, "cash_le", 904),
        equal: (888, "cash_eq", 900),
        greater_equal: (893, "cash_ge", 905),
        greater: (892, "cash_gt", 903),
        not_equal: (889, "cash_ne", 901),
        order: (377, "cash_cmp"),
    }),
    examples: &["-$1,234.56", "$0.00", "$0.05", "$999.99", "$1,000.00"],
    ..TypeDef::base(SqlType::Money, 790, "money", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse(text).map(Datum::money),
    write: |value, ty, format, out| match value.as_money() {
        Some(amount) => write(amount, out),
        None => value.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| {
        wire::exactly(bytes).map(|bytes| Datum::money(i64::from_be_bytes(bytes)))
    },
    send: |value, ty, out| match value.as_money() {
        Some(amount) => out.put_i64(amount),
        None => value.send_as_natural_type(ty, out),
    },
};

impl Datum {
    /// Creates a `money` value from cents.
    pub fn money(amount: i64) -> Datum {
        Datum::Packed(TypeId::Money, (amount ^ i64::MIN).to_be_bytes().as_slice().into())
    }

    /// Returns the amount in cents, or `None` if the value has another type.
    pub fn as_money(&self) -> Option<i64> {
        match self {
            Datum::Packed(TypeId::Money, bytes) => {
                Some(i64::from_be_bytes(bytes[..].try_into().ok()?) ^ i64::MIN)
            }
            _ => None,
        }
    }
}

/// Parses an amount. Signs and `$` may precede or follow it, and commas are ignored.
fn parse(text: &str) -> SqlResult<i64> {
    let is_blank = |c: char| c.is_ascii_whitespace() || c == '\x0b';
    let out_of_range = || {
        let text = format!("value \"{text}\" is out of range for type money");
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text)
    };
    let symbol = |rest: &'_ str| -> usize {
        let bare = rest.trim_start_matches(is_blank);
        let bare = bare.strip_prefix('$').unwrap_or(bare).trim_start_matches(is_blank);
        rest.len() - bare.len()
    };
    let mut rest = &text[symbol(text)..];
    let mut is_negative = rest.starts_with(['-', '(']);
    rest = rest.strip_prefix(['-', '(', '+']).unwrap_or(rest);
    rest = &rest[symbol(rest)..];
    // Accumulate as a negative number, so that `i64::MIN` fits.
    let mut amount = 0i64;
    let mut digits = 0;
    let mut is_fraction = false;
    let more = |amount: i64, digit: u8| {
        amount.checked_mul(10).and_then(|a| a.checked_sub(digit.into())).ok_or_else(out_of_range)
    };
    while let Some(next) = rest.bytes().next() {
        match next {
            b'0'..=b'9' if !is_fraction || digits < 2 => {
                amount = more(amount, next - b'0')?;
                digits += i32::from(is_fraction);
            }
            b'.' if !is_fraction => is_fraction = true,
            b',' => {}
            _ => break,
        }
        rest = &rest[1..];
    }
    if rest.starts_with(|c: char| ('5'..='9').contains(&c)) {
        amount = amount.checked_sub(1).ok_or_else(out_of_range)?;
    }
    for _ in digits..2 {
        amount = more(amount, 0)?;
    }
    for behind in rest.trim_start_matches(|c: char| c.is_ascii_digit()).chars() {
        match behind {
            '-' => is_negative = true,
            ')' | '+' | '$' => {}
            c if is_blank(c) => {}
            _ => return Err(invalid_syntax("money", text)),
        }
    }
    if is_negative { Ok(amount) } else { amount.checked_neg().ok_or_else(out_of_range) }
}

fn write(amount: i64, out: &mut String) {
    if amount < 0 {
        out.push('-');
    }
    out.push('$');
    let whole = (amount.unsigned_abs() / 100).to_string();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out.push_str(&format!(".{:02}", amount.unsigned_abs() % 100));
}
