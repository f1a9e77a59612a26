//! Tests of editing SQL text.

use sql_parse::{Edits, edited, without_parentheses};

#[test]
fn enclosing_parentheses_are_removed() {
    assert_eq!(without_parentheses("(( a = ')' ))"), "a = ')'");
    assert_eq!(without_parentheses("(a) or (b)"), "(a) or (b)");
    assert_eq!(without_parentheses(r"(a = E'\'') or (b = E'\'')"), r"(a = E'\'') or (b = E'\'')");
}

#[test]
fn edits_are_by_characters() {
    let edits = Edits::from([(1, (1, "a.".into())), (3, (4, "12".into())), (5, (5, "!".into()))]);
    assert_eq!(edited("äö*ü?", &edits), "a.äö12ü!?");
}
