//! Parameters as drivers declare and send them.

use super::*;

/// Runs the statement named `s`, and returns its first line or its SQLSTATE.
async fn call(session: &mut Session, values: &[Value]) -> String {
    let mut output = Transcript::default();
    let result = match session.bind("", "s", values).await {
        Ok(()) => session.execute("", 0, true, &mut output).await.map(drop),
        error => error,
    };
    session.sync().await.expect("syncs");
    result.map_or_else(|error| error.state.as_str().to_owned(), |()| output.lines.remove(0))
}

async fn prepare(session: &mut Session, query: &str, types: &[&str]) {
    let mut oids = Vec::new();
    for name in types {
        let oid = first(session, &format!("select '{name}'::regtype::oid")).await;
        oids.push(oid.parse().expect("an OID"));
    }
    session.close_statement("s");
    session.parse("s", query, &oids).await.expect(query);
    session.sync().await.expect("syncs");
}

#[tokio::test(start_paused = true)]
async fn declared_user_types_are_used() {
    let mut session = new_session();
    let schema = "create type size as enum ('small', 'large');
        create domain positive as int not null check (value > 0);
        create type span as range (subtype = float8);
        create type pair as (a positive, b text);
        create table stock (n positive)";
    ok(&mut session, schema).await;
    for (ty, query, value, expected) in [
        ("size", "select $1 < 'large'", "small", "t"),
        ("size", "select $1", "huge", "22P02"),
        ("size[]", "select max(s) from unnest($1) s", "{small,large}", "large"),
        ("span", "select upper($1)", "[1,2.5)", "2.5"),
        ("pair", "select ($1).b", "(1,x)", "x"),
        ("pair", "select ($1).b", "(0,x)", "23514"),
        ("stock", "select ($1).n", "(4)", "4"),
        ("positive", "select $1 + 1", "1", "2"),
        ("positive", "insert into stock values ($1)", "0", "23514"),
        ("positive[]", "select $1", "{1,0}", "23514"),
        ("text", "select $1", "a\0b", "22021"),
    ] {
        prepare(&mut session, query, &[ty]).await;
        assert_eq!(call(&mut session, &[text(value)]).await, expected, "{ty}: {query}");
    }
    assert_eq!(
        session.parse("", "select $1", &[999_999]).await.unwrap_err().state.as_str(),
        "42704"
    );
}

#[tokio::test(start_paused = true)]
async fn prepared_statements_follow_alter_type() {
    let cluster = LocalCluster::new();
    let (mut admin, mut client) = (session(&engine(&cluster)), session(&engine(&cluster)));
    ok(&mut admin, "create type mood as enum ('sad'); create table diary (m mood)").await;
    prepare(&mut client, "insert into diary values ($1) returning m", &[]).await;
    ok(&mut client, "prepare labels (mood) as select enum_range($1)").await;
    assert_eq!(call(&mut client, &[text("sad")]).await, "sad");
    assert_eq!(ok(&mut client, "execute labels ('sad')").await[0], "{sad}");
    ok(&mut admin, "alter type mood add value 'calm'").await;
    assert_eq!(call(&mut client, &[text("calm")]).await, "calm");
    ok(&mut admin, "alter type mood rename value 'sad' to 'low'").await;
    assert_eq!(call(&mut client, &[text("sad")]).await, "22P02");
    assert_eq!(ok(&mut client, "execute labels ('low')").await[0], "{low,calm}");

    ok(&mut admin, "create type pair as (a int)").await;
    prepare(&mut client, "select $1", &["pair"]).await;
    assert_eq!(call(&mut client, &[text("(1)")]).await, "(1)");
    ok(&mut admin, "alter type pair add attribute b text").await;
    assert_eq!(call(&mut client, &[text("(1,x)")]).await, "(1,x)");
}

#[tokio::test(start_paused = true)]
async fn array_parameters_may_have_many_megabytes() {
    let mut session = new_session();
    prepare(&mut session, "select cardinality($1::text[])", &[]).await;
    let element = "x".repeat(1 << 20);
    let array = format!("{{{}}}", [element.as_str(); 4].join(","));
    assert_eq!(call(&mut session, &[text(&array)]).await, "4");
    prepare(&mut session, "select count(*) from unnest($1::int4[])", &[]).await;
    let words = [1, 0, 23, 1_000_000, 1].into_iter().chain((0..1_000_000).flat_map(|n| [4, n]));
    let array = Value::Binary(words.flat_map(i32::to_be_bytes).collect());
    assert_eq!(call(&mut session, &[array]).await, "1000000");
}

