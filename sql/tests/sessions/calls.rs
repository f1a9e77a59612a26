//! Statements that run at their leaseholder, in one call.

mod effects;
mod removals;

use std::sync::Arc;

use bytes::Bytes;
use sql::session::{Host, Session, SqlEngine};
use txn::Mutant;
use txn::db::Config;
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::{
    Transcript, code_of, db, engine_over, first, ok, outcome, pause, rows, run, session, state,
    text,
};

const INCREMENT: &str = "update t set v = v + 1 where k = 1 returning v";
const LEVELS: [&str; 3] = ["serializable", "read committed", "repeatable read"];

/// A leaseholder and a gateway, with a table `t` whose rows 1 to 3 have the value 0.
struct Nodes {
    cluster: Arc<LocalCluster>,
    gateway: Arc<SqlEngine>,
    holder: Arc<SqlEngine>,
    _host: Arc<Host>,
}

impl Nodes {
    /// Also returns two sessions of the gateway.
    async fn start(mutant: Option<Mutant>) -> (Nodes, Session, Session) {
        Nodes::start_in(mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant)).await
    }

    async fn start_in(cluster: Arc<LocalCluster>) -> (Nodes, Session, Session) {
        let [gateway, holder] = [db(&cluster), db(&cluster).beside(cluster.watched_leaseholder())]
            .map(|db| {
                db.detect_single_node(|| false);
                engine_over(db, &cluster.env)
            });
        let (mut client, mut other) = (session(&gateway).with_connection_id(1), session(&gateway));
        let nodes = Nodes { _host: Host::start(&holder), cluster, gateway, holder };
        ok(&mut client, "create table t (k int primary key, v int)").await;
        ok(&mut client, "insert into t values (1, 0), (2, 0), (3, 0)").await;
        for session in [&mut client, &mut other] {
            ok(session, "set remote_execution = always").await;
            ok(session, "update t set v = 0").await;
        }
        (nodes, client, other)
    }

    fn calls(&self) -> usize {
        self.cluster.sent().iter().filter(|batch| batch.call.is_some()).count()
    }

    /// Counts the commits that the leaseholder has sent for the gateway.
    fn commits(&self) -> usize {
        let requests = self.cluster.sent().into_iter().flat_map(|batch| batch.requests);
        requests.filter(|it| matches!(&it.kind, Some(txn::api::RequestKind::EndTxn(end)) if end.receipt.is_some())).count()
    }
}

/// Runs a statement, and returns where it has run.
async fn place(client: &mut Session, statement: &str) -> String {
    let lines = rows(client, &format!("explain (analyze, network) {statement}")).await;
    lines.iter().find_map(|line| line.strip_prefix("Runs On: ")).expect("a place").to_owned()
}

fn fail(cluster: &LocalCluster, request: &str, fate: SendFault) {
    cluster.meet(FaultTrigger { request: request.into(), fate, times: 1 });
}

/// Runs a statement through the extended protocol.
async fn prepared(client: &mut Session, statement: &str, values: &[&str]) -> Vec<String> {
    let (values, mut output): (Vec<_>, _) =
        (values.iter().map(|value| text(value)).collect(), Transcript::default());
    client.parse("", statement, &[]).await.expect("Parse succeeds");
    client.bind("", "", &values).await.expect("Bind succeeds");
    client.execute("", 0, true, &mut output).await.expect("Execute succeeds");
    client.sync().await.expect("Sync succeeds");
    output.lines
}

#[tokio::test(start_paused = true)]
async fn each_form_of_a_statement_is_one_call_at_each_level() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "prepare p (int) as update t set v = v + $1 where k = 1 returning v").await;
    for (round, level) in (0..).zip(LEVELS) {
        ok(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(&mut client, "insert into t values (4, 7), (6, 0) on conflict do nothing").await;
        let before = (nodes.calls(), nodes.commits());
        let insert = "insert into t values ($1, 8) returning k";
        assert_eq!(prepared(&mut client, insert, &["5"]).await, ["5", "INSERT 0 1"]);
        let updated = |n: i32| [(3 * round + n).to_string(), "UPDATE 1".to_owned()];
        assert_eq!(ok(&mut client, INCREMENT).await, updated(1));
        assert_eq!(ok(&mut client, "execute p (1)").await, updated(2));
        let update = "update t set v = v + $2 where k = $1 returning v";
        assert_eq!(prepared(&mut client, update, &["1", "1"]).await, updated(3));
        assert_eq!(prepared(&mut client, update, &["9", "1"]).await, ["UPDATE 0"]);
        let delete = "delete from t where k = 4 returning *";
        assert_eq!(ok(&mut client, delete).await, ["4,7", "DELETE 1"]);
        assert_eq!(prepared(&mut client, "delete from t where k = $1", &["5"]).await, ["DELETE 1"]);
        assert_eq!((nodes.calls() - before.0, nodes.commits() - before.1), (7, 6), "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fetch_of_one_row_is_a_call_and_evaluates_no_more_than_on_the_gateway() {
    let mut histories = Vec::new();
    for (mode, expected) in [("off", (0, 0)), ("always", (3, 1))] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        ok(&mut client, &format!("set remote_execution = {mode}")).await;
        let (before, mut output) = ((nodes.calls(), nodes.commits()), Transcript::default());
        for statement in [
            "update t set v = 1 returning k",
            "select sum(v) from t",
            // The gateway evaluates a whole batch, and the error comes in a later one.
            "select 6 / (9000 - g) from generate_series(1, 9000) g where exists (table t)",
        ] {
            client.parse("", statement, &[]).await.expect("Parse succeeds");
            client.bind("", "", &[]).await.expect("Bind succeeds");
            client.execute("", 1, true, &mut output).await.expect("Execute succeeds");
            client.sync().await.expect("Sync succeeds");
        }
        assert_eq!((nodes.calls() - before.0, nodes.commits() - before.1), expected);
        histories.push(output.lines);
    }
    assert_eq!(histories[0], histories[1]);
}

/// Checks that statements have the same results on both nodes, alone and in a block, and leave the
/// same result of `contents`. Returns their errors.
async fn compare(tables: &str, statements: &[&str], contents: &str) -> String {
    let mut histories = Vec::new();
    for (mode, in_block) in [("off", false), ("always", false), ("always", true)] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        let (mut observer, mut history) = (session(&nodes.gateway), Vec::new());
        ok(&mut observer, tables).await;
        ok(&mut client, &format!("set remote_execution = {mode}")).await;
        let before = nodes.calls();
        for statement in statements {
            ok(&mut client, if in_block { "begin" } else { "" }).await;
            let result = run(&mut client, statement).await;
            let ended = run(&mut client, if in_block { "commit" } else { "" }).await;
            history.push((statement, ended.and(result), rows(&mut observer, contents).await));
        }
        assert_eq!(nodes.calls() - before > statements.len() / 2, mode == "always");
        histories.push(history);
    }
    for called in &histories[1..] {
        histories[0].iter().zip(called).for_each(|(ordinary, called)| assert_eq!(ordinary, called));
    }
    let errors = histories[0].iter().filter_map(|it| Some(code_of(it.1.as_ref().err()?.state)));
    errors.collect::<Vec<_>>().join(" ")
}

