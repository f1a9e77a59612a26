//! Tests of splitting long texts into chunks.

use sql_parse::scan::{PIECE, Part, part};

/// Splits a text at its first split point, by prepending a full chunk.
fn cuts(text: &str) -> Vec<&str> {
    let long = format!("{}{text}", "x".repeat(PIECE));
    let Part { end, .. } = part(&long, 0);
    let first = end - PIECE;
    vec![&text[..first], &text[first..]]
}

#[test]
fn nothing_is_cut_within_a_token() {
    assert_eq!(cuts("'a, b' c"), ["'a, b' ", "c"]);
    // A chunk ends before a literal with escapes.
    assert_eq!(cuts("+E'\\', b' c"), ["+", "E'\\', b' c"]);
    assert_eq!(cuts("+U&'a', b' c"), ["+", "U&'a', b' c"]);
    // An `e` at the end of a word does not start an escape string.
    assert_eq!(cuts("e'\\', b'"), ["e'\\',", " b'"]);
    assert_eq!(cuts("+$a$ $$, $a$, c"), ["+$a$ $$, $a$,", " c"]);
    // A `$` inside a word does not start a dollar quote.
    assert_eq!(cuts("$a, b$a, c"), ["$a,", " b$a, c"]);
    assert_eq!(cuts("+$1, c"), ["+$1,", " c"]);
    assert_eq!(cuts("+--, b\n, c"), ["+--, b\n", ", c"]);
    assert_eq!(cuts("+/*, /*,*/ b*/, c"), ["+/*, /*,*/ b*/,", " c"]);
    assert_eq!(cuts("\"a\"\", b\";c"), ["\"a\"\", b\";", "c"]);
    assert_eq!(cuts("'open, and more"), ["'open, and more", ""]);
}
