//! Logins to secure nodes through the shell: passwords, certificates, rules, limits and auditing.

use std::os::unix::fs::PermissionsExt;
use std::process::{Output, Stdio};

use tokio_postgres::NoTls;

use crate::harness::{Node, eventually, free, meridian, text, wait_until};
use crate::secure::SecureCluster;

fn shell(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = meridian(&["sql"]);
    command.args(arguments).env_clear().envs(variables.iter().copied());
    command.stdin(Stdio::null()).output().unwrap()
}

/// Returns the output, or the error text.
fn execute(url: &str, statements: &str) -> Result<String, String> {
    let output = shell(&["--url", url, "-e", statements], &[]);
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
fn admitted(url: &str) {
    assert_eq!(execute(url, "SELECT 1").unwrap(), "1\n");
}

#[track_caller]
fn refused(url: &str, cause: &str) -> String {
    let error = execute(url, "SELECT 1").unwrap_err();
    assert!(error.contains(cause), "{error}");
    error
}

fn certificate_of(cluster: &SecureCluster, role: &str) -> String {
    let (certificate, key) = cluster.client_certificate(role);
    format!("&sslcert={}&sslkey={}", certificate.display(), key.display())
}

#[test]
fn wrong_expired_and_missing_passwords_look_alike_and_are_throttled() {
    let cluster = SecureCluster::temporary(1);
    let verifier = postgres_protocol::password::scram_sha_256(b"right");
    cluster.sql(
        0,
        &format!(
            "CREATE USER ann PASSWORD '{verifier}' VALID UNTIL 'infinity'; CREATE USER bare; \
             CREATE USER late PASSWORD 'right' VALID UNTIL 'yesterday'"
        ),
    );
    let ann = cluster.url_as(0, "ann", "right");
    admitted(&format!("{ann}&channel_binding=require&sslnegotiation=direct"));
    admitted(&format!("{ann}&channel_binding=disable"));
    refused(&format!("{ann}&sslmode=disable"), "no encryption (SQLSTATE 28000)");
    refused(&cluster.url_as(0, "ann", ""), "needs a password");
    let wrong = refused(&cluster.url_as(0, "ann", "wrong"), "28P01");
    for role in ["late", "bare", "nobody", "root"] {
        assert_eq!(refused(&cluster.url_as(0, role, "right"), "28P01"), wrong.replace("ann", role));
    }
    let guess = || refused(&cluster.url_as(0, "nobody", "guess"), "SQLSTATE 28");
    assert!((0..50).any(|_| guess().contains("too many failed login attempts")));
    admitted(&ann);
}

#[test]
fn rules_apply_on_every_node_and_never_lock_out_the_root_certificate() {
    let cluster = SecureCluster::temporary(2);
    let (of_root, of_ann) = (certificate_of(&cluster, "root"), certificate_of(&cluster, "ann"));
    cluster.sql(0, "CREATE ROLE staff; CREATE USER ann PASSWORD 'pw' IN ROLE staff");
    let root = cluster.url_as(0, "root", "") + &of_root;
    let set = |rules| execute(&root, &format!("ALTER SYSTEM SET hba_rules = '{rules}'")).unwrap();
    let (ann, certified) = (cluster.url_as(1, "ann", "pw"), cluster.url_as(1, "ann", "") + &of_ann);
    let own = "SELECT ssl, version, client_dn ~ 'CN=ann', client_serial > 0 FROM pg_stat_ssl";
    assert_eq!(execute(&certified, own).unwrap(), "t\tTLSv1.3\tt\tt\n");
    refused(&(cluster.url_as(1, "root", "") + &of_ann), "needs a password");
    refused(&format!("{certified}&channel_binding=require"), "does not use channel binding");

    set("host all all 127.0.0.0/8 reject");
    refused(&ann, "hba_rules rejects");
    refused(&format!("{certified}&sslnegotiation=direct"), "hba_rules rejects");
    refused(&cluster.url(1), "hba_rules rejects");

    set("hostssl all +staff all cert");
    admitted(&certified);
    refused(&ann, "requires a valid client certificate");
    refused(&format!("{ann}{of_root}"), "certificate authentication failed");
    refused(&cluster.url(1), "no hba_rules entry");

    set("hostssl all all all md5 clientcert=verify-full\nhostnossl all all all scram-sha-256");
    refused(&ann, "requires a valid client certificate");
    refused(&certified, "needs a password");
    admitted(&format!("{ann}{of_ann}"));
    admitted(&format!("{ann}&sslmode=disable"));
}

#[test]
fn an_insecure_node_asks_for_no_password_but_enforces_connection_limits() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_alone(directory.path(), &free());
    node.sql(
        "CREATE USER ann PASSWORD 'pw' CONNECTION LIMIT 2; CREATE USER bob; \
         CREATE USER boss SUPERUSER; ALTER SYSTEM SET hba_rules = 'host all all all reject'; \
         CREATE DATABASE shop CONNECTION LIMIT 2",
    );
    let url =
        |path: &str| format!("postgresql://{}", path.replace('/', &format!("@{}/", node.sql)));
    let config: tokio_postgres::Config = url("ann/shop").parse().unwrap();
    let connect = || async {
        config.connect_raw(tokio::net::TcpStream::connect(&node.sql).await.unwrap(), NoTls).await
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let racing = runtime.block_on(futures::future::join_all((0..6).map(|_| connect())));
    assert_eq!(racing.iter().flatten().count(), 2);
    refused(&url("ann/defaultdb"), "too many connections for role \"ann\" (SQLSTATE 53300)");
    refused(&url("bob/shop"), "too many connections for database \"shop\" (SQLSTATE 53300)");
    admitted(&url("bob/defaultdb"));
    admitted(&url("boss/shop"));
    drop(racing);
    eventually("closed sessions stop counting", || execute(&url("ann/shop"), "SELECT 1").ok());
    assert!(!directory.path().join("alone/audit.log").exists());
}

#[test]
fn the_shell_reads_variables_and_a_private_password_file_and_cancels_over_tls() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start(directory.path(), 1);
    cluster.sql(0, "CREATE USER ann PASSWORD 'p:w'");
    let ((host, port), ca) = (cluster.sql_address(0).split_once(':').unwrap(), cluster.ca());
    let variables = [
        ("HOME", directory.path().to_str().unwrap()),
        ("PGHOST", host),
        ("PGPORT", port),
        ("PGUSER", "ann"),
        ("PGSSLMODE", "verify-full"),
        ("PGSSLROOTCERT", ca.to_str().unwrap()),
    ];
    let user = |more: &[(&str, &str)]| {
        let output = shell(&["-e", "SELECT current_user"], &[&variables, more].concat());
        text(&output.stdout) + &text(&output.stderr)
    };
    assert_eq!(user(&[("PGPASSWORD", "p:w")]), "ann\n");
    let with_password = [&variables[..], &[("PGPASSWORD", "p:w")]].concat();
    let output = shell(&["-e", "SELECT system_user"], &with_password);
    assert_eq!(text(&output.stdout), "scram-sha-256:ann\n");
    let file = directory.path().join(".pgpass");
    std::fs::write(&file, format!("*:{port}:*:ann:p\\:w\n")).unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    assert!(user(&[]).contains("chmod 600"));
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    assert_eq!(user(&[]), "ann\n");
    let alias = [("PGHOST", "other.invalid"), ("PGHOSTADDR", host), ("PGSSLMODE", "verify-ca")];
    assert_eq!(user(&alias), "ann\n");
    assert!(user(&alias[..2]).contains("not valid for name"));

    let mut sleep = meridian(&["sql", "--url", &cluster.url(0), "-e", "SELECT pg_sleep(120)"]);
    let sleeper = sleep.stderr(Stdio::piped()).spawn().unwrap();
    let running = "SELECT 1 FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'";
    wait_until("the statement runs", || cluster.sql(0, running) == "1\n");
    std::process::Command::new("kill").args(["-INT", &sleeper.id().to_string()]).status().unwrap();
    assert!(text(&sleeper.wait_with_output().unwrap().stderr).contains("57014"));
}

