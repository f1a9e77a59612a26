//! The console's API: logins, privileges and outages. `cargo xtask console` tests its pages.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::harness::{Node, eventually, free, meridian, text, wait_until};
use crate::http::{Reply, send};
use crate::secure::{SecureCluster, path, sql_at};

const HEADER: &str = "X-Meridian-Console: 1";
const OWN_PAGES: [&str; 3] = ["statements", "sessions", "jobs"];
const CLUSTER_PAGES: [&str; 8] = [
    "overview",
    "series?seconds=60",
    "latency",
    "databases",
    "table?id=0",
    "ranges",
    "settings",
    "events",
];

fn request(cluster: &SecureCluster, line: &str, headers: &[&str], body: &str) -> Reply {
    send(cluster.http_address(0), Some(&cluster.ca()), line, headers, body).unwrap()
}

fn get(cluster: &SecureCluster, cookie: &str, page: &str) -> Reply {
    request(cluster, &format!("GET /api/{page}"), &[HEADER, cookie], "")
}

/// Returns the `Cookie` header of a new session, or the refusal.
fn log_in(cluster: &SecureCluster, user: &str, password: &str) -> Result<String, String> {
    let form = json!({ "user": user, "password": password }).to_string();
    let reply = request(cluster, "POST /api/login", &[HEADER], &form);
    let cookie = reply.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
    let (cookie, attributes) = cookie.ok_or(reply.body)?.split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; Secure; HttpOnly; SameSite=Strict");
    Ok(format!("Cookie: other=1; {cookie}"))
}

#[test]
fn a_role_sees_only_its_own_work_and_only_while_it_could_log_in() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start(directory.path(), 1);
    cluster.sql(0, "CREATE USER app PASSWORD 'one'; CREATE TABLE payroll (a int)");
    cluster.sql(0, &format!("BACKUP INTO '{}'", path(&directory.path().join("payroll"))));
    cluster.sql(0, "SELECT * FROM payroll");
    sql_at(&cluster.url_as(0, "app", "one"), "SELECT 1 AS by_app");

    assert!(request(&cluster, "GET /", &[], "").head.contains("default-src 'none'"));
    assert_eq!(request(&cluster, "GET /other", &[], "").status, 404);
    assert_eq!(request(&cluster, "POST /api/login", &[], "{}").status, 403);
    assert_eq!(request(&cluster, "POST /api/login", &[HEADER], "[").status, 400);
    for user in ["app", "nobody"] {
        let refusal = format!("password authentication failed for user \"{user}\"");
        assert_eq!(log_in(&cluster, user, "wrong"), Err(refusal));
    }
    let root = log_in(&cluster, "root", &cluster.password()).unwrap();
    let app = log_in(&cluster, "app", "one").unwrap();
    for (pages, status) in [(&OWN_PAGES[..], 200), (&CLUSTER_PAGES[..], 403)] {
        for page in pages {
            let cookies = [root.as_str(), app.as_str(), "Cookie: __Host-meridian-n1=guess"];
            assert_eq!(cookies.map(|one| get(&cluster, one, page).status), [200, status, 401]);
        }
    }
    for page in ["statements", "jobs"] {
        wait_until(page, || get(&cluster, &root, page).body.contains("payroll"));
        assert!(!get(&cluster, &app, page).body.contains("payroll"));
    }
    wait_until("own", || get(&cluster, &app, "statements").body.contains("by_app"));
    let history = eventually("the statement has a history", || {
        let all = get(&cluster, &root, "statements").json();
        let mut rows = all["statements"].as_array()?.iter();
        let row = rows.find(|row| row["query"].as_str() == Some("SELECT * FROM payroll"))?;
        Some(format!("statement?id={}", row["id"].as_str()?))
    });
    let shown = get(&cluster, &root, &history).json();
    assert_eq!(shown["histories"][0]["minutes"][0]["calls"], 1, "{shown}");
    assert!(shown["histories"][0]["plans"][0]["plan"].to_string().contains("payroll"), "{shown}");
    assert_eq!(get(&cluster, &app, &history).json()["histories"], json!([]));
    assert_eq!(get(&cluster, &root, "statement?id=x").status, 400);
    eventually("the database counts as backed up", || {
        get(&cluster, &root, "overview").json()["backups"]["databases"][0]["last"].as_f64()
    });

    cluster.sql(0, "GRANT pg_monitor TO app");
    wait_until("granted", || get(&cluster, &app, "statements").body.contains("payroll"));
    assert_eq!(
        CLUSTER_PAGES.map(|page| get(&cluster, &app, page).status),
        [200, 200, 200, 200, 200, 403, 403, 403]
    );

    cluster.sql(0, "ALTER ROLE app PASSWORD 'two'");
    let renewed = log_in(&cluster, "app", "two").unwrap();
    assert_eq!(get(&cluster, &app, "viewer").status, 401);
    cluster.sql(0, "ALTER ROLE app NOLOGIN");
    wait_until("revoked", || get(&cluster, &renewed, "viewer").status == 401);
    log_in(&cluster, "app", "two").unwrap_err();
    request(&cluster, "POST /api/logout", &[HEADER, &root], "");
    assert_eq!(get(&cluster, &root, "viewer").status, 401);
    eventually("the login is audited", || {
        let log = std::fs::read_to_string(cluster.store(0).join("audit.log")).ok()?;
        log.lines()
            .any(|line| line.contains("console_login") && line.contains("nobody"))
            .then_some(())
    });
}

