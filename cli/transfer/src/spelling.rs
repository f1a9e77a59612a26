//! Numbers and dates in full-width characters, and numbers with a unit beside them.

use crate::date::DateTime;
use crate::number::Number;

/// A number or date in plain notation.
pub(crate) struct Respelled {
    pub text: String,
    pub had_unit: bool,
}

/// Returns the number or date that a value stands for, unless it is already plain or is neither.
/// `narrows` allows full-width characters.
pub(crate) fn respelled(text: &str, units: &[String], narrows: bool) -> Option<Respelled> {
    if units.is_empty() && text.is_ascii() || Number::parse_any(text).is_some() {
        return None;
    }
    let plain = |text: &str| -> String {
        text.chars().map(|c| if narrows { narrow(c) } else { c }).collect()
    };
    let bare = units.iter().filter_map(|unit| without(text, unit)).map(|rest| plain(&rest));
    let mut numbers = bare.map(|text| Respelled { text, had_unit: true });
    numbers.find(|number| Number::parse_any(&number.text).is_some()).or_else(|| {
        let own = plain(text);
        let is_value = Number::parse_any(&own).is_some() || DateTime::parse_any(&own).is_some();
        (own != text && is_value).then_some(Respelled { text: own, had_unit: false })
    })
}

/// Returns the ASCII character for a full-width one, which lies at a fixed distance from it.
fn narrow(c: char) -> char {
    match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        _ => c,
    }
}

/// Returns what is evidently a number's unit: a currency or percent sign, or a short word after a space.
pub(crate) fn unit_of(text: &str) -> Option<&str> {
    let sign = text.matches(['$', '€', '£', '¥', '₹', '%']).next();
    let word = text.rsplit_once(' ').map(|(_, word)| word);
    let unit =
        sign.or(word.filter(|word| word.len() <= 4 && word.chars().all(char::is_alphabetic)))?;
    Number::parse_any(&without(text, unit)?).map(|_| unit)
}

/// Removes a unit from either end. A sign or an opening parenthesis may precede it, as in `-$5`.
fn without(text: &str, unit: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['-', '\u{2212}', '+', '(']).unwrap_or(text);
    match unsigned.strip_prefix(unit) {
        Some(rest) => Some([&text[..text.len() - unsigned.len()], rest.trim_start()].concat()),
        None => Some(text.strip_suffix(unit)?.trim_end().to_owned()),
    }
}
