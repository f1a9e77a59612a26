//! Scans of distributed tables find all their rows, in as few slots as they can.

use std::sync::Arc;

use sql::session::Session;
use txn_testing::LocalCluster;

use super::{engine, first, new_session, ok, pause, rows, run, session};

const SHARDS: usize = 16;
const DISTRIBUTE: &str = "alter database postgres distribute by account with (shards = 16)";

/// Ticket N belongs to account N % 10, and so do its comments N and 100 + N.
fn tables(key_options: &str) -> String {
    format!(
        "create table tickets (id int primary key, account int);
        create table comments (id int primary key, account int,
            ticket int references tickets {key_options});
        create index on comments (ticket);
        insert into tickets select g, g % 10 from generate_series(1, 30) g;
        insert into comments select 100 * k + id, account, id from tickets, generate_series(0, 1) k"
    )
}

struct World {
    cluster: Arc<LocalCluster>,
    client: Session,
}

impl World {
    /// Runs `before` ahead of the conversion, and waits for the certificate of the foreign key.
    async fn new(key_options: &str, before: &str) -> World {
        let cluster = LocalCluster::new();
        let mut client = session(&engine(&cluster));
        ok(&mut client, &format!("{}; {before}", tables(key_options))).await;
        ok(&mut client, DISTRIBUTE).await;
        ok(&mut client, "set default_transaction_isolation = 'read committed'").await;
        let mut world = World { cluster, client };
        world.warm_up().await;
        world
    }

    async fn warm_up(&mut self) {
        for _ in 0..3 {
            self.comments(1).await;
            pause(50).await;
        }
    }

