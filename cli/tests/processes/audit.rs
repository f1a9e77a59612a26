//! No role can keep a change out of the audit log, or flood it with failures.

use serde_json::Value;

use crate::harness::run;
use crate::secure::{SecureCluster, path, sql_at, succeeds};

#[test]
fn padding_hides_nothing() {
    let cluster = SecureCluster::temporary(1);
    let paddings = [" ".repeat(17_000), format!("/*{}*/", "x".repeat(40_000))];
    for (index, padding) in paddings.iter().enumerate() {
        cluster.sql(0, &format!("CREATE ROLE {padding} direct{index} SUPERUSER"));
        cluster.sql(0, &format!("DO $$BEGIN EXECUTE 'CREATE ROLE {padding} nested{index}'; END$$"));
    }
    cluster.sql(0, "CREATE ROLE last");
    let log = cluster.await_audit(0, &["CREATE ROLE last"]);
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let part = |text: &str| {
        let has = |event: &&Value| event["statement"].as_str().is_some_and(|it| it.ends_with(text));
        events.iter().find(has).expect(text)["part"].as_str()
    };
    assert_eq!(["CREATE ROLE direct0 SUPERUSER", "CREATE ROLE nested0"].map(part), [None; 2]);
    assert_eq!(["direct1 SUPERUSER", "nested1"].map(part), [Some("3/3"); 2]);
}

#[test]
fn changes_are_recorded_whatever_runs_them() {
    let cluster = SecureCluster::temporary(1);
    cluster.sql(
        0,
        "CREATE TABLE t (a int); CREATE TABLE old (at timestamptz); INSERT INTO old VALUES (now()); \
         CREATE FUNCTION give(what text) RETURNS int LANGUAGE plpgsql AS \
           $$BEGIN EXECUTE 'GRANT ' || what || ' ON t TO PUBLIC'; RETURN 1; END$$; \
         CREATE FUNCTION expired() RETURNS trigger LANGUAGE plpgsql AS \
           $$BEGIN PERFORM give('DELETE'); RETURN OLD; END$$; \
         CREATE TRIGGER expired BEFORE DELETE ON old FOR EACH ROW EXECUTE FUNCTION expired(); \
         BEGIN; DECLARE held CURSOR WITH HOLD FOR SELECT give('INSERT'); COMMIT; \
         ALTER TABLE old SET (ttl_expiration_expression = 'at', ttl_job_cron = '* * * * * *'); \
         CREATE SCHEDULE s RECURRING '* * * * * *' AS GRANT SELECT ON t TO PUBLIC",
    );
    for privilege in ["SELECT", "DELETE", "INSERT"] {
        cluster.await_audit(0, &[&format!(r#""statement":"GRANT {privilege} ON t TO PUBLIC""#)]);
    }
}

#[test]
fn each_role_has_its_own_limit_of_recorded_failures() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start(directory.path(), 1);
    cluster.sql(0, "CREATE USER ann PASSWORD 'pw'");
    let flood = format!(
        "DO $$BEGIN FOR i IN 1..300 LOOP BEGIN EXECUTE 'DROP TABLE missing /* {} */ CASCADE'; \
         EXCEPTION WHEN undefined_table THEN END; END LOOP; END$$",
        "\u{1}".repeat(2_000)
    );
    let ann = cluster.url_as(0, "ann", "pw");
    sql_at(&ann, "SELECT 1");
    let script = directory.path().join("flood.sql");
    std::fs::write(&script, flood).unwrap();
    succeeds(run(&["sql", "--url", &ann, "-f", path(&script)]));
    assert!(!run(&["sql", "--url", &cluster.url(0), "-e", "DROP TABLE other"]).status.success());
    let log = cluster.await_audit(0, &["DROP TABLE other", "failure"]);
    let failures: Vec<_> = log.lines().filter(|line| line.contains("DROP TABLE missing")).collect();
    // The statements may span two windows of the limit.
    assert!((100..=200).contains(&failures.len()), "{}", failures.len());
    assert!(failures.iter().all(|line| line.len() < 7_000));
}
