//! The first statements of a node that has never used a table, or not for a long time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jepsen_style_tests::sim::wan::{nodes_in, region_of};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use tokio::time::sleep;

use super::{Client, DATABASE, Wan, round_trips};
use crate::sim::in_the_world;

const SCHEMA: &str = "CREATE TYPE state AS ENUM ('new', 'paid');
    CREATE DOMAIN amount AS int CHECK (VALUE > 0);
    CREATE FUNCTION fee() RETURNS int LANGUAGE sql RETURN 2;
    CREATE TABLE currencies (code text PRIMARY KEY) LOCALITY GLOBAL;
    INSERT INTO currencies VALUES ('yen');
    CREATE TABLE shops (id int PRIMARY KEY) LOCALITY GLOBAL;
    INSERT INTO shops VALUES (1);
    CREATE TABLE orders (region text DEFAULT gateway_region(), id bigserial, number serial,
        currency text REFERENCES currencies, shop int REFERENCES shops, state state DEFAULT 'new',
        total amount DEFAULT fee(), PRIMARY KEY (id, region), UNIQUE (number, region))
        PARTITION BY LIST (region);
    CREATE TABLE orders_us PARTITION OF orders FOR VALUES IN ('us') LOCALITY REGIONAL IN us;
    CREATE TABLE orders_ap PARTITION OF orders FOR VALUES IN ('ap') LOCALITY REGIONAL IN ap;
    CREATE TABLE users (id int PRIMARY KEY);
    INSERT INTO users VALUES (1);
    CREATE TABLE posts (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        uid uuid UNIQUE DEFAULT gen_random_uuid(), author int REFERENCES users);
    CREATE TABLE tags (id int PRIMARY KEY);
    CREATE TABLE topics (id int PRIMARY KEY);
    CREATE TABLE carts (id serial PRIMARY KEY, items int) LOCALITY REGIONAL IN ap;
    CREATE TABLE history (id serial PRIMARY KEY, cart int) LOCALITY REGIONAL IN ap;
    CREATE TABLE \"Totals\" (items int) LOCALITY REGIONAL IN ap;
    INSERT INTO \"Totals\" VALUES (0);
    CREATE ROLE ann LOGIN;
    GRANT ALL ON carts, history, \"Totals\", carts_id_seq, history_id_seq TO ann;
    GRANT SELECT, INSERT ON orders, posts, tags, topics TO ann;
    GRANT USAGE ON orders_id_seq, orders_number_seq TO ann;
    CREATE TABLE secrets (id serial)";

const TRIGGER: [&str; 3] = [
    "CREATE FUNCTION add(n int) RETURNS void LANGUAGE plpgsql
        AS $$ BEGIN UPDATE public.\"Totals\" SET items = items + n; END $$",
    "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO History (cart) VALUES (NEW.id); PERFORM add(NEW.items); RETURN NEW; END $$",
    "CREATE TRIGGER note AFTER INSERT ON carts FOR EACH ROW EXECUTE FUNCTION note()",
];

/// No two have a table in common. The first has its rows in the session's region.
const STATEMENTS: [&str; 4] = [
    "INSERT INTO orders (currency, shop, state) VALUES (lower('YEN'), 1, 'paid'::state) RETURNING id",
    "INSERT INTO posts (author) VALUES (1)",
    "INSERT INTO carts (items) VALUES (2)",
    "SELECT * FROM tags LEFT JOIN topics USING (id) WHERE id = 1",
];

/// The requests that nodes have sent since the current statement began.
type Requests = Arc<Mutex<Vec<String>>>;

async fn total(observer: &mut Client) -> u64 {
    let query = "SELECT coalesce(sum(cross_region_round_trips), 0) FROM pg_stat_statements \
        WHERE query NOT LIKE '%pg_stat_statements%'";
    observer.run(query).await[0].parse().unwrap()
}

/// Runs the statements, and describes those that take over five round trips by the node's count or
/// by the time.
async fn too_slow(
    wan: &Wan,
    requests: &Requests,
    (node, client): (NodeId, &mut Client),
    statements: &[&str],
) -> String {
    let (mut observer, mut report) = (wan.connect("us").await, String::new());
    for statement in statements {
        let before = total(&mut observer).await;
        requests.lock().unwrap().clear();
        let (_, waited) = round_trips(client.region, client.run(statement)).await;
        let mut sent = std::mem::take(&mut *requests.lock().unwrap());
        let counted = total(&mut observer).await - before;
        let summary = format!("{node} counted {counted} and waited for {waited}: {statement}");
        eprintln!("{summary}");
        // Even a warm node pays for one.
        if !(2..=5).contains(&counted) || waited > 5 {
            sent.retain(|line| line.contains(&format!(" {node}>")));
            report += &format!("{summary}\n{}\n", sent.join("\n"));
        }
    }
    report
}

