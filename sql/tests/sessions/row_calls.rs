//! Single-row statements that are one call to the leaseholder.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn::api::{BatchRequest, RequestKind};
use txn::db::{Config, Db};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};
use txn::{Env, Mutant};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::{
    Transcript, code_of, db, engine_over, first, ok, outcome, pause, rows, run, session, state,
    text,
};

const INCREMENT: &str = "update t set v = v + 1 where k = 1 returning v";

/// Returns a gateway that takes itself for one of several nodes.
fn gateway(cluster: &Arc<LocalCluster>) -> Arc<SqlEngine> {
    let db = db(cluster);
    db.detect_single_node(|| false);
    engine_over(db, &cluster.env)
}

/// Returns two sessions, and a leased table `t` whose rows 1 to 3 have the value 0.
async fn counters(cluster: &Arc<LocalCluster>) -> (Session, Session) {
    let engine = gateway(cluster);
    let mut client = session(&engine).with_connection_id(1);
    ok(&mut client, "create table t (k int primary key, v int)").await;
    ok(&mut client, "insert into t values (1, 0), (2, 0), (3, 0)").await;
    (client, session(&engine))
}

fn is_call(batch: &BatchRequest) -> bool {
    matches!(batch.requests[0].kind, Some(RequestKind::ModifyRow(_)))
}

