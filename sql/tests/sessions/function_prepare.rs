//! Tests prepared statements in functions under retries.

use txn_testing::LocalCluster;

use super::{engine, ok, run, session};

#[tokio::test(start_paused = true)]
async fn a_retry_undoes_the_prepare_and_deallocate_of_its_functions() {
    let engine = engine(&LocalCluster::new());
    let mut one = session(&engine);
    ok(&mut one, "create table t (a int primary key); create sequence attempts").await;
    let function = "create function f() returns void language plpgsql as $$ begin
        perform nextval('attempts');
        deallocate earlier;
        prepare later as insert into t select count(*) from t;
        perform count(*) from t;
        perform pg_sleep(0.01);
        execute 'execute later';
        end $$";
    ok(&mut one, function).await;
    let tasks = (0..4).map(|_| {
        let mut session = session(&engine);
        async move {
            ok(&mut session, "prepare earlier as select 1").await;
            run(&mut session, "select f()").await.unwrap();
            ok(&mut session, "select name from pg_prepared_statements").await
        }
    });
    for names in futures::future::join_all(tasks).await {
        assert_eq!(names, ["later", "SELECT 1"]);
    }
    let counts = "select count(*), nextval('attempts') > 5 from t";
    assert_eq!(ok(&mut one, counts).await[0], "4,t");
}
