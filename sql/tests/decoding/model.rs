//! Applies the stream of random transactions to a subscriber with unique constraints, which
//! reconnects at random positions, and compares it with the tables.

use std::collections::BTreeMap;

use futures::FutureExt;
use kv::env::Rng;
use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql_replication::{Decoder, Event, Lsn, Message, MessageKind, Position, Request, Until};
use txn_testing::TestRng;

use super::support::{PGOUTPUT, World, drain, engine, run};
use super::wire::{Column, Parsed, parse};

const SETUP: &str = "create table a (id int primary key, u int unique, w int unique, v int)
    create table b (id int primary key, u int not null unique, w int unique, v int)
    alter table b replica identity using index b_u_key
    create table c (id int unique, u int unique deferrable, w int unique, v int)
    alter table c replica identity full
    create table d (id int primary key, u int, w int, v int) partition by hash (id)
    create table d0 partition of d for values with (modulus 2, remainder 0)
    create table d1 partition of d for values with (modulus 2, remainder 1)
    alter table d replica identity full; alter table d0 replica identity full; alter table d1 replica identity full
    create publication p for table a, b, c, d where (v % 3 <> 0) with (publish_via_partition_root)
    set ingest_threshold = 8";

/// Each table, its unique columns and its published rows.
const TABLES: [(&str, &[&str], &str); 4] = [
    ("a", &["id", "u", "w"], "true"),
    ("b", &["id", "u", "w"], "true"),
    ("c", &["id", "u", "w"], "true"),
    ("d", &["id"], "v % 3 <> 0"),
];

const STEPS: u64 = 60;

type Row = BTreeMap<String, Option<String>>;

#[derive(Default)]
struct Subscriber {
    relations: BTreeMap<u32, (String, Vec<Column>)>,
    tables: BTreeMap<String, Vec<Row>>,
}

impl Subscriber {
    fn apply(&mut self, message: &Message) {
        match parse(&message.data) {
            Parsed::Relation { oid, name, columns, .. } => {
                self.relations.insert(oid, (name.replace("public.", ""), columns));
            }
            Parsed::Truncate { relations, .. } => {
                relations.iter().for_each(|oid| drop(self.tables.remove(&self.relations[oid].0)));
            }
            Parsed::Row { kind, relation, tuples } => {
                let (name, columns) = &self.relations[&relation];
                let rows = self.tables.entry(name.clone()).or_default();
                if kind != 'I' {
                    let key = || columns.iter().zip(&tuples[0].1).filter(|(it, _)| it.is_key);
                    let is_it = |row: &Row| {
                        key().all(|(it, value)| row.get(&it.name).unwrap_or(&None) == value)
                    };
                    rows.remove(rows.iter().position(is_it).expect("the old row exists"));
                }
                if let Some(('N', values)) = tuples.last() {
                    let new: Row =
                        columns.iter().map(|it| it.name.clone()).zip(values.clone()).collect();
                    for column in TABLES.iter().find(|table| table.0 == name).unwrap().1 {
                        let is_taken = rows.iter().any(|row| row[*column] == new[*column]);
                        assert!(new[*column].is_none() || !is_taken, "{name}.{column} of {new:?}");
                    }
                    rows.push(new);
                }
            }
            _ => {}
        }
    }

    fn rows(&self, table: &str) -> Vec<String> {
        let line = |row: &Row| {
            ["id", "u", "w", "v"].map(|it| row[it].clone().unwrap_or_default()).join(",")
        };
        let mut lines: Vec<_> = self.tables.get(table).into_iter().flatten().map(line).collect();
        lines.sort();
        lines
    }
}

fn statement(rng: &TestRng, step: u64) -> String {
    let t = TABLES[rng.below(4) as usize].0;
    let [x, y, z] = [0; 3].map(|_| rng.below(12) + 1);
    let column = ["id", "u", "w"][rng.below(3) as usize];
    match rng.below(24) {
        0..=3 => format!(
            "insert into {t} values ({x}, {y}, nullif({z}, 1), {step}) on conflict (id) do nothing"
        ),
        4..=6 => format!(
            "insert into {t} select g, (g + {x}) % 12 + 1, (g * 5 + {y}) % 12 + 1, g from generate_series(1, 12) g \
             where not exists (select from {t})"
        ),
        7 | 8 => format!("delete from {t} where {column} in ({x}, {y})"),
        9 => format!("delete from {t}"),
        10 => format!("truncate {t}"),
        11 | 12 => format!("update {t} set v = v + 1 where {column} > {x}"),
        // A subscriber could not apply these in the order of their rows, unless its key is deferrable.
        13 if (t, column) != ("c", "u") => format!("update {t} set {column} = {column} + 1"),
        14 if (t, column) != ("c", "u") => format!("update {t} set {column} = 13 - {column}"),
        13..=17 => format!(
            "update {t} set {column} = -{column}; update {t} set {column} = ({x} - {column}) % 13 + 1"
        ),
        18 | 19 => format!(
            "update {t} set {column} = -{column} where {column} in ({x}, {y}); \
             update {t} set {column} = {x} + {y} + {column} where {column} < 0"
        ),
        20 => format!(
            "alter table {t} alter w type {} using w + 0",
            ["numeric", "int"][x as usize % 2]
        ),
        21 => format!("alter table {t} add column x{step} int"),
        22 => format!("create index on {t} ((v + {x}))"),
        _ => format!("savepoint s; delete from {t}; rollback to s"),
    }
}

