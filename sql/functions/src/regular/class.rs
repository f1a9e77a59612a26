//! Character classes such as `[:alpha:]`, and the cases of characters, under each collation.

use std::sync::{LazyLock, OnceLock};

use sql_values::case::{CaseRules, fold_char, upper_char};

use crate::char_set::CharSet;

/// Each class's name, and its characters under "C", the database collation and ICU. The database
/// collation follows the C library, which counts digits of other scripts as letters.
const CLASSES: [(&str, [&str; 3]); 14] = [
    ("alnum", ["[[:alnum:]]", r"[\p{Alphabetic}\p{Nd}]", r"[\p{L}\p{Nd}]"]),
    ("alpha", ["[[:alpha:]]", r"[\p{Alphabetic}\p{Nd}--0-9]", r"\p{L}"]),
    ("ascii", ["[[:ascii:]]"; 3]),
    ("blank", [r"[\t ]"; 3]),
    ("cntrl", [r"\p{Cc}"; 3]),
    ("digit", ["[0-9]", "[0-9]", r"\p{Nd}"]),
    (
        "graph",
        ["[!-~]", r"[[^\p{Cc}\p{Cn}\p{Z}]\xa0\x{2007}\x{202f}]", r"[^\p{Cc}\p{Cf}\p{Cn}\p{Z}]"],
    ),
    ("lower", ["[a-z]", r"[\p{Lowercase}ǅǈǋǲ]", r"\p{Ll}"]),
    ("print", ["[ -~]", r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]", r"\P{C}"]),
    (
        "punct",
        [
            "[[:punct:]]",
            r"[[^\p{Cc}\p{Cn}\p{Z}\p{Alphabetic}\p{Nd}]\xa0\x{2007}\x{202f}]",
            r"\p{P}",
        ],
    ),
    (
        "space",
        ["[[:space:]]", r"[\t-\r\p{Z}--[\xa0\x{2007}\x{202f}]]", r"[\t-\r\x1c-\x1f\x85\p{Z}]"],
    ),
    ("upper", ["[A-Z]", r"[\p{Uppercase}\p{Lt}]", r"\p{Lu}"]),
    ("word", ["[[:word:]]", r"[\p{Alphabetic}\p{Nd}_]", r"[\p{L}\p{Nd}_]"]),
    ("xdigit", ["[[:xdigit:]]"; 3]),
];

/// Returns the class of this name, if there is one.
pub(crate) fn named_class(name: &str, rules: CaseRules) -> Option<&'static CharSet> {
    static SETS: [[OnceLock<Option<CharSet>>; 3]; CLASSES.len()] =
        [const { [const { OnceLock::new() }; 3] }; CLASSES.len()];
    let at = CLASSES.iter().position(|(known, _)| *known == name)?;
    let column = match rules {
        CaseRules::Ascii => 0,
        CaseRules::Database => 1,
        _ => 2,
    };
    SETS[at][column].get_or_init(|| CharSet::of_class(CLASSES[at].1[column])).as_ref()
}

/// Returns the lower and the upper case of a character. No language changes them in a pattern.
pub(super) fn cases(code: u32, rules: CaseRules) -> [u32; 2] {
    match char::from_u32(code) {
        Some(c) if c.is_ascii() || rules != CaseRules::Ascii => {
            [fold_char(c).into(), upper_char(c).into()]
        }
        _ => [code; 2],
    }
}

/// Adds the cases of the characters in a range that lie outside it. Returns the number of
/// characters that it examined.
pub(super) fn add_cases(range: (u32, u32), rules: CaseRules, out: &mut Vec<(u32, u32)>) -> usize {
    /// A longer range is looked up in the list of characters that have cases.
    const SHORT: u32 = 1 << 10;
    static CASED: LazyLock<Vec<u32>> = LazyLock::new(|| {
        // Only the first two planes have cased letters.
        (0..0x2_0000).filter(|code| cases(*code, CaseRules::Database) != [*code; 2]).collect()
    });
    let codes = range.0..=range.1;
    let members: Vec<u32> = match range.1 - range.0 {
        ..SHORT => codes.clone().collect(),
        _ => CASED.iter().copied().filter(|code| codes.contains(code)).collect(),
    };
    let others = members.iter().flat_map(|code| cases(*code, rules));
    out.extend(others.filter(|code| !codes.contains(code)).map(|code| (code, code)));
    members.len()
}
