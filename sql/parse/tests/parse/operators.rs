//! Compares the precedence of every pair of operators with PostgreSQL's.

use sql_parse::{Statement, parse};

/// Returns an expression's tree without positions and parentheses, or its error.
fn tree(text: &str) -> Result<String, String> {
    let text = format!("select {text} from t");
    let parsed = parse(&text).map_err(|error| error.state.as_str().to_owned())?;
    let Statement::Query(query) = &parsed[0].statement else { panic!("{text} is no query") };
    let printed = format!("{:?}", *query.ast);
    // For each open parenthesis, whether it is kept.
    let (mut bare, mut open, mut rest) = (String::new(), Vec::new(), printed.as_str());
    while let Some(next) = rest.chars().next() {
        if ["position: Some(", "end: Some(", "Location("].iter().any(|it| rest.starts_with(it)) {
            rest = rest.split_once(')').unwrap().1;
        } else if let Some(inner) = rest.strip_prefix("Nested(") {
            open.push(false);
            rest = inner;
        } else {
            open.extend((next == '(').then_some(true));
            bare.extend((next != ')' || open.pop().unwrap()).then_some(next));
            rest = &rest[next.len_utf8()..];
        }
    }
    Ok(bare)
}

#[test]
fn operators_group_as_in_postgresql() {
    let file = include_str!("../../../testdata/precedence.tsv");
    let mut wrong = Vec::new();
    let mut count = 0;
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        let (written, grouped) = line.split_once('\t').expect("two columns");
        count += 1;
        let found = tree(written);
        let same = match grouped {
            "!42601" => found.as_ref().is_err_and(|error| error == "42601"),

            _ => found.is_ok() && found == tree(grouped),
        };
        if !same {
            let (Ok(found) | Err(found)) = found;
            wrong.push(format!("{written}\n    is {grouped}\n    not {found}"));
        }
    }
    assert!(count > 8000, "only {count} records");
    assert!(wrong.is_empty(), "{} of {count} are wrong\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_subscript_or_field_needs_parentheses_around_an_operation() {
    for text in ["a in (1)[1]", "a is null.b"] {
        assert!(sql_parse::parse_expression(text).is_err(), "{text}");
    }
}
