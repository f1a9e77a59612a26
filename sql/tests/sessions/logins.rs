//! Tests that logins see the committed roles without waiting for open transactions.

use std::time::Duration;

use sql::catalog::roles_now;
use sql::session::login;
use txn::db::Config;
use txn_testing::LocalCluster;

use super::{configured, engine, ok, session};

#[tokio::test(start_paused = true)]
async fn a_large_transaction_that_changes_a_password_blocks_no_login() {
    let cluster = LocalCluster::new();
    let config = Config { flush_keys: 20, max_buffer_keys: 50, ..Config::default() };
    let mut writer = session(&configured(&cluster, config));
    let other = engine(&cluster);
    let has_password = async || {
        let log_in = Box::pin(async {
            let (role, _) = login(&other, "a", "defaultdb").await.unwrap();
            ok(&mut session(&other).of_role(role), "select 1").await;
            let roles = roles_now(&other.db).await.unwrap().unwrap();
            roles.logins.of_role(roles.named("a").unwrap().oid).verifier.is_some()
        });
        tokio::time::timeout(Duration::from_secs(1), log_in).await.expect("a login does not wait")
    };
    ok(&mut writer, "create user a; create table t (n int); grant all on t to a").await;
    ok(&mut writer, "set role a").await;
    for (first, second, end, expected) in [
        ("null", "'x'", "rollback", false),
        ("'x'", "null", "rollback to s; commit", true),
        ("'y'", "null", "commit", false),
    ] {
        let before = has_password().await;
        for (start, password) in [("begin", first), ("savepoint s", second)] {
            ok(&mut writer, &format!("{start}; alter user a password {password}")).await;
            ok(&mut writer, &"insert into t values (1);".repeat(60)).await;
            assert_eq!(has_password().await, before);
        }
        ok(&mut writer, end).await;
        assert_eq!(has_password().await, expected, "{end}");
    }
    assert_eq!(ok(&mut writer, "select count(*) from t").await[0], "180");
}
