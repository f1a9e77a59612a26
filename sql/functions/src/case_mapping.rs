//! `lower`, `upper` and `initcap` under each collation.

use std::sync::LazyLock;

use sql_values::case::{CaseRules, fold, upper_char};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::canonical_combining_class;

use super::char_set::CharSet;
use super::regular::named_class;
use super::signature::*;
use super::{EvalContext, Function};

const DOT_ABOVE: char = '\u{307}';
const DIAERESIS: char = '\u{308}';
/// The combining class of the marks that stand above a letter.
const ABOVE: u8 = 230;

/// Splits off the rules that the binder appends to a call under another collation than the
/// database's. No function that takes them has a `smallint` parameter.
pub(super) fn split_rules(args: &[Datum]) -> (&[Datum], CaseRules) {
    match args {
        [own @ .., Datum::Int2(rules)] => (own, CaseRules::numbered(*rules)),
        own => (own, CaseRules::Database),
    }
}

/// Reserves memory for a text in another case, and for the copies on the way to it.
pub(super) fn reserve_mapped(ctx: &EvalContext<'_>, text: &str, rules: CaseRules) -> SqlResult<()> {
    let is_simple = matches!(rules, CaseRules::Database | CaseRules::Ascii);
    ctx.reserve(text.len().saturating_mul(if is_simple { 2 } else { 4 }))
}

pub(super) fn lowered(text: &str, rules: CaseRules) -> String {
    match rules {
        CaseRules::Database => fold(text).into_owned(),
        CaseRules::Ascii => text.to_ascii_lowercase(),
        CaseRules::Turkic => {
            text.replace("I\u{307}", "i").replace('I', "ı").replace('İ', "i").to_lowercase()
        }
        CaseRules::Lithuanian => with_lithuanian_dots(text).to_lowercase(),
        _ => text.to_lowercase(),
    }
}

fn raised(text: &str, rules: CaseRules) -> String {
    match rules {
        CaseRules::Database if !text.is_ascii() => text.chars().map(upper_char).collect(),
        CaseRules::Database | CaseRules::Ascii => text.to_ascii_uppercase(),
        CaseRules::Turkic => text.replace('i', "İ").to_uppercase(),
        CaseRules::Greek => without_greek_accents(text).to_uppercase(),
        CaseRules::Lithuanian => {
            let mut before = ' ';
            let is_kept = |c: &char| {
                !matches!((std::mem::replace(&mut before, *c), *c), ('i' | 'j' | 'į', DOT_ABOVE))
            };
            text.chars().filter(is_kept).collect::<String>().to_uppercase()
        }
        _ => text.to_uppercase(),
    }
}

/// Adds the dot that a Lithuanian `i` or `j` keeps below an accent.
fn with_lithuanian_dots(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        let has_accent = chars.peek().is_some_and(|next| canonical_combining_class(*next) == ABOVE);
        match c {
            'Ì' => out.extend(['I', DOT_ABOVE, '\u{300}']),
            'Í' => out.extend(['I', DOT_ABOVE, '\u{301}']),
            'Ĩ' => out.extend(['I', DOT_ABOVE, '\u{303}']),
            'I' | 'J' | 'Į' if has_accent => out.extend([c, DOT_ABOVE]),
            c => out.push(c),
        }
    }
    out
}

