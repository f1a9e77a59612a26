//! Tests of the work that migrations and job queues are spared.

use std::sync::Arc;

use txn::api::RequestKind;
use txn_testing::LocalCluster;

use super::{Session, db, engine, engine_over, new_session, ok, pause, session, state};

const BEGIN: &str = "begin isolation level read committed";

/// Returns two sessions of a cluster's only node, with a table of two rows.
async fn single_node(cluster: &Arc<LocalCluster>) -> Box<[Session; 2]> {
    let db = db(cluster).beside(cluster.watched_leaseholder());
    db.detect_single_node(|| true);
    let engine = engine_over(db, &cluster.env);
    let mut sessions = Box::new([session(&engine), session(&engine)]);
    ok(&mut sessions[0], "create table t (id int primary key, n int)").await;
    ok(&mut sessions[0], "insert into t values (1, 0), (2, 0)").await;
    sessions
}

/// Counts the requests sent so far that pass a test.
fn count(cluster: &LocalCluster, test: fn(&RequestKind) -> bool) -> usize {
    let requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
    requests.filter_map(|request| request.kind).filter(test).count()
}

fn is_replicated_lock(request: &RequestKind) -> bool {
    matches!(request, RequestKind::Get(get) if get.mode.is_some_and(|mode| mode.replicated))
}

#[tokio::test(start_paused = true)]
async fn a_single_node_excludes_writers_without_replicating_locks() {
    let cluster = LocalCluster::new();
    let [first, second] = &mut *single_node(&cluster).await;
    ok(first, BEGIN).await;
    ok(first, "update t set n = n + 1 where id = 1; insert into t values (3, 0)").await;
    assert_eq!(count(&cluster, is_replicated_lock), 0);
    assert_eq!(state(second, "select from t where id = 1 for update nowait").await, "55P03");

    // Neither a released lock nor FOR KEY SHARE makes the commit depend on the row.
    ok(first, "savepoint s; update t set n = 9 where id = 2; rollback to s").await;
    ok(second, "update t set n = n + 1 where id = 2").await;
    ok(first, "select from t where id = 2 for key share").await;
    ok(second, "update t set n = n + 1 where id = 2").await;
    assert_eq!(ok(first, "select n from t order by id").await[..3], ["1", "2", "0"]);
    ok(first, "commit").await;
    assert_eq!(count(&cluster, is_replicated_lock), 0);

    ok(first, &format!("{BEGIN}; set local synchronous_locks = on")).await;
    ok(first, "update t set n = 0 where id = 1").await;
    assert_eq!(count(&cluster, is_replicated_lock), 1);
}

