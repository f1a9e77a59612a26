use std::time::Duration;

use super::*;

#[tokio::test(start_paused = true)]
async fn invalid_requests_are_rejected_without_panic() {
    let cluster = LocalCluster::new();
    let mut txn = TestTxn::new(&cluster, 1);
    txn.anchor("k");
    let bad = |change: &dyn Fn(&mut BatchRequest)| {
        let mut request = txn.request(vec![put("k", "v", 1)]);
        change(&mut request);
        request
    };
    let requests = [
        bad(&|r| r.requests.clear()),
        bad(&|r| r.requests[0].kind = None),
        bad(&|r| r.txn = None),
        bad(&|r| r.txn.as_mut().unwrap().id = Bytes::from_static(b"short")),
        bad(&|r| r.txn.as_mut().unwrap().anchor = Bytes::new()),
        bad(&|r| r.txn.as_mut().unwrap().write_ts = u64::MAX),
        bad(&|r| r.requests[0].kind = Some(put("k", "v", 0))),
        bad(&|r| {
            let scan = Scan { span: span("z", "a"), ..Scan::default() };
            r.requests[0].kind = Some(RequestKind::Scan(scan));
        }),
        bad(&|r| r.requests.insert(0, Request { kind: Some(end(true, false, &[])) })),
    ];
    for request in requests {
        let response = cluster.try_send(b"k", request.clone()).await.unwrap();
        let error = response.error.unwrap_or_else(|| panic!("{request:?}"));
        assert_eq!(error.kind(), ErrorKind::Invalid, "{request:?}");
    }
}

/// A large commit yields between writes, but its latches still exclude readers.
#[tokio::test(start_paused = true)]
async fn a_large_one_phase_commit_is_seen_whole_or_not_at_all() {
    let cluster = LocalCluster::new();
    let keys: Vec<String> = (0..2_000).map(|n| format!("k{n:04}")).collect();
    let mut writer = TestTxn::new(&cluster, 1);
    let writes: Vec<(&str, &str)> = keys.iter().map(|key| (&key[..], "v")).collect();
    let mut request = writer.one_phase(&writes);
    request.can_forward = true;
    let commit = tokio::spawn(async move { writer.send_raw("k0000", request).await.map(drop) });
    let mut seen = Vec::new();
    for round in 2..50 {
        seen.push(TestTxn::new(&cluster, round).scan("k", "l", 0).await.unwrap().rows().len());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    commit.await.unwrap().unwrap();
    seen.dedup();
    assert!(seen == [0, keys.len()] || seen == [keys.len()], "{seen:?}");
}