const TABLES: &str = "create type mood as enum ('sad', 'ok');
    create table p (id int primary key, note text);
    create table w (a text, b numeric, n smallint not null check (n < 10), s varchar(3), m mood,
        twice int generated always as (n * 2) stored, u text unique, p int references p, at timestamptz,
        l int[], primary key (a, b));
    create index on w (lower(u));
    create table h (k bigint primary key using hash, v int);
    create view small as select * from h where v < 5 with check option;
    create role r; grant select, update, delete on h to r; grant select on p to r;
    alter table h enable row level security;
    create policy odd on h using (k % 2 = 1) with check (v < 3);
    insert into p values (1, ''), (2, '');
    insert into w (a, b, n, m, u, p) values ('x', 1.0, 1, 'sad', 'X', 1), ('y', 2, 2, null, 'Y', null);
    insert into h select g, 1 from generate_series(1, 5) g";

#[tokio::test(start_paused = true)]
async fn results_errors_and_privileges_are_those_of_the_gateway() {
    let statements = [
        "update w set n = n + 1 where a = 'x' and b = 1.00 returning *",
        "update w set n = n where a = 'x' and b = 1",
        "update w set m = 'ok', s = 'ab   ', l = l || n::int where a = 'y' and b = 2 returning m, s, l",
        "update w set n = length(s), s = a || 'z' where a = 'y' and b = 2 returning n * 7, s, 'c'",
        "update w set at = '2024-01-01Z' where a = 'y' and b = 2 and now() is not null",
        "update w set n = 0 where a = 'x' and b = 1 and s = 'no' returning n",
        "update w set n = 0 where a = 'z' and b = 1 returning n",
        "update w set n = n + 9 where a = 'x' and b = 1",
        "update w set n = null where a = 'x' and b = 1",
        "update w set s = a || 'long' where a = 'x' and b = 1",
        "update w set n = 5 where a = 'x' and b = 1 returning 1 / (n - 5)",
        "update w set n = 5 where a = 'x' and b = 1 and 1 / (n - n) = 0",
        "update w set u = 'Y' where a = 'x' and b = 1",
        "update w set p = 9 where a = 'x' and b = 1",
        "update w set b = 3 where a = 'y' and b = 2",
        "update w set n = (select count(*) from p) where a = 'x' and b = 1",
        "update w set n = random() * 0 where a = 'x' and b = 1",
        "update w set n = 4 where a = 'x' and b = 1 returning xmin = xmin",
        "delete from w where a = 'y' and b = 3",
        "update p set note = note || 'x' where id = 1 returning note",
        "delete from p where id = 1",
        "update small set v = v + 1 where k = 2 returning v",
        "update small set v = v + 9 where k = 2",
        "delete from h where k = 4 and v = 2",
        "delete from h where k = 4 and v = 1 returning v - k, k",
        "insert into p values (3, upper('c')) returning note || id",
        "insert into p values (3, 'again')",
        "insert into p values (null, '')",
        "insert into p values (4, left(random()::text, 0))",
        "insert into small values (6, 9)",
        "insert into w (a, b, n) values ('z', 0, 0)",
        "set role r",
        "update p set note = '' where id = 1",
        "update h set v = 0 where k = 2",
        "update h set v = v + 1 where k = 1",
        "update h set v = v + 1 where k = 1",
        "delete from h where k = 2",
        "reset role",
        "drop view small; drop policy odd on h",
        "alter table h add d int not null default 7, alter v type bigint",
        "insert into h values (8, 8) returning d",
        "update h set v = v + d + 4000000000 where k = 3 returning *",
        "set default_transaction_read_only = on",
        "delete from h where k = 3",
    ];
    let contents = "select p::text from p union all select w::text from w
        union all select h::text from h order by 1";
    let expected =
        "23514 23502 22001 22012 22012 23505 23503 23503 44000 23505 23502 44000 42501 42501 25006";
    assert_eq!(compare(TABLES, &statements, contents).await, expected);
}