async fn check(seed: u64, is_recorded: bool) {
    let (rng, world) = (TestRng::new(seed), World::unrecorded(SETUP).await);
    let mut world = if is_recorded { world.recording().await } else { world };
    let (mut subscriber, mut applied, mut commits) = (Subscriber::default(), Lsn(0), 0);
    let mut received: BTreeMap<Lsn, Message> = BTreeMap::new();
    // A second stream follows the commits as they happen, so its batches differ.
    let mut live =
        Decoder::open(&world.engine, Request { until: Until::Forever, ..world.request(PGOUTPUT) });
    let mut followed = Vec::new();
    for step in 0..STEPS {
        while let Some(event) = live.next().now_or_never() {
            if let Event::Messages(messages) = event.unwrap() {
                followed.extend(messages);
            }
        }
        let statements =
            Vec::from_iter((0..=rng.below(3)).map(|at| statement(&rng, step * 3 + at)));
        if let Err(error) =
            run(&mut world.session, &format!("begin; {}; commit", statements.join("; "))).await
        {
            assert!(["23505", "55006"].contains(&error.state.as_str()), "{statements:?}: {error}");
            world.ok("rollback").await;
        }
        tokio::time::sleep(std::time::Duration::from_millis([0, 0, 1, 70][rng.below(4) as usize]))
            .await;
        if rng.below(15) == 0 {
            let _ = run(
                &mut world.session,
                &format!("alter table a split at values ({})", rng.below(12)),
            )
            .await;
        }
        if rng.below(5) > 0 && step + 1 < STEPS {
            continue;
        }
        // Another node serves the stream, from the slot's position or from an earlier message.
        let node = engine(&world.cluster, Memory::new(DEFAULT_NODE_BYTES));
        let earlier = received.keys().nth(rng.below(received.len() as u64 * 2 + 1) as usize);
        let confirmed = earlier.copied().unwrap_or(world.position.confirmed);
        let position = Position { confirmed, ..world.position };
        let (messages, end) =
            drain(&node, Request { position, ..world.request(PGOUTPUT) }).await.unwrap();
        world.position.confirmed = end;
        subscriber.relations.clear();
        for message in messages {
            if message.kind == MessageKind::Schema {
                subscriber.apply(&message);
            } else if message.lsn <= applied {
                assert_eq!(received.get(&message.lsn), Some(&message), "seed {seed}");
            } else {
                subscriber.apply(&message);
                (applied, commits) =
                    (message.lsn, commits + u32::from(message.kind == MessageKind::Commit));
                received.insert(message.lsn, message);
            }
        }
        for (table, _, filter) in TABLES {
            let mut rows =
                world.ok(&format!("select id, u, w, v from {table} where {filter}")).await;
            rows.sort();
            assert_eq!(subscriber.rows(table), rows, "seed {seed}, step {step}, table {table}");
        }
    }
    assert!(commits > 10, "seed {seed} has only {commits} transactions");
    let whole =
        Request { position: Position::new(world.position.start), ..world.request(PGOUTPUT) };
    let mut messages = drain(&world.engine, whole).await.unwrap().0;
    while followed.len() < messages.len() {
        match live.next().await.unwrap() {
            Event::Messages(more) => followed.extend(more),
            Event::Progress(lsn) | Event::End(lsn) => assert!(lsn < applied, "seed {seed}"),
        }
    }
    assert!(followed == messages, "seed {seed}");
    messages.retain(|message| message.kind != MessageKind::Schema);
    assert!(messages.iter().eq(received.values()), "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn the_stream_rebuilds_the_tables() {
    for seed in 0..2 {
        check(seed, false).await;
        check(seed, true).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
async fn the_stream_rebuilds_the_tables_for_many_seeds() {
    for seed in 2..50 {
        check(seed, false).await;
        check(seed, true).await;
    }
}
