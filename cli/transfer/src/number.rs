//! Numbers as people and spreadsheets write them.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum DecimalMark {
    /// 1,234.5
    #[value(alias = ".")]
    Point,
    /// 1.234,5
    #[value(alias = ",")]
    Comma,
}

/// Characters that group digits with either decimal mark.
const SPACERS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}'];
/// Longer runs of digits are identifiers.
const MAX_BYTES: usize = 1_000;

/// The parts of a number. Its digits never pass through a float.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Number<'t> {
    is_negative: bool,
    /// The digits before the mark, with their grouping.
    whole: &'t str,
    pub fraction: &'t str,
    /// Includes the `e`.
    exponent: &'t str,
    /// Codes, addresses and phone numbers have this form too: `+49`, `(12)`, `123 456`, `12E3`.
    pub may_be_code: bool,
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

impl<'t> Number<'t> {
    pub(crate) fn parse(text: &'t str, mark: DecimalMark) -> Option<Self> {
        let (mark, grouping) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
        let negative = text
            .strip_prefix(['-', '\u{2212}'])
            .or_else(|| text.strip_suffix('-'))
            .or_else(|| text.strip_prefix('(')?.strip_suffix(')'));
        let rest = negative.or(text.strip_prefix('+')).unwrap_or(text);
        let (rest, exponent) = rest.split_at(rest.find(['e', 'E']).unwrap_or(rest.len()));
        let power = exponent.get(1..).map(|power| power.strip_prefix(['+', '-']).unwrap_or(power));
        if text.len() > MAX_BYTES || power.is_some_and(|power| !is_digits(power) || power.len() > 3)
        {
            return None;
        }
        let (whole, fraction) = match rest.split_once(mark) {
            Some((_, fraction)) if !is_digits(fraction) => return None,
            parts => parts.unwrap_or((rest, "")),
        };
        let mut may_be_code = text.starts_with('+')
            || text.ends_with(['-', ')'])
            || exponent.get(1..).is_some_and(is_digits);
        match whole.chars().find(|c| !c.is_ascii_digit()) {
            None if !rest.is_empty() => {}
            Some(spacer) if spacer == grouping || SPACERS.contains(&spacer) => {
                if !exponent.is_empty() || !is_grouped(whole, spacer) {
                    return None;
                }
                may_be_code |= spacer == ' ' || whole.matches('.').count() == 3;
            }
            _ => return None,
        }
        Some(Number { is_negative: negative.is_some(), whole, fraction, exponent, may_be_code })
    }

    /// Parses with whichever mark fits.
    pub(crate) fn parse_any(text: &'t str) -> Option<Self> {
        Self::parse(text, DecimalMark::Point).or_else(|| Self::parse(text, DecimalMark::Comma))
    }

    pub(crate) fn has_leading_zero(&self) -> bool {
        self.whole.len() > 1 && self.whole.starts_with('0')
    }

    /// Returns the groups of digits before the mark.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.whole.split(|c: char| !c.is_ascii_digit())
    }

    /// Returns whether it has digits beyond a number of decimal places, which may be negative.
    pub(crate) fn exceeds_scale(&self, scale: i32) -> bool {
        let power = self.exponent.get(1..).and_then(|power| power.parse::<i32>().ok());
        let digits =
            || self.whole.chars().filter(char::is_ascii_digit).chain(self.fraction.chars());
        let dropped = self.fraction.len() as i32 - power.unwrap_or(0) - scale;
        digits().rev().take(usize::try_from(dropped).unwrap_or(0)).any(|digit| digit != '0')
    }

    /// Returns whether the float that `parse` makes has other digits. It keeps `safe` digits always.
    pub(crate) fn exceeds_float(&self, safe: u32, parse: fn(&str) -> Option<f64>) -> bool {
        if self.whole.len() + self.fraction.len() <= safe as usize {
            return false;
        }
        let all = self.whole.chars().filter(char::is_ascii_digit).chain(self.fraction.chars());
        let all: String = all.collect();
        let digits = all.trim_matches('0');
        parse(&self.to_sql()).is_some_and(|value| {
            let kept = format!("{:.*e}", digits.len().saturating_sub(1), value.abs());
            !kept.replace('.', "").starts_with(digits)
        })
    }

    pub(crate) fn fits_bigint(&self) -> bool {
        self.fraction.is_empty()
            && self.exponent.is_empty()
            && (self.whole.len() < 19 || self.to_sql().parse::<i64>().is_ok())
    }

    /// Drops a fraction of zeros, which an integer column would refuse.
    pub(crate) fn without_zero_fraction(self) -> Self {
        let is_zero = self.fraction.bytes().all(|digit| digit == b'0');
        if is_zero { Number { fraction: "", ..self } } else { self }
    }

    pub(crate) fn write(&self, out: &mut String) {
        out.extend(self.is_negative.then_some('-'));
        out.extend(self.whole.is_empty().then_some('0'));
        out.extend(self.whole.chars().filter(char::is_ascii_digit));
        out.extend((!self.fraction.is_empty()).then_some('.'));
        out.extend([self.fraction, self.exponent]);
    }

    pub(crate) fn to_sql(self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }
}

fn is_grouped(whole: &str, spacer: char) -> bool {
    let mut groups = whole.split(spacer);
    groups.next().is_some_and(|first| is_digits(first) && first.len() <= 3)
        && !whole.starts_with('0')
        && groups.all(|group| group.len() == 3 && is_digits(group))
}

/// Returns whether the text is NaN or an infinity.
pub(crate) fn is_special(text: &str) -> bool {
    ["nan", "inf", "-inf", "infinity", "-infinity"]
        .iter()
        .any(|word| text.eq_ignore_ascii_case(word))
}