#[tokio::test(start_paused = true)]
async fn partitions_give_the_results_of_the_gateway() {
    let tables = "create table r (k int primary key, v int check (v < 9)) partition by range (k);
        create table r1 partition of r for values from (0) to (10);
        create table r2 partition of r (check (v < 5)) for values from (10) to (20);
        create table r3 (v int constraint r_v_check check (v < 9), k int primary key);
        alter table r attach partition r3 for values from (20) to (30);
        create table r4 partition of r for values from (30) to (40);
        create index on r4 (v);
        insert into r values (0, 0)";
    let statements = [
        "insert into r values (1, 1) returning *",
        "insert into r values (11, 1)",
        "insert into r values (11, 2)",
        "insert into r values (21, 1) returning k",
        "insert into r values (31, 1)",
        "insert into r values (41, 1)",
        "update r set v = v + 1 where k = 1 returning v, k",
        "update r set v = v + 1 where k = 1 and v = 7",
        "update r set v = v + 5 where k = 11",
        "update r set v = v + 1 where k = 21",
        "update r set v = v + 1 where k = 31",
        "update r set k = 12 where k = 1",
        "delete from r where k = 11 returning *",
        "delete from r where k = 31",
    ];
    assert_eq!(
        compare(tables, &statements, "select tableoid::regclass, * from r order by k").await,
        "23505 23514 23514"
    );
}

#[tokio::test(start_paused = true)]
async fn on_conflict_gives_the_results_of_the_gateway() {
    let tables = "create type mood as enum ('sad', 'ok');
        create table u (k int primary key, v int not null check (v < 9), m mood,
            twice int generated always as (v * 2) stored);
        create table x (k int primary key, v int unique);
        insert into u values (0, 0); insert into x values (0, 0)";
    let add = "on conflict (k) do update set v = u.v + excluded.v, m = excluded.m";
    let statements: &[&str] = &[
        &format!("insert into u values (1, 1, 'sad') {add} returning *, xmax = 0"),
        &format!("insert into u values (1, 2, 'ok') {add} returning *, xmax = 0, v + k"),
        &format!("insert into u values (1, 1) {add} where u.twice < excluded.twice returning v"),
        &format!("insert into u values (1, 4) {add} where u.twice < excluded.twice"),
        &format!("insert into u values (1, 2) {add}"),
        &format!("insert into u values (1, 9) {add}"),
        "insert into u values (1, 7) on conflict (k) do update set v = 7 returning v",
        "insert into u values (1, 0) on conflict (k) do update set v = null",
        "insert into u values (1, 0) on conflict do nothing returning k",
        "insert into u values (2, 0) on conflict (k) do nothing returning k",
        "insert into u values (2, 0) on conflict (k) do update set k = 3",
        "insert into x values (1, 0) on conflict do nothing",
    ];
    assert_eq!(
        compare(tables, statements, "select * from u order by k").await,
        "23514 23514 23502"
    );
}

const TRIGGERED: &str =
    "create table e (id serial primary key, k int references t initially deferred);
    create function note() returns trigger language plpgsql as $$ begin
        raise notice 'row % of %', new.id, current_setting('app.name', true);
        update t set v = v + 1 where k = new.k;
        if new.k = 3 then perform set_config('app.name', null, false); end if;
        return new;
    end $$;
    create trigger note before insert on e for each row execute function note()";

#[tokio::test(start_paused = true)]
async fn triggers_sequences_and_deferred_checks_reach_the_session() {
    let statements = [
        "set app.name = 'shop'",
        "select lastval() from t",
        "insert into e (k) values (1), (2) returning id",
        "select currval('e_id_seq'), lastval() from t",
        "insert into e (k) values (9)",
        "select lastval()",
        // The leaseholder declines this one after it has drawn its values.
        "insert into e (k) values (1), (3) returning id",
        "insert into e (k) values (1) returning id",
        "select setval('e_id_seq', 50) from t where k = 1",
        "select currval('e_id_seq'), pg_try_advisory_lock(k) from t",
        "select pg_advisory_unlock(1)",
    ];
    let contents = "select * from e join t using (k) order by id";
    assert_eq!(compare(TRIGGERED, &statements, contents).await, "55000 23503");
}

#[tokio::test(start_paused = true)]
async fn explain_names_the_node_or_the_reason() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, TRIGGERED).await;
    ok(&mut client, "insert into e (k) values (1)").await;
    let mut wrong = Vec::new();
    for (statement, expected) in [
        (INCREMENT, "node 1"),
        ("select (select count(*) from e where e.k = a.k) from t a join t b using (v)", "node 1"),
        ("insert into e (k) values (1)", "node 1"),
        ("insert into e (k) values (3)", "state of the session"),
        ("select from t, pg_class", "system table"),
        ("select 1", "no table"),
    ] {
        let found = place(&mut client, statement).await;
        wrong.extend((!found.contains(expected)).then_some((statement, found)));
    }
    assert_eq!(wrong, []);
    let json = first(&mut client, "explain (analyze, network, format json) table t").await;
    let field = format!("select $${json}$$::json -> 0 ->> 'Runs On'");
    assert_eq!(first(&mut client, &field).await, "node 1");
    assert!(!ok(&mut client, "explain analyze table t").await.concat().contains("Runs On"));
}

#[tokio::test(start_paused = true)]
async fn a_large_result_comes_from_the_gateway_which_remembers_that() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    let before = nodes.calls();
    for _ in 0..5 {
        let update = "update t set v = v + 1 returning repeat('x', 400000)";
        assert_eq!(prepared(&mut client, update, &[]).await[..3].concat().len(), 1_200_000);
    }
    assert_eq!(nodes.calls() - before, 2);
    assert_eq!(first(&mut client, "select sum(v) from t").await, "15");
}

