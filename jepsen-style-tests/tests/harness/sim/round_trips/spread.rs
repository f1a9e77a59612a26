//! Over spread data, a statement's round trips follow its plan, not its rows.

use std::time::Duration;

use jepsen_style_tests::sim::cluster::Cluster;
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::world::LinkProfile;
use tokio::time::{Instant, sleep};

use super::{ROUND, deal_leases, run};
use crate::sim::costs::plain_seed;
use crate::sim::{holder, in_the_world};

const SCHEMA: &str = "CREATE TABLE o (id int PRIMARY KEY, u int);
    CREATE TABLE u (id int PRIMARY KEY, code int UNIQUE, n int);
    CREATE TABLE p (t int, id int, PRIMARY KEY (t, id));
    CREATE TABLE c (t int, p int, k int, PRIMARY KEY (t, p, k),
        FOREIGN KEY (t, p) REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE h (g int, id int, u int REFERENCES u, PRIMARY KEY (g, id)) PARTITION BY HASH (g);
    CREATE TABLE h0 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE h1 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE i (id int PRIMARY KEY, code int UNIQUE, o int REFERENCES o, u int REFERENCES u);
    CREATE TABLE j (id int PRIMARY KEY, o int REFERENCES o, u int REFERENCES u);
    CREATE TABLE q (t int, id int, PRIMARY KEY (t, id));
    CREATE TABLE m (t int, q int, PRIMARY KEY (t, q),
        FOREIGN KEY (t, q) REFERENCES q ON DELETE CASCADE ON UPDATE CASCADE) PARTITION BY RANGE (t);
    CREATE TABLE r (t int, id int, PRIMARY KEY (t, id)) PARTITION BY RANGE (t);
    CREATE TABLE of_r (t int, r int, FOREIGN KEY (t, r) REFERENCES r);
    CREATE SEQUENCE s CACHE 1000;
    INSERT INTO o SELECT g, g FROM generate_series(1, 30) g;
    INSERT INTO u SELECT g, g, g % 2 FROM generate_series(1, 30) g;
    INSERT INTO p SELECT g, 1 FROM generate_series(1, 30) g;
    INSERT INTO c SELECT g / 2, 1, g FROM generate_series(2, 61) g;
    INSERT INTO h SELECT g / 2, g FROM generate_series(2, 61) g;
    ALTER TABLE u SPLIT AT VALUES (0), (15);
    ALTER TABLE c SPLIT AT VALUES (0);
    ALTER TABLE h1 SPLIT AT VALUES (0);
    ALTER TABLE i SPLIT AT VALUES (0);
    SET remote_execution = off;
    SET default_transaction_isolation = 'read committed'";

const TRIGGER: &str = "CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.id := 7; NEW.u := 2; RETURN NEW; END $$;
    CREATE TRIGGER fill BEFORE INSERT ON j FOR EACH ROW EXECUTE FUNCTION fill()";

/// Each statement, its most round trips, and the rows that it returns. `@` selects 30 outer rows.
const STATEMENTS: [(&str, u64, usize); 25] = [
    ("SELECT n FROM o JOIN u ON u.id = o.u WHERE @ FOR UPDATE OF u SKIP LOCKED", 5, 30),
    ("SELECT n FROM o JOIN u ON u.code = o.u WHERE @ FOR UPDATE SKIP LOCKED", 7, 30),
    ("SELECT k FROM o JOIN c ON c.t = o.u WHERE @ LIMIT 20 FOR UPDATE SKIP LOCKED", 7, 20),
    ("SELECT n FROM o JOIN u ON u.id = o.u WHERE @ FOR UPDATE OF u", 5, 30),
    ("SELECT n FROM o JOIN u ON u.code = o.u WHERE @ FOR UPDATE OF u", 6, 30),
    ("UPDATE u SET n = 5 FROM o WHERE u.id = o.u AND @ RETURNING n", 3, 30),
    ("UPDATE u SET n = 5 FROM o WHERE u.code = o.u AND n = 1 AND @ RETURNING n", 5, 15),
    ("DELETE FROM c USING o WHERE c.t = o.u AND @ RETURNING k", 4, 60),
    ("SELECT (SELECT sum(id) FROM h WHERE g = o.u) FROM o WHERE @", 3, 30),
    ("SELECT (SELECT id FROM h WHERE g = o.u ORDER BY id LIMIT 1) FROM o WHERE @", 3, 30),
    ("SELECT h.id FROM o JOIN h ON g = o.u WHERE @", 4, 60),
    ("SELECT nextval('s') + (SELECT n FROM u WHERE id = o.u) FROM o WHERE @", 3, 30),
    ("SELECT pg_notify('x', (SELECT n FROM u WHERE id = o.u)::text) FROM o WHERE @", 3, 30),
    ("SELECT k FROM o, LATERAL (SELECT k FROM c WHERE t = o.u ORDER BY k LIMIT 1) x WHERE @", 3, 30),
    // One round trip for each level.
    (
        "WITH RECURSIVE r (id, level) AS (SELECT u, 0 FROM o WHERE id <= 8 UNION ALL
            SELECT code + 8, level + 1 FROM r JOIN u USING (id) WHERE level < 3) TABLE r",
        5,
        32,
    ),
    (
        "WITH RECURSIVE r (id, level) AS (SELECT u, 0 FROM o WHERE id <= 8 UNION ALL
            SELECT (SELECT code + 8 FROM u WHERE id = r.id), level + 1 FROM r WHERE level < 3) TABLE r",
        5,
        32,
    ),
    ("DELETE FROM p RETURNING t", 12, 30),
    ("UPDATE p SET id = 2 RETURNING t", 20, 30),
    ("DELETE FROM q RETURNING t", 12, 30),
    ("UPDATE q SET id = 2 RETURNING t", 20, 30),
    ("INSERT INTO of_r TABLE p RETURNING t", 6, 30),
    ("INSERT INTO h VALUES (1, 0, 1) RETURNING id", 1, 1),
    ("INSERT INTO j VALUES (1, 1, 1) RETURNING id", 1, 1),
    ("WITH new AS (INSERT INTO i VALUES (1, 1, 1, 1) RETURNING id) TABLE new", 1, 1),
    ("INSERT INTO i VALUES (1, 1, 1, 1) ON CONFLICT (id) DO NOTHING RETURNING id", 2, 1),
];

