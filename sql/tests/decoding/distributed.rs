//! The stream of a database that is distributed by tenant.

use std::time::Duration;

use super::support::World;

const TABLES: &str = "create table a (id int primary key, tenant int, v text)
    create table plain (id int primary key, v text)
    create table b (id int primary key, tenant int, v text)
    create table last (id int primary key, v text)
    insert into a select g, g, 'a' from generate_series(1, 9) g
    insert into b select g, g, 'b' from generate_series(1, 9) g
    insert into plain values (1, 'p'); insert into last values (1, 'l')
    create publication p for all tables";
const DISTRIBUTE: &str = "alter database postgres distribute by tenant with (shards = 4)";

#[tokio::test(start_paused = true)]
async fn a_conversion_sends_nothing_and_a_change_of_tenant_is_an_update() {
    for threshold in [0, 4] {
        let mut world = World::new(&format!("{TABLES}; set ingest_threshold = {threshold}")).await;
        let again = "alter database postgres distribute by tenant with (shards = 7)";
        let changes = [DISTRIBUTE, again, "alter database postgres distribute none"];
        for (step, change) in (11..).zip(changes) {
            assert_eq!(world.messages_of(change).await, [""; 0], "{change}");
            let update = format!("update a set tenant = {step} where id = 1");
            assert_eq!(world.changes_of(&update).await, [format!("U a N(1|{step}|a)")], "{change}");
        }
    }
}

/// Compares the messages with those of an undistributed database, which are read in one go.
#[tokio::test(start_paused = true)]
async fn the_stream_is_that_of_an_undistributed_database() {
    let text = "insert into a values (10, null, 'n'), (11, 3, 'm')
        begin; delete from b where id = 2; update a set tenant = 7, id = 20 where id = 3; \
            delete from plain; update b set tenant = 1 where id = 4; delete from last; \
            update a set tenant = 8 where id = 20; insert into b values (2, 2, 'again'); \
            delete from a where id = 5; insert into a values (5, 5, 'again'); commit
        update a set v = (select string_agg(md5(g::text), '') from generate_series(1, 3000) g) where id = 1
        update a set tenant = 2 where id = 1
        begin; update b set tenant = 3 where id = 6; alter table b add w int default 4; \
            delete from b where id = 7; alter table b alter w type text; \
            update b set tenant = 5 where id = 6; delete from b where id = 8; commit
        begin; delete from a where id = 2; truncate a; insert into a values (2, 2, 'new'); commit
        begin; create table c (id int primary key, tenant int); insert into c values (1, 1), (2, 2); \
            update c set tenant = 9 where id = 1; commit
        alter table c replica identity full
        update c set tenant = 4 where id = 2
        begin; delete from c where id = 1; drop table c; commit";
    let mut plain = World::new(TABLES).await;
    let mut distributed = World::new(TABLES).await;
    let expected = plain.changes_of(text).await;
    assert!(expected.len() > 20, "{expected:?}");
    assert_eq!(distributed.changes_of(&format!("{DISTRIBUTE}\n{text}")).await, expected);
}

#[tokio::test(start_paused = true)]
async fn the_stream_of_a_table_does_not_show_that_it_lies_with_its_parent() {
    let tables = format!(
        "{TABLES}
        create table c (id int primary key, a int not null references a on delete cascade)
        create table d (c int not null references c on delete cascade)
        alter table d replica identity full
        insert into c select g, g % 9 + 1 from generate_series(1, 120) g; insert into d values (1), (2)"
    );
    let text = "insert into c values (200, 1); insert into d values (200)
        update a set tenant = 7 where id = 1
        update c set a = 5 where id = 200; update d set c = 3 where c = 2
        delete from c where id = 200";
    let expected = World::new(&tables).await.changes_of(text).await;
    assert_eq!(expected.len(), 7, "{expected:?}");
    let converted = format!("{DISTRIBUTE}\n{text}\nalter database postgres distribute none");
    assert_eq!(World::new(&tables).await.changes_of(&converted).await, expected);
}

#[tokio::test(start_paused = true)]
async fn unnumbered_changes_and_loads_arrive_from_every_shard() {
    let mut world = World::unrecorded(&format!("{TABLES}\n{DISTRIBUTE}")).await;
    let mut changes = world.changes_of("update a set v = 'x'").await;
    changes.sort();
    assert_eq!(changes, Vec::from_iter((1..10).map(|id| format!("U a N({id}|{id}|x)"))));
    let mut changes = world.changes_of("create table c as select id, tenant from a").await;
    changes.sort();
    assert_eq!(changes, Vec::from_iter((1..10).map(|id| format!("I c N({id}|{id})"))));
}

#[tokio::test(start_paused = true)]
async fn the_statements_about_one_tenant_send_their_rows() {
    let mut world = World::new(&format!("{TABLES}\n{DISTRIBUTE}")).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let time = world.ok("select now()").await.remove(0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        world.changes_of("delete tenant 8").await,
        ["D b K(8|<null>|<null>)", "D a K(8|<null>|<null>)"]
    );
    world.changes_of("insert into a values (8, 8, 'other'), (80, 8, 'new')").await;
    let changes = world.changes_of(&format!("restore tenant 8 as of system time '{time}'")).await;
    assert_eq!(changes, ["D a K(80|<null>|<null>)", "U a N(8|8|a)", "I b N(8|8|b)"]);
}