/// Removes the accents that Greek capitals do not carry. An accent also shows that two vowels are
/// spoken apart, so the second then gets a diaeresis. The word `ή` keeps its accent.
fn without_greek_accents(text: &str) -> String {
    let is_greek = |c: char| matches!(c, '\u{370}'..='\u{3ff}' | '\u{1f00}'..='\u{1fff}');
    let is_accent = |c: &char| matches!(c, '\u{300}'..='\u{303}' | '\u{311}' | '\u{342}');
    let is_dropped =
        |c: &char| is_accent(c) || matches!(c, '\u{304}' | '\u{306}' | '\u{313}' | '\u{314}');
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    let mut follows_accent = false;
    let mut follows_letter = false;
    while let Some(c) = chars.next() {
        let after_accent = follows_accent;
        let after_letter = follows_letter;
        follows_accent = false;
        follows_letter = c.is_alphabetic();
        if !is_greek(c) || !c.is_alphabetic() {
            out.push(c);
            continue;
        }
        let mut parts: Vec<char> = [c].into_iter().nfd().collect();
        // A letter keeps only its first few marks here; any others are copied as they are.
        let marks =
            std::iter::from_fn(|| chars.next_if(|next| canonical_combining_class(*next) > 0));
        parts.extend(marks.take(8));
        let base = upper_char(parts[0]);
        let has_accent = parts.iter().any(is_accent);
        follows_accent = has_accent && "ΑΕΗΙΟΥΩ".contains(base) && !parts.contains(&DIAERESIS);
        let is_alone = !after_letter && !chars.peek().is_some_and(|next| next.is_alphabetic());
        if base == 'Η' && has_accent && is_alone && !parts.contains(&'\u{345}') {
            out.push_str("Η\u{301}");
            continue;
        }
        parts.retain(|part| !is_dropped(part));
        parts[0] = base;
        if after_accent && matches!(base, 'Ι' | 'Υ') && !parts.contains(&DIAERESIS) {
            parts.push(DIAERESIS);
        }
        out.extend(parts.into_iter().nfc());
    }
    out
}

/// The classes of Unicode's word boundary rules, as ICU applies them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WordClass {
    Letter,
    Digit,
    /// Joins whatever it stands between, like `_`.
    Connector,
    /// Belongs to the character before it.
    Mark,
    /// Joins two letters or two digits, like `'` and `.`.
    Infix,
    LetterInfix,
    DigitInfix,
    Other,
}

fn word_class(c: char) -> WordClass {
    static CLASSES: LazyLock<[(WordClass, CharSet); 7]> = LazyLock::new(|| {
        [
            (WordClass::Letter, r"[\p{wb=ALetter}\p{wb=Hebrew_Letter}@]"),
            (WordClass::Digit, r"\p{wb=Numeric}"),
            (WordClass::Connector, r"\p{wb=ExtendNumLet}"),
            (WordClass::Mark, r"[\p{wb=Extend}\p{wb=Format}\p{wb=ZWJ}]"),
            (WordClass::Infix, r"[\p{wb=MidNumLet}']"),
            (WordClass::LetterInfix, r"[\p{wb=MidLetter}--[:\x{fe55}\x{ff1a}]]"),
            (WordClass::DigitInfix, r"\p{wb=MidNum}"),
        ]
        .map(|(class, set)| (class, CharSet::of_class(set).unwrap_or_default()))
    });
    CLASSES.iter().find(|(_, set)| set.contains(c)).map_or(WordClass::Other, |(class, _)| *class)
}

/// Returns the length of the word, or of the one other character, at the start of a text.
fn word_len(text: &str) -> usize {
    use WordClass::{Connector, Digit, DigitInfix, Infix, Letter, LetterInfix, Mark};
    let classes = text.char_indices().map(|(at, c)| (at, word_class(c)));
    let mut classes = classes.filter(|(at, class)| *at == 0 || *class != Mark).peekable();
    let Some((_, mut last)) = classes.next() else { return 0 };
    while let Some((at, class)) = classes.next() {
        let next = classes.peek().map(|(_, next)| *next);
        match (last, class, next) {
            (Letter | Digit | Connector, Letter | Digit | Connector, _) => last = class,
            (Letter, Infix | LetterInfix, Some(Letter))
            | (Digit, Infix | DigitInfix, Some(Digit)) => {}
            _ => return at,
        }
    }
    text.len()
}

