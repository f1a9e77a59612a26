//! A drain closes sessions only between transactions (PG-8).

use node::pg::CancelTable;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_drain_lets_each_transaction_end_and_starts_no_other() {
    let connections = CancelTable::new(os_rng().unwrap());
    let server = Arc::into_inner(server(Limits::recommended())).unwrap();
    let server = Arc::new(server.with_cancels(connections.clone()));
    let (mut idle, mut block) = (connect(&server).await, connect(&server).await);
    let (mut batch, mut running) = (connect(&server).await, connect(&server).await);
    assert_eq!(block.query("begin").exchange().await, "C:BEGIN Z:T");
    batch.parse("first").bind().execute(0).put('H', b"").send().await;
    assert_eq!(tags(&batch.answers_to('C').await), "1 2 C:FIRST");
    running.query("wait").query("never").send().await;
    server.factory().clock.sleep(fake::WAIT / 100).await;

    connections.close_when_idle();
    assert_eq!(tags(&idle.answers().await), "E:57P01");
    let mut late = dial(&server);
    late.send_startup(b"\0\x03\0\0user\0root\0\0").await;
    assert_eq!(tags(&late.answers().await), "E:57P03");
    assert_eq!(block.query("insert").exchange().await, "C:INSERT Z:T");
    assert_eq!(block.query("commit").exchange().await, "C:COMMIT Z:I");
    assert_eq!(batch.parse("second").bind().execute(0).sync().exchange().await, "1 2 C:SECOND Z:I");
    assert_eq!(tags(&running.answers().await), "C:WAIT Z:I");
    for mut client in [block, batch, running] {
        assert_eq!(tags(&client.answers().await), "E:57P01");
    }
    assert!(!server.factory().done.lock().unwrap().iter().any(|text| text == "never"));
}
