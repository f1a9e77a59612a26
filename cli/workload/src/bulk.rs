//! Statements that write many rows. Each run starts from a new table and ends with a checksum.

use crate::query::{Query, TIMED, sized};

pub(crate) const SCHEMA: &str = "CREATE VIEW source AS
    SELECT n AS id, (n * 7919 % #1000000#)::int AS k, 'customer ' || left(md5(n::text), 16) AS name,
        n * 31 % 100000 / 100.0 AS amount, timestamp '2024-01-01' + n * interval '7 seconds' AS at
    FROM generate_series(1::bigint, #1000000#) n";

const CREATE: &str = "DROP TABLE IF EXISTS t;
    CREATE TABLE t (id bigint PRIMARY KEY, k int, name text, amount numeric(10, 2), at timestamp)";
const FILL: &str = "INSERT INTO t SELECT * FROM source";
const INDEX: &str = "CREATE INDEX ON t (k)";
const COPY_IN: &str = "COPY t FROM STDIN";
/// Lets both servers finish the background work that the preparation caused.
const SETTLE: &str = "ANALYZE t;\nSELECT pg_sleep(#5000# / 1000.0)";
const CHECKSUM: &str = "SELECT count(*), sum(id), sum(k), sum(amount), \
    (SELECT count(*) FROM t WHERE k < 99) FROM t";
/// Passes a tenth of the rows through a queue of 1,000, in transactions of 100.
const QUEUE: &str = "INSERT INTO t SELECT generate_series(1, 1000);
    DO $$ BEGIN FOR n IN 0..#1000# - 1 LOOP
        INSERT INTO t SELECT generate_series(1001 + 100 * n, 1100 + 100 * n); COMMIT; DELETE
        FROM t WHERE id IN (SELECT id FROM t ORDER BY id LIMIT 100); COMMIT; END LOOP; END $$";

pub(crate) fn queries(scale: f64) -> Vec<Query> {
    let query = |name: &str, preparation: &[&str], timed: &str| {
        let preparation = preparation.join(";\n");
        let script = format!("{CREATE};\n{preparation};\n{TIMED}{timed};\n{CHECKSUM}");
        Query::new(name, sized(&script, scale))
    };
    let export = |filter| format!("COPY (SELECT * FROM source WHERE {filter}) TO STDOUT");
    let all = export("true");
    let odd = export("id % 2 = 1");
    let even = "INSERT INTO t SELECT * FROM source WHERE id % 2 = 0";
    let delete = "DELETE FROM t WHERE id % 10 < 3";
    vec![
        query("copy-new", &[&all, SETTLE], COPY_IN),
        query("copy-among", &[even, &odd, SETTLE], COPY_IN),
        // The count meets the intents of the COPY.
        query("count-after-copy", &[even, &odd, SETTLE, COPY_IN], "SELECT count(*) FROM t"),
        query("insert", &[SETTLE], FILL),
        query("create-index", &[FILL, SETTLE], INDEX),
        query("update", &[FILL, SETTLE], "UPDATE t SET amount = amount + 1"),
        query("update-indexed", &[FILL, INDEX, SETTLE], "UPDATE t SET k = k + 1"),
        query("delete-part", &[FILL, SETTLE], delete),
        query("delete-indexed", &[FILL, INDEX, "CREATE INDEX ON t (at)", SETTLE], delete),
        query("delete-all", &[FILL, SETTLE], "DELETE FROM t"),
        query("queue-head", &[QUEUE], "SELECT id FROM t ORDER BY id LIMIT 1"),
    ]
}
