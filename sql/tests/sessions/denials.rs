//! A statement that a role may not run delays no other session.

use std::collections::BTreeSet;

use sql::session::{Session, login};
use sql_parse::Statement;
use txn_testing::LocalCluster;

use super::{engine, new_session, ok, outcome, pause, session};

const SETUP: &str = include_str!("../../testdata/locks/denied-setup.sql");
const CASES: &str = include_str!("../../testdata/locks/denied.sql");

/// Uses or locks every object, so that a request for any lock on one has to wait.
const USE_ALL: &str = "begin;
    update secret set n = 2; insert into visible values (9); insert into whole values (9);
    select shared.one(), (1, 2)::pair, 1::amount, 'a'::citext, 'a' collate plain, nextval('counter'),
        lo_put(50000, 0, 'y') from shown, kept;
    grant select on secret, visible, shown, kept, counter to spare;
    grant execute on function shared.one() to spare;
    grant usage on schema closed, shared to spare; grant usage on type mood to spare;
    alter publication sent set (publish = 'insert');
    create table twin (like secret including statistics);
    alter role staff createdb; alter role boss createdb; alter role spare createdb";

/// Needs the strongest lock on every object.
const CHANGE_ALL: &str = "begin;
    lock shared.mine, shared.my_whole; drop statistics spread; drop publication sent;
    drop cast (mood as bigint); drop text search configuration words;
    drop table secret, visible, whole cascade; drop sequence counter; drop type mood, pair;
    drop domain amount; drop collation plain; drop extension citext;
    drop function shared.one(), pass(); select lo_unlink(50000); drop schema closed;
    alter role guest createdb; drop role spare, boss;
    rollback";

/// Returns each statement with the SQLSTATE of its section.
fn cases() -> Vec<(&'static str, &'static str)> {
    let (mut state, mut all) = ("", Vec::new());
    for line in CASES.lines().filter(|line| !line.is_empty()) {
        match line.strip_prefix("-- == ") {
            Some(heading) => state = &heading[..5],
            None if !line.starts_with("--") => all.push((line, state)),
            None => {}
        }
    }
    all
}

#[test]
fn every_kind_of_schema_change_has_a_denied_case() {
    macro_rules! names {
        ($($statement:ident: $word:literal;)*) => { [$(stringify!($statement)),*] };
    }
    let mut missing = BTreeSet::from(sql_parse::changes!(names));
    // This needs no privilege and takes no lock.
    missing.remove("DoBlock");
    for (text, _) in cases() {
        let parsed = sql_parse::parse(&text.replace(":job", "1")).expect(text);
        if let Statement::Ddl(change) = &parsed[0].statement {
            let shown = format!("{change:?}");
            missing.remove(shown.split('(').next().unwrap());
        }
    }
    assert!(missing.is_empty(), "add these to denied.sql: {missing:?}");
}

#[tokio::test(start_paused = true)]
async fn a_denied_statement_neither_requests_nor_keeps_a_lock() {
    let cluster = LocalCluster::new();
    let (here, mut root) = (engine(&cluster), session(&engine(&cluster)));
    ok(&mut root, SETUP).await;
    ok(&mut root, "create schedule nightly recurring '30 2 * * *' as select 1").await;
    ok(&mut root, "create table large as select generate_series(1, 200) n").await;
    ok(&mut root, "create index on large (n)").await;
    let job = ok(&mut root, "show jobs").await[0].split(',').next().unwrap().to_owned();
    let (role, here) = login(&here, "guest", "defaultdb").await.unwrap();

    // Each case after a savepoint, and all of them under exception handlers.
    let (mut texts, mut handled) = (Vec::new(), String::new());
    for (text, state) in cases() {
        let text = text.replace(":job", &job);
        let parsed = sql_parse::parse(&text).unwrap().remove(0).statement;
        match parsed {
            Statement::Ddl(change) if sql_ddl::runs_alone(&change).is_some() => {
                texts.push((text, state));
                continue;
            }
            Statement::Ddl(_) | Statement::Query(_) if state == "42501" => {
                let body = format!("execute $q${text}$q$; raise 'allowed: %', $q${text}$q$");
                let handler = "exception when insufficient_privilege then null";
                handled += &format!("begin {body}; {handler}; end;");
            }
            _ => {}
        }
        texts.push((format!("begin; savepoint s; {text}"), state));
    }
    texts.push((format!("begin; do $$ begin {handled} end $$"), "00000"));

    let mut failures = Vec::new();
    let mut guests = Vec::new();
    ok(&mut root, USE_ALL).await;
    for (text, state) in &texts {
        let guest = Session::new(here.clone(), "guest", "defaultdb", &[]).unwrap();
        let mut guest = guest.of_role(role).with_connection_id(guests.len() as u32 + 1);
        let found = outcome(&mut guest, text, 500).await;
        failures.extend((found != *state).then(|| format!("{found}: {text}")));
        guests.push(guest);
    }
    assert!(failures.is_empty(), "{failures:#?}");
    ok(&mut root, "rollback").await;

    // All their transactions are still open.
    if outcome(&mut root, CHANGE_ALL, 8_000).await != "00000" {
        let holders = "select query from pg_locks join pg_stat_activity using (pid)";
        panic!(
            "locks are kept by {:#?}",
            ok(&mut guests[0], &format!("rollback; {holders}")).await
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_keeps_the_locks_that_earlier_work_needs() {
    let cluster = LocalCluster::new();
    let (mut guest, mut root) = (session(&engine(&cluster)), session(&engine(&cluster)));
    ok(&mut root, SETUP).await;
    ok(&mut guest, "set role guest; set default_transaction_isolation = 'read committed'").await;
    let denied = "savepoint s; alter table shared.mine add x int references secret";
    let change = "begin; alter table shared.mine add y int; rollback";

    ok(&mut guest, "begin; insert into shared.mine values (1); select from visible").await;
    assert_eq!(outcome(&mut guest, denied, 2_000).await, "42501");
    assert_eq!(outcome(&mut guest, "rollback to s; delete from visible", 2_000).await, "42501");
    for text in [change, "begin; lock visible"] {
        assert_eq!(outcome(&mut root, text, 2_000).await, "waits", "{text}");
        ok(&mut root, "rollback").await;
    }
    let index = "create index on visible (n)";
    assert_eq!(outcome(&mut root, index, 2_000).await, "00000");
    ok(&mut guest, "rollback to s; commit").await;

    // The commit depends neither on a released schema lock nor on its table.
    ok(&mut guest, "begin; select nextval('shared.my_counter')").await;
    assert_eq!(outcome(&mut guest, denied, 2_000).await, "42501");
    ok(&mut root, "alter table shared.mine add y int").await;
    pause(30_000).await;
    ok(&mut guest, "rollback to s; insert into shared.mine values (2, 2); commit").await;
    assert_eq!(ok(&mut root, "select count(*), max(y) from shared.mine").await[0], "2,2");
}

#[tokio::test(start_paused = true)]
async fn a_role_without_a_grant_option_revokes_no_column_privilege() {
    let mut root = new_session();
    ok(&mut root, SETUP).await;
    ok(&mut root, "grant update (n) on visible to staff").await;
    ok(&mut root, "grant select on visible to guest with grant option").await;
    ok(&mut root, "set role guest; revoke update on visible from staff; reset role").await;
    let has = "select has_column_privilege('staff', 'visible', 'n', 'update')";
    assert_eq!(ok(&mut root, has).await[0], "t");
}
