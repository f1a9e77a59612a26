//! Tests of printing and editing stored queries.

use sql_parse::{CurrentNames, Edits, Name, display_query, edited, without_parentheses};

fn shown(text: &str) -> String {
    let table = |name: &Name| {
        let columns = if name.name == "c" { vec!["x".to_owned()] } else { Vec::new() };
        let alias = (name.name == "old").then(|| "old".to_owned());
        Some(CurrentNames {
            name: format!("s.{}", name.name.replace("old", "new")),
            alias,
            columns,
        })
    };
    display_query(text, &mut { table }).unwrap()
}

#[test]
fn queries_are_shown_with_current_names() {
    assert_eq!(
        shown("select a.x, 'ü'::mood from a where a.x > 1 and a.y is distinct from 2 order by 1"),
        " SELECT a.x,\n    'ü'::mood\n   FROM s.a\n  WHERE (a.x > 1 and a.y is distinct from 2)\n  ORDER BY 1;"
    );
    assert_eq!(shown("select 1 from old, b z"), " SELECT 1\n   FROM s.new old, s.b z;");
    assert_eq!(shown("select x from c"), " SELECT x\n   FROM s.c c(x);");
    assert_eq!(shown("select x from c d"), " SELECT x\n   FROM s.c d(x);");
    assert_eq!(
        shown("with a as (select 1) select * from a, b"),
        " with a as (select 1) select * from a, s.b;"
    );
}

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
