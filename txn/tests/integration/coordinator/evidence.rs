//! Commits without a response, whose outcome only the versions of their keys tell.

use txn::db::{KeyRole, TxnError, TxnOptions};
use txn_testing::ProposalFault::{UnknownApplied, UnknownLost};
use txn_testing::{FaultTrigger, SendFault};

use super::async_locks::{set, start};
use super::end_to_end::bytes;

#[derive(Clone, Copy, Debug)]
enum Write {
    Put,
    Witness,
    Delete,
    DeleteAbsent,
}

#[tokio::test(start_paused = true)]
async fn a_missing_version_proves_failure_and_only_a_witness_success() {
    for (write, fate, rival, expected) in [
        (Write::Put, UnknownLost, None, "40001"),
        (Write::Put, UnknownLost, Some(8), "40001"),
        (Write::Put, UnknownLost, Some(7), "40003"),
        (Write::Put, UnknownApplied, None, "40003"),
        (Write::Put, UnknownApplied, Some(8), "40003"),
        (Write::Witness, UnknownLost, None, "40001"),
        (Write::Witness, UnknownApplied, Some(8), "committed"),
        (Write::Delete, UnknownLost, None, "40001"),
        (Write::Delete, UnknownApplied, Some(8), "40003"),
        (Write::DeleteAbsent, UnknownApplied, Some(8), "40003"),
    ] {
        let (cluster, db) = start(None).await;
        set(&db, "k", matches!(write, Write::Delete).then_some(1)).await;
        let mut txn = db.begin(TxnOptions::default());
        match write {
            Write::Put => txn.put("k".into(), bytes(7)),
            Write::Witness => {
                txn.mark_key(&"k".into(), KeyRole::Witness);
                txn.put("k".into(), bytes(7))
            }
            Write::Delete | Write::DeleteAbsent => txn.delete("k".into()),
        }
        .unwrap();
        cluster.next_proposal(fate);
        cluster.meet(FaultTrigger {
            request: "query".into(),
            fate: SendFault::Late(100),
            times: 1,
        });
        let meanwhile = async {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            if rival.is_some() {
                set(&db, "k", rival).await;
            }
        };
        let outcome = tokio::join!(txn.commit(), meanwhile).0;
        let outcome = outcome.as_ref().map_or_else(TxnError::sqlstate, |_| "committed");
        assert_eq!(outcome, expected, "{write:?} {fate:?} {rival:?}");
    }
}
