//! Secure clusters: creation, tokens, renewal, operators' credentials and conversion.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::time::Duration;

use node::pki::{CertificateInfo, unix_now};
use tempfile::tempdir;

use crate::harness::{eventually, meridian, readiness, run, text, wait_until};
use crate::http::encrypt;
use crate::secure::{SecureCluster, cert, fails, path, sql_at, succeeds};

fn client(url: &str, statement: &str) -> Output {
    Command::new("psql").args(["-XAtw", "-c", statement, url]).output().expect("psql starts")
}

/// Fetches `/health` over verified TLS, and returns the node's certificate.
fn https(cluster: &SecureCluster, index: usize) -> io::Result<CertificateInfo> {
    let mut stream = encrypt(TcpStream::connect(cluster.http_address(index))?, &cluster.ca());
    stream.sock.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: node\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    assert_eq!(&status, b"HTTP/1.1 200");
    Ok(CertificateInfo::parse(&stream.conn.peer_certificates().unwrap()[0]).unwrap())
}

fn await_time_after(seconds: u64) {
    wait_until("the expiry passes", || unix_now() > seconds);
}

#[test]
fn three_commands_make_a_cluster_that_outlives_its_first_node() {
    let mut cluster = SecureCluster::temporary(3);
    let printed = |label: &str| {
        let value = |line: &str| line.strip_prefix(label).map(str::to_owned);
        eventually(label, || cluster.stdout(0).lines().find_map(value))
    };
    let (password, token) = (cluster.password(), cluster.token());
    let url = printed("url: ").replacen('@', &format!(":{password}@"), 1);
    let url = url + "&channel_binding=require";
    assert!(url.contains("sslmode=verify-full"), "{url}");
    succeeds(client(&url, "CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (42)"));
    assert_eq!(succeeds(client(&cluster.url(2), "TABLE t")), "42\n");
    assert!(https(&cluster, 2).unwrap().uris[0].ends_with("/node/3"));
    let advice = "This port requires TLS. Use https:// instead of http://.\n".to_owned();
    assert_eq!(readiness(cluster.http_address(2)), Some((400, advice)));

    cluster.await_audit(0, &["enroll", "n3", "success"]);
    for index in 0..3 {
        let audit = fs::read_to_string(cluster.store(index).join("audit.log")).unwrap();
        let logs = cluster.node(index).log() + &audit;
        assert!(!logs.contains(&password) && !logs.contains(&token[token.len() - 16..]));
    }
    for name in ["ca.key", "client.root.key", "join-token", "root-password"] {
        let mode = fs::metadata(cluster.certs(0).join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let public = fs::metadata(cluster.certs(0).join("ca.crt")).unwrap();
    assert_eq!(public.permissions().mode() & 0o777, 0o644);

    wait_until("every range has a replica on each node", || {
        let status = text(&cluster.admin(1, &["status"]).stdout);
        let replicas: Vec<_> = status.lines().map(|line| line.split_whitespace().nth(3)).collect();
        matches!(replicas[..], [_, a, b, c] if a == b && b == c)
    });
    succeeds(cluster.admin(1, &["drain", "1", "--wait", "60s"]));
    cluster.kill(0);
    cluster.join(3, 2, &succeeds(cluster.admin(1, &["token"])));
    assert!(cluster.sql(3, "TABLE t").contains("42"));
}

#[test]
fn secrets_are_withheld_from_redirected_output() {
    let cluster = SecureCluster::temporary(1);
    wait_until("the URL is printed", || cluster.stdout(0).contains("url: "));
    let output = cluster.node(0).log() + &cluster.stdout(0);
    assert!(!output.contains(&cluster.token()) && !output.contains(&cluster.password()));
    for name in ["join-token", "root-password"] {
        assert!(output.contains(&format!("is in {}", path(&cluster.certs(0).join(name)))));
    }
}

#[test]
fn wrong_and_expired_credentials_are_refused() {
    let directory = tempdir().unwrap();
    let mut cluster = SecureCluster::start(directory.path(), 1);
    let [foreign, expired] = ["foreign", "expired"].map(|name| directory.path().join(name));
    let expired_token = succeeds(cluster.admin(0, &["token", "--ttl", "2s"]));
    cert(
        &cluster.certs(0),
        &["create-client", "root", "--lifetime", "2s", "--out", path(&expired)],
    );
    let expiry = unix_now() + 2;
    cert(&foreign, &["create-ca"]);
    cert(&foreign, &["create-client", "root"]);

    let (url, token) = (cluster.url(0), cluster.token());
    let with = |options: &str| client(&format!("{url}&{options}"), "SELECT 1");
    fails(with(&format!("sslrootcert={}/ca.crt", path(&foreign))), "certificate verify failed");
    fails(with("host=other.invalid&hostaddr=127.0.0.1"), "does not match host name");

    let rpc = cluster.rpc_address(0).to_owned();
    let status = |flags: &[&str]| run(&[&["node", "status", "--rpc-addr", &rpc], flags].concat());
    fails(status(&[]), "--certs-dir");
    fails(status(&["--insecure"]), "requires TLS");
    fails(status(&["--certs-dir", path(&foreign)]), "not signed by a CA");
    fails(status(&["--token", &token]), "permission denied");
    let (certificate, key) = cluster.client_certificate("app");
    let clients = key.parent().unwrap();
    fs::copy(certificate, clients.join("client.root.crt")).unwrap();
    fs::copy(&key, clients.join("client.root.key")).unwrap();
    fails(status(&["--certs-dir", path(clients)]), "permission denied");
    cluster.await_audit(0, &["admin", "app", "failure"]);

    cluster.sql(0, "CREATE USER app PASSWORD 'pw'; CREATE USER ops SUPERUSER PASSWORD 'pw'");
    let login = |user, password| {
        let mut command = meridian(&["node", "token", "--rpc-addr", &rpc, "--user", user]);
        command.arg("--certs-dir").arg(clients).env("PGPASSWORD", password).output().unwrap()
    };
    assert!(succeeds(login("ops", "pw")).starts_with("mrd1-"));
    cluster.await_audit(0, &["create-token", "ops", "success"]);
    let check = |flags: &[&str]| {
        let mut command = meridian(&["node", "check", "--rpc-addr", &rpc]);
        command.args(flags).env("PGPASSWORD", "pw").output().unwrap()
    };
    fails(check(&["--token", &token]), "permission denied");
    fails(check(&["--certs-dir", path(clients)]), "permission denied");
    fails(check(&["--certs-dir", path(clients), "--user", "app"]), "superuser");
    succeeds(check(&["--certs-dir", path(clients), "--user", "ops"]));
    // Only commands that need an administrator have their successes recorded.
    cluster.await_audit(0, &["check", "ops", "success"]);
    fails(login("ops", "wrong"), "password authentication failed");
    fails(login("app", "pw"), "superuser");

    await_time_after(expiry);
    fails(status(&["--certs-dir", path(&expired)]), "expired at");
    let files = format!("sslcert={0}/client.root.crt&sslkey={0}/client.root.key", path(&expired));
    assert!(!with(&files).status.success(), "an expired certificate logged in");
    let wrong = format!("{}{:040}", &token[..token.len() - 40], 0);
    for (token, cause) in [
        (expired_token.as_str(), "token expired at"),
        (wrong.as_str(), "token is wrong"),
        (&token[..30], "token is incomplete"),
    ] {
        cluster.join(1, 0, token);
        cluster.await_failure(1, cause);
    }
    cluster.spawn(1, &["--join", &rpc]);
    cluster.await_failure(1, "needs --token");
    cluster.spawn(1, &["--join", &rpc, "--insecure"]);
    cluster.await_failure(1, "requires TLS");
    assert!(!succeeds(cluster.admin(0, &["status"])).contains(cluster.rpc_address(1)));
}

#[test]
fn members_renew_their_certificates_and_removed_nodes_stay_out() {
    let directory = tempdir().unwrap();
    let mut cluster = SecureCluster::start_with(directory.path(), 2, &["--cert-lifetime", "4s"]);
    cluster.kill(0);
    await_time_after(unix_now() + 4);
    eventually("n2 renews without n1", || https(&cluster, 1).ok());
    for index in 0..2 {
        cluster.restart(index);
    }
    let status = || cluster.admin(1, &["status"]).status.success().then_some(());
    eventually("n1 returns after its certificate expired", status);

    let key = cluster.certs(1).join("ca.key");
    let kept = fs::read(&key).unwrap();
    let remove = || cluster.admin(0, &["decommission", "2"]).status.success().then_some(());
    eventually("n2 is decommissioned", remove);
    cluster.await_failure(1, "decommissioned");
    assert!(!key.exists());
    cluster.join(1, 0, &cluster.token());
    cluster.await_failure(1, "decommissioned");
    assert!(!key.exists());
    fs::write(&key, kept).unwrap();
    cluster.spawn(1, &[]);
    cluster.await_failure(1, "decommissioned");
}

#[test]
fn nodes_begin_together_from_a_pre_shared_secret() {
    let directory = tempdir().unwrap();
    let [secret, password] = ["secret", "password"].map(|name| directory.path().join(name));
    fs::write(&secret, "0123456789abcdef".repeat(2) + "\r\n").unwrap();
    fs::write(&password, "chosen\n").unwrap();
    let flags = ["--token-file", path(&secret), "--root-password-file", path(&password)];
    let mut cluster = SecureCluster::new(directory.path(), &flags);
    let join = [0, 1, 2].map(|index| cluster.rpc_address(index)).join(",");
    for index in 0..3 {
        cluster.spawn(index, &["--join", &join]);
        cluster.await_log(index, "waiting for the cluster");
    }
    let init = |flag, value| run(&["init", "--rpc-addr", cluster.rpc_address(2), flag, value]);
    fails(init("--token", "a-wrong-secret-of-sufficient-length"), "token is wrong");
    succeeds(init("--token-file", path(&secret)));
    for index in 0..3 {
        assert!(sql_at(&cluster.url_as(index, "root", "chosen"), "SELECT 6 * 7").contains("42"));
        assert!(!cluster.certs(index).join("root-password").exists());
    }
}

#[test]
fn nodes_use_and_reload_certificates_from_an_operators_ca() {
    let directory = tempdir().unwrap();
    let (ca, mut cluster) =
        (directory.path().join("ca"), SecureCluster::new(directory.path(), &[]));
    let certs = [0, 1, 2].map(|index| cluster.certs(index));
    let issue = |index: usize, flags: &[&str]| {
        let create = ["create-node", "127.0.0.1", "--overwrite", "--out", path(&certs[index])];
        cert(&ca, &[&create[..], flags].concat());
    };
    cert(&ca, &["create-ca"]);
    fails(run(&["cert", "create-ca", "--certs-dir", path(&ca)]), "already exists");
    cert(&ca, &["create-client", "root", "--out", path(&certs[0])]);
    issue(0, &[]);
    issue(1, &[]);
    issue(2, &["--lifetime", "2s"]);
    let expiry = unix_now() + 2;
    cluster.restart(0);
    let rpc = cluster.rpc_address(0).to_owned();
    cluster.spawn(1, &["--join", &rpc]);
    assert!(cluster.sql(1, "SELECT 6 * 7").contains("42"));
    fails(cluster.admin(0, &["token"]), "does not have the CA's key");

    cluster.await_log(0, "  cluster: ");
    let log = cluster.node(0).log();
    let id = log.lines().find_map(|line| line.strip_prefix("  cluster: ")).unwrap();
    issue(1, &["--cluster-id", id, "--node-id", "2"]);
    let bound = [format!("meridian://cluster/{id}/node/2")];
    wait_until("n2 reloads", || https(&cluster, 1).unwrap().uris == bound);
    assert!(cert(&certs[1], &["list"]).contains(&format!("node.crt: n2 of cluster {id}")));

    await_time_after(expiry);
    cluster.spawn(2, &["--join", &rpc]);
    cluster.await_failure(2, "node.crt: the certificate expired at");
    cluster.spawn(2, &["--join", &rpc, "--certs-dir", path(&certs[1])]);
    cluster.await_failure(2, "permission denied");
}

#[test]
fn init_needs_only_the_dialled_host_in_a_certificate() {
    let directory = tempdir().unwrap();
    let ca = directory.path().join("ca");
    cert(&ca, &["create-ca"]);
    cert(&ca, &["create-node", "localhost"]);
    cert(&ca, &["create-client", "root"]);
    let mut cluster = SecureCluster::new(directory.path(), &["--certs-dir", path(&ca)]);
    let rpc = cluster.rpc_address(0).to_owned();
    cluster.spawn(0, &["--join", &rpc]);
    cluster.await_log(0, "waiting for the cluster");
    let init = |address: &str| run(&["init", "--certs-dir", path(&ca), "--rpc-addr", address]);
    fails(init(&rpc), "not valid for the host name 127.0.0.1");
    succeeds(init(&rpc.replace("127.0.0.1", "localhost")));
    cluster.await_audit(0, &["init", "root", "success"]);
}

#[test]
fn an_insecure_cluster_is_converted_only_on_request_and_never_back() {
    let directory = tempdir().unwrap();
    let mut cluster = SecureCluster::new(directory.path(), &[]);
    let rpc = cluster.rpc_address(0).to_owned();
    cluster.spawn(0, &["--insecure"]);
    cluster.spawn(1, &["--insecure", "--join", &rpc]);
    cluster.node(1).sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (42)");
    cluster.kill(1);
    cluster.spawn(0, &[]);
    cluster.await_failure(0, "--convert-to-secure");
    assert!(!cluster.certs(0).exists());

    cluster.spawn(0, &["--convert-to-secure"]);
    cluster.await_log(0, "is ready");
    cluster.spawn(1, &["--convert-to-secure"]);
    cluster.await_failure(1, "already secure");
    cluster.spawn(1, &["--token", &cluster.token()]);
    assert!(cluster.sql(1, "TABLE t").contains("42"));
    assert!(!cluster.node(1).try_sql("TABLE t").status.success());

    cluster.kill(1);
    fs::remove_dir_all(cluster.certs(1)).unwrap();
    cluster.spawn(1, &["--insecure"]);
    cluster.await_failure(1, "belongs to a secure cluster");
    cluster.spawn(1, &[]);
    cluster.await_failure(1, "neither ca.key nor node.crt");
}
