//! Positions: snapshots, resumption, progress and lost history.

use std::time::Duration;

use sql_replication::{Decoder, Event, Lsn, Message, MessageKind, Position, Request, Until};
use txn::db::TxnOptions;

use super::support::{PGOUTPUT, World, drain, run};
use super::wire;

const TABLES: &str = "create table t (id int primary key); create table u (id int primary key)
    create publication p for table t; create publication q for table u";

fn ends(messages: &[Message]) -> Vec<Lsn> {
    messages.iter().filter(|it| it.kind == MessageKind::Commit).map(|it| it.lsn).collect()
}

async fn resumed(world: &World, plugin: &str, confirmed: Lsn) -> Vec<Message> {
    let position = Position { confirmed, ..world.position };
    drain(&world.engine, Request { position, ..world.request(plugin) }).await.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_exactly_what_its_slot_does_not_stream() {
    let mut world = World::new(&format!("{TABLES}\ninsert into t values (1)")).await;
    world.ok("insert into t values (2)").await;
    let id = world.ok("select 't'::regclass::oid").await[0].parse().unwrap();
    let place = world.engine.database.place(sql_catalog::descriptor::TableId(id));
    let span = sql::row::table_span(place);
    let as_of = Some(world.position.start.snapshot());
    let mut snapshot = world.engine.db.begin(TxnOptions { as_of, ..TxnOptions::default() });
    assert_eq!(snapshot.scan(span.start, span.end, 9).await.unwrap().len(), 1);
    assert_eq!(world.changes_of("").await, ["I t N(2)"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_resumes_with_the_first_commit_at_or_after_any_position() {
    let mut world = World::new(TABLES).await;
    for id in [1, 3, 5] {
        world.ok(&format!("insert into t values ({id}), ({id} + 1)")).await;
    }
    let all = world.peek(PGOUTPUT).await;
    let all_ends = ends(&all);
    assert_eq!(all_ends[0].snapshot(), all_ends[2].snapshot(), "they share a millisecond");
    for lsn in all.iter().flat_map(|message| [0, 1, 2].map(|step| message.lsn.0 + step - 1)) {
        let expected = Vec::from_iter(all_ends.iter().copied().filter(|end| end.0 > lsn));
        let mut found = resumed(&world, PGOUTPUT, Lsn(lsn)).await;
        assert_eq!(ends(&found), expected);
        found.retain(|message| message.kind != MessageKind::Schema);
        assert!(
            found.iter().all(|message| all.contains(message)) && found.len() == 4 * expected.len()
        );
    }
    assert_eq!(resumed(&world, PGOUTPUT, Lsn(0)).await, all);
    assert_eq!(resumed(&world, PGOUTPUT, Lsn(u64::MAX)).await, []);
}

/// Table synchronization compares the positions of two slots, and a subscription may resume with
/// other publications.
#[tokio::test(start_paused = true)]
async fn streams_of_different_tables_agree_on_the_end_of_a_transaction() {
    let mut world = World::new(TABLES).await;
    for text in [
        "insert into u select generate_series(1, 30)",
        "insert into t values (1); delete from u",
        "insert into t values (2)",
    ] {
        world.ok(text).await;
    }
    let both = ends(&world.peek(&format!("{PGOUTPUT},q")).await);
    assert_eq!(ends(&world.peek(PGOUTPUT).await), both[1..]);
    assert_eq!(ends(&world.peek("test_decoding").await), both);
    assert_eq!(ends(&resumed(&world, PGOUTPUT, both[1]).await), both[2..]);
}

#[tokio::test(start_paused = true)]
async fn transactions_that_crowd_a_millisecond_keep_their_numbers() {
    let mut world = World::new(TABLES).await;
    for _ in 0..2_000 {
        world.engine.env.clock.now();
    }
    for id in 0..3 {
        world.ok(&format!("insert into t values ({id})")).await;
    }
    let all = ends(&world.peek(PGOUTPUT).await);
    assert_eq!([all[1].0 - all[0].0, all[2].0 - all[1].0], [4, 4]);
    assert_eq!(ends(&resumed(&world, PGOUTPUT, all[1]).await), all[2..]);
}

#[tokio::test(start_paused = true)]
async fn a_new_start_keeps_its_meaning_under_other_publications() {
    let ids = |messages: &[Message]| {
        let mut lines = wire::show(messages.iter().map(|message| &message.data[..]));
        lines.retain(|line| line.starts_with("I t"));
        lines
    };
    // Timestamps with high counters share a waypoint, so their transactions pass it.
    for (ticks, rows) in [(0, 1), (2_000, 30)] {
        let mut world = World::new(TABLES).await;
        (0..ticks).for_each(|_| _ = world.engine.env.clock.now());
        world.ok("insert into u values (0)").await;
        world.ok(&format!("insert into u select generate_series(1, {rows})")).await;
        for id in 0..3 {
            world.ok(&format!("insert into t values ({id})")).await;
        }
        let (both, mut wrong) = (format!("{PGOUTPUT},q"), 0);
        for (old, new) in [(&*both, PGOUTPUT), (PGOUTPUT, &*both)] {
            let all = world.peek(old).await;
            // The end of a transaction, and a change of the next one.
            let end = ends(&all).into_iter().nth_back(2).unwrap();
            let change = all.iter().rfind(|it| it.kind == MessageKind::Change).unwrap().lsn;
            for (confirmed, left) in [(end, 2), (change, 1)] {
                let position = Position { confirmed, ..world.position };
                let request = Request { position, ..world.request(new) };
                let names = world.request(old).options.publications().to_vec();
                let position = Decoder::new_start(&world.engine, &names, &request).await.unwrap();
                let found = drain(&world.engine, Request { position, ..request }).await.unwrap().0;
                assert_eq!(ids(&found), ids(&all)[3 - left..], "{ticks} {rows} {old}");
                wrong += usize::from(ids(&resumed(&world, new, confirmed).await) != ids(&found));
                // The new numbers are found again.
                let first = ends(&found)[0];
                let position = Position { confirmed: first, ..position };
                let rest = drain(&world.engine, Request { position, ..world.request(new) }).await;
                assert_eq!(ends(&rest.unwrap().0), ends(&found)[1..]);
            }
        }
        assert_eq!(wrong > 0, rows > 1, "the LSN alone suffices unless a transaction is displaced");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_resumes_between_commits_of_one_timestamp() {
    let mut world = World::new(TABLES).await;
    let mut writers = Box::new([(); 3].map(|()| world.other_session()));
    for (id, writer) in writers.iter_mut().enumerate() {
        let text = format!("begin; insert into t values ({id}); insert into u values ({id})");
        run(writer, &text).await.unwrap();
    }
    // This read pushes all writers just above itself.
    world.ok("table t").await;
    for writer in writers.iter_mut() {
        run(writer, "commit").await.unwrap();
    }
    let both = format!("{PGOUTPUT},q");
    let (few, all) = (ends(&world.peek(PGOUTPUT).await), ends(&world.peek(&both).await));
    assert_eq!([few[1].0 - few[0].0, few[2].0 - few[1].0], [4, 4]);
    assert_eq!(few[2], all[2]);
    for (old, new, ends_before) in [(PGOUTPUT, &*both, &few), (&*both, PGOUTPUT, &all)] {
        for (at, &confirmed) in ends_before.iter().enumerate() {
            assert_eq!(ends(&resumed(&world, old, confirmed).await), ends_before[at + 1..]);
            let position = Position { confirmed, ..world.position };
            let request = Request { position, ..world.request(new) };
            let names = world.request(old).options.publications().to_vec();
            let position = Decoder::new_start(&world.engine, &names, &request).await.unwrap();
            let found = drain(&world.engine, Request { position, ..request }).await.unwrap().0;
            let mut lines = wire::show(found.iter().map(|message| &message.data[..]));
            lines.retain(|line| line.starts_with("I t"));
            assert_eq!(lines, Vec::from_iter((at + 1..3).map(|id| format!("I t N({id})"))));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unrecorded_commits_with_one_timestamp_are_one_transaction() {
    let mut world = World::new(&format!("{TABLES}\ninsert into t values (1), (2)")).await;
    let id = world.ok("select 't'::regclass::oid").await[0].parse().unwrap();
    let span =
        sql::row::table_span(world.engine.database.place(sql_catalog::descriptor::TableId(id)));
    let db = world.engine.db.clone();
    let writers = [0, 1].map(|_| db.begin(TxnOptions::default()));
    // This read pushes both writers just above itself.
    let rows = db.begin(TxnOptions::default()).scan(span.start, span.end, 9).await.unwrap();
    let mut times = Vec::new();
    for (mut txn, row) in writers.into_iter().zip(rows) {
        txn.delete(row.key).unwrap();
        times.push(txn.commit().await.unwrap());
    }
    assert_eq!(times[0], times[1]);
    assert_eq!(world.messages_of("").await[2..], ["D t K(1)", "D t K(2)", "C"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_before_the_requested_position() {
    let mut world = World::new(TABLES).await;
    world.ok("insert into t values (1)").await;
    world.ok("insert into t values (2)").await;
    let middle = world.now().await;
    world.ok("insert into t values (3)").await;
    let all = ends(&world.peek(PGOUTPUT).await);
    for (limit, count) in [(Lsn(all[0].0 - 1), 0), (all[0], 1), (middle, 2), (Lsn(u64::MAX), 3)] {
        let request = Request { until: Until::Lsn(limit), ..world.request(PGOUTPUT) };
        let (messages, end) = drain(&world.engine, request).await.unwrap();
        assert_eq!(ends(&messages), all[..count]);
        assert!(end == limit || count == 3 && end <= world.now().await);
        assert_eq!(ends(&resumed(&world, PGOUTPUT, end).await), all[count..]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_live_stream_survives_cancelled_calls_and_advances_on_quiet_tables() {
    let mut world = World::new(TABLES).await;
    let request = Request { until: Until::Forever, ..world.request(PGOUTPUT) };
    let mut decoder = Decoder::open(&world.engine, request);
    let mut open = world.other_session();
    run(&mut open, "begin; insert into t values (0)").await.unwrap();
    for id in 1..=5 {
        world.ok(&format!("insert into t values ({id}); insert into u values ({id})")).await;
    }
    run(&mut open, "commit").await.unwrap();
    world.ok("alter publication p add table u").await;
    world.ok("delete from u where id = 1").await;
    let (target, mut messages) = (world.now().await, Vec::new());
    loop {
        match tokio::time::timeout(Duration::from_millis(1), decoder.next()).await {
            Ok(Ok(Event::Messages(more))) => messages.extend(more),
            Ok(Ok(Event::Progress(lsn))) if lsn >= target => break,
            Ok(Ok(Event::Progress(_))) | Err(_) => {}
            Ok(other) => panic!("{other:?}"),
        }
    }
    assert!(world.now().await.unix_millis() - target.unix_millis() < 3_000);
    assert_eq!(messages, world.peek(PGOUTPUT).await);
    let lines = wire::show(messages.iter().map(|message| &message.data[..]));
    assert_eq!(lines.iter().filter(|line| line.starts_with(['I', 'D'])).count(), 7);

    // An idle stream only renews its long poll, and a dropped one sends nothing.
    let polls = || {
        let is_poll =
            |it: &txn::api::Request| matches!(it.kind, Some(txn::api::RequestKind::Changes(_)));
        world.cluster.sent().iter().filter(|batch| batch.requests.iter().any(is_poll)).count()
    };
    let before = polls();
    for _ in 0..10 {
        assert!(matches!(decoder.next().await, Ok(Event::Progress(_))));
    }
    assert!((1..=100).contains(&(polls() - before)), "{}", polls() - before);
    drop(decoder);
    tokio::task::yield_now().await;
    let before = polls();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(polls(), before);
}

#[tokio::test(start_paused = true)]
async fn a_busy_stream_reads_many_commits_at_once() {
    let mut world = World::new(TABLES).await;
    let request = Request { until: Until::Forever, ..world.request(PGOUTPUT) };
    let mut decoder = Decoder::open(&world.engine, request);
    let write = async {
        for id in 0..100 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            world.ok(&format!("insert into t values ({id})")).await;
        }
    };
    let read = async {
        let mut batches = Vec::new();
        while batches.iter().sum::<usize>() < 100 {
            if let Event::Messages(messages) = decoder.next().await.unwrap() {
                batches.push(ends(&messages).len());
            }
        }
        batches
    };
    let ((), batches) = tokio::join!(write, read);
    assert!(batches[0] == 1 && batches.len() <= 12, "{batches:?}");
}

#[tokio::test(start_paused = true)]
async fn collected_history_is_an_error_and_the_oldest_read_suffices() {
    let mut world = World::new(&format!("{TABLES}\ninsert into t values (1), (2)")).await;
    world.ok("delete from t where id = 1").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let lost = world.request(PGOUTPUT);
    world.position.confirmed = world.now().await;
    world.ok("delete from t where id = 2").await;
    // A protection keeps the threshold just below its timestamp.
    world.cluster.keep_since(world.position.oldest_read().prev().unwrap());
    assert_eq!(world.changes_of("").await, ["D t K(2)"]);
    let mut decoder = Decoder::open(&world.engine, lost);
    for _ in 0..2 {
        assert_eq!(decoder.next().await.unwrap_err().state.as_str(), "72000");
    }
}