#[test]
fn the_audit_log_is_json_with_outcomes_and_without_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start_with(directory.path(), 1, &["--log", "debug"]);
    cluster.sql(
        0,
        "CREATE USER ann PASSWORD 'hunter2'; BEGIN; CREATE TABLE t (a int); COMMIT; \
         BEGIN; GRANT SELECT ON t TO ann; ROLLBACK",
    );
    execute(&cluster.url_as(0, "ann", "hunter2"), "DROP TABLE t").unwrap_err();
    let mistyped = execute(&cluster.url(0), "ALTER USER ann PASSWORD hunter2").unwrap_err();
    refused(&cluster.url_as(0, "x%22}%0Aforged", "hunter2"), "28P01");
    let log = cluster.await_audit(0, &["unknown role"]);
    for output in [&log, &cluster.node(0).log(), &mistyped] {
        for forbidden in ["hunter2", "SCRAM-SHA-256$", &cluster.password(), "\nforged"] {
            assert!(!output.contains(forbidden), "{forbidden}");
        }
    }
    let query = format!(
        "SELECT concat_ws(' ', e->>'event', e->'user', e->>'outcome', e->>'statement') \
         FROM jsonb_array_elements($log$[{}]$log$) AS events (e) \
         WHERE NOT e @> '{{\"event\": \"login\", \"user\": \"root\"}}' AND e ? 'database'",
        log.trim_end().replace('\n', ",")
    );
    let expected = [
        r#"role "root" success CREATE USER ann PASSWORD '********'"#,
        r#"ddl "root" pending CREATE TABLE t (a int)"#,
        r#"transaction "root" commit"#,
        r#"privilege "root" pending GRANT SELECT ON t TO ann"#,
        r#"transaction "root" rollback"#,
        r#"login "ann" success"#,
        r#"ddl "ann" failure DROP TABLE t"#,
        r#"login "x\"}\nforged" failure"#,
    ];
    assert_eq!(cluster.sql(0, &query).lines().collect::<Vec<_>>(), expected);
}