    /// Returns the comments of a ticket, and whether they were found without reading all shards.
    async fn comments(&mut self, ticket: u32) -> (String, bool) {
        let before = self.cluster.sent().len();
        let query = format!("select id from comments where ticket = {ticket}");
        let mut ids = ok(&mut self.client, &query).await;
        ids.retain(|line| !line.starts_with("SELECT"));
        ids.sort();
        let sent = self.cluster.sent();
        let requests: usize = sent[before..].iter().map(|batch| batch.requests.len()).sum();
        (ids.join(" "), requests < SHARDS)
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_key_leads_to_one_shard_unless_its_parent_has_strays() {
    let mut world = World::new("", "insert into comments values (903, 9, 3)").await;
    assert_eq!(world.comments(3).await, ("103 3 903".into(), false));
    assert_eq!(world.comments(13).await, ("113 13".into(), true));
    for (ticket, change, expected) in [
        (4, "insert into comments values (904, 9, 4)", "104 4 904"),
        (5, "update comments set account = null where id = 5", "105 5"),
        (6, "update comments set ticket = 6 where id = 29", "106 29 6"),
        (7, "update tickets set account = 1 where id = 7", "107 7"),
        (
            8,
            "with gone as (delete from tickets where id = 8 returning id)
            insert into tickets select id, 2 from gone",
            "108 8",
        ),
    ] {
        assert!(world.comments(ticket).await.1, "before {change}");
        ok(&mut world.client, change).await;
        assert_eq!(world.comments(ticket).await, (expected.into(), false), "{change}");
    }
    assert_eq!(world.comments(14).await, ("114 14".into(), true));
    // A rewrite needs another certificate.
    ok(&mut world.client, "alter table tickets alter id type bigint").await;
    world.warm_up().await;
    assert_eq!(world.comments(7).await, ("107 7".into(), false));
    assert_eq!(world.comments(17).await, ("117 17".into(), true));
}

#[tokio::test(start_paused = true)]
async fn strays_are_found_before_their_checks_and_without_any() {
    let mut world = World::new("deferrable initially deferred", "").await;
    ok(&mut world.client, "begin; insert into comments values (904, 9, 4), (940, 9, 40)").await;
    assert_eq!(world.comments(4).await.0, "104 4 904");
    ok(&mut world.client, "insert into tickets values (40, 1); commit").await;
    assert_eq!(world.comments(40).await.0, "940");
    assert_eq!(world.comments(5).await, ("105 5".into(), true));
    let unchecked = "set session_replication_role = replica;
        insert into comments values (905, 9, 5); reset session_replication_role";
    ok(&mut world.client, unchecked).await;
    assert_eq!(world.comments(5).await.0, "105 5 905");

    let mut world = World::new("", "").await;
    let counted = "create table counts (n int);
        create function tally() returns trigger language plpgsql as $$ begin
            insert into counts select count(*) from comments where ticket = new.ticket; return new;
        end $$;
        create trigger tally before insert on comments for each row execute function tally()";
    ok(&mut world.client, counted).await;
    world.warm_up().await;
    ok(&mut world.client, "insert into comments values (904, 9, 4), (905, 8, 4)").await;
    assert_eq!(rows(&mut world.client, "select n from counts order by n").await, ["2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_from_before_the_certificate_reads_all_shards() {
    let cluster = LocalCluster::new();
    let node = engine(&cluster);
    let mut world = World { cluster, client: session(&node) };
    ok(&mut world.client, &format!("{}; insert into comments values (903, 9, 3)", tables("")))
        .await;
    ok(&mut world.client, DISTRIBUTE).await;
    let mut old = session(&node);
    ok(&mut old, "begin isolation level repeatable read; select from tickets").await;
    world.warm_up().await;
    assert!(world.comments(4).await.1);
    assert_eq!(first(&mut old, "select count(*) from comments where ticket = 3").await, "3");
}

#[tokio::test(start_paused = true)]
async fn random_writes_leave_the_children_that_an_undistributed_database_has() {
    for options in ["", "on delete cascade on update cascade", "deferrable initially deferred"] {
        let mut world = World::new(options, "").await;
        let mut plain = new_session();
        ok(&mut plain, &tables(options)).await;
        let mut state = options.len() as u64;
        let mut below = |count: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % count
        };
        for id in 1_000..1_120 {
            let [ticket, other, account] = [1 + below(34), 1 + below(34), below(10)];
            let change = match below(7) {
                0 => format!("insert into comments values ({id}, {account}, {ticket})"),
                1 => format!("update comments set ticket = {ticket} where id = {other}"),
                2 => format!("update comments set account = {account} where ticket = {ticket}"),
                3 => format!("update tickets set account = {account} where id = {ticket}"),
                4 => format!("update tickets set id = {other} where id = {ticket}"),
                5 => format!("delete from comments where ticket = {ticket}"),
                _ => format!(
                    "delete from tickets where id = {ticket};
                    insert into tickets values ({ticket}, {account})"
                ),
            };
            let query =
                format!("select * from comments where ticket in ({ticket}, {other}) order by id");
            for text in [change, query] {
                let expected = run(&mut plain, &text).await.map_err(|error| error.state);
                let found = run(&mut world.client, &text).await.map_err(|error| error.state);
                assert_eq!(found, expected, "{options}: {text}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_scans_of_all_shards_are_pushed_down() {
    let cluster = LocalCluster::new();
    let mut client = session(&engine(&cluster));
    ok(&mut client, DISTRIBUTE).await;
    let table = "create table t (id int primary key, account int, v int);
        insert into t select g, g % 100, g % 1000 from generate_series(1, 12000) g";
    ok(&mut client, table).await;
    for (query, expected) in [
        ("select count(*), sum(id) from t where v < 500", "6000,34509000"),
        ("select count(*) from (select id from t where v = 7 order by -id) s", "12"),
        ("select id from t order by v desc, id desc limit 1", "11999"),
    ] {
        let before = cluster.sent().len();
        assert_eq!(first(&mut client, query).await, expected);
        let requests =
            cluster.sent().split_off(before).into_iter().flat_map(|batch| batch.requests);
        let is_pushed = |kind| matches!(kind, Some(txn::api::RequestKind::ProcessScan(_)));
        let pushed = requests.filter(|request| is_pushed(request.kind.clone())).count();
        assert!(pushed >= SHARDS / 2, "{query}: {pushed}");
    }
    let ordered = rows(&mut client, "select id from t where v = 7 order by id").await;
    assert_eq!(ordered, Vec::from_iter((0..12).map(|at| (1000 * at + 7).to_string())));
}

#[tokio::test(start_paused = true)]
async fn explain_says_how_a_scan_finds_its_shards() {
    let mut world = World::new("", "").await;
    for (condition, step) in [
        ("account = 1", "by tenant"),
        ("id = 1", "by global key"),
        ("ticket = 1", "by foreign key"),
        ("ticket > 1", "all"),
    ] {
        let query =
            format!("explain (network, costs off) select * from comments where {condition}");
        let plan = ok(&mut world.client, &query).await.join("\n");
        assert!(plan.contains(&format!("Shards: {step}")), "{plan}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_locking_read_skips_a_row_that_has_taken_the_key_of_its_own() {
    let (mut reader, mut writer) = super::two_sessions();
    ok(&mut writer, DISTRIBUTE).await;
    // The check of the foreign key sends the deletion ahead of the commit.
    let table = "create table t (id int primary key, account int, v text);
        create table child (id int references t deferrable);
        insert into t values (3, 0, 'old')";
    ok(&mut writer, table).await;
    let cursor = "begin isolation level read committed;
        declare c cursor for select v from t where id >= 3 for update";
    ok(&mut reader, cursor).await;
    ok(&mut writer, "begin isolation level read committed; delete from t").await;
    ok(&mut writer, "insert into t values (3, 0, 'new'); commit").await;
    assert_eq!(rows(&mut reader, "fetch all c").await, [""; 0]);
}