fn calls(cluster: &LocalCluster) -> usize {
    cluster.sent().iter().filter(|batch| is_call(batch)).count()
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
async fn each_form_of_a_statement_is_one_request_at_each_level() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    ok(&mut client, "prepare p (int) as update t set v = v + $1 where k = 1 returning v").await;
    for (round, level) in [(0, "serializable"), (1, "read committed"), (2, "repeatable read")] {
        ok(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(&mut client, "insert into t values (4, 7), (6, 0) on conflict do nothing").await;
        let before = cluster.sent().len();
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
        let sent = cluster.sent().split_off(before);
        assert!(sent.len() == 7 && sent.iter().all(is_call), "{level}: {sent:?}");
    }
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

/// Statements with their number of row calls: 1 unless they are known to need the gateway.
const STATEMENTS: &[(&str, usize)] = &[
    ("update w set n = n + 1 where a = 'x' and b = 1.00 returning *", 1),
    ("update w set n = n where a = 'x' and b = 1", 1),
    (
        "update w set m = 'ok', s = 'ab   ', l = l || n::int where a = 'y' and b = 2 returning m, s, l",
        1,
    ),
    ("update w set n = length(s), s = a || 'z' where a = 'y' and b = 2 returning n * 7, s, 'c'", 1),
    ("update w set at = '2024-01-01Z' where a = 'y' and b = 2 and now() is not null", 1),
    ("update w set n = 0 where a = 'x' and b = 1 and s = 'no' returning n", 1),
    ("update w set n = 0 where a = 'z' and b = 1 returning n", 1),
    ("update w set n = n + 9 where a = 'x' and b = 1", 1),
    ("update w set n = null where a = 'x' and b = 1", 1),
    ("update w set s = a || 'long' where a = 'x' and b = 1", 1),
    ("update w set n = 5 where a = 'x' and b = 1 returning 1 / (n - 5)", 1),
    ("update w set n = 5 where a = 'x' and b = 1 and 1 / (n - n) = 0", 1),
    ("update w set u = 'Y' where a = 'x' and b = 1", 0),
    ("update w set p = 9 where a = 'x' and b = 1", 0),
    ("update w set b = 3 where a = 'y' and b = 2", 0),
    ("update w set n = (select count(*) from p) where a = 'x' and b = 1", 0),
    ("update w set n = random() * 0 where a = 'x' and b = 1", 0),
    ("update w set n = 4 where a = 'x' and b = 1 returning xmin = xmin", 0),
    ("delete from w where a = 'y' and b = 3", 0),
    ("update p set note = note || 'x' where id = 1 returning note", 1),
    ("delete from p where id = 1", 0),
    ("update small set v = v + 1 where k = 2 returning v", 1),
    ("update small set v = v + 9 where k = 2", 1),
    ("delete from h where k = 4 and v = 2", 1),
    ("delete from h where k = 4 and v = 1 returning v - k, k", 1),
    ("insert into p values (3, upper('c')) returning note || id", 1),
    ("insert into p values (3, 'again')", 1),
    ("insert into p values (null, '')", 0),
    ("insert into p values (4, left(random()::text, 0))", 0),
    ("insert into small values (6, 9)", 0),
    ("insert into w (a, b, n) values ('z', 0, 0)", 0),
    ("set role r", 0),
    ("update p set note = '' where id = 1", 0),
    ("update h set v = 0 where k = 2", 1),
    ("update h set v = v + 1 where k = 1", 1),
    ("update h set v = v + 1 where k = 1", 1),
    ("delete from h where k = 2", 1),
    ("reset role", 0),
    ("drop view small; drop policy odd on h", 0),
    ("alter table h add d int not null default 7, alter v type bigint", 0),
    ("insert into h values (8, 8) returning d", 1),
    ("update h set v = v + d + 4000000000 where k = 3 returning *", 1),
    ("set default_transaction_read_only = on", 0),
    ("delete from h where k = 3", 0),
];

/// Returns all rows and their `xmin`.
async fn contents(client: &mut Session) -> Vec<(String, String)> {
    let query = "select p::text, xmin::text from p union all select w::text, xmin::text from w
        union all select h::text, xmin::text from h order by 1";
    let split = |line: &String| line.rsplit_once(',').map(|(a, b)| (a.to_owned(), b.to_owned()));
    rows(client, query).await.iter().filter_map(split).collect()
}

#[tokio::test(start_paused = true)]
async fn results_errors_rows_and_xmin_are_those_of_the_ordinary_path() {
    let mut histories = Vec::new();
    for mode in ["off", "on"] {
        let cluster = LocalCluster::new();
        let engine = gateway(&cluster);
        let (mut client, mut observer) = (session(&engine), session(&engine));
        ok(&mut client, TABLES).await;
        ok(&mut client, &format!("set scan_pushdown = {mode}")).await;
        ok(&mut client, "update p set note = ''; update w set n = n; update small set v = v").await;
        let (mut history, mut before) = (Vec::new(), contents(&mut observer).await);
        let mut unexpected = Vec::new();
        for (statement, expected) in STATEMENTS {
            let earlier = calls(&cluster);
            let result = run(&mut client, statement).await;
            if calls(&cluster) - earlier != expected * usize::from(mode == "on") {
                unexpected.push(statement);
            }
            let after = contents(&mut observer).await;
            let is_new = |xmin: &String| before.iter().all(|(_, old)| old != xmin);
            let shown: Vec<_> =
                after.iter().map(|(row, xmin)| (row.clone(), is_new(xmin))).collect();
            history.push((statement, result, shown));
            before = after;
        }
        assert!(unexpected.is_empty(), "{mode}: {unexpected:#?}");
        let counts =
            "select n_tup_ins, n_tup_upd, n_tup_del from pg_stat_user_tables where relname = 'h'";
        histories.push((history, rows(&mut observer, counts).await));
    }
    let [(ordinary, counts), (called, called_counts)] = &histories[..] else { unreachable!() };
    ordinary.iter().zip(called).for_each(|(ordinary, called)| assert_eq!(ordinary, called));
    assert_eq!(counts, called_counts);
    let errors =
        called.iter().filter_map(|(_, result, _)| Some(code_of(result.as_ref().err()?.state)));
    let expected =
        "23514 23502 22001 22012 22012 23505 23503 23503 44000 23505 23502 44000 42501 42501 25006";
    assert_eq!(errors.collect::<Vec<_>>().join(" "), expected);
}

#[tokio::test(start_paused = true)]
async fn a_locked_row_is_awaited_in_the_ordinary_way() {
    let cluster = LocalCluster::new();
    let (mut client, mut holder) = counters(&cluster).await;
    ok(
        &mut holder,
        "begin; update t set v = 5 where k = 1; select from t where k = 2 for key share",
    )
    .await;
    assert_eq!(ok(&mut client, "update t set v = 9 where k = 1 and v = 5").await, ["UPDATE 0"]);
    assert_eq!(ok(&mut client, "update t set v = 9 where k = 2").await, ["UPDATE 1"]);
    for statement in [INCREMENT, "delete from t where k = 2"] {
        let waited =
            tokio::time::timeout(std::time::Duration::from_millis(30), run(&mut client, statement));
        assert!(waited.await.is_err(), "{statement}");
        assert_eq!(code_of(client.cancelled().state), "57014");
    }
    assert_eq!(calls(&cluster), 4);
    ok(&mut holder, "rollback; begin; update t set v = 5 where k = 1").await;
    let commit = async {
        pause(50).await;
        ok(&mut holder, "commit").await
    };
    assert_eq!(tokio::join!(first(&mut client, INCREMENT), commit).0, "6");
}

/// Returns the values that two concurrent increments return.
async fn concurrent_increments(cluster: Arc<LocalCluster>) -> [String; 2] {
    let (mut slow, mut fast) = counters(&cluster).await;
    ok(&mut fast, "update t set v = 0 where k = 2").await;
    fail(&cluster, "modify", SendFault::Late(2_000));
    let overtake = async {
        pause(1_000).await;
        first(&mut fast, INCREMENT).await
    };
    tokio::join!(first(&mut slow, INCREMENT), overtake).into()
}

#[tokio::test(start_paused = true)]
async fn a_late_call_changes_the_newest_version() {
    assert_eq!(concurrent_increments(LocalCluster::new()).await, ["2", "1"]);
    let mutated = LocalCluster::with_mutant(Mutant::RowCallReadsSnapshot);
    assert_eq!(concurrent_increments(mutated).await, ["1", "1"]);
}

/// Returns the outcome of a commit that must come after a call that found no row, although it has
/// read a value that was changed before that call.
async fn commit_after_miss(cluster: Arc<LocalCluster>) -> &'static str {
    let (mut client, mut early) = counters(&cluster).await;
    ok(&mut early, "begin; select v from t where k = 1").await;
    ok(&mut client, INCREMENT).await;
    assert_eq!(ok(&mut client, "delete from t where k = 9").await, ["DELETE 0"]);
    outcome(&mut early, "insert into t values (9, 0); commit", 1_000).await
}

#[tokio::test(start_paused = true)]
async fn a_call_that_finds_no_row_counts_as_a_read() {
    assert_eq!(commit_after_miss(LocalCluster::new()).await, "40001");
    let mutated = LocalCluster::with_mutant(Mutant::RowCallReadForgotten);
    assert_eq!(commit_after_miss(mutated).await, "00000");
}

#[tokio::test(start_paused = true)]
async fn a_lost_request_or_response_changes_the_row_once() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    for (fate, value) in [(SendFault::Unanswered, "1"), (SendFault::Lost, "2")] {
        fail(&cluster, "modify", fate);
        assert_eq!(ok(&mut client, INCREMENT).await, [value, "UPDATE 1"]);
    }
    fail(&cluster, "modify", SendFault::Unanswered);
    assert_eq!(ok(&mut client, "delete from t where k = 2 returning *").await, ["2,0", "DELETE 1"]);
    fail(&cluster, "modify", SendFault::Unreachable);
    assert_eq!(ok(&mut client, "update t set v = v where k = 3").await, ["UPDATE 1"]);
    let counts = "select sum(xact_commit) > 0, sum(xact_rollback) from pg_stat_database";
    assert_eq!(first(&mut client, counts).await, "t,0");
    cluster.deliver_twice();
    assert_eq!(ok(&mut client, INCREMENT).await, ["3", "UPDATE 1"]);
    assert_eq!(ok(&mut client, "update t set v = 0 where k = 1 and v = 9").await, ["UPDATE 0"]);
    assert_eq!(
        (calls(&cluster), first(&mut client, "select sum(v) from t").await),
        (6, "3".into())
    );

    let cluster = LocalCluster::with_mutant(Mutant::RowCallSentAgain);
    let (mut client, _) = counters(&cluster).await;
    fail(&cluster, "modify", SendFault::Unanswered);
    assert_eq!(first(&mut client, INCREMENT).await, "2");
}

