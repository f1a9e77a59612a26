//! What a commit at Sync tells the client.

use super::{dial, real_server};
use crate::cluster::{Cluster, NODES};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_sends_notices_and_restored_parameters() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let server = real_server(&cluster, NODES[0], false);
    let mut client = dial(&server);
    client.send_startup(b"\0\x03\0\0user\0root\0\0").await;
    client.answers().await;
    let schema = "CREATE TABLE t (n int);
        CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN RAISE NOTICE 'row'; PERFORM 1 / new.n; RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER late AFTER INSERT ON t INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION tell()";
    assert!(client.query(schema).exchange().await.ends_with("C:CREATE TRIGGER Z:I"));
    for (text, expected) in [
        ("INSERT INTO t VALUES (1)", "C:INSERT 0 1 3 N:00000 Z:I"),
        ("INSERT INTO t VALUES (0)", "C:INSERT 0 1 3 N:00000 E:22012 Z:I"),
        ("SELECT set_config('TimeZone', 'Asia/Tokyo', true)", "C:SELECT 1 3 S Z:I"),
    ] {
        // The Close message keeps the commit from becoming part of the statement.
        let answers = client.parse(text).bind().execute(0).put('C', b"P\0").sync().exchange().await;
        assert!(answers.ends_with(expected), "{text}: {answers}");
    }
}
