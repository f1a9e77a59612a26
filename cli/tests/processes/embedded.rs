//! The embedding crate, `meridian sql DIRECTORY`, and the growth of their stores into a cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use meridian_embed::{ErrorKind, Meridian};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};

use crate::harness::{eventually, run, text, wait_until};
use crate::secure::SecureCluster;

/// Runs statements with `meridian sql DIRECTORY`, and returns their output or their error.
pub(crate) fn shell(store: &Path, statements: &str) -> Result<String, String> {
    let output = run(&["sql", store.to_str().unwrap(), "-e", statements]);
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

async fn value(client: &Client, query: &str) -> String {
    client.query_one(&format!("SELECT ({query})::text"), &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn a_store_has_one_opener_and_is_free_after_a_close_or_a_drop() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("app.db");
    fs::create_dir(&store).unwrap();
    fs::set_permissions(&store, Permissions::from_mode(0o755)).unwrap();
    shell(&store, "CREATE TABLE t (a int PRIMARY KEY)").unwrap();
    assert_eq!(store.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    for round in 0..4 {
        let db = Meridian::open(&store).await.unwrap();
        let client = db.connect().await.unwrap();
        client.execute("INSERT INTO t VALUES ($1)", &[&round]).await.unwrap();
        client.batch_execute("BEGIN; DELETE FROM t").await.unwrap();
        assert_eq!(Meridian::open(&store).await.unwrap_err().kind(), ErrorKind::InUse);
        assert!(shell(&store, "SELECT 1").unwrap_err().contains("is in use by another process"));
        if round % 2 == 0 {
            db.close().await.unwrap()
        } else {
            drop(db)
        }
        client.batch_execute("COMMIT").await.unwrap_err();
    }
    assert_eq!(shell(&store, "SELECT count(*) FROM t").unwrap(), "4\n");

    let error = Meridian::open(directory.path()).await.unwrap_err();
    assert!(error.to_string().ends_with("is neither a store nor empty"), "{error}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    assert!(shell(Path::new("postgresql://host/db"), "SELECT 1").unwrap_err().contains("--url"));
}

#[tokio::test]
async fn two_stores_keep_their_types_apart_and_a_failure_stops_only_one() {
    let directory = tempfile::tempdir().unwrap();
    let failing = Meridian::open(directory.path()).await.unwrap();
    let other = Meridian::open_in_memory().await.unwrap();
    let clients = [failing.connect().await.unwrap(), other.connect().await.unwrap()];
    for (client, labels) in clients.iter().zip(["'a', 'b'", "'b', 'a'"]) {
        let create = format!("CREATE TYPE e AS ENUM ({labels}); CREATE TABLE t (x e)");
        client.batch_execute(&create).await.unwrap();
        client.batch_execute("INSERT INTO t VALUES ('a'), ('b')").await.unwrap();
    }
    assert_eq!(value(&clients[0], "SELECT min(x) FROM t").await, "a");

    let [data, moved] = ["data", "moved"].map(|name| directory.path().join(name));
    fs::rename(&data, &moved).unwrap();
    wait_until("the store is released", || {
        fs::File::open(directory.path()).unwrap().try_lock().is_ok()
    });
    clients[0].batch_execute("SELECT 1").await.unwrap_err();
    assert_eq!(failing.connect().await.unwrap_err().kind(), ErrorKind::Stopped);
    assert_eq!(failing.close().await.unwrap_err().kind(), ErrorKind::Stopped);
    assert_eq!(value(&clients[1], "SELECT min(x) FROM t").await, "b");

    fs::rename(&moved, &data).unwrap();
    let again = Meridian::open(directory.path()).await.unwrap();
    assert_eq!(value(&again.connect().await.unwrap(), "SELECT count(*) FROM t").await, "2");
}

#[tokio::test]
async fn sessions_have_roles_and_can_be_cancelled() {
    let db = Meridian::open_in_memory().await.unwrap();
    let root = db.connect().await.unwrap();
    let error = db.connect_with(Config::new().user("app")).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Connect && error.to_string().contains("app"), "{error}");
    root.batch_execute("CREATE USER app").await.unwrap();
    let app = db.connect_with(Config::new().user("app")).await.unwrap();
    assert_eq!(value(&app, "current_user").await, "app");
    let cancel = async {
        let running = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(60)'";
        while value(&root, running).await == "0" {}
        db.cancel(&app.cancel_token()).await.unwrap();
    };
    let (slept, ()) = tokio::join!(app.batch_execute("SELECT pg_sleep(60)"), cancel);
    assert_eq!(slept.unwrap_err().code(), Some(&SqlState::QUERY_CANCELED));
}

#[tokio::test]
async fn an_embedded_store_grows_into_a_secure_cluster_with_all_rows() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = SecureCluster::new(directory.path(), &[]);
    let store = cluster.store(0);
    let db = Meridian::open(&store).await.unwrap();
    let fill =
        "CREATE TABLE t (a serial PRIMARY KEY); INSERT INTO t SELECT FROM generate_series(1, 99)";
    db.connect().await.unwrap().batch_execute(fill).await.unwrap();
    db.close().await.unwrap();
    shell(&store, "INSERT INTO t DEFAULT VALUES").unwrap();

    let sockets = tempfile::tempdir_in("/tmp").unwrap();
    let sockets = sockets.path().to_str().unwrap();
    cluster.spawn(0, &["--convert-to-secure", "--socket-dir", sockets]);
    cluster.await_log(0, "is ready");
    // A secure node's socket asks for a password too.
    let (_, port) = cluster.sql_address(0).split_once(':').unwrap();
    for (password, is_right) in [(cluster.password(), true), ("wrong".into(), false)] {
        let url = format!("host={sockets} port={port} password={password}");
        assert_eq!(run(&["sql", "--url", &url, "-e", "SELECT 1"]).status.success(), is_right);
    }
    for index in [1, 2] {
        cluster.join(index, 0, &cluster.token());
        cluster.await_log(index, "is ready");
    }
    let certs = cluster.certs(0);
    let status = ["node", "status", "--certs-dir", certs.to_str().unwrap(), "--rpc-addr"];
    wait_until("every node has every range", || {
        let shown = text(&run(&[&status[..], &[cluster.rpc_address(0)]].concat()).stdout);
        let replicas = shown.lines().skip(1).filter_map(|line| line.split_whitespace().nth(3));
        let replicas: Vec<_> = replicas.collect();
        matches!(replicas[..], [first, second, third] if first == second && first == third)
    });
    cluster.kill(0);
    let sum = || shell(&cluster.store(2), "SELECT count(*), sum(a) FROM t").ok();
    assert_eq!(eventually("the others serve", sum), "100\t5050\n");
    let error = Meridian::open(&store).await.unwrap_err();
    assert!(error.to_string().contains("belongs to a cluster of several nodes"), "{error}");
}
