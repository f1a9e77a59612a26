//! The `fuzzystrmatch` extension: edit distance and Soundex.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

const MAX_CHARS: usize = 255;

/// Computes the exact distance. That also serves `levenshtein_less_equal`, which may return any
/// larger value once the distance exceeds its bound.
fn levenshtein(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let target = text(args, 1)?;
    let cost = |at| if args.len() >= 5 { int(args, at) } else { Ok(1) };
    let insert = cost(2)?;
    let delete = cost(3)?;
    let replace = cost(4)?;
    let from = source.chars().count();
    let to = target.chars().count();
    let distance = if from == 0 || to == 0 {
        from as i64 * delete + to as i64 * insert
    } else if from.max(to) > MAX_CHARS {
        let text = format!("levenshtein argument exceeds maximum length of {MAX_CHARS} characters");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    } else {
        ctx.spend(from * to / 256)?;
        let mut row: Vec<i64> = (0..=to as i64).map(|len| len * insert).collect();
        for old in source.chars() {
            let mut diagonal = row[0];
            row[0] += delete;
            for (at, new) in target.chars().enumerate() {
                let replaced = diagonal + if old == new { 0 } else { replace };
                diagonal = row[at + 1];
                row[at + 1] = replaced.min(diagonal + delete).min(row[at] + insert);
            }
        }
        row[to]
    };
    let overflow = |_| SqlError::new(SqlState::new("22003"), "integer out of range");
    i32::try_from(distance).map(Datum::Int4).map_err(overflow)
}

/// Returns the four-character code, or nothing if the text has no ASCII letter.
fn soundex(text: &str) -> String {
    const GROUPS: [&str; 6] = ["BFPV", "CGJKQSXZ", "DT", "L", "MN", "R"];
    let digit = |c: char| ('1'..).zip(GROUPS).find(|(_, all)| all.contains(c)).map_or(c, |it| it.0);
    let mut chars = text.chars().map(|c| c.to_ascii_uppercase());
    let Some(first) = chars.find(char::is_ascii_alphabetic) else { return String::new() };
    let mut previous = digit(first);
    let digits = chars.filter_map(|c| {
        let is_new = std::mem::replace(&mut previous, digit(c)) != previous;
        (is_new && previous != c).then_some(previous)
    });
    [first].into_iter().chain(digits).chain(['0'; 3]).take(4).collect()
}

fn difference(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [a, b] = [text(args, 0)?, text(args, 1)?].map(|text| format!("{:4}", soundex(text)));
    Ok(Datum::Int4(a.bytes().zip(b.bytes()).filter(|(a, b)| a == b).count() as i32))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(13_700, "levenshtein", &[TEXT, TEXT], INT4, levenshtein),
    scalar(13_701, "levenshtein", &[TEXT, TEXT, INT4, INT4, INT4], INT4, levenshtein),
    scalar(13_702, "levenshtein_less_equal", &[TEXT, TEXT, INT4], INT4, levenshtein),
    scalar(13_703, "levenshtein_less_equal", &[TEXT, TEXT, INT4, INT4, INT4, INT4], INT4, levenshtein),
    scalar(13_704, "soundex", &[TEXT], TEXT, |_, args| Ok(Datum::text(soundex(text(args, 0)?)))),
    scalar(13_705, "difference", &[TEXT, TEXT], INT4, difference),
];