#[tokio::test(start_paused = true)]
async fn signatures_may_name_pseudo_types() {
    let mut session = new_session();
    let query = "select typinput = 'array_in(cstring,oid,integer)'::regprocedure,
        typreceive = 'array_recv(internal,oid,integer)'::regprocedure,
        typoutput::regprocedure::text, 'cstring[]'::regtype::oid
        from pg_type where typname = '_int4'";
    assert_eq!(ok(&mut session, query).await[0], "t,t,array_out(anyarray),1263");
    assert_eq!(state(&mut session, "create table t (a cstring)").await, "42P16");
}

#[tokio::test(start_paused = true)]
async fn a_cast_gives_a_parameter_its_domain() {
    let mut session = new_session();
    ok(&mut session, "create domain positive as int check (value > 0)").await;
    prepare(&mut session, "select $1::positive + $1", &[]).await;
    let described =
        ok(&mut session, "select parameter_types::text from pg_prepared_statements").await;
    assert_eq!(described[0], "{positive}");
    assert_eq!(call(&mut session, &[text("2")]).await, "4");
    assert_eq!(call(&mut session, &[text("0")]).await, "23514");
}

#[tokio::test(start_paused = true)]
async fn void_parameters_are_not_arguments() {
    let mut session = new_session();
    let create = "create function twice(a int, out b int) language sql as 'select 2 * a'";
    ok(&mut session, create).await;
    for query in ["select twice($1, $2)", "select * from twice($1, $2) as result"] {
        prepare(&mut session, query, &["int", "void"]).await;
        assert_eq!(call(&mut session, &[text("4"), Value::Null]).await, "8", "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn binary_rows_declare_their_field_types() {
    let mut session = new_session();
    let rows = "select row(null::int, n::varchar) from generate_series(1, 2) n order by n desc";
    prepare(&mut session, &format!("copy ({rows}) to stdout (format binary)"), &[]).await;
    let mut output = Transcript::default();
    session.bind("", "s", &[]).await.expect("binds");
    session.execute("", 0, true, &mut output).await.expect("runs");
    // Two fields: a NULL integer, and a varchar of one byte.
    let start = [2, 23, -1, 1043, 1].map(i32::to_be_bytes).concat();
    assert_eq!(output.copied.windows(start.len()).filter(|bytes| *bytes == start).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_unnamed_statement_keeps_the_time_of_its_parse() {
    let mut session = new_session();
    session.parse("", "select 'now'::timestamptz = now()", &[]).await.unwrap();
    for expected in ["t", "f", "f"] {
        let mut output = Transcript::default();
        session.bind("", "", &[]).await.unwrap();
        session.execute("", 0, false, &mut output).await.unwrap();
        session.sync().await.unwrap();
        assert_eq!(output.lines, [expected, "SELECT 1"]);
        pause(10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_a_bind_opens_begins_at_that_time() {
    let mut session = new_session();
    session.parse("s", "select clock_timestamp() - now() < '1 s'", &[]).await.unwrap();
    session.sync().await.unwrap();
    for _ in 0..2 {
        pause(2_000).await;
        let mut output = Transcript::default();
        session.bind("", "s", &[]).await.unwrap();
        session.execute("", 0, false, &mut output).await.unwrap();
        session.sync().await.unwrap();
        assert_eq!(output.lines, ["t", "SELECT 1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_page_of_partitions_runs_no_subquery() {
    let client = &mut new_session();
    let page = |bound: &str| format!("select id from log where id > ({bound}) order by id");
    let (failing, valid) = (page("select id from log0"), page("select min(id) from log1"));
    let setup = format!(
        "create table log (id int primary key) partition by range (id);
         create table log0 partition of log for values from (0) to (5);
         create table log1 partition of log for values from (5) to (10);
         insert into log select generate_series(0, 9);
         prepare page (int, int) as {failing} limit $1 offset $2;
         prepare peers (int) as {failing} fetch first $1 rows with ties"
    );
    ok(client, &setup).await;
    let lateral =
        |page, n| format!("select id from (values (0), ({n})) v (n), lateral ({page} limit n) p");
    for (text, expected) in [
        ("execute page (0, 0)", "SELECT 0"),
        ("execute page (1, 0)", "21000"),
        ("execute page (null, 0)", "21000"),
        ("execute page (0, -1)", "2201X"),
        ("execute peers (0)", "SELECT 0"),
        (&*format!("{failing} limit (select 0)"), "SELECT 0"),
        (&*format!("{valid} limit (select 2)"), "6 7 SELECT 2"),
        (&*lateral(&failing, 0), "SELECT 0"),
        (&*lateral(&failing, 1), "21000"),
        (&*lateral(&valid, 2), "6 7 SELECT 2"),
    ] {
        let found = match run(client, text).await {
            Ok(lines) => lines.join(" "),
            Err(error) => error.state.as_str().to_owned(),
        };
        assert_eq!(found, expected, "{text}");
    }
}