/// Appends a word with its first letter or digit in title case, and the rest in lower case.
fn push_titled(word: &str, rules: CaseRules, out: &mut String) {
    let Some((at, first)) = word.char_indices().find(|(_, c)| c.is_alphanumeric()) else {
        return out.push_str(word);
    };
    let (before, word) = word.split_at(at);
    out.push_str(before);
    // A final sigma depends on the letter before it, so the word is lowered as a whole.
    let lower = lowered(word, rules);
    let own = &word[..first.len_utf8()];
    let mut rest = lower.chars();
    rest.by_ref().take(lowered(own, rules).chars().count()).for_each(drop);
    let upper = raised(own, if rules == CaseRules::Turkic { rules } else { CaseRules::Icu });
    match first {
        // A digraph has a form with only its first letter in upper case.
        'Ǆ'..='ǆ' => out.push('ǅ'),
        'Ǉ'..='ǉ' => out.push('ǈ'),
        'Ǌ'..='ǌ' => out.push('ǋ'),
        'Ǳ'..='ǳ' => out.push('ǲ'),
        // Georgian has no title case.
        'ა'..='ჿ' => out.push(first),
        'ŉ' => out.push_str(&upper),
        'ᾀ'..='ᾯ' | 'ᾳ' | 'ῃ' | 'ῳ' | 'ᾼ' | 'ῌ' | 'ῼ' => {
            out.push(upper_char(first))
        }
        'i' | 'I' if rules == CaseRules::Dutch && rest.as_str().starts_with('j') => {
            out.push_str("IJ");
            rest.next();
        }
        _ => {
            let mut letters = upper.chars();
            out.extend(letters.next());
            // An iota subscript is a capital only in upper case.
            out.push_str(&letters.as_str().replace('Ι', "\u{345}").to_lowercase());
        }
    }
    out.push_str(rest.as_str());
}

fn lower(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    let rules = split_rules(args).1;
    reserve_mapped(ctx, text, rules)?;
    Ok(Datum::text(lowered(text, rules)))
}

/// Only ICU collations have a folding that differs from lower case.
fn casefold(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    let rules = split_rules(args).1;
    reserve_mapped(ctx, text, rules)?;
    let lowered = match rules {
        CaseRules::Database | CaseRules::Ascii => return Ok(Datum::text(lowered(text, rules))),
        CaseRules::Turkic => lowered(text, rules),
        _ => text.to_lowercase(),
    };
    let mut folded = String::with_capacity(lowered.len());
    for letter in lowered.chars() {
        // The way through upper case merges variants, such as `ß` with `ss`.
        match letter {
            'ı' => folded.push(letter),
            _ => folded.extend(letter.to_uppercase().flat_map(char::to_lowercase)),
        }
    }
    Ok(Datum::text(folded))
}

fn upper(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    let rules = split_rules(args).1;
    reserve_mapped(ctx, text, rules)?;
    Ok(Datum::text(raised(text, rules)))
}

fn initcap(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut text = text(args, 0)?;
    let rules = split_rules(args).1;
    reserve_mapped(ctx, text, rules)?;
    let mut out = String::with_capacity(text.len());
    if matches!(rules, CaseRules::Database | CaseRules::Ascii) {
        let letters = named_class("alnum", rules);
        let mut in_word = false;
        out.extend(text.chars().map(|c| {
            let is_letter = letters.is_some_and(|letters| letters.contains(c));
            match std::mem::replace(&mut in_word, is_letter) {
                _ if rules == CaseRules::Ascii && !c.is_ascii() => c,
                true => sql_values::case::fold_char(c),
                false => upper_char(c),
            }
        }));
        return Ok(Datum::text(out));
    }
    while !text.is_empty() {
        ctx.spend(1)?;
        let (word, rest) = text.split_at(word_len(text));
        push_titled(word, rules, &mut out);
        text = rest;
    }
    Ok(Datum::text(out))
}

/// Functions of case, by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6412, "casefold", &[TEXT], TEXT, casefold),
    scalar(870, "lower", &[TEXT], TEXT, lower),
    scalar(871, "upper", &[TEXT], TEXT, upper),
    scalar(872, "initcap", &[TEXT], TEXT, initcap),
];
