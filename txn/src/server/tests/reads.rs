use super::*;
use crate::db::Access;

/// Covers several timestamps, old versions, deletions, own writes at several sequence numbers, and
/// page sizes.
#[tokio::test(start_paused = true)]
async fn reverse_scan_matches_forward_scan() {
    let cluster = LocalCluster::new();
    let keys: Vec<String> = (0..40).map(|n| format!("k{n:02}")).collect();
    let mut readers = Vec::new();
    for round in 0..4u8 {
        for (n, at) in keys.iter().enumerate() {
            match (n + 7 * usize::from(round)) % 5 {
                0 | 1 => seed(&cluster, at, &format!("{round}")).await,
                2 => {
                    let mut txn = TestTxn::new(&cluster, 100 + round);
                    txn.meta.id = Bytes::from(format!("{round:08}{n:08}"));
                    txn.can_forward = true;
                    let mut request = txn.one_phase(&[(at, "gone")]);
                    if let Some(RequestKind::Put(put)) = &mut request.requests[0].kind {
                        put.value = None;
                    }
                    txn.send_raw(at, request).await.unwrap();
                }
                _ => {}
            }
        }
        readers.push(TestTxn::new(&cluster, round));
    }
    let mut own = TestTxn::new(&cluster, 50);
    for n in [0, 3, 9, 10, 39] {
        own.put(&keys[n], "own").await.unwrap();
    }
    own.put(&keys[9], "again").await.unwrap();
    let mut earlier = own.clone();
    earlier.meta.sequence = 3;
    // The readers are older than the writes.
    readers.extend([own, earlier]);
    for mut reader in readers {
        let mut expected = reader.scan("a", "z", 0).await.unwrap().rows();
        expected.reverse();
        for limit in [1, 3, 100] {
            let (mut seen, mut to) = (Vec::new(), "z".to_string());
            loop {
                let page = reader.scan_reverse("a", &to, limit).await.unwrap();
                seen.extend(page.rows());
                if page.resume.is_empty() {
                    break;
                }
                to = String::from_utf8(page.resume.to_vec()).unwrap();
            }
            assert_eq!(seen, expected, "limit {limit}");
        }
    }
}

fn gets(keys: &[&str], lock: bool) -> Vec<RequestKind> {
    keys.iter().map(|at| RequestKind::Get(Get { key: key(at), lock, mode: None })).collect()
}

/// Keys that do not fit in the response are neither read nor locked.
#[tokio::test(start_paused = true)]
async fn full_response_leaves_the_rest_for_another_request() {
    let cluster = LocalCluster::new();
    let large = "v".repeat(3 << 20);
    for at in ["a", "b", "c", "d"] {
        seed(&cluster, at, &large).await;
    }
    let mut locker = TestTxn::new(&cluster, 1);
    locker.anchor("a");
    let answers = locker.send("a", gets(&["a", "b", "c", "d"], true)).await.unwrap();
    let read: Vec<_> = answers.iter().map(|answer| answer.rows().len()).collect();
    assert_eq!(read, [1, 1, 0, 0]);
    assert_eq!((&answers[2].resume, &answers[3].resume), (&key("c"), &key("d")));
    assert_eq!(cluster.server().locked_keys(), 2);
    let db = crate::db::Db::new(cluster.env.clone(), cluster.clone(), crate::db::Config::default());
    let mut txn = db.begin(crate::db::TxnOptions::default());
    let keys = ["d", "x", "c", "b", "a"].map(key);
    let found = txn.read_many(&keys, Access::Plain).await.unwrap();
    let lengths: Vec<_> = found.iter().map(|value| value.as_ref().map_or(0, |v| v.len())).collect();
    assert_eq!(lengths, [3 << 20, 0, 3 << 20, 3 << 20, 3 << 20]);
}

/// Responses omit a record's keys.
#[tokio::test(start_paused = true)]
async fn a_record_keeps_its_keys_to_itself() {
    let cluster = LocalCluster::new();
    let mut txn = TestTxn::new(&cluster, 1);
    txn.anchor("a");
    txn.send("a", vec![put("a", "1", 1)]).await.unwrap();
    let mut answers = txn.send("a", vec![end(true, false, &["a"])]).await.unwrap();
    let record = answers.remove(0).record.unwrap();
    assert_eq!((record.status(), record.keys.len()), (TxnStatus::Committed, 0));
}

/// During a rolling upgrade, older gateways need unpacked rows.
#[tokio::test(start_paused = true)]
async fn a_gateway_of_an_earlier_build_gets_its_rows_as_a_list() {
    let cluster = LocalCluster::new();
    TestTxn::new(&cluster, 1).commit(&[("a", "1"), ("b", "2")]).await.unwrap();
    for packs_rows in [false, true] {
        let mut reader = TestTxn::new(&cluster, 2);
        let scan = Scan { span: span("a", "z"), ..Scan::default() };
        let get = Get { key: key("b"), lock: false, mode: None };
        for (kind, rows) in [(RequestKind::Scan(scan), 2), (RequestKind::Get(get), 1)] {
            let request = BatchRequest { packs_rows, ..reader.request(vec![kind]) };
            let answer = reader.send_raw("a", request).await.unwrap().remove(0);
            assert_eq!(answer.listed.len(), if packs_rows { 0 } else { rows });
            assert_eq!(answer.rows.is_empty(), !packs_rows);
            assert_eq!(answer.rows().last(), Some(&Row { key: key("b"), value: "2".into() }));
        }
    }
}
