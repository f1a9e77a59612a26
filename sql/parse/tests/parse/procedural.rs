//! Tests of the PL/pgSQL parser.

use sql_parse::procedural::{Action, Block, DeclaredKind, Destination};

fn steps(text: &str) -> Vec<Action> {
    let block = Block::read(text).unwrap_or_else(|error| panic!("{text}: {}", error.message));
    block.steps.into_iter().map(|step| step.action).collect()
}

#[test]
fn embedded_sql_is_kept_as_text() {
    let text = "
        declare n int := 0; r t%rowtype; -- a comment; with a semicolon
        begin
            n := case when n > 0 then 1 else 2 end;
            for i in 1..10 by 2 loop n := n + i; end loop;
            select a, 'x;' into strict r.a, n from t where b = 'into';
            insert into t values (n) returning a into n;
            return n;
        end";
    let block = Block::read(text).unwrap();
    assert_eq!(block.declared.len(), 2);
    assert_eq!(block.declared[0].default.as_deref(), Some("0"));
    assert_eq!(block.declared[1].kind, DeclaredKind::RowOf(vec!["t".into()]));
    assert_eq!(block.steps[0].line, 4);
    let actions = steps(text);
    assert_eq!(actions[0], Action::Assign("n".into(), "case when n > 0 then 1 else 2 end".into()));
    let Action::Count { bounds, step, .. } = &actions[1] else { panic!("{:?}", actions[1]) };
    assert_eq!((bounds, step.as_deref()), (&["1".into(), "10".into()], Some("2")));
    let into = Destination { targets: vec!["r.a".into(), "n".into()], is_strict: true };
    assert_eq!(
        actions[2],
        Action::Sql("select a, 'x;' from t where b = 'into'".into(), Some(into))
    );
    let into = Destination { targets: vec!["n".into()], is_strict: false };
    assert_eq!(actions[3], Action::Sql("insert into t values (n) returning a ".into(), Some(into)));
    assert_eq!(actions[4], Action::Return(Some("n".into())));
}

#[test]
fn syntax_errors_name_the_offending_token() {
    for (text, at) in [
        ("begin if a then end; end", "syntax error at or near \";\""),
        ("begin return 1 end", "syntax error at end of input"),
        ("select 1", "syntax error at or near \"select\""),
    ] {
        assert_eq!(Block::read(text).unwrap_err().message, at, "{text}");
    }
    let deep = format!("{}null;{}", "begin ".repeat(200), " end;".repeat(200));
    assert_eq!(Block::read(&deep).unwrap_err().state.as_str(), "54001");
}
