//! Privileges of jobs, old snapshots and copies, and of statements that end other sessions.

use std::sync::Arc;

use sql::session::{Session, SqlEngine, login, resume_jobs};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};
use txn_testing::LocalCluster;

use super::{code_of, engine, engine_in, first, ok, pause, session, state, unfinalized};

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
async fn the_creator_of_a_trigger_is_stored_only_after_the_upgrade() {
    let cluster = LocalCluster::new();
    let version = NodeVersion::new(VersionRange::BUILD);
    let earlier = NodeVersion::new(VersionRange::new(ClusterVersion::BASE, ClusterVersion(2)));
    let [mut new, mut old] = [version.clone(), earlier].map(|version| {
        version.activate(ClusterVersion(2));
        let env = txn::Env { version, ..cluster.env.clone() };
        session(&engine_in(&cluster, env))
    });
    let attach = "create or replace trigger t before update on s
        for each row execute function suppress_redundant_updates_trigger()";
    ok(&mut new, "create role app; create table s (a int); grant all on s to app").await;
    ok(&mut new, &format!("set role app; {attach}")).await;
    ok(&mut old, "select from s").await;
    version.activate(ClusterVersion::NEWEST);
    ok(&mut new, attach).await;
    assert_eq!(state(&mut old, "select from s").await, "55000");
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
async fn object_grants_wait_for_the_upgrade() {
    let cluster = LocalCluster::new();
    let (node, version) = unfinalized(&cluster, ClusterVersion(2));
    let mut root = session(&node);
    ok(&mut root, "create role app; create type mood as enum ()").await;
    let changes = [
        "revoke usage on type mood from public",
        "revoke usage on language sql from public",
        "alter default privileges revoke usage on types from public",
        "grant pg_read_all_data to app",
    ];
    for change in changes {
        assert_eq!(state(&mut root, change).await, "55000", "{change}");
    }
    // The earlier version accepts grants that change nobody's access.
    ok(&mut root, "grant usage on type mood to app; grant usage on language sql to app").await;
    version.activate(ClusterVersion::NEWEST);
    for change in changes {
        ok(&mut root, change).await;
    }
    let held = "select has_type_privilege('app', 'mood', 'usage'),
        has_language_privilege('app', 'sql', 'usage'), has_table_privilege('app', 'pg_authid', 'select')";
    assert_eq!(first(&mut session(&engine(&cluster)), held).await, "f,f,t");
}