fn signal(cluster: &SecureCluster, headers: &[&str], session: &Value, terminate: bool) -> Reply {
    let form = json!({ "pid": session["pid"], "key": session["key"], "terminate": terminate });
    request(cluster, "POST /api/signal", headers, &form.to_string())
}

#[test]
fn signals_need_the_header_and_current_privileges_and_are_audited() {
    let cluster = SecureCluster::temporary(1);
    cluster.sql(0, "CREATE USER app PASSWORD 'one'; CREATE USER op PASSWORD 'two'");
    cluster.sql(0, "GRANT pg_monitor TO op");
    let op = log_in(&cluster, "op", "two").unwrap();
    let sleep = |url: String, name: &str| {
        let query = format!("SELECT pg_sleep(600) AS {name}");
        let mut command = meridian(&["sql", "--url", &url, "-e", &query]);
        let client = command.stderr(Stdio::piped()).spawn().unwrap();
        let session = eventually("the session sleeps", || {
            let page = get(&cluster, &op, "sessions").json();
            let mut all = page["sessions"].as_array()?.iter();
            all.find(|it| it["query"] == query.as_str() && it["state"] == "active").cloned()
        });
        (client, session)
    };
    let (client, of_app) = sleep(cluster.url_as(0, "app", "one"), "by_app");
    let (superuser, of_root) = sleep(cluster.url(0), "by_root");
    let as_op = |session: &Value| signal(&cluster, &[HEADER, &op], session, false).status;

    assert_eq!(as_op(&of_app), 403);
    cluster.await_audit(0, &["console_signal", "\"op\"", "failure"]);
    // Each change counts at once, although pages use a copy of the roles.
    cluster.sql(0, "GRANT pg_signal_backend TO op");
    assert_eq!(as_op(&json!({ "pid": of_app["pid"], "key": "1" })), 404);
    assert_eq!(as_op(&json!({ "pid": "x" })), 400);
    assert_eq!(as_op(&of_root), 403);
    assert_eq!(signal(&cluster, &[&op], &of_app, false).status, 403);
    assert_eq!(signal(&cluster, &[HEADER], &of_app, false).status, 401);
    cluster.sql(0, "REVOKE pg_signal_backend FROM op");
    assert_eq!(as_op(&of_app), 403);
    cluster.sql(0, "GRANT pg_signal_backend TO op");
    assert_eq!(as_op(&of_app), 204);
    assert!(text(&client.wait_with_output().unwrap().stderr).contains("canceling statement"));
    cluster.await_audit(0, &["console_signal", "cancel", "\"app\"", "success"]);
    cluster.sql(0, "ALTER ROLE op NOLOGIN");
    assert_eq!(as_op(&of_app), 401);

    let root = log_in(&cluster, "root", &cluster.password()).unwrap();
    assert_eq!(signal(&cluster, &[HEADER, &root], &of_root, true).status, 204);
    assert!(!superuser.wait_with_output().unwrap().status.success());
    cluster.await_audit(0, &["console_signal", "terminate", "success"]);
}

