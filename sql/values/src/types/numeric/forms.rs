//! Integers in bases 2, 8 and 16, and underscores between digits.

use std::fmt::Write;

/// The most digits in a base other than ten. The conversion takes quadratic time.
const MAX_DIGITS: usize = 4_096;

/// The base of the intermediate digits.
const BILLION: u64 = 1_000_000_000;

fn radix_of(text: &[u8]) -> Option<u32> {
    match text {
        [b'0', b'x' | b'X', ..] => Some(16),
        [b'0', b'o' | b'O', ..] => Some(8),
        [b'0', b'b' | b'B', ..] => Some(2),
        _ => None,
    }
}

/// Returns the end of the digits at `from`. An underscore may stand between two digits.
fn digits_end(text: &[u8], from: usize, radix: u32) -> usize {
    let is_digit = |at: usize| text.get(at).is_some_and(|it| char::from(*it).is_digit(radix));
    let mut end = from;
    while is_digit(end) || end > from && text.get(end) == Some(&b'_') && is_digit(end + 1) {
        end += 1;
    }
    end
}

/// Returns the length of the unsigned number that begins `text`, if it has a base or an underscore.
fn length(text: &[u8]) -> Option<usize> {
    if let Some(radix) = radix_of(text) {
        let from = 2 + usize::from(text.get(2) == Some(&b'_'));
        let end = digits_end(text, from, radix);
        return (end > from && end - from <= MAX_DIGITS).then_some(end);
    }
    let mut end = digits_end(text, 0, 10);
    // Two dots separate the bounds of a loop in PL/pgSQL.
    if text.get(end) == Some(&b'.') && text.get(end + 1) != Some(&b'.') {
        end = digits_end(text, end + 1, 10);
    }
    if matches!(text[..end], [] | [b'.']) {
        return None;
    }
    if let Some(b'e' | b'E') = text.get(end) {
        let from = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        let exponent = digits_end(text, from, 10);
        end = if exponent > from { exponent } else { end };
    }
    text[..end].contains(&b'_').then_some(end)
}

fn in_decimal(digits: impl Iterator<Item = u32>, radix: u32) -> String {
    let mut groups = vec![0];
    for digit in digits {
        let mut carry = u64::from(digit);
        for group in &mut groups {
            let value = *group * u64::from(radix) + carry;
            *group = value % BILLION;
            carry = value / BILLION;
        }
        groups.extend((carry > 0).then_some(carry));
    }
    let mut text = groups.pop().unwrap_or(0).to_string();
    for group in groups.iter().rev() {
        // Writing to a string cannot fail.
        let _ = write!(text, "{group:09}");
    }
    text
}

/// Reads the unsigned number that begins `text`, if it has a base or an underscore and no letter
/// follows it. Returns its length and its plain decimal form.
pub fn leading_number(text: &[u8]) -> Option<(usize, String)> {
    let end = length(text)?;
    if text.get(end).is_some_and(|it| it.is_ascii_alphanumeric() || matches!(it, b'_' | 0x80..)) {
        return None;
    }
    let signs = text[..end].iter().map(|byte| char::from(*byte));
    let plain = match radix_of(text) {
        Some(radix) => in_decimal(signs.skip(2).filter_map(|it| it.to_digit(radix)), radix),
        None => signs.filter(|sign| *sign != '_').collect(),
    };
    Some((end, plain))
}

/// Like [`leading_number`], for a whole text with an optional sign and surrounding blanks.
pub(crate) fn plain_form(text: &str) -> Option<String> {
    let text = text.trim_ascii();
    let bare = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (_, plain) = leading_number(bare.as_bytes()).filter(|(end, _)| *end == bare.len())?;
    Some(if text.starts_with('-') { format!("-{plain}") } else { plain })
}
