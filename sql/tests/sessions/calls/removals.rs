//! A READ COMMITTED block fences the referenced keys that it removes, and writes no intent.

use super::*;

const BEGIN: &str = "begin isolation level read committed";
const REFER: &str = "insert into c values (1)";
const REMOVALS: [&str; 2] = ["delete from p where k = 1", "update p set u = 9 where k = 1"];
const ORPHANS: &str = "select count(*) from c where u not in (select u from p)";

async fn start(mutant: Option<Mutant>) -> (Nodes, Session, Session) {
    let (nodes, mut client, other) = Nodes::start(mutant).await;
    for statement in [
        "create table p (k int primary key, u int unique, v int)",
        "create table c (u int references p (u))",
        "insert into p values (1, 1), (2, 2), (3, 3)",
        "insert into c values (3)",
        "delete from p where k = 2",
    ] {
        ok(&mut client, statement).await;
    }
    (nodes, client, other)
}

#[tokio::test(start_paused = true)]
async fn a_remover_that_lost_its_lock_to_a_reference_fails() {
    for (removal, level) in REMOVALS.into_iter().flat_map(|it| LEVELS.map(|level| (it, level))) {
        // The weaker lock is replicated, and the stronger one is granted again after its loss.
        for (before, after) in [("", ""), ("update p set v = 1", "select from p for update")] {
            let (nodes, mut client, mut other) = start(None).await;
            ok(&mut other, &format!("set default_transaction_isolation = '{level}'")).await;
            ok(&mut client, &format!("{BEGIN}; {before}")).await;
            pause(350).await;
            ok(&mut client, removal).await;
            nodes.cluster.change_lease(b"\x03");
            assert_eq!(outcome(&mut other, REFER, 9_000).await, "00000", "{removal}, {level}");
            let code = outcome(&mut client, &format!("{after}; commit"), 9_000).await;
            assert_eq!(code, "40001", "{removal}, {level}, {before}");
            assert_eq!(first(&mut other, ORPHANS).await, "0");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_weaker_lock_does_not_vouch_for_a_lost_fence() {
    for (mutant, orphans) in [(None, "0"), (Some(Mutant::FenceUnchecked), "1")] {
        let (nodes, mut client, mut other) = start(mutant).await;
        ok(&mut client, &format!("{BEGIN}; update p set v = 1")).await;
        pause(350).await;
        ok(&mut client, REMOVALS[0]).await;
        nodes.cluster.change_lease(b"\x03");
        ok(&mut other, REFER).await;
        outcome(&mut client, "commit", 9_000).await;
        assert_eq!(first(&mut other, ORPHANS).await, orphans);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reference_that_lost_its_lock_meets_the_fence() {
    for (mutant, orphans) in [(None, "0"), (Some(Mutant::KeptKeyUnchecked), "1")] {
        let (nodes, mut client, mut other) = start(mutant).await;
        ok(&mut other, &format!("begin; {REFER}")).await;
        // By then the transaction has a record, and survives the failover.
        pause(1_500).await;
        nodes.cluster.change_lease(b"\x03");
        pause(600).await;
        ok(&mut client, &format!("{BEGIN}; {}", REMOVALS[0])).await;
        outcome(&mut other, "commit", 9_000).await;
        ok(&mut client, "commit").await;
        assert_eq!(first(&mut client, ORPHANS).await, orphans);
    }
}