#[test]
fn logins_and_pages_work_without_a_majority() {
    let mut cluster = SecureCluster::temporary(3);
    let root = eventually("a login", || log_in(&cluster, "root", &cluster.password()).ok());
    let await_health = |cluster: &SecureCluster, health: &str| {
        eventually(health, || {
            let page = get(cluster, &root, "ranges").json();
            let all = page["ranges"].as_array()?;
            let matches =
                all.iter().all(|one| one["health"] == health && one["replicas"][2].is_u64());
            (all.len() >= 3 && matches).then_some(())
        });
    };
    await_health(&cluster, "healthy");
    let trips = get(&cluster, &root, "latency?node=2").json();
    assert!(trips["probes"][0]["to"]["3"].is_f64(), "{trips}");
    assert_eq!(get(&cluster, &root, "latency?node=9").status, 404);
    cluster.sql(0, "CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t SPLIT AT VALUES (1), (2)");
    eventually("the table's ranges are counted", || {
        let id = get(&cluster, &root, "databases").json()["tables"][0]["id"].as_str()?.to_owned();
        let table = get(&cluster, &root, &format!("table?id={id}")).json()["table"].take();
        (table["ranges"] == 3 && table["nodes"][2]["replicas"] == 3).then_some(())
    });
    // A node's own console has its points, and the others copy them every few seconds.
    let points = |cluster: &SecureCluster| {
        let page = get(cluster, &root, "series?seconds=300&node=3").json();
        page["nodes"][0]["points"].as_array().map_or(0, Vec::len)
    };
    wait_until("the node has a history", || points(&cluster) >= 6);
    cluster.kill(1);
    cluster.kill(2);
    await_health(&cluster, "unavailable");
    assert!(points(&cluster) > 0);
    let session = json!({ "pid": 1, "key": "1" });
    assert_eq!(signal(&cluster, &[HEADER, &root], &session, false).status, 503);
    // After a restart, only the local replica has the roles.
    cluster.restart(0);
    let again = log_in(&cluster, "root", &cluster.password()).unwrap();
    for page in OWN_PAGES.into_iter().chain(CLUSTER_PAGES) {
        assert_eq!(get(&cluster, &again, page).status, 200, "{page}");
    }
    let overview = get(&cluster, &again, "overview").json();
    let reachable = [0, 1, 2].map(|index| overview["nodes"][index]["reachable"].as_bool());
    assert_eq!(reachable, [true, false, false].map(Some));
}

#[test]
fn an_insecure_console_needs_no_login_but_a_local_host_name() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let _node = Node::start_alone(directory.path(), &addresses);
    let status =
        |host| Some(send(&addresses[2], None, "GET /api/viewer", &[HEADER, host], "")?.status);
    eventually("started", || status("Host: localhost").filter(|status| *status == 200));
    let hosts = ["Host: 127.0.0.1:80", "Host: [::1]:80", "Host: db.example"];
    assert_eq!(hosts.map(status), [200, 200, 403].map(Some));
    let form = json!({ "pid": 1, "key": "1", "terminate": true }).to_string();
    let signal =
        |host| Some(send(&addresses[2], None, "POST /api/signal", &[HEADER, host], &form)?.status);
    assert_eq!(hosts.map(signal), [404, 404, 403].map(Some));
}
