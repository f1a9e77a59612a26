//! Counters of the recovery and lease transfer paths. Faults can target each of them.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! paths {
    ($($path:ident $name:literal,)+) => {
        /// A protocol step or a recovery path, as the observer infers it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Path {
            $(#[doc = $name] $path,)+
        }

        const NAMES: &[(Path, &str)] = &[$((Path::$path, $name),)+];
    };
}

paths! {
    VoteGranted "vote granted",
    VoteWithPromise "vote that carries an unexpired promise",
    LogReplayed "log entry replayed after a crash",
    LogOverwritten "uncommitted log tail overwritten",
    SnapshotWritten "snapshot written to the engine",
    SnapshotInstalled "log reset after a snapshot",
    SnapshotResumed "snapshot finished after a restart",
    Refilled "damaged replica refilled",
    LeaseTakenOver "expired lease taken over",
    LeaseRetaken "lease acquired again after a restart",
    TransferProposed "lease transfer proposed",
    LeaseTransferred "lease transferred",
    ReadsCarriedOver "reads carried over to a new lease",
    LocksCarriedOver "locks carried over to a new lease",
    LocksRestored "replicated locks restored under a new lease",
    LeaseSupported "lease extended by support",
    SupportedLeaseTakenOver "supported lease taken over",
    FellAsleep "range fell asleep",
    FollowerRead "follower read at a closed timestamp",
    CachedChunkRead "read from the column cache",
    ChangesListed "changes found without a scan",
    Split "range split",
    MergePrepared "merge prepared",
    FreezeProposed "freeze proposed",
    Frozen "range frozen",
    Merged "merge committed",
    MergeResumed "merge committed by a new lease holder",
    MergeRolledBack "merge rolled back",
    LeftoverRemoved "replica removed after it missed a merge",
    LearnerAdded "learner added",
    JointEntered "joint configuration entered",
    JointLeft "joint configuration left",
    JointResumed "joint configuration left by a new lease holder",
    ReplicaRemoved "replica removed",
    VersionRequired "new cluster version required by a store",
    VersionCommitted "new cluster version committed",
    OnePhaseEvaluated "one-phase commit evaluated",
    JointEvaluated "joint commit evaluated",
    RunWritten "intents written as a sorted run",
    RunLeftKeys "contended keys returned by a sorted run",
    RunResolved "intents resolved as a sorted run",
    CallCommitted "statement committed in one call",
    CallOnSerialKey "serial key inserted in one call",
    CallFilledPartition "row inserted through its parent table in one call",
    CallUpdatedPartition "row updated through its parent table in one call",
    CleanupCarried "deferred cleanup carried by another write",
    IntentHandedOff "committed intent resolved by the next write of its key",
    ProvisionalRead "row updated before its last commit was durable",
    PredecessorLost "commit lost while other statements met its rows",
    NodeBlockUsed "sequence value issued from a node's block",
    LockNoticeAnswered "schema lock notice answered",
    RenewalShared "claim renewed through a delegate",
    CommitQueried "commit queried after a lost answer",
    Staged "commit staged",
    RecoveredCommitted "abandoned staged commit found complete",
    RecoveredAborted "abandoned staged commit found incomplete",
    AbandonedAborted "abandoned transaction aborted",
    DeadlockBroken "deadlock broken",
    CalmAbort "abort checked in a calm period",
    CalmWait "lock wait checked in a calm period",
}

/// How often each [`Path`] ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathCounts(BTreeMap<Path, u64>);

impl PathCounts {
    pub(super) fn count(&mut self, path: Path) {
        *self.0.entry(path).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &PathCounts) {
        for (path, count) in &other.0 {
            *self.0.entry(*path).or_default() += count;
        }
    }

    /// The names of the paths that never ran.
    pub fn unreached(&self) -> Vec<&'static str> {
        NAMES.iter().filter(|(path, _)| !self.0.contains_key(path)).map(|(_, name)| *name).collect()
    }
}

impl fmt::Display for PathCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9}  path", "count")?;
        NAMES.iter().try_for_each(|(path, name)| {
            write!(f, "\n{:>9}  {name}", self.0.get(path).unwrap_or(&0))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_unreached_until_some_run_counts_it() {
        let (mut batch, mut run) = (PathCounts::default(), PathCounts::default());
        NAMES.iter().filter(|named| named.0 != Path::Frozen).for_each(|named| batch.count(named.0));
        assert_eq!(batch.unreached(), ["range frozen"]);
        assert!(batch.to_string().contains(" 0  range frozen"));
        run.count(Path::Frozen);
        batch.add(&run);
        assert!(batch.unreached().is_empty());
    }
}