#[tokio::test(start_paused = true)]
async fn after_a_lease_change_only_an_unchanged_row_proves_that_a_call_failed() {
    for (fate, expected) in [(SendFault::Lost, "00000"), (SendFault::Unanswered, "40003")] {
        let cluster = LocalCluster::new();
        let (mut client, _) = counters(&cluster).await;
        fail(&cluster, "modify", fate);
        fail(&cluster, "query", SendFault::Late(100));
        let restart = async {
            pause(50).await;
            cluster.change_lease(b"\x03");
        };
        assert_eq!(tokio::join!(outcome(&mut client, INCREMENT, 60_000), restart).0, expected);
        assert_eq!(first(&mut client, "select v from t where k = 1").await, "1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_in_flight_is_cancelled_with_an_unknown_outcome() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    fail(&cluster, "modify", SendFault::Silent);
    let sent =
        tokio::time::timeout(std::time::Duration::from_millis(30), run(&mut client, INCREMENT));
    assert!(sent.await.is_err());
    assert_eq!(code_of(client.cancelled().state), "40003");
    ok(&mut client, "set statement_timeout = 100").await;
    fail(&cluster, "lock", SendFault::Silent);
    assert_eq!((state(&mut client, INCREMENT).await, calls(&cluster)), ("57014", 1));
}

#[tokio::test(start_paused = true)]
async fn only_a_whole_transaction_in_a_finalized_cluster_is_a_call() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    ok(&mut client, &format!("{INCREMENT}; {INCREMENT}")).await;
    for statement in ["begin", INCREMENT, "rollback", &format!("explain analyze {INCREMENT}")] {
        ok(&mut client, statement).await;
    }
    assert_eq!(
        (first(&mut client, "select max(v) from t").await, calls(&cluster)),
        ("3".into(), 0)
    );
    let version = NodeVersion::new(VersionRange::BUILD);
    version.activate(ClusterVersion(2));
    let env = Env { version: version.clone(), ..cluster.env.clone() };
    for (is_single, is_finalized) in [(false, false), (true, true), (false, true)] {
        let db = Db::new(env.clone(), cluster.clone(), Config::default());
        db.detect_single_node(move || is_single);
        if is_finalized {
            version.activate(ClusterVersion::NEWEST);
        }
        let mut client = session(&engine_over(db, &env));
        ok(&mut client, INCREMENT).await;
        ok(&mut client, INCREMENT).await;
        assert_eq!(calls(&cluster) > 0, is_finalized && !is_single);
    }
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_its_role_when_its_commit_is_retried() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    ok(&mut client, "create role r; grant all on t to r").await;
    fail(&cluster, "commit", SendFault::Lost);
    let query = "set role r; update t set v = v + 1 where k = 1 returning v, current_user::text";
    assert_eq!(ok(&mut client, query).await, ["SET", "1,r", "UPDATE 1"]);
    assert_eq!((first(&mut client, "select current_user").await, calls(&cluster)), ("r".into(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_serial_insert_is_a_call_only_with_a_node_block() {
    let cluster = LocalCluster::new();
    let mut client = session(&gateway(&cluster));
    ok(&mut client, "create table e (id serial primary key using hash, v int)").await;
    let insert = "insert into e (v) values (0) returning id";
    for id in ["1", "2"] {
        assert_eq!(first(&mut client, insert).await, id);
    }
    assert_eq!(calls(&cluster), 0);
    ok(&mut client, "set sequence_node_cache = 100").await;
    assert_eq!(first(&mut client, insert).await, "3");
    let before = cluster.sent().len();
    assert_eq!(first(&mut client, insert).await, "4");
    let sent = cluster.sent().split_off(before);
    assert!(sent.len() == 1 && is_call(&sent[0]), "{sent:?}");
    assert_eq!(first(&mut client, "select lastval()").await, "4");
    assert_eq!(rows(&mut client, "select id from e order by id").await, ["1", "2", "3", "4"]);
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_table_takes_calls_with_the_ordinary_results() {
    let tables = "create table r (k int primary key, v int check (v < 9)) partition by range (k);
        create table r1 partition of r for values from (0) to (10);
        create table r2 partition of r (check (v < 5)) for values from (10) to (20);
        create table r3 (v int constraint r_v_check check (v < 9), k int primary key);
        alter table r attach partition r3 for values from (20) to (30);
        create table r4 partition of r for values from (30) to (40);
        create index on r4 (v);
        insert into r values (0, 0)";
    let statements = [
        ("insert into r values (1, 1) returning *", 1),
        ("insert into r values (11, 1)", 1),
        ("insert into r values (11, 2)", 1),
        ("insert into r values (21, 1) returning k", 1),
        ("insert into r values (31, 1)", 0),
        ("insert into r values (41, 1)", 0),
        ("update r set v = v + 1 where k = 1 returning v, k", 1),
        ("update r set v = v + 1 where k = 1 and v = 7", 1),
        ("update r set v = v + 5 where k = 11", 1),
        ("update r set v = v + 1 where k = 21", 0),
        ("update r set v = v + 1 where k = 31", 0),
        ("update r set k = 12 where k = 1", 0),
        ("delete from r where k = 11 returning *", 1),
        ("delete from r where k = 31", 0),
        ("select tableoid::regclass, * from r order by k", 0),
    ];
    let mut histories = Vec::new();
    for mode in ["off", "on"] {
        let cluster = LocalCluster::new();
        let mut client = session(&gateway(&cluster));
        ok(&mut client, tables).await;
        ok(&mut client, &format!("set scan_pushdown = {mode}")).await;
        ok(&mut client, "update r set v = v").await;
        let mut history = Vec::new();
        for (statement, expected) in statements {
            let earlier = calls(&cluster);
            history.push(run(&mut client, statement).await);
            let expected = expected * usize::from(mode == "on");
            assert_eq!(calls(&cluster) - earlier, expected, "{statement}");
        }
        histories.push(history);
    }
    assert_eq!(histories[0], histories[1]);
}

#[tokio::test(start_paused = true)]
async fn an_insert_with_a_generated_uuid_or_without_a_key_is_one_request() {
    let cluster = LocalCluster::new();
    let mut client = session(&gateway(&cluster));
    ok(&mut client, "create table u (id uuid primary key default gen_random_uuid(), v int)").await;
    ok(&mut client, "create table log (v int)").await;
    for (table, key, uses_call) in [("u", "id", true), ("log", "ctid", false)] {
        ok(&mut client, &format!("insert into {table} (v) values (0)")).await;
        let before = cluster.sent().len();
        let insert = format!("insert into {table} (v) values (1) returning {key}");
        let returned = first(&mut client, &insert).await;
        let sent = cluster.sent().split_off(before);
        assert!(sent.len() == 1 && is_call(&sent[0]) == uses_call, "{sent:?}");
        let stored = first(&mut client, &format!("select {key} from {table} where v = 1")).await;
        assert_eq!(stored, returned);
    }
}

#[tokio::test(start_paused = true)]
async fn on_conflict_takes_calls_with_the_ordinary_results() {
    let tables = "create type mood as enum ('sad', 'ok');
        create table u (k int primary key, v int not null check (v < 9), m mood,
            twice int generated always as (v * 2) stored);
        create table x (k int primary key, v int unique);
        insert into u values (0, 0); insert into x values (0, 0)";
    let add = "on conflict (k) do update set v = u.v + excluded.v, m = excluded.m";
    let statements = [
        (format!("insert into u values (1, 1, 'sad') {add} returning *, xmax = 0"), 1),
        (format!("insert into u values (1, 2, 'ok') {add} returning *, xmax = 0, v + k"), 1),
        (
            format!("insert into u values (1, 1) {add} where u.twice < excluded.twice returning v"),
            1,
        ),
        (format!("insert into u values (1, 4) {add} where u.twice < excluded.twice"), 1),
        // The updated row fails the check, and then the proposed one.
        (format!("insert into u values (1, 2) {add}"), 1),
        (format!("insert into u values (1, 9) {add}"), 0),
        ("insert into u values (1, 7) on conflict (k) do update set v = 7 returning v".into(), 1),
        ("insert into u values (1, 0) on conflict (k) do update set v = null".into(), 1),
        ("insert into u values (1, 0) on conflict do nothing returning k".into(), 1),
        ("insert into u values (2, 0) on conflict (k) do nothing returning k".into(), 1),
        ("insert into u values (2, 0) on conflict (k) do update set k = 3".into(), 0),
        ("insert into x values (1, 0) on conflict do nothing".into(), 0),
        ("select * from u order by k".into(), 0),
        ("select n_tup_ins, n_tup_upd from pg_stat_user_tables where relname = 'u'".into(), 0),
    ];
    let mut histories = Vec::new();
    for mode in ["off", "on"] {
        let cluster = LocalCluster::new();
        let mut client = session(&gateway(&cluster));
        ok(&mut client, tables).await;
        ok(&mut client, &format!("set scan_pushdown = {mode}")).await;
        ok(&mut client, "update u set v = v; update x set v = v").await;
        let mut history = Vec::new();
        for (statement, expected) in &statements {
            let earlier = calls(&cluster);
            history.push(run(&mut client, statement).await);
            let expected = *expected * usize::from(mode == "on");
            assert_eq!(calls(&cluster) - earlier, expected, "{statement}");
        }
        assert_eq!(rows(&mut client, "select k, v from u order by k").await, ["0,0", "1,7", "3,0"]);
        histories.push(history);
    }
    assert_eq!(histories[0], histories[1]);
}

#[tokio::test(start_paused = true)]
async fn an_upsert_with_a_lost_response_returns_the_row_that_it_wrote() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    let upsert = "insert into t values (4, 1) on conflict (k) do update set v = t.v + 1
        returning v, xmax = 0";
    for expected in ["1,t", "2,f"] {
        fail(&cluster, "modify", SendFault::Unanswered);
        assert_eq!(ok(&mut client, upsert).await, [expected, "INSERT 0 1"]);
    }
    assert_eq!(calls(&cluster), 2);
}

/// A call to a silent node could end only as unknown, where the read of the ordinary path times out.
#[tokio::test(start_paused = true)]
async fn a_timeout_on_a_silent_range_gives_a_known_outcome_in_both_protocols() {
    let cluster = LocalCluster::new();
    let (mut client, _) = counters(&cluster).await;
    ok(&mut client, "set statement_timeout = 5000").await;
    fail(&cluster, "lock", SendFault::Silent);
    assert_eq!(state(&mut client, INCREMENT).await, "57014");
    fail(&cluster, "lock", SendFault::Silent);
    client.parse("", INCREMENT, &[]).await.expect("Parse succeeds");
    client.bind("", "", &[]).await.expect("Bind succeeds");
    let executed = client.execute("", 0, true, &mut Transcript::default()).await.map(drop);
    assert_eq!(executed.map_err(|error| code_of(error.state)), Err("57014"));
    assert_eq!(calls(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn on_conflict_waits_for_a_locked_row_that_it_would_keep() {
    for action in ["do nothing", "do update set v = 7 where t.v = 5"] {
        for mutant in [None, Some(Mutant::RowCallPassesLock)] {
            let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
            let (mut client, mut holder) = counters(&cluster).await;
            ok(&mut holder, "begin; delete from t where k = 1").await;
            let commit = async {
                pause(50).await;
                ok(&mut holder, "commit").await
            };
            let insert = format!("insert into t values (1, 9) on conflict (k) {action}");
            let (tag, _) = tokio::join!(ok(&mut client, &insert), commit);
            let expected = if mutant.is_none() { "INSERT 0 1" } else { "INSERT 0 0" };
            assert_eq!((&*tag[0], calls(&cluster)), (expected, 1), "{action}");
        }
    }
}

/// Returns two sessions of a single node at `level`, and a table `t` with the row (1, 0).
async fn local_sessions(cluster: &Arc<LocalCluster>, level: &str) -> (Session, Session) {
    let engine = engine_over(db(cluster).beside(cluster.server().local_server()), &cluster.env);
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
            ("update t set v = v + 1 where k = 1 returning v", 1),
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