async fn start() -> (Wan, Requests) {
    let requests = Requests::default();
    let sink = requests.clone();
    let trace = move |line: &str| {
        if line.contains(" request ") && line.contains(" send ") {
            sink.lock().unwrap().push(line.to_owned());
        }
    };
    (Wan::start_traced(None, Some(Arc::new(trace))).await, requests)
}

async fn check(goal: &str, idle: Option<Duration>) {
    let (wan, requests) = start().await;
    wan.create_database(goal, &SCHEMA.split(';').chain(TRIGGER).collect::<Vec<_>>()).await;
    let (mut report, mut clients) = (String::new(), Vec::new());
    // Only the first of these finds the region's replicas and the sequences unused.
    for (node, role) in nodes_in("ap").into_iter().zip(["ann", "root", "ann"]) {
        let wire = WireClient::open_as(&wan.cluster, node, role, DATABASE).await.unwrap();
        let mut client = Client { wire, region: region_of(node) };
        report += &too_slow(&wan, &requests, (node, &mut client), &STATEMENTS).await;
        clients.push((node, client));
    }
    assert!(report.is_empty(), "{report}");
    let (node, mut client) = clients.swap_remove(0);
    drop(clients);
    if let Some(idle) = idle {
        sleep(idle).await;
        let report = too_slow(&wan, &requests, (node, &mut client), &STATEMENTS).await;
        assert!(report.is_empty(), "after {idle:?}: {report}");
    }
    // The node has skipped no value of its block, and reserves none for a role without the right.
    assert_eq!(client.run("SELECT min(id) FROM orders").await, ["1"]);
    assert_eq!(client.query("INSERT INTO secrets DEFAULT VALUES").await.error.unwrap().0, "42501");
    assert_eq!(wan.connect("us").await.run("SELECT nextval('secrets_id_seq')").await, ["1"]);
    wan.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_needs_five_round_trips_at_most() {
    in_the_world(check("ZONE", None)).await;
}

/// The pause outlasts the schema leases and the checks of sequence blocks that a node keeps up.
#[tokio::test(start_paused = true)]
async fn a_new_or_idle_node_needs_five_round_trips_at_most_when_surviving_a_region() {
    in_the_world(check("REGION", Some(Duration::from_secs(165)))).await;
}

/// The replicas of such a database are in all regions, so each commit is a round trip too. Each node
/// uses its own tables, which are also new to their leaseholder. A session's first statement must also
/// learn whether the schema `$user` exists.
#[tokio::test(start_paused = true)]
async fn a_new_node_and_a_new_session_need_five_round_trips_at_most_without_regions() {
    in_the_world(async {
        let cases =
            [(nodes_in("eu")[2], false), (nodes_in("ap")[2], false), (nodes_in("eu")[1], true)];
        let (wan, requests) = start().await;
        let create = format!("CREATE DATABASE {DATABASE}");
        wan.connect_to(NodeId(1), "defaultdb").await.run(&create).await;
        let mut owner = wan.connect("us").await;
        for (node, _) in cases {
            let schema = format!(
                "CREATE TABLE users_{node} (id int PRIMARY KEY);
                INSERT INTO users_{node} VALUES (1);
                CREATE TABLE posts_{node} (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
                    uid uuid UNIQUE DEFAULT gen_random_uuid(), author int REFERENCES users_{node})"
            );
            for statement in schema.split(';') {
                owner.run(statement).await;
            }
        }
        drop(owner);
        wan.settle().await;
        let mut report = String::new();
        for (node, is_first) in cases {
            let mut client = wan.connect_to(node, DATABASE).await;
            if !is_first {
                client.run("SELECT 1").await;
            }
            let insert = format!("INSERT INTO posts_{node} (author) VALUES (1)");
            report += &too_slow(&wan, &requests, (node, &mut client), &[&insert]).await;
            assert_eq!(client.run(&format!("SELECT id FROM posts_{node}")).await, ["1"]);
        }
        assert!(report.is_empty(), "{report}");
        wan.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_session_on_another_node_finds_its_new_schema() {
    in_the_world(async {
        let wan = Wan::start_traced(None, None).await;
        let mut changer = wan.connect_to(NodeId(1), "defaultdb").await;
        let mut user = wan.connect_to(nodes_in("ap")[2], "defaultdb").await;
        assert_eq!(user.run("SELECT current_schema()").await, ["public"]);
        changer.run("CREATE SCHEMA root").await;
        assert_eq!(user.run("SELECT current_schema()").await, ["root"]);
        wan.stop().await;
    })
    .await;
}