#[tokio::test(start_paused = true)]
async fn a_block_keeps_its_writes_and_savepoints() {
    for (mutant, expected) in [(None, "2"), (Some(Mutant::CallMissesOwnWrites), "1")] {
        for level in LEVELS {
            let (_nodes, mut client, mut other) = Nodes::start(mutant).await;
            ok(&mut client, &format!("begin isolation level {level}; {INCREMENT}; savepoint s"))
                .await;
            ok(&mut client, "update t set v = 50; rollback to s").await;
            assert_eq!(outcome(&mut other, "delete from t where k = 2", 100).await, "00000");
            assert_eq!(state(&mut other, "select from t for update nowait").await, "55P03");
            assert_eq!(first(&mut client, INCREMENT).await, expected, "{level}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_call_prevent_write_skew() {
    for (mutant, expected) in [(None, "40001"), (Some(Mutant::CallReadsForgotten), "00000")] {
        let (_nodes, mut client, mut early) = Nodes::start(mutant).await;
        ok(&mut early, "begin; select v from t where k = 1").await;
        ok(&mut client, INCREMENT).await;
        assert_eq!(ok(&mut client, "delete from t where k = 9").await, ["DELETE 0"]);
        assert_eq!(
            outcome(&mut early, "insert into t values (9, 0); commit", 1_000).await,
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_survives_a_lease_change_unless_its_lock_was_taken() {
    for (mutant, key, expected) in
        [(None, 2, "00000"), (None, 1, "40001"), (Some(Mutant::CallGrantsForgotten), 1, "00000")]
    {
        let (nodes, mut client, mut other) = Nodes::start(mutant).await;
        ok(&mut client, &format!("begin isolation level read committed; {INCREMENT}")).await;
        nodes.cluster.change_lease(b"\x03");
        ok(&mut other, &format!("update t set v = 10 where k = {key}")).await;
        assert_eq!(outcome(&mut client, "commit", 10_000).await, expected, "{mutant:?}, {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_schema_change_waits_for_the_table_that_only_a_trigger_has_written() {
    for mutant in [None, Some(Mutant::CallLeasesForgotten)] {
        let (nodes, mut client, _) = Nodes::start(mutant).await;
        ok(&mut client, &TRIGGERED.replace(" references t initially deferred", "")).await;
        ok(&mut client, "insert into e (k) values (9)").await;
        ok(&mut client, "begin; insert into e (k) values (1)").await;
        let lock = "begin; lock table t nowait";
        assert_eq!(run(&mut session(&nodes.holder), lock).await.is_ok(), mutant.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_locked_row_is_awaited_briefly_or_long() {
    for (wait, statement, expected) in [
        (50, INCREMENT, "6"),
        (8_000, INCREMENT, "6"),
        (50, "insert into t values (2, 9) on conflict do nothing returning v", "9"),
    ] {
        let (_nodes, mut client, mut holder) = Nodes::start(None).await;
        ok(&mut holder, "begin; update t set v = 5 where k = 1; delete from t where k = 2").await;
        let commit = async {
            pause(wait).await;
            ok(&mut holder, "commit").await
        };
        assert_eq!(tokio::join!(first(&mut client, statement), commit).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_and_deadlocks_end_a_wait() {
    let (_nodes, mut client, mut holder) = Nodes::start(None).await;
    ok(&mut holder, &format!("begin; {INCREMENT}")).await;
    for (name, code) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        for millis in [100, 5_000] {
            ok(&mut client, &format!("set {name} = {millis}")).await;
            assert_eq!(outcome(&mut client, INCREMENT, millis + 50).await, code, "{millis}");
        }
        ok(&mut client, &format!("reset {name}")).await;
    }
    let delete = "delete from t where k = 2";
    ok(&mut client, &format!("begin; {delete}")).await;
    let mut codes: [_; 2] =
        tokio::join!(outcome(&mut client, INCREMENT, 9_000), outcome(&mut holder, delete, 9_000))
            .into();
    codes.sort_unstable();
    assert_eq!(codes, ["00000", "40P01"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_call_changes_the_newest_version() {
    let (nodes, mut slow, mut fast) = Nodes::start(None).await;
    fail(&nodes.cluster, "call", SendFault::Late(2_000));
    let overtake = async {
        pause(1_000).await;
        first(&mut fast, INCREMENT).await
    };
    assert_eq!(tokio::join!(first(&mut slow, INCREMENT), overtake), ("2".into(), "1".into()));
}

#[tokio::test(start_paused = true)]
async fn a_lost_message_changes_the_row_once() {
    use SendFault::{Cut, Lost, Silent, Unanswered, Unreachable};
    for (begin, end) in
        [("", ""), ("begin", "commit"), ("begin; update t set v = 0 where k = 2", "commit")]
    {
        let (nodes, mut client, _) = Nodes::start(None).await;
        for (value, fate) in
            (1..).zip([Unanswered, Lost, Unreachable, Silent, Cut(Bytes::from_static(b"\x03\xfe"))])
        {
            ok(&mut client, begin).await;
            fail(&nodes.cluster, "call", fate.clone());
            assert_eq!(first(&mut client, INCREMENT).await, value.to_string(), "{begin}: {fate:?}");
            ok(&mut client, end).await;
        }
        assert_eq!(first(&mut client, "select sum(v) from t").await, "5");
    }
    let (nodes, mut client, _) = Nodes::start(Some(Mutant::CallSentAgain)).await;
    fail(&nodes.cluster, "call", Unanswered);
    assert_eq!(first(&mut client, INCREMENT).await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_new_leaseholder_reports_the_result_of_a_lost_call() {
    for fate in [SendFault::Lost, SendFault::Unanswered] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        fail(&nodes.cluster, "call", fate);
        fail(&nodes.cluster, "query", SendFault::Late(100));
        let restart = async {
            pause(50).await;
            nodes.cluster.change_lease(b"\x03");
        };
        assert_eq!(tokio::join!(first(&mut client, INCREMENT), restart).0, "1");
        assert_eq!(first(&mut client, "select v from t where k = 1").await, "1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_on_a_silent_range_gives_a_known_outcome_in_both_protocols() {
    for millis in [100, 5_000, 10_000] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        ok(&mut client, &format!("set statement_timeout = {millis}")).await;
        let silence = || {
            ["call", "lock", "query"]
                .map(|request| fail(&nodes.cluster, request, SendFault::Silent))
        };
        silence();
        assert_eq!(state(&mut client, INCREMENT).await, "57014");
        silence();
        client.parse("", INCREMENT, &[]).await.expect("Parse succeeds");
        client.bind("", "", &[]).await.expect("Bind succeeds");
        let executed = client.execute("", 0, true, &mut Transcript::default()).await.map(drop);
        assert_eq!(executed.map_err(|error| code_of(error.state)), Err("57014"));
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_short_timeout_a_write_to_a_silent_range_has_a_known_outcome() {
    let mut found = Vec::new();
    for timeout in [12_000, 9_000] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        ok(&mut client, &format!("set statement_timeout = {timeout}")).await;
        let before = (nodes.calls(), nodes.commits());
        assert_eq!(first(&mut client, INCREMENT).await, "1");
        assert_eq!(nodes.calls(), before.0 + 1);
        let commits = nodes.commits() - before.1;
        for request in ["call", "lock", "query"] {
            let (request, fate) = (request.into(), SendFault::Silent);
            nodes.cluster.meet(FaultTrigger { request, fate, times: 100 });
        }
        found.push(format!("{commits} {}", state(&mut client, INCREMENT).await));
    }
    assert_eq!(found, ["1 40003", "0 57014"]);
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_its_role_when_its_commit_is_retried() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create role r; grant all on t to r").await;
    // The gateway sends a lost commit once more before the session retries.
    fail(&nodes.cluster, "commit", SendFault::Lost);
    fail(&nodes.cluster, "commit", SendFault::Lost);
    let query = "set role r; update t set v = v + 1 where k = 1 returning v, current_user::text";
    assert_eq!(ok(&mut client, query).await, ["SET", "1,r", "UPDATE 1"]);
    assert_eq!(first(&mut client, "select current_user").await, "r");
}

#[tokio::test(start_paused = true)]
async fn a_generated_key_is_checked_like_any_other() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create table u (id uuid primary key default gen_random_uuid(), v text)").await;
    let large = "insert into u (v) values (repeat('x', 7000000)) returning v";
    assert_eq!(first(&mut client, large).await.len(), 7_000_000);
    ok(&mut client, "create table e (id serial primary key using hash, v int)").await;
    ok(&mut client, "set sequence_node_cache = 100").await;
    ok(&mut client, "insert into e (v) values (0); insert into e values (2, 7)").await;
    assert_eq!(outcome(&mut client, "insert into e (v) values (2)", 100).await, "23505");
    assert_eq!(first(&mut client, "select v from e where id = 2").await, "7");
}

#[tokio::test(start_paused = true)]
async fn a_failed_or_unanswered_call_leaves_no_lock() {
    let (nodes, mut client, mut other) = Nodes::start(None).await;
    let lock_all = "select from t for update nowait";
    ok(&mut client, "begin; select * from t").await;
    ok(&mut other, INCREMENT).await;
    assert_eq!(outcome(&mut client, "update t set v = v + 1", 100).await, "40001");
    ok(&mut client, "rollback").await;
    pause(10).await;
    ok(&mut other, "begin").await;
    fail(&nodes.cluster, "call", SendFault::Unanswered);
    assert_eq!(outcome(&mut other, lock_all, 100).await, "00000");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_meets_a_full_lock_table_keeps_no_lock_of_a_skipped_row() {
    let mut memory = Config::default().memory;
    memory.lock_keys = 8;
    let (_nodes, mut client, mut other) = Nodes::start_in(LocalCluster::with_memory(memory)).await;
    let table = "create table u (k int primary key, v int unique);
        insert into u select n, n from generate_series(1, 20) n";
    ok(&mut client, table).await;
    // With one of these counts, the table has room for only some of the insert's keys.
    for held in 1..12 {
        ok(&mut client, "begin isolation level read committed").await;
        for key in 1..=held {
            ok(&mut client, &format!("select from u where k = {key} for update")).await;
        }
        ok(&mut client, "insert into u values (20, 20) on conflict do nothing").await;
        let lock = "select from u where k = 20 for update nowait";
        assert_eq!(outcome(&mut other, lock, 100).await, "00000", "{held}");
        ok(&mut client, "rollback").await;
    }
}

/// Returns two sessions of a single node at `level`, and a table `t` with the row (1, 0).
async fn local_sessions(cluster: &Arc<LocalCluster>, level: &str) -> (Session, Session) {
    let engine = engine_over(db(cluster).beside(cluster.watched_leaseholder()), &cluster.env);
    let (mut client, mut other) = (session(&engine), session(&engine));
    ok(&mut client, "create table t (k int primary key, v int)").await;
    ok(&mut client, "insert into t values (1, 0)").await;
    ok(&mut client, "create function one() returns int language plpgsql as 'begin return 1; end'")
        .await;
    for session in [&mut client, &mut other] {
        ok(session, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(session, "update t set v = one() - 1 where k = 1").await;
    }
    (client, other)
}

#[tokio::test(start_paused = true)]
async fn a_pure_local_update_takes_no_lock_and_loses_no_other() {
    for level in ["read committed", "repeatable read"] {
        for (statement, locks) in [
            ("update t set v = v + 1 where k = 1", 0),
            ("update t set v = v + 1 where k = 1 returning v", 0),
            ("update t set v = v + 1 where k = 1 returning one()", 1),
            ("update t set v = v + one() where k = 1", 1),
            ("begin; update t set v = v + 1 where k = 1; commit", 1),
        ] {
            let cluster = LocalCluster::new();
            let (mut client, mut other) = local_sessions(&cluster, level).await;
            fail(&cluster, "commit", SendFault::Late(50));
            let overtake = async {
                pause(10).await;
                let locked = cluster.server().locked_keys().min(1);
                ok(&mut other, "update t set v = v + 10 where k = 1").await;
                locked
            };
            let (_, locked) = futures::join!(ok(&mut client, statement), overtake);
            assert_eq!(locked, locks, "{level}: {statement}");
            assert_eq!(first(&mut client, "select v from t").await, "11", "{level}: {statement}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_awaits_the_outcome_of_a_lost_call() {
    for (fate, code, value) in
        [(SendFault::Silent, "57014", "0"), (SendFault::Unanswered, "00000", "1")]
    {
        let (nodes, mut client, _) = Nodes::start(None).await;
        ok(&mut client, "set statement_timeout = 11000").await;
        fail(&nodes.cluster, "call", fate);
        fail(&nodes.cluster, "query", SendFault::Late(9_000));
        let interrupt = client.interrupt();
        let expire = async {
            // A lost reply is noticed at once, so its inquiry would end before the timeout.
            if value == "1" {
                pause(4_000).await;
                interrupt.raise(sql_values::interrupt::Reason::Timeout);
            }
        };
        assert_eq!(futures::join!(expire, outcome(&mut client, INCREMENT, 20_000)).1, code);
        assert_eq!(first(&mut client, "select v from t where k = 1").await, value);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_cannot_commit_later() {
    let (nodes, mut client, mut other) = Nodes::start(None).await;
    fail(&nodes.cluster, "call", SendFault::Late(2_500));
    fail(&nodes.cluster, "query", SendFault::Late(2_000));
    let interrupt = client.interrupt();
    let cancel = async {
        pause(10).await;
        interrupt.raise(sql_values::interrupt::Reason::User);
    };
    assert_eq!(futures::join!(cancel, state(&mut client, INCREMENT)).1, "57014");
    pause(5_000).await;
    assert_eq!(first(&mut other, INCREMENT).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_query_follows_writes_privileges_and_the_schema() {
    let (nodes, mut client, mut other) = Nodes::start(None).await;
    ok(&mut other, "create role r; grant select on t to r").await;
    ok(&mut client, "set role r").await;
    let query = "select k, v from t where k = $1";
    client.parse("q", query, &[]).await.expect("Parse succeeds");
    let again = async |client: &mut Session, key: &str| {
        let mut output = Transcript::default();
        client.bind("", "q", &[text(key)]).await.expect("Bind succeeds");
        let executed = client.execute("", 0, true, &mut output).await;
        client.sync().await.expect("Sync succeeds");
        executed.map_or_else(|error| code_of(error.state).to_owned(), |_| output.lines[0].clone())
    };
    let swap = "alter table t rename v to w; alter table t add v int default 7";
    for (change, expected) in
        [("", ["1,0", "2,0"]), (INCREMENT, ["1,1", "2,0"]), (swap, ["1,7", "2,7"])]
    {
        ok(&mut other, change).await;
        assert_eq!(again(&mut client, "1").await, expected[0]);
        let before = nodes.calls();
        for _ in 0..2 {
            assert_eq!([again(&mut client, "1").await, again(&mut client, "2").await], expected);
        }
        assert_eq!(nodes.calls() - before, 4, "{change}");
    }
    fail(&nodes.cluster, "call", SendFault::Lost);
    assert_eq!(again(&mut client, "1").await, "1,7");
    ok(&mut other, "revoke select on t from r").await;
    assert_eq!(again(&mut client, "1").await, "42501");
}

#[tokio::test(start_paused = true)]
async fn the_notifications_of_a_call_belong_to_its_transaction() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    let trigger = "create function tell() returns trigger language plpgsql as $$ begin
            perform pg_notify('c', new.v::text); notify c, 'any'; return new; end $$;
        create trigger tell after update on t for each row execute function tell()";
    for statement in [trigger, INCREMENT, "listen c"] {
        ok(&mut client, statement).await;
    }
    assert_eq!(place(&mut client, INCREMENT).await, "node 1");
    let undone = "savepoint s; update t set v = 9; rollback to s";
    ok(&mut client, &format!("begin; {undone}; {INCREMENT}; {INCREMENT}; commit")).await;
    client.wait_for_own_notifications().await;
    let received: Vec<_> =
        std::iter::from_fn(|| Some(client.next_notification()?.payload)).collect();
    assert_eq!(received, ["2", "any", "3", "any", "4"]);
}

#[tokio::test(start_paused = true)]
async fn deferred_checks_travel_both_ways() {
    for level in LEVELS {
        let (nodes, mut client, _) = Nodes::start(None).await;
        ok(&mut client, "create table c (k int references t deferrable, u int unique deferrable)")
            .await;
        ok(&mut client, "insert into c values (1, 1); update t set v = 0").await;
        for (statements, code) in [
            (["insert into c values (4, 2)", "insert into t values (4, 0)"], "00000"),
            (["insert into c values (1, 3)", "insert into c values (9, 4)"], "23503"),
            (["insert into c values (1, 3)", "insert into c values (2, 1)"], "23505"),
            (["delete from t where k = 1", "delete from t where k = 3"], "23503"),
            (["delete from t where k = 1", "delete from c where k = 1"], "00000"),
        ] {
            ok(
                &mut client,
                &format!("begin isolation level {level}; set constraints all deferred"),
            )
            .await;
            for statement in statements {
                assert_eq!(place(&mut client, statement).await, "node 1", "{level}: {statement}");
            }
            let before = nodes.calls();
            assert_eq!(
                outcome(&mut client, "commit", 1_000).await,
                code,
                "{level}: {statements:?}"
            );
            // The deletion of a child adds no second check.
            assert!(statements[1].starts_with("delete from c") || nodes.calls() == before + 1);
        }
        assert_eq!(rows(&mut client, "table c").await, ["4,2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn cached_sequence_values_go_with_the_call() {
    for (cache, node_cache) in [(20, 0), (1, 20)] {
        let (nodes, mut client, mut other) = Nodes::start(None).await;
        let id = format!("int generated always as identity (cache {cache}) primary key");
        ok(&mut client, &format!("create table e (id {id}, v bigint); create role r")).await;
        let (set, insert) = (
            format!("set sequence_node_cache = {node_cache}"),
            "insert into e (v) values (0), (0)",
        );
        ok(&mut client, &set).await;
        ok(&mut client, insert).await;
        assert_eq!(place(&mut client, insert).await, "node 1");
        assert_eq!(first(&mut client, "select lastval()").await, "4");
        ok(&mut other, &format!("{set}; set role r")).await;
        assert_eq!(state(&mut other, insert).await, "42501");
        for fate in [SendFault::Lost, SendFault::Unanswered] {
            fail(&nodes.cluster, "call", fate);
            ok(&mut client, insert).await;
        }
        assert_eq!(first(&mut client, "select count(*) || '/' || max(id) from e").await, "8/8");
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_from_a_declined_call_is_void_after_a_restart() {
    for (change, expected) in [("", "2"), ("alter sequence s restart with 50", "50")] {
        let (_nodes, mut client, mut other) = Nodes::start(None).await;
        // The leaseholder draws a value, and declines after a wait. The gateway takes the other branch.
        let draw = "create sequence s; create function draw() returns bigint language plpgsql as $$ begin
            if clock_timestamp() < now() + '200ms' then perform nextval('s'); perform from t for update; end if;
            perform pg_sleep(5); return nextval('s'); end $$";
        for statement in
            [draw, "select nextval('s')", "set default_transaction_isolation = 'read committed'"]
        {
            ok(&mut client, statement).await;
        }
        ok(&mut other, &format!("begin; {INCREMENT}")).await;
        let restart = async {
            pause(1_000).await;
            ok(&mut other, "rollback").await;
            ok(&mut other, change).await
        };
        assert_eq!(tokio::join!(first(&mut client, "select draw()"), restart).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_called_deletion_of_a_parent_leaves_no_orphan() {
    for level in LEVELS {
        let (nodes, mut client, mut other) = Nodes::start(None).await;
        ok(&mut client, "create table c (k int primary key references t)").await;
        ok(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(&mut client, "insert into c values (3)").await;
        assert_eq!(state(&mut client, "delete from t where k = 3").await, "23503");
        assert_eq!(place(&mut client, "delete from t where k = 2").await, "node 1");
        // The deletion loses its lock between its check and its commit.
        fail(&nodes.cluster, "commit", SendFault::Late(100));
        let refer = async {
            pause(50).await;
            nodes.cluster.change_lease(b"\x03");
            outcome(&mut other, "insert into c values (1)", 9_000).await
        };
        let codes = tokio::join!(outcome(&mut client, "delete from t where k = 1", 9_000), refer);
        assert_eq!(codes, ("23503", "00000"), "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_temporary_objects_keep_a_statement_on_the_gateway() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create temp table own (k int)").await;
    assert_eq!(place(&mut client, INCREMENT).await, "node 1");
    let schemas = "select current_schemas(true)::text || pg_my_temp_schema()";
    let expected = first(&mut client, schemas).await;
    assert_eq!(first(&mut client, &format!("{schemas} from t")).await, expected);
    ok(&mut client, "create temp table t as select 1 k, 7 v").await;
    assert_eq!(first(&mut client, INCREMENT).await, "8");
    assert!(place(&mut client, INCREMENT).await.contains("temporary"));
}

#[tokio::test(start_paused = true)]
async fn an_unsent_or_declined_call_has_a_known_outcome_during_an_outage() {
    for fate in [SendFault::Unreachable, SendFault::Late(50)] {
        let (nodes, mut client, mut other) = Nodes::start(None).await;
        ok(&mut other, &format!("begin; {INCREMENT}")).await;
        fail(&nodes.cluster, "call", fate);
        fail(&nodes.cluster, "query", SendFault::Silent);
        ok(&mut client, "set statement_timeout = 11000").await;
        let interrupt = client.interrupt();
        let cancel = async {
            pause(10).await;
            interrupt.raise(sql_values::interrupt::Reason::User);
        };
        assert_eq!(futures::join!(cancel, state(&mut client, INCREMENT)).1, "57014");
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_with_intents_goes_on_calling() {
    for (end, expected) in [("commit", "1=7 2=2"), ("rollback", "1=0 2=0 3=0")] {
        let (nodes, mut client, mut other) = Nodes::start(None).await;
        let all = "select string_agg(k || '=' || v, ' ' order by k) from t";
        ok(&mut client, "create table c (k int references t)").await;
        ok(&mut client, "update t set v = 0").await;
        ok(&mut client, "begin isolation level read committed").await;
        // With this setting, the removal of a referenced key writes intents.
        ok(&mut client, "set synchronous_locks = on").await;
        ok(&mut client, "update t set v = 1 where k = 2; delete from t where k <> 2").await;
        ok(&mut client, "set synchronous_locks = off").await;
        ok(&mut client, "savepoint s; delete from t; rollback to s").await;
        assert_eq!(place(&mut client, "update t set v = v + 1").await, "node 1");
        assert_eq!(place(&mut client, "insert into t values (1, 6)").await, "node 1");
        // Releasing the locks of a lost call must leave the intents.
        fail(&nodes.cluster, "call", SendFault::Unanswered);
        assert_eq!(first(&mut client, INCREMENT).await, "7");
        assert_eq!(first(&mut client, all).await, "1=7 2=2");
        ok(&mut client, end).await;
        assert_eq!(first(&mut other, all).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_security_definer_function_needs_no_further_request() {
    let mut counts = Vec::new();
    for kind in ["invoker", "definer"] {
        let (nodes, mut client, _) = Nodes::start(None).await;
        let head = "create function f() returns int language sql set search_path = public";
        ok(&mut client, &format!("{head} security {kind} as '{INCREMENT}'")).await;
        for _ in 0..3 {
            ok(&mut client, "select f()").await;
        }
        let before = nodes.cluster.sent().len();
        // The gateway sends a request for every read.
        ok(&mut client, "set remote_execution = off").await;
        assert_eq!(first(&mut client, "select f()").await, "4");
        counts.push(nodes.cluster.sent().len() - before);
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(start_paused = true)]
async fn a_procedure_is_one_call_unless_it_ends_its_transaction() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    let procedures = format!(
        "create procedure bump(inout n int) language plpgsql as $$ begin {INCREMENT} into n; end $$;
        create procedure twice(undoes bool) language plpgsql as $$ declare n int;
            begin call bump(n); if undoes then rollback; end if; call bump(n); end $$"
    );
    ok(&mut client, &procedures).await;
    ok(&mut client, "call twice(false)").await;
    let before = (nodes.calls(), nodes.commits());
    assert_eq!(ok(&mut client, "call bump(0)").await, ["3", "CALL"]);
    assert_eq!(prepared(&mut client, "call twice($1)", &["f"]).await, ["CALL"]);
    assert_eq!((nodes.calls() - before.0, nodes.commits() - before.1), (2, 2));
    ok(&mut client, "call twice(true)").await;
    ok(&mut client, "begin").await;
    assert_eq!(ok(&mut client, "call bump(0)").await, ["7", "CALL"]);
    assert_eq!(state(&mut client, "call twice(true)").await, "2D000");
}

#[tokio::test(start_paused = true)]
async fn untyped_records_come_back_from_a_call() {
    let statements = [
        "select (a, s, (n, l)), array(select (id, note) from p order by id) from w order by a",
        "select x from p left join (select a, p from w) x on x.p = id order by id",
        "select (a, m, int4range(0, n), n::int::oid, (m, s)) from w order by a",
        "create type moods as range (subtype = mood)",
        "select (a, array[m], moods(m, 'ok')) from w order by a",
        "select (id, 'p'::regclass) from p order by id",
    ];
    assert_eq!(compare(TABLES, &statements, "table p").await, "");
    let (nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create type mood as enum ('ok')").await;
    ok(&mut client, "select 'ok'::mood from t").await;
    let before = nodes.commits();
    let delete = "delete from t where k = 1 returning (k::oid, 'ok'::mood, int4range(k, k))";
    assert_eq!(first(&mut client, delete).await, "(1,ok,empty)");
    assert_eq!(nodes.commits(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_the_effects_of_its_arguments() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    for text in [
        "listen c",
        "set app.step = '1'",
        "prepare noisy (text) as update t set v = v + length($1) where k = 1",
        "prepare stepped (text) as update t set v = current_setting('app.step')::int + $1::int
         where k = 2 returning v",
    ] {
        ok(&mut client, text).await;
    }
    let stepped = "execute stepped (set_config('app.step', '5', true))";
    assert_eq!(first(&mut client, stepped).await, "10");
    ok(&mut client, "execute noisy (pg_notify('c', 'hello')::text)").await;
    client.wait_for_own_notifications().await;
    assert_eq!(client.next_notification().map(|it| it.payload).as_deref(), Some("hello"));
}

#[tokio::test(start_paused = true)]
async fn values_that_are_drawn_under_a_lock_follow_its_holders() {
    // Each of these makes the leaseholder decline, after the draw.
    for then in ["txid_current()", "current_query()", "pg_sleep(0.6)", "pg_advisory_unlock_all()"] {
        for level in LEVELS {
            let (nodes, mut client, _) = Nodes::start(None).await;
            let setup = format!(
                "create table ledger (id serial primary key, v int);
                create function audit() returns trigger language plpgsql as $$ begin
                    insert into ledger (v) values (new.v);
                    if current_setting('app.slow', true) = 'on' then
                        perform pg_sleep(0.1);
                        perform {then};
                    end if;
                    return null;
                end $$;
                create trigger audit after update on t for each row execute function audit()"
            );
            ok(&mut client, &setup).await;
            let mut rival = session(&nodes.holder);
            for warm in [&mut rival, &mut client] {
                ok(warm, &format!("set default_transaction_isolation = '{level}'")).await;
                ok(warm, INCREMENT).await;
            }
            ok(&mut client, "set app.slow = 'on'").await;
            let later = async {
                pause(50).await;
                ok(&mut rival, INCREMENT).await
            };
            tokio::join!(Box::pin(ok(&mut client, INCREMENT)), Box::pin(later));
            let order = rows(&mut client, "select v from ledger order by id").await;
            assert_eq!(order, ["1", "2", "3", "4"], "{then}, {level}");
        }
    }
}