#[tokio::test(start_paused = true)]
async fn locks_subqueries_and_cascades_share_their_round_trips() {
    in_the_world(async {
        let cluster = Cluster::start(plain_seed(), None, None).await;
        NODES.into_iter().for_each(|id| cluster.disk(id).set_latency(None));
        cluster.shape_links(LinkProfile::LAN);
        let at = holder(&cluster).await;
        let others: Vec<_> = NODES.into_iter().filter(|id| *id != at).collect();
        let mut client = WireClient::open(&cluster, others[0]).await.unwrap();
        for statement in SCHEMA.split(';').chain([TRIGGER]) {
            run(&mut client, statement).await;
        }
        run(&mut client, "INSERT INTO q TABLE p").await;
        for table in ["m", "r"] {
            // The rows fill two of eight partitions.
            for from in (0..128).step_by(16) {
                let bound = format!("FOR VALUES FROM ({from}) TO ({})", from + 16);
                let create = format!("CREATE TABLE {table}{from} PARTITION OF {table} {bound}");
                run(&mut client, &create).await;
            }
            run(&mut client, &format!("INSERT INTO {table} TABLE p")).await;
        }
        sleep(Duration::from_secs(1)).await;
        deal_leases(&cluster, &[at, others[1]]).await;
        cluster.shape_links(LinkProfile {
            base: ROUND / 2,
            tail: Duration::ZERO,
            ..LinkProfile::LAN
        });
        let mut failed = Vec::new();
        for (statement, limit, rows) in STATEMENTS {
            let (text, mut least) = (statement.replace('@', "o.id BETWEEN 1 AND 30"), u64::MAX);
            // The first run also takes leases.
            for _ in 0..3 {
                run(&mut client, "BEGIN").await;
                let begun = Instant::now();
                let responses = client.query(&text).await.unwrap();
                least = least.min((begun.elapsed().as_micros() / ROUND.as_micros()) as u64);
                assert_eq!((responses.error, responses.rows.len()), (None, rows), "{text}");
                run(&mut client, "ROLLBACK").await;
                sleep(5 * ROUND).await;
            }
            eprintln!("{least} round trips, limit {limit}: {text}");
            failed.extend((least > limit).then_some(text));
        }
        // A row that is read ahead is skipped only while it is locked.
        let mut rival = WireClient::open(&cluster, at).await.unwrap();
        run(&mut rival, "BEGIN; SELECT FROM u WHERE id = 7 FOR UPDATE").await;
        run(&mut client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        for (rows, next) in [(29, "ROLLBACK"), (30, "SELECT")] {
            for (statement, ..) in &STATEMENTS[..2] {
                let text = statement.replace('@', "o.id BETWEEN 1 AND 30");
                assert_eq!(client.query(&text).await.unwrap().rows.len(), rows, "{text}");
            }
            run(&mut rival, next).await;
            sleep(5 * ROUND).await;
        }
        run(&mut client, "ROLLBACK").await;
        run(&mut client, "UPDATE p SET t = t + 100, id = t; DELETE FROM p WHERE id > 20").await;
        let left = "SELECT count(*) || ' ' || bool_and(t = p + 100 AND p = k / 2) FROM c";
        assert_eq!(run(&mut client, left).await.unwrap(), "40 true");
        cluster.stop().await;
        assert!(failed.is_empty(), "{failed:#?}");
    })
    .await;
}
