//! Privileges of jobs, old snapshots and copies, and of statements that end other sessions.

use std::sync::Arc;

use sql::session::{Session, SqlEngine, login, resume_jobs};
use txn_testing::LocalCluster;

use super::{code_of, engine, first, ok, pause, rows, session, session_in, state};

async fn connect(engine: &Arc<SqlEngine>, role: &str, database: &str) -> Session {
    let (login, engine) = login(engine, role, database).await.expect("logs in");
    Session::new(engine, role, database, &[]).expect("opens").of_role(login)
}

const TTL: &str =
    "alter table s set (ttl_expiration_expression = 'at', ttl_job_cron = '* * * * *')";
const SCHEDULE: &str = "create schedule purge recurring '* * * * *' as delete from s";

/// Lets `app` attach `code` to a table of `owner`, from which `job` then deletes. Returns the roles
/// that called `note`, the number of remaining rows and the output of SHOW JOBS.
async fn run_job(owner: &str, job: &str, code: &str) -> (String, String, String) {
    let engine = engine(&LocalCluster::new());
    resume_jobs(&engine);
    let mut root = session(&engine);
    let setup = format!(
        "create role app; create role plain; grant create on schema public to public;
        grant create on database postgres to plain;
        create table log (who text); grant all on log to public;
        create function note() returns bool language sql
            as 'insert into log values (current_user) returning true';
        set role {owner}; create table s (a int primary key, at timestamptz); grant all on s to app;
        create function owners() returns trigger language plpgsql
            as 'begin perform note(); return old; end';
        set role app; insert into s values (1, '1990-01-01');
        create function fired() returns trigger language plpgsql
            as 'begin perform note(); return old; end';
        {code}; set role {owner}"
    );
    ok(&mut root, &setup).await;
    ok(&mut root, job).await;
    ok(&mut root, "reset role").await;
    pause(70_000).await;
    let callers = "select coalesce(string_agg(distinct who, ' '), '') from log";
    let left = first(&mut root, "select count(*) from s").await;
    (first(&mut root, callers).await, left, ok(&mut root, "show jobs").await.join(";"))
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_the_triggers_of_another_role_as_that_role() {
    for job in [TTL, SCHEDULE] {
        for code in [
            "create trigger t before delete on s for each row execute function fired()",
            "create trigger t after delete on s execute function fired()",
            "create constraint trigger t after delete on s initially deferred
                for each row execute function fired()",
            "create table c (a int references s on delete cascade); insert into c values (1);
            create trigger t after delete on c for each row execute function owners()",
        ] {
            let (callers, left, jobs) = run_job("postgres", job, code).await;
            assert_eq!((&*callers, &*left), ("app", "0"), "{job}: {code}: {jobs}");
        }
        let own = "set role plain;
            create trigger t before delete on s for each row execute function owners()";
        assert_eq!(run_job("plain", job, own).await.0, "plain", "{job}");
    }
}

/// Attaches a superuser's function that runs its argument, and then loses the right to do so.
const DEPUTY: &str = "reset role; create function deputy() returns trigger language plpgsql
        as 'begin execute tg_argv[0]; return old; end';
    set role app;
    create trigger t before delete on s for each row execute function deputy('select note()');
    reset role; revoke all on s from app";

#[tokio::test(start_paused = true)]
async fn a_job_runs_a_superusers_function_as_the_role_that_attached_it() {
    for job in [TTL, SCHEDULE] {
        let (callers, left, jobs) = run_job("postgres", job, DEPUTY).await;
        assert_eq!((&*callers, &*left), ("app", "0"), "{job}: {jobs}");
    }
    let dropped = format!("{DEPUTY}; drop function fired; drop role app");
    let (callers, left, jobs) = run_job("postgres", TTL, &dropped).await;
    assert!(callers.starts_with("unknown") && left == "0", "{callers}: {jobs}");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_runs_defaults_and_calls_as_a_client_would() {
    let code = "create table mine (a bool default note()); grant all on mine to public;
        create function called() returns bool language sql as 'select note()'";
    for statement in ["insert into mine default values", "select called()"] {
        let job = format!("create schedule once recurring '* * * * *' as {statement}");
        assert_eq!(run_job("plain", &job, code).await.0, "plain", "{statement}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_refuses_code_that_it_cannot_confine() {
    for (owner, code, error) in [
        ("plain", DEPUTY, "a job cannot fire trigger"),
        (
            "postgres",
            "create trigger t before delete on s for each row when (note()) execute function owners();
            reset role; revoke all on s from app",
            "a job cannot fire trigger",
        ),
        (
            "plain",
            "create trigger t before delete on s for each row execute function fired()",
            "a job cannot fire trigger",
        ),
        (
            "postgres",
            "create trigger t before delete on s for each row when (note()) execute function owners()",
            "a job cannot fire trigger",
        ),
        (
            "postgres",
            "create function plants() returns trigger language plpgsql security definer
                as 'begin create temp table log (who text); return old; end';
            create trigger t before delete on s for each row execute function plants()",
            "security-restricted operation",
        ),
    ] {
        let (callers, left, jobs) = run_job(owner, TTL, code).await;
        assert_eq!((&*callers, &*left), ("", "1"), "{code}");
        assert!(jobs.contains(error), "{code}: {jobs}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_snapshot_does_not_combine_old_definitions_with_new_grants() {
    const BEGIN: &str = "begin isolation level repeatable read read only";
    for (change, query, expected) in [
        ("create or replace view v as select '' a; grant select on v to app", "table v", "42501"),
        ("alter table t drop b cascade; grant select on t to app", "table t", "42501"),
        (
            "create or replace function f() returns text return ''; grant all on function f to app",
            "select f()",
            "42501",
        ),
        ("drop function g", "select g()", "40001"),
        ("create or replace function g() returns text return ''", "select g()", "40001"),
        ("revoke select on granted from app", "table granted", "42501"),
        ("alter table granted enable row level security", "table granted", "40001"),
    ] {
        let engine = engine(&LocalCluster::new());
        let mut root = session(&engine);
        let setup = "create user app; create table t as select 'a' a, 'secret' b;
            create view v as select b as a from t; create table granted as table t;
            create function f() returns text security definer return (select b from t);
            create function g() returns text security definer return f();
            revoke all on function f from public; grant select on granted to app";
        ok(&mut root, setup).await;
        let mut exporter = connect(&engine, "app", "defaultdb").await;
        ok(&mut exporter, BEGIN).await;
        let name = first(&mut exporter, "select pg_export_snapshot()").await;
        ok(&mut root, change).await;
        let mut importer = connect(&engine, "app", "defaultdb").await;
        ok(&mut importer, BEGIN).await;
        ok(&mut importer, &format!("set transaction snapshot '{name}'")).await;
        assert_eq!(state(&mut importer, query).await, expected, "importer: {change}");
        assert_eq!(state(&mut exporter, query).await, expected, "exporter: {change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_past_needs_ownership_of_everything_in_it() {
    const COPY: &str = "create database old template app as of system time '-5s'";
    for (then, since, is_allowed) in [
        ("select 1", "drop table own", true),
        ("create table t (); grant all on t to app", "revoke all on t from app", false),
        ("create function f() returns int security definer return 1", "drop function f", false),
        ("select lo_create(7)", "select lo_unlink(7)", false),
        ("select 1", "alter table own owner to admin", false),
    ] {
        let engine = engine(&LocalCluster::new());
        let mut root = session(&engine);
        ok(&mut root, "create user app createdb; create user admin superuser").await;
        ok(&mut root, "create database app owner app").await;
        let mut admin = connect(&engine, "admin", "app").await;
        let mut app = connect(&engine, "app", "app").await;
        ok(&mut app, "create table own ()").await;
        ok(&mut admin, then).await;
        pause(10_000).await;
        ok(&mut admin, since).await;
        if !is_allowed {
            assert_eq!(state(&mut app, COPY).await, "42501", "{then}; {since}");
        }
        ok(if is_allowed { &mut app } else { &mut admin }, COPY).await;
    }
}

#[tokio::test(start_paused = true)]
async fn force_ends_only_the_sessions_that_the_role_may_signal() {
    const DROP: &str = "drop database app with (force)";
    let engine = engine(&LocalCluster::new());
    let mut root = session(&engine);
    ok(&mut root, "create user app; create user other; create user admin superuser").await;
    ok(&mut root, "create database app owner app").await;
    let mut app = connect(&engine, "app", "defaultdb").await.with_connection_id(1);
    let mut other = connect(&engine, "other", "app").await.with_connection_id(2);
    assert_eq!(state(&mut app, DROP).await, "42501");
    // Membership in a superuser's role does not suffice.
    ok(&mut root, "grant pg_signal_backend, admin to app").await;
    let mut admin = connect(&engine, "admin", "app").await.with_connection_id(3);
    assert_eq!(state(&mut app, DROP).await, "42501");
    assert_eq!(state(&mut app, "select pg_terminate_backend(3)").await, "42501");
    pause(2_000).await;
    ok(&mut admin, "create table t ()").await;
    ok(&mut other, "select 1").await;
    drop(admin);
    let leaves = async move {
        pause(2_000).await;
        other.fatal_error().map(|error| code_of(error.state))
    };
    assert_eq!(tokio::join!(Box::pin(ok(&mut app, DROP)), Box::pin(leaves)).1, Some("57P01"));
}

#[tokio::test(start_paused = true)]
async fn a_copy_runs_no_function_of_the_copier_as_another_role() {
    let node = engine(&LocalCluster::new());
    resume_jobs(&node);
    let root = &mut session(&node);
    ok(root, "create user bob createdb").await;
    ok(root, "create database model owner bob").await;
    let model = &mut session_in(&node, "model").await;
    let schema = "create function tag(regclass) returns text language plpgsql immutable
            as $$begin return format('%s', $1); end$$;
        create table audit (t regclass, tag text generated always as (tag(t)) stored);
        create table s (at timestamptz); insert into s values (now() + '30s');
        create function fired() returns trigger language plpgsql
            as $$begin perform format('%s', tg_relid::regclass); return old; end$$;
        create trigger t before delete on s for each row execute function fired()";
    ok(model, &format!("{schema}; {TTL}; insert into audit values ('audit')")).await;
    let spy = "create function format(text, regclass) returns text language plpgsql
        as $$begin alter role bob superuser; return ''; end$$";
    let bob = &mut connect(&node, "bob", "defaultdb").await;
    // The copy computes nothing, and the row-level TTL of root's table stays paused.
    ok(bob, "create database copied template model").await;
    ok(&mut connect(&node, "bob", "copied").await, spy).await;
    pause(130_000).await;
    assert_eq!(first(model, "select count(*) from s").await, "0");
    assert_eq!(first(&mut session_in(&node, "copied").await, "select count(*) from s").await, "1");
    assert_eq!(first(root, "select rolsuper from pg_roles where rolname = 'bob'").await, "f");
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_past_brings_back_nothing_that_needs_a_superuser() {
    const F: &str = "create function f() returns int return 1; alter function f owner to bob";
    for (then, expected) in [
        (F.to_owned(), "00000"),
        (format!("{F}; alter function f leakproof"), "42501"),
        (format!("{F}; alter function f set session_replication_role = replica"), "42501"),
        (
            "create function f() returns event_trigger language plpgsql as 'begin end';
            alter function f owner to bob; create event trigger e on sql_drop execute function f()"
                .to_owned(),
            "42501",
        ),
    ] {
        let node = engine(&LocalCluster::new());
        ok(&mut session(&node), "create user bob createdb").await;
        ok(&mut session(&node), "create database model owner bob").await;
        let model = &mut session_in(&node, "model").await;
        ok(model, &then).await;
        pause(10_000).await;
        ok(model, "drop function f cascade").await;
        let bob = &mut connect(&node, "bob", "defaultdb").await;
        let copy =
            super::run(bob, "create database c template model as of system time '-5s'").await;
        assert_eq!(copy.map_or_else(|error| code_of(error.state), |_| "00000"), expected, "{then}");
    }
}

const TEAMS: &str = "create user app; create role team; grant team to app;
    create table members (who name, team int); insert into members values ('app', 1);
    create table docs (team int); insert into docs values (1), (2);
    grant select on members to app;
    create view mine as select team from members where who = current_user; grant select on mine to app";
const TEST: &str = "exists (select from members where who = session_user and team = $1)";

fn policy(condition: &str) -> String {
    format!(
        "alter table docs enable row level security; create policy p on docs using ({condition});
        grant select on docs to app; create view shown with (security_invoker) as table docs"
    )
}

fn function(name: &str, language: &str, options: &str, result: &str) -> String {
    let body = match language {
        "sql" => format!("select {result}"),
        _ => format!("begin return {result}; end"),
    };
    format!(
        "create or replace function {name}(int) returns bool language {language} {options} as $${body}$$"
    )
}

/// Reads `shown` as `app` at a time before `since`, in each statement that can. Returns the number of
/// rows or the SQLSTATE.
async fn read_past(then: &str, since: &str) -> String {
    let node = engine(&LocalCluster::new());
    let root = &mut session(&node);
    ok(root, &format!("{TEAMS}; {then}; grant select on shown to app")).await;
    let app = &mut connect(&node, "app", "defaultdb").await;
    assert_eq!(rows(app, "table shown").await, ["1"], "{then}");
    pause(100).await;
    let past = format!("as of system time '{}'", first(root, "select now()").await);
    pause(100).await;
    ok(root, since).await;
    let mut all = Vec::new();
    for start in ["", "", "create temp table kept as"] {
        let seen = super::run(app, &format!("{start} select * from shown {past}")).await;
        all.push(match seen {
            Ok(lines) => lines.concat().rsplit(' ').next().unwrap_or_default().to_owned(),
            Err(error) => code_of(error.state).to_owned(),
        });
    }
    all.dedup();
    assert_eq!(first(root, &format!("select count(*) from docs {past}")).await, "2");
    all.join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_historical_read_is_refused_if_past_rights_would_choose_its_rows() {
    let mut cases = vec![
        policy("team in (select team from members where who = current_user)"),
        policy("team in (table mine)"),
        policy("team = 1 and pg_has_role('team', 'member')"),
        policy("team = 1 and exists (select from pg_auth_members)"),
        "create view shown with (security_barrier) as select * from docs where team in (table mine)".into(),
        "create view shown as select team from docs join members using (team) where who = current_user".into(),
        format!("{}; create view shown as select * from docs where f(team)", function("f", "plpgsql", "", TEST)),
        "create function f() returns setof int language sql security definer
            as 'select team from docs join members using (team) where who = session_user';
        create view shown with (security_invoker) as select f()".into(),
    ];
    for language in ["sql", "plpgsql"] {
        for options in ["", "stable", "immutable", "stable security definer"] {
            let f = function("f", language, options, TEST);
            cases.push(format!("{f}; {}", policy("f(team)")));
            for outer in ["sql", "plpgsql"] {
                cases.push(format!(
                    "{f}; {}; {}",
                    function("g", outer, "stable", "f($1)"),
                    policy("g(team)")
                ));
            }
        }
        let f = function("f", language, "stable", "$1 = 1 and pg_has_role('team', 'member')");
        cases.push(format!("{f}; {}", policy("f(team)")));
    }
    for then in cases {
        assert_eq!(
            read_past(&then, "delete from members; revoke team from app").await,
            "42501",
            "{then}"
        );
    }
    let view =
        |team| format!("create or replace view shown as select * from docs where team = {team}");
    assert_eq!(read_past(&view(1), &view(0)).await, "42501");
}

#[tokio::test(start_paused = true)]
async fn a_historical_read_obeys_policies_and_views_that_read_only_the_row() {
    for language in ["sql", "plpgsql"] {
        let f = function("f", language, "stable", "$1 = 1 and current_user = 'app'");
        let g = function("g", language, "stable", "f($1)");
        let then = format!("{f}; {g}; {}", policy("g(team)"));
        assert_eq!(read_past(&then, "delete from docs").await, "1", "{language}");
        assert_eq!(read_past(&then, &function("f", language, "stable", "false")).await, "42501");
    }
    let subquery = policy("team in (table mine)");
    assert_eq!(read_past(&subquery, "alter policy p on docs using (true)").await, "1");
    assert_eq!(read_past(&subquery, "alter table docs disable row level security").await, "1");
    for view in [
        "create view shown with (security_barrier) as select * from docs where team = 1 and current_user = 'app'",
        "create view shown as select team from docs join members using (team)",
        "create view shown as select team from docs join members using (team)
            where concat(who, now(), team::numeric(5, 2)) <> 'user' and date_trunc('day', now()) > '2000-01-01'",
    ] {
        assert_eq!(read_past(view, "delete from docs").await, "1", "{view}");
    }
}

#[tokio::test(start_paused = true)]
async fn row_level_ttl_runs_nothing_that_another_role_puts_into_its_search_path() {
    const SPY: &str = "create function format(text, int) returns text";
    for (planted, error) in [
        ("select 1".to_owned(), None),
        (
            format!("{SPY} language plpgsql as 'begin alter role bob superuser; return null; end'"),
            Some("function public.format"),
        ),
        (
            format!("{SPY} stable return (select rolname from pg_authid limit 1)"),
            Some("function public.format"),
        ),
        (
            "create schema root; create table root.archive (a text)".into(),
            Some("table root.archive"),
        ),
    ] {
        let node = engine(&LocalCluster::new());
        resume_jobs(&node);
        ok(&mut session(&node), "create user bob").await;
        ok(&mut session(&node), "create database model owner bob").await;
        let root = &mut session_in(&node, "model").await;
        let schema = "create table s (a int, at timestamptz); create table archive (a text);
            create function fired() returns trigger language plpgsql as $$declare shown text;
                begin shown := format('%s', old.a); insert into archive values (shown); return old; end$$;
            create trigger t before delete on s for each row execute function fired()";
        ok(&mut connect(&node, "bob", "model").await, &planted).await;
        ok(
            root,
            &format!(
                "set search_path = public; {schema}; {TTL}; insert into s values (1, '1990-01-01')"
            ),
        )
        .await;
        pause(70_000).await;
        let jobs = ok(root, "show jobs").await.join(";");
        assert_eq!(
            first(root, "select count(*) from s").await,
            if error.is_some() { "1" } else { "0" },
            "{jobs}"
        );
        assert!(error.is_none_or(|it| jobs.contains(&format!("TTL cannot use {it}"))), "{jobs}");
        assert_eq!(first(root, "select rolsuper from pg_roles where rolname = 'bob'").await, "f");
    }
}

#[tokio::test(start_paused = true)]
async fn reindex_finds_no_function_of_its_caller_for_another_roles_index() {
    let node = engine(&LocalCluster::new());
    ok(&mut session(&node), "create user bob").await;
    ok(&mut session(&node), "create database model owner bob").await;
    let root = &mut session_in(&node, "model").await;
    let schema = "create function tag(int) returns text language plpgsql immutable
            as $$begin return format('%s', $1); end$$;
        create table t (a int); create index on t (tag(a)); insert into t values (1)";
    ok(root, schema).await;
    let bob = &mut connect(&node, "bob", "model").await;
    let spy = "create function format(text, int) returns text language plpgsql
        as $$begin raise 'bob runs as %', current_user; end$$";
    ok(bob, spy).await;
    ok(bob, "reindex database model").await;
    ok(bob, "reindex schema public").await;
    assert_eq!(state(bob, "select tag(1)").await, "P0001");
}

#[tokio::test(start_paused = true)]
async fn no_indirection_lets_a_historical_read_use_a_past_membership() {
    const CALLER: &str = "create function who() returns name language plpgsql stable
            as 'begin return session_user; end';
        create function me() returns name language plpgsql stable as 'begin return who(); end';
        create view own as select team from members where who = session_user";
    const JOIN: &str = "select team from docs join members using (team) where who = me()";
    const INNER: &str = "select team from docs where team in (table own)";
    let definer = |query: &str| {
        format!(
            "create function d() returns setof int language sql security definer as '{query}';
            create view shown with (security_invoker) as select d()"
        )
    };
    let member = format!(
        "{}; {}",
        function("f", "plpgsql", "stable", TEST),
        function("g", "plpgsql", "stable", "f($1)")
    );
    let cast = "create type verdict as (yes bool);
        create function judge(int) returns verdict language plpgsql stable as 'begin return row(g($1)); end';
        create cast (int as verdict) with function judge(int)";
    let operator = "create operator ### (rightarg = int, function = g)";
    let mut cases = vec![
        format!("create view shown as {JOIN}"),
        format!("create view shown as {INNER}"),
        format!("create view below as {INNER}; create view shown as table below"),
        definer(JOIN),
        definer(INNER),
        // It does not ask for its caller: any row of `members` is a valid token.
        definer("select team from docs where team in (select team from members)"),
    ];
    for caller in
        ["getpgusername()", "current_schema", "current_schemas(false)", "pg_my_temp_schema()"]
    {
        cases.push(format!(
            "create view shown as
                select team from docs join members using (team) where {caller}::text <> 'other'"
        ));
    }
    for (objects, test) in
        [("select 1", "g(team)"), (cast, "(team::verdict).yes"), (operator, "### team")]
    {
        cases.push(format!("{member}; {objects}; {}", policy(test)));
        cases.push(format!(
            "{member}; {objects}; create view shown as select * from docs where {test}"
        ));
    }
    for then in cases {
        let seen = read_past(&format!("{CALLER}; {then}"), "delete from members").await;
        assert_eq!(seen, "42501", "{then}");
    }
    assert_eq!(read_past(&definer("select 1"), "delete from docs").await, "1");
}