#[tokio::test(start_paused = true)]
async fn an_autocommit_statement_removes_no_key_that_a_block_has_begun_to_reference() {
    for removal in [
        "update p set u = 2 where id = 1 returning pg_sleep(1)",
        "delete from p where id = 1 returning pg_sleep(1)",
    ] {
        let cluster = LocalCluster::new();
        let [remover, referrer] = &mut *single_node(&cluster).await;
        ok(remover, "create table p (id int primary key, u int unique)").await;
        ok(remover, "create table c (u int references p (u)); insert into p values (1, 1)").await;
        ok(referrer, "select from p, c").await;
        ok(referrer, BEGIN).await;
        let refer = async {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            state(referrer, "insert into c values (1)").await
        };
        let (_, referred) = tokio::join!(ok(remover, removal), refer);
        assert_eq!(referred, "23503", "{removal}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_referenced_while_its_new_value_is_computed_stays() {
    let cluster = LocalCluster::new();
    let [remover, referrer] = &mut *single_node(&cluster).await;
    ok(remover, "create table c (t int references t)").await;
    let refer = async {
        pause(500).await;
        ok(referrer, &format!("{BEGIN}; insert into c values (1)")).await;
        pause(1_000).await;
        ok(referrer, "commit").await;
    };
    let removal = "update t set id = 3 + length(pg_sleep(1)::text) where id = 1";
    assert_eq!(tokio::join!(state(remover, removal), refer).0, "23503");
}

#[tokio::test(start_paused = true)]
async fn an_autocommit_statement_keeps_a_parent_that_it_has_checked_without_a_lock() {
    let cluster = LocalCluster::new();
    let [remover, referrer] = &mut *single_node(&cluster).await;
    let holder = &mut session(&engine(&cluster));
    ok(remover, "create table c (a int references t, b int references t)").await;
    ok(holder, "begin; select from t where id = 2 for update").await;
    let remove = async {
        pause(200).await;
        ok(remover, &format!("{BEGIN}; set lock_timeout = '5s'; delete from t where id = 1")).await;
        pause(200).await;
        ok(holder, "commit").await;
        pause(500).await;
        ok(remover, "commit").await;
    };
    assert_eq!(tokio::join!(state(referrer, "insert into c values (1, 2)"), remove).0, "23503");
}

/// The statements have the shapes of TPC-C's new order and delivery.
#[tokio::test(start_paused = true)]
async fn read_committed_sends_no_more_batches_than_serializable() {
    let cluster = LocalCluster::new();
    let [session, _] = &mut *single_node(&cluster).await;
    ok(session, "create table line (o int, l int, n int, primary key (o, l))").await;
    let mut batches = Vec::new();
    // The first run takes the schema leases.
    for (o, begin) in ["begin", "begin", BEGIN].into_iter().enumerate() {
        let before = cluster.sent().len();
        ok(session, begin).await;
        ok(session, "update t set n = n + 1 where id = 1 returning n").await;
        ok(session, "select a.n, b.n from t a, t b where a.id = 1 and b.id = 2").await;
        for l in 0..40 {
            ok(session, &format!("insert into line values ({o}, {l}, 0)")).await;
        }
        ok(session, "commit").await;
        ok(session, begin).await;
        ok(session, &format!("select l from line where o = {o} order by l limit 1 for update"))
            .await;
        ok(session, &format!("delete from line where o = {o} and l = 0")).await;
        ok(session, &format!("update line set n = 1 where o = {o}")).await;
        ok(session, &format!("select sum(n) from line where o = {o}")).await;
        ok(session, "commit").await;
        batches.push(cluster.sent().len() - before);
    }
    assert!(batches[2] <= batches[1], "{batches:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_loses_no_update() {
    for rest in ["commit", "select from t where id = 2; commit"] {
        let cluster = LocalCluster::new();
        let [first, second] = &mut *single_node(&cluster).await;
        ok(first, BEGIN).await;
        ok(first, "update t set n = n + 1 where id = 1").await;
        cluster.change_lease(b"t");
        ok(second, "update t set n = n + 10 where id = 1").await;
        assert_eq!(state(first, rest).await, "40001");
        assert_eq!(ok(second, "select n from t where id = 1").await[0], "10");
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_an_idle_table_takes_its_schema_lock_in_one_commit() {
    let cluster = LocalCluster::new();
    let mut session = session(&engine(&cluster));
    ok(&mut session, "create table t (id int primary key)").await;
    ok(&mut session, "select from t").await;
    let commits = || count(&cluster, |request| matches!(request, RequestKind::EndTxn(_)));
    let before = commits();
    ok(&mut session, "begin; alter table t add n int").await;
    assert_eq!(commits() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_cached_until_a_new_object_shadows_one_of_its_names() {
    let cluster = LocalCluster::new();
    let own = engine(&cluster);
    let (mut reader, mut other) = (session(&own), session(&engine(&cluster)));
    ok(&mut other, "create schema s; create table t as select 'a'::varchar v").await;
    ok(&mut other, "create function f(text) returns text return upper($1)").await;
    ok(&mut reader, "set search_path = s, public").await;
    let before = own.cached_plans();
    ok(&mut reader, "select v from t").await;
    assert!(own.cached_plans() > before);
    let query = "select f(v) from t where v <> ''";
    ok(&mut reader, &format!("prepare p as {query}")).await;
    for (change, expected) in [
        ("select", "A"),
        ("create table s.t as select 'b'::varchar v", "B"),
        ("create function f(varchar) returns text return 'public'", "public"),
        ("create function s.f(varchar) returns text return 's'", "s"),
    ] {
        ok(&mut other, change).await;
        for text in [query, query, query, "execute p"] {
            assert_eq!(ok(&mut reader, text).await[0], expected, "{change}: {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn schema_queries_look_up_columns_and_collations_by_key() {
    let mut session = new_session();
    ok(&mut session, "create collation own from \"C\"").await;
    let columns = "a int, b text collate \"C\", c text collate own, primary key (c, b, a)";
    ok(&mut session, &format!("create table t ({columns})")).await;
    let query = "select attname, coalesce(collname, '-')
        from (select indrelid, indkey, generate_subscripts(indkey, 1) n
            from pg_index where indrelid = 't'::regclass) i
        join pg_attribute on attrelid = indrelid and attnum = indkey[n]
        left join pg_collation c on c.oid = attcollation order by n";
    assert_eq!(ok(&mut session, query).await[..3], ["c,own", "b,C", "a,-"]);
    let plan = ok(&mut session, &format!("explain (costs off) {query}")).await.join("\n");
    assert!(plan.contains("Nested Loop") && !plan.contains("Hash"), "{plan}");
}

#[tokio::test(start_paused = true)]
async fn a_queue_update_looks_up_its_batch_by_key() {
    let mut session = new_session();
    let schema = "create table job (name text, id int, state int, primary key (name, id))
            partition by list (name);
        create table a partition of job for values in ('a');
        create table b partition of job for values in ('b');
        insert into job select 'a', g, 0 from generate_series(1, 5) g";
    ok(&mut session, schema).await;
    let claim = "select id from job where name = $1 order by id limit $2 for update skip locked";
    let update = "update job set state = state + 1";
    for statement in [
        format!("with n as ({claim}) {update} from n where name = $1 and job.id = n.id"),
        format!("{update} where name = $1 and id in ({claim})"),
        format!("{update} where name = $1 and id in (select unnest($3))"),
    ] {
        ok(&mut session, &format!("prepare p (text, int8, int[]) as {statement}")).await;
        let plan = ok(&mut session, "explain analyze execute p ('a', 2, '{2, 3, 3}')").await;
        assert!(plan.join("\n").contains("Index Cond: ((name = $1) AND (id = "), "{plan:#?}");
        ok(&mut session, "deallocate p").await;
    }
    let states = ok(&mut session, "select array_agg(state order by id) from job").await;
    assert_eq!(states[0], "{2,3,1,0,0}");
}

#[tokio::test(start_paused = true)]
async fn a_single_node_reserves_sequence_values_early_and_leaves_no_gap() {
    let cluster = LocalCluster::new();
    let [session, _] = &mut *single_node(&cluster).await;
    ok(session, "create sequence s").await;
    let commits = || count(&cluster, |request| matches!(request, RequestKind::EndTxn(_)));
    for (change, first) in [
        ("select", 1),
        ("alter sequence s maxvalue 999", 31),
        ("begin; alter sequence s restart; rollback", 61),
        ("alter sequence s restart", 1),
    ] {
        ok(session, change).await;
        let before = commits();
        for value in first..first + 30 {
            assert_eq!(ok(session, "select nextval('s')").await[0], value.to_string(), "{change}");
        }
        assert!(commits() - before < 25, "{change}");
    }
    ok(session, "set lock_timeout = '1s'").await;
    assert_eq!(ok(session, "select nextval('s')").await[0], "31");
}

#[tokio::test(start_paused = true)]
async fn a_queue_join_stops_at_its_limit() {
    let node = engine(&LocalCluster::new());
    let (mut first, mut second) = (session(&node), session(&node));
    let schema = "create type state as enum ('todo', 'doing');
        create table job (id int primary key, rank int not null, state state, batch int);
        create index on job (rank desc, id) where state = 'todo';
        create table batch (id int primary key, is_open bool);
        insert into batch values (0, false), (1, true);
        insert into job select g, -g, 'todo', case when g % 3 = 0 then g % 2 end
            from generate_series(1, 60) g;
        update job set state = 'doing' where id = 60";
    ok(&mut first, schema).await;
    let unblocked = "not exists (select from job o where o.batch = j.batch and o.state <> 'todo')";
    let open = "exists (select from batch b where b.id = j.batch and is_open)";
    for (condition, step) in [(unblocked, "never executed"), (open, "Nested Loop")] {
        for order in ["rank desc, id", "id", "rank, id desc"] {
            let all = format!(
                "select id from job j where state = 'todo' and {condition} order by {order}"
            );
            let claim = |rows| format!("{all} limit {rows} for update of j skip locked");
            let plan = ok(&mut first, &format!("explain analyze {}", claim(2))).await.join("\n");
            assert!(plan.contains(step) && !plan.contains("Sort"), "{plan}");
            let mut expected = ok(&mut first, &all).await;
            ok(&mut first, BEGIN).await;
            assert_eq!(ok(&mut first, &claim(2)).await[..2], expected[..2]);
            let mut rest = ok(&mut second, &claim(99)).await;
            ok(&mut first, "commit").await;
            // Drop the command tags.
            rest.pop();
            expected.pop();
            assert_eq!(rest, expected[2..]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_parse_shares_its_tree_and_keeps_its_errors() {
    let node = engine(&LocalCluster::new());
    let mut session = session(&node);
    for (text, is_valid) in
        [("select $1", true), ("select 1; select 2", false), ("select (", false)]
    {
        for _ in 0..3 {
            assert_eq!(session.parse("", text, &[]).await.is_ok(), is_valid, "{text}");
        }
        assert_eq!(node.shared_query(text).is_some(), is_valid, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_does_not_wait_for_a_child_whose_check_is_deferred() {
    let cluster = LocalCluster::new();
    let [first, second] = &mut *single_node(&cluster).await;
    ok(first, "create table c (parent int primary key references t initially deferred)").await;
    ok(first, "create table d (parent int references c); insert into c values (2)").await;
    ok(first, BEGIN).await;
    ok(first, "insert into c values (1)").await;
    // The removal of a referenced key turns all of the block's writes into intents.
    let is_put = |request: &RequestKind| matches!(request, RequestKind::Put(_));
    let before = count(&cluster, is_put);
    super::many_locks::remove_with_intents(first, "delete from c where parent = 2").await;
    assert!(count(&cluster, is_put) >= before + 2);
    ok(second, "set default_transaction_isolation = 'read committed'; set lock_timeout = '2s'")
        .await;
    ok(second, "delete from t where id = 1").await;
    assert_eq!(state(first, "commit").await, "23503");
}

#[tokio::test(start_paused = true)]
async fn the_head_of_a_queue_does_not_pass_its_deleted_jobs_again() {
    let cluster = LocalCluster::new();
    let [client, _] = &mut *single_node(&cluster).await;
    ok(client, "create table backlog (id int primary key) with (autovacuum_enabled = off)").await;
    ok(client, "insert into backlog select generate_series(1, 2050)").await;
    for last in (200..=2_000).step_by(200) {
        ok(client, &format!("delete from backlog where id <= {last}")).await;
    }
    let take = "delete from backlog
        where id = (select id from backlog order by id limit 1 for update skip locked) returning id";
    for id in 2_001..2_020 {
        cluster.take_work();
        assert_eq!(ok(client, take).await[0], id.to_string());
        let work = cluster.take_work();
        let entries = work.lookups + work.scanned;
        assert!(id == 2_001 || entries < 150, "job {id} took {entries} entries");
    }
}
