//! Deliberate bugs that show that the test harness would detect real ones.

use std::cell::Cell;

thread_local! {
    /// Times the selected mutant was reached. Each simulation runs on one thread.
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// Returns and resets this thread's mutant hit count. No checker can detect an unreached mutant.
pub fn take_reached() -> u64 {
    REACHED.take()
}

/// Counts a hit of the selected mutant.
pub(crate) fn note_reached() {
    REACHED.set(REACHED.get().saturating_add(1));
}

/// Declares each mutant with the rule it breaks, its name, its workload and its seed budget.
macro_rules! mutants {
    ($($(#[$doc:meta])+ $mutant:ident $name:literal $through:ident $seeds:literal;)+) => {
        /// A deliberate bug for validating the test harness. Never active in production.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($(#[$doc])+ $mutant,)+ }

        impl Mutant {
            /// Every mutant.
            pub const ALL: &[Mutant] = &[$(Mutant::$mutant),+];

            /// Its name on a command line.
            pub fn name(self) -> &'static str {
                match self { $(Mutant::$mutant => $name,)+ }
            }

            /// Returns the workload that must detect the mutant, and the number of seeds allowed.
            pub fn detected_by(self) -> (DetectedBy, u64) {
                match self { $(Mutant::$mutant => (DetectedBy::$through, $seeds),)+ }
            }
        }
    };
}

/// The workload used to detect a mutant. The key-value workload is faster and preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetectedBy {
    /// Key-value clients.
    Keys,
    /// SQL clients.
    Sql,
    /// Key-value clients with commit wait, checked for strict serializability.
    Strict,
    /// The scenario of recovery from a lost majority.
    Recovery,
    /// The scenario of bulk loads and index builds.
    BulkLoad,
    /// The scenario of schedules and row-level TTL.
    Schedules,
    /// The scenario of ingestion and span removal.
    Ingestion,
    /// The scenario of backups and restores.
    Backup,
    /// The scenario of a single node that others join.
    SingleNode,
    /// The drill of hot rows whose commits are lost.
    HotRows,
    /// The scenario of logical replication.
    Replication,
    /// The scenario of nine nodes in three regions.
    Regions,
    /// No seeded workload. The mutant's documentation explains why.
    Nowhere,
}

mutants! {
    /// The Raft log reports entries as durable before syncing (breaks LOG-1).
    AckBeforeFsync "ack-before-fsync" Sql 30;
    /// A transaction advances its read timestamp without a refresh (breaks
    /// STATE-2).
    SkipReadRefresh "skip-read-refresh" Sql 30;
    /// Reads ignore versions in the uncertainty interval (breaks MVCC-READ-1).
    IgnoreUncertainty "ignore-uncertainty" Keys 30;
    /// A new lease holder starts with an empty timestamp cache (breaks TIMESTAMP-CACHE-3).
    TimestampCacheLostOnLeaseChange "timestamp-cache-lost-on-lease-change" Keys 10;
    /// A replica serves without a valid lease (breaks API-1).
    StaleLeaseRead "stale-lease-read" Keys 10;
    /// A commit ignores the expiration of its schema leases (breaks SCHEMA-LEASE-1).
    CommitPastSchemaLease "commit-past-schema-lease" Sql 60;
    /// The target of a lease transfer ignores the read summary (breaks SUMMARY-1).
    ReadSummaryLost "read-summary-lost" Keys 10;
    /// A lease transfer loses locks (breaks SUMMARY-4).
    LocksStayBehind "locks-stay-behind" Keys 10;
    /// The closed timestamp passes in-flight writes (breaks TRACKER-1).
    CloseOverWriters "close-over-writers" Keys 10;
    /// A node keeps running with a clock that agrees with no peer (breaks CLOCK-2 and CLOCK-3).
    TrustWrongClock "trust-wrong-clock" Keys 60;
    /// A leader ignores its voters' promises to an earlier leader (breaks
    /// STORE-LIVENESS-2).
    PromisesForgotten "promises-forgotten" Keys 10;
    /// A fortified follower votes for a leadership transfer's target (breaks
    /// STORE-LIVENESS-2).
    SleepersForced "sleepers-forced" Keys 10;
    /// A split under a support-based lease gives the right range only the logged expiration (breaks
    /// STORE-LIVENESS-4).
    LeaseLeftResting "lease-left-resting" Keys 10;
    /// A replica serves a follower read above the closed timestamp (breaks
    /// CLOSED-TS-1).
    ReadAboveClosed "read-above-closed" Keys 10;
    /// GC removes versions that are still readable (breaks SERVER-GARBAGE-1).
    CollectVisible "collect-visible" Keys 30;
    /// One node's disk or memory corrupts written values (breaks CONSISTENCY-1).
    ValuesFlipped "values-flipped" Keys 10;
    /// A copy misses an earlier write of its engine batch (breaks COPY-1).
    CopyIgnoresBatch "copy-ignores-batch" Keys 10;
    /// A failed copy leaves its destination readable (breaks COPIES-1). Readers meet the lost
    /// source first, so no history shows it: see `kv/tests/integration/store/copies.rs`.
    FailedCopyIgnored "failed-copy-ignored" Nowhere 0;
    /// Reads ignore the lost spans (breaks DAMAGE-1).
    DamageServed "damage-served" Keys 10;
    /// A restart forgets the lost spans (breaks DAMAGE-2).
    DamageForgotten "damage-forgotten" Keys 30;
    /// A refill discards the entries that follow its snapshot (breaks DAMAGE-4).
    RefillResetsLog "refill-resets-log" Keys 10;
    /// A replica treats a lack of responses as proof of removal (breaks REMOVAL-1).
    RemovalWithoutProof "removal-without-proof" Keys 10;
    /// A log is reset before the snapshot is durable (breaks STORE-SNAPSHOT-4).
    LogResetBeforeSync "log-reset-before-sync" Keys 60;
    /// A restarted node serves under its previous incarnation's lease (breaks
    /// RANGE-LEASE-2).
    LeaseOfFormerLife "lease-of-former-life" Keys 10;
    /// A non-idempotent request is retried after an unknown outcome (breaks
    /// COMMIT-3).
    UnknownSentAgain "unknown-sent-again" Keys 30;
    /// A reader does not wait for intents (breaks MVCC-READ-2).
    IntentsPassedOver "intents-passed-over" Keys 10;
    /// Scans ignore versions in the uncertainty interval (breaks MVCC-READ-1).
    ScanWithoutUncertainty "scan-without-uncertainty" Keys 60;
    /// A write ignores the timestamp cache (breaks PUT-1).
    WriteUnderReads "write-under-reads" Keys 10;
    /// Latches are released before reads enter the timestamp cache (breaks SERVER-1).
    LatchesOffBeforeReads "latches-off-before-reads" Keys 30;
    /// A latch-free read is recorded only after reading (breaks FAST-READ-1). Needs multiple
    /// threads: see `server::tests::threads`.
    FastReadRememberedLate "fast-read-remembered-late" Nowhere 0;
    /// A latch-free read skips the intent check when no intents are known (breaks
    /// FAST-READ-3). Also needs multiple threads.
    FastReadOverIntents "fast-read-over-intents" Nowhere 0;
    /// A read reuses a snapshot of a range that has changed (breaks FAST-READ-4). Also needs
    /// multiple threads.
    ResumedReadIsStale "resumed-read-is-stale" Nowhere 0;
    /// A range is marked intent-free while intents are in flight (breaks INTENTS-1).
    IntentsUnderWay "intents-under-way" Keys 60;
    /// Latches are released at commit instead of application (breaks PROPOSE-1).
    LatchesOffAtCommit "latches-off-at-commit" Keys 30;
    /// A locking read ignores other transactions' locks (breaks LOCK-TABLE-6).
    LockHeldTwice "lock-held-twice" Keys 10;
    /// The timestamp cache evicts reads without accounting for them (breaks
    /// TIMESTAMP-CACHE-3).
    ReadsForgotten "reads-forgotten" Keys 60;
    /// A transaction commits after another has aborted it (breaks RECORDS-1).
    CommitAfterGivenUp "commit-after-given-up" Keys 60;
    /// A new leaseholder does not load replicated locks (breaks SERVER-REPLICATED-1).
    ForgetReplicatedLocks "forget-replicated-locks" Sql 60;
    /// A commit below SERIALIZABLE does not validate locked reads (breaks
    /// ISOLATION-1). Seeded clients write all keys that they lock, so
    /// `txn/testdata/transactions/lost_locks` covers this.
    CommitOverLostLocks "commit-over-lost-locks" Nowhere 0;
    /// Nothing records that a replicated lock was held until commit (breaks
    /// SERVER-REPLICATED-5). Seeded clients write all keys that they lock, so
    /// `txn/testdata/transactions/locked_until_the_commit` covers this.
    LocksHeldForNothing "locks-held-for-nothing" Nowhere 0;
    /// A lock request ignores the locks that have left the table (breaks LOCK-TABLE-6). This and
    /// the next five change no row, so txn's tests of locks detect them.
    SpilledLocksIgnored "spilled-locks-ignored" Nowhere 0;
    /// A new leaseholder forgets the locks that it does not load (breaks SPILLED-1).
    UnloadedLocksUnmarked "unloaded-locks-unmarked" Nowhere 0;
    /// A check unmarks a range that has spilled locks (breaks SPILLED-2).
    SpillMarkEndsEarly "spill-mark-ends-early" Nowhere 0;
    /// An undone intent takes earlier locks with it (breaks ROLL-BACK-2).
    RollbackDropsLocks "rollback-drops-locks" Nowhere 0;
    /// A lost lock passes although a rival has held it (breaks LOCK-TABLE-HISTORY-1).
    SecondHolderIgnored "second-holder-ignored" Nowhere 0;
    /// An aborted transaction keeps the locks that a second node has lost (breaks ASYNC-LOCKS-8).
    SecondFailureIgnored "second-failure-ignored" Nowhere 0;
    /// A lease transfer does not carry the latest grants (breaks LOCK-TABLE-HISTORY-3).
    GrantsStayBehind "grants-stay-behind" Nowhere 0;
    /// SKIP LOCKED returns a row whose commit is in the log (breaks SERVER-PROVISIONAL-6). txn's
    /// tests of queues detect it.
    CommittingRowUnskipped "committing-row-unskipped" Nowhere 0;
    /// A write does not check its row's pending lock (breaks ASYNC-LOCKS-1).
    WriteOverLostLock "write-over-lost-lock" Keys 10;
    /// A commit does not take its pending locks again (breaks ASYNC-LOCKS-2).
    LostLockUnverified "lost-lock-unverified" Keys 10;
    /// A lost lock is taken again although its row has changed (breaks REFRESH-1).
    LockRetakenAfterChange "lock-retaken-after-change" Keys 10;
    /// A lock counts as replicated once it is sent (breaks ASYNC-LOCKS-3).
    LockReplicationUnawaited "lock-replication-unawaited" Keys 10;
    /// A write is acknowledged when proposed instead of committed (breaks KV-STORE-1).
    AnswerWhenProposed "answer-when-proposed" Keys 30;
    /// A batch is acknowledged at commit regardless of preceding entries (breaks
    /// CORE-5).
    CertainTooSoon "certain-too-soon" Keys 60;
    /// Terms and votes are written, and not synced (breaks KV-RAFT-1).
    VotesUnsynced "votes-unsynced" Keys 10;
    /// Pre-vote and check-quorum are disabled (breaks CORE-4). Affects only liveness:
    /// `kv/testdata/store/snapshot_brings_back` checks the terms.
    ElectionsUnchecked "elections-unchecked" Nowhere 0;
    /// A command is applied under another lease than it was proposed under (breaks MACHINE-2).
    LeaseSequenceUnchecked "lease-sequence-unchecked" Keys 10;
    /// A command is applied although a later one was (breaks MACHINE-3).
    LeaseIndexUnchecked "lease-index-unchecked" Keys 10;
    /// A batch is applied to keys that a split has taken away meanwhile (breaks MACHINE-5).
    BoundsUnchecked "bounds-unchecked" Keys 10;
    /// The right side of a split begins without a lease (breaks CORE-2).
    SplitWithoutLease "split-without-lease" Keys 10;
    /// A range serves under a lease before notifying the observer (breaks KV-STORE-2). Seeds are
    /// single-threaded, so the observer in `kv/testdata/store` checks this.
    ServedBeforeTold "served-before-told" Nowhere 0;
    /// A clock accepts timestamps arbitrarily far ahead (breaks INBOUND-2). Seeded nodes stop
    /// before drifting that far, so a test of the store covers this.
    ClockFollowsAnybody "clock-follows-anybody" Nowhere 0;
    /// A replica move is abandoned when its request ends (breaks SERVICE-PLACEMENT-5). Seeded
    /// ranges copy too quickly, so a `sim` test of the harness covers this.
    MovesForgotten "moves-forgotten" Nowhere 0;
    /// The commands of moves count as a range's load (see `placement::load`). Seeds do not wait for
    /// placement to settle, so the harness's `sim::scale` covers this.
    MovesCountAsLoad "moves-count-as-load" Nowhere 0;
    /// A request is sent elsewhere after the leaseholder reports an unknown outcome (breaks
    /// ROUTER-2).
    UnknownSentElsewhere "unknown-sent-elsewhere" Keys 60;
    /// Requests to an unreachable leaseholder are not relayed (breaks RELAY-5). Seeds heal links
    /// before any timeout, so a `sim` test of the harness covers this.
    NoDetours "no-detours" Nowhere 0;
    /// A replica answers others before its log is synced (breaks KV-RAFT-1).
    AnswerBeforeSync "answer-before-sync" Sql 60;
    /// A log is truncated beyond the durable applied index (breaks LOG-4).
    LogCutBeforeSync "log-cut-before-sync" Keys 60;
    /// A command with an unknown outcome is reported as rejected (breaks KV-RAFT-3).
    UnknownTakenForRefused "unknown-taken-for-refused" Keys 60;
    /// A leaseholder keeps serving during a transfer (breaks LEASE-TRANSFER-1).
    HandOverWhileServing "hand-over-while-serving" Keys 10;
    /// A later write raises its intent's timestamp, possibly unknown to the gateway (breaks
    /// PUT-1). Needs a cancellation during a flush: see
    /// `txn/testdata/transactions/cancelled_flush`.
    IntentsMoveUp "intents-move-up" Nowhere 0;
    /// GC removes range tombstones before concurrently overwritten versions (breaks
    /// SERVER-GARBAGE-4). Needs a write within milliseconds of GC: see
    /// `server::tests::delete_span`.
    ErasuresGoFirst "erasures-go-first" Nowhere 0;
    /// A leaseholder serves during the stasis period (breaks RANGE-LEASE-1).
    LeaseToItsEnd "lease-to-its-end" Keys 10;
    /// A range serves keys outside its bounds (breaks API-1).
    ServedBeyondRange "served-beyond-range" Keys 30;
    /// A transaction commits at its write timestamp without refreshing reads (breaks
    /// COMMIT-2).
    CommitWithOldReads "commit-with-old-reads" Keys 10;
    /// A refresh ignores intents (breaks STATE-2).
    RefreshOverIntents "refresh-over-intents" Keys 60;
    /// A refresh does not update the timestamp cache (breaks SERVER-1).
    RefreshForgotten "refresh-forgotten" Keys 60;
    /// A refresh skips the first of several read spans (breaks STATE-2).
    FirstReadNotMoved "first-read-not-moved" Keys 30;
    /// Scans do not update the timestamp cache (breaks SERVER-1).
    ScansForgotten "scans-forgotten" Keys 30;
    /// A committed record is deleted before its intents are resolved (breaks
    /// CLEANUP-2).
    RecordGoneBeforeIntents "record-gone-before-intents" Keys 30;
    /// An unanswered commit is reported as failed (breaks COMMIT-3).
    UnknownTakenForFailed "unknown-taken-for-failed" Keys 30;
    /// A one-phase commit leaves no evidence of its outcome (breaks QUERY-TXN-1).
    OnePhaseForgotten "one-phase-forgotten" Keys 60;
    /// A joint proposal appends only some parts (breaks CORE-JOINT-1).
    JointPartsUnchecked "joint-parts-unchecked" SingleNode 30;
    /// A joint proposal's parts go into separate log writes (breaks CORE-JOINT-2).
    JointPartsWrittenApart "joint-parts-written-apart" SingleNode 30;
    /// A joint commit's ranges write at different timestamps (breaks SERVER-JOINT-1).
    JointTimestampsDiffer "joint-timestamps-differ" SingleNode 10;
    /// A carried request's changes are left out of the command (breaks DEFERRED-1).
    CarriedChangesDropped "carried-changes-dropped" Keys 10;
    /// A carried request is answered before its carrier commits (breaks DEFERRED-2).
    CarriedAnsweredEarly "carried-answered-early" Keys 10;
    /// A write replaces a committed intent without committing it (breaks HANDOFF-3).
    HandoffDropsWrite "handoff-drops-write" Keys 10;
    /// A locking read takes a committed intent for aborted (breaks HANDOFF-2).
    HandoffReadsStale "handoff-reads-stale" Keys 10;
    /// A commit is released although an earlier entry may make it fail (breaks
    /// CERTAIN-1).
    ReleasedWhenUncertain "released-when-uncertain" HotRows 4;
    /// A dependent batch is appended in a later term (breaks CERTAIN-2).
    DependentIgnoresTerm "dependent-ignores-term" HotRows 4;
    /// Any point read passes a released commit (breaks SERVER-PROVISIONAL-2).
    ReadPassesProposal "read-passes-proposal" HotRows 4;
    /// A refresh passes a released commit in its interval (breaks SERVER-PROVISIONAL-2).
    RefreshPassesProposal "refresh-passes-proposal" HotRows 4;
    /// A write passes a released commit and ignores its version (breaks
    /// SERVER-PROVISIONAL-3).
    WriteIgnoresProvisional "write-ignores-provisional" HotRows 4;
    /// An update whose result depends on a provisional value does not wait (breaks
    /// TXN-PROVISIONAL-1).
    UpdateRevealsProvisional "update-reveals-provisional" HotRows 4;
    /// A transaction reads its write over a provisional version at once (breaks
    /// TXN-PROVISIONAL-2).
    OwnWriteRevealsProvisional "own-write-reveals-provisional" HotRows 4;
    /// A transaction commits although a version that it read was lost (breaks
    /// TXN-PROVISIONAL-3).
    LostVersionUnchecked "lost-version-unchecked" HotRows 4;
    /// A leaseholder moves a commit without repeating its checks (breaks
    /// CHECKED-COMMIT-1).
    PushedCommitUnchecked "pushed-commit-unchecked" Keys 10;
    /// A one-phase commit overlooks the record of its heartbeats (breaks RECORDS-6). Clients notice
    /// only if its response is lost too: see `txn/tests/integration/coordinator/one_round.rs`.
    RecordBoundForgotten "record-bound-forgotten" Nowhere 0;
    /// A lease that returns to a node finds its earlier stocks (breaks STOCK-2). Seeds seldom move
    /// a lease back so soon: see `sql/tests/sessions/sequences.rs`.
    StockSurvivesLease "stock-survives-lease" Nowhere 0;
    /// A draw returns a version that may not be committed (breaks STOCK-3). A coordinator test finds it.
    DrawPassesProposal "draw-passes-proposal" Nowhere 0;
    /// A response from a read ahead answers a read at a later timestamp (breaks READ-AHEAD-1). Seeds
    /// run no such joins: see `txn/tests/integration/coordinator/one_round.rs`.
    ReadAheadOutlivesView "read-ahead-outlives-view" Nowhere 0;
    /// A push treats a committed transaction as aborted (breaks PUSH-TXN-1).
    CommittedTakenForAborted "committed-taken-for-aborted" Keys 10;
    /// A heartbeat creates a record after that is forbidden (breaks RECORDS-1).
    BeatAfterGivenUp "beat-after-given-up" Keys 60;
    /// Latches are released immediately after an unknown outcome (breaks
    /// QUARANTINE-1). That occurs only when a store stops or drops a replica, after which its lease
    /// serves nothing and no other lease sees the command. `txn/testdata/server/unknown_outcome`
    /// covers this.
    LatchesOffWhenUnknown "latches-off-when-unknown" Nowhere 0;
    /// A write takes the place of another transaction's intent (breaks MVCC-READ-2).
    IntentsOverwritten "intents-overwritten" Keys 10;
    /// A write ignores other transactions' locks (breaks LOCK-TABLE-6).
    WriteOverLocks "write-over-locks" Keys 10;
    /// One node's observed timestamp is applied to all nodes (breaks STATE-3).
    ClockOfAnotherNode "clock-of-another-node" Keys 60;
    /// A write's timestamp, from a faster clock, is treated as the leaseholder's local write time
    /// (breaks MVCC-READ-1).
    WrittenAtItsTimestamp "written-at-its-timestamp" Keys 60;
    /// An observed timestamp from before a lease is applied to the previous lease's writes (breaks
    /// MVCC-READ-1).
    ObservedBeforeLease "observed-before-lease" Keys 60;
    /// A scan misses its transaction's own writes (breaks TXN-READ-1).
    OwnWritesUnseen "own-writes-unseen" Keys 10;
    /// A scan skips the first key of the next range (breaks TXN-READ-2).
    FirstKeyOfRangeSkipped "first-key-of-range-skipped" Keys 10;
    /// Rolling back to a savepoint keeps later writes (breaks BUFFER-2).
    SavepointKeepsWrites "savepoint-keeps-writes" Sql 10;
    /// Writes rolled back after being sent are committed (breaks BUFFER-3).
    UndoneWritesCommitted "undone-writes-committed" Keys 10;
    /// A transaction that lost a FOR KEY SHARE lock commits although the key was removed at a later
    /// timestamp (breaks ISOLATION-5). Needs a lease to end mid-race: see
    /// `txn/testdata/transactions/kept_key`.
    KeptKeyUnchecked "kept-key-unchecked" Nowhere 0;
    /// A removal commits although its key was referenced while its lock was lost (breaks FENCE-3).
    /// Needs a lease to end mid-race: see `sql/tests/sessions/calls/removals.rs`.
    FenceUnchecked "fence-unchecked" Nowhere 0;
    /// A read does not wait for its transaction's pipelined writes (breaks
    /// TXN-PIPELINE-2).
    ReadPassesWrites "read-passes-writes" Keys 30;
    /// Rejected pipelined writes are not resent (breaks TXN-PIPELINE-3).
    RefusedTakenForLanded "refused-taken-for-landed" Keys 30;
    /// Every transaction runs at READ COMMITTED (breaks ISOLATION-1).
    SerializableInName "serializable-in-name" Keys 10;
    /// An update leaves old index entries behind (breaks WRITE-8).
    IndexEntryStays "index-entry-stays" Sql 10;
    /// A delete leaves the row's data for the table's next schema version (breaks
    /// TRANSITION-3).
    NextFormKeepsRow "next-form-keeps-row" Sql 30;
    /// An UPDATE skips the uniqueness check (breaks WRITE-2).
    UniqueKeyTaken "unique-key-taken" Sql 30;
    /// A foreign key check does not lock the referenced row
    /// (breaks CONSTRAINTS-2).
    ReferredKeyUnlocked "referred-key-unlocked" Sql 60;
    /// Unused sequence values are returned after others have allocated later ones (breaks
    /// CONTEXT-SEQUENCES-2).
    SequenceSetBack "sequence-set-back" Sql 30;
    /// A node's block keeps the value that its reservation has issued (breaks CONTEXT-SEQUENCES-1).
    NodeBlockRepeats "node-block-repeats" Sql 30;
    /// `setval` leaves other nodes' blocks valid (breaks SEQUENCE-2).
    SetvalKeepsMark "setval-keeps-mark" Sql 30;
    /// A schema change does not wait for users of the old version (breaks
    /// SCHEMA-LEASE-3).
    SchemaChangeDoesNotWait "schema-change-does-not-wait" Sql 30;
    /// A schema change does not call the holders of leases (breaks LOCK-NOTICES-1). That only
    /// delays it: see the test `a_schema_change_calls_the_nodes_that_seldom_poll`.
    LockNotAnnounced "lock-not-announced" Nowhere 0;
    /// Breaks CHILDREN-4: a writer trusts its bound of a default partition.
    DefaultBoundUnchecked "default-bound-unchecked" Nowhere 0;
    /// Breaks PRUNED-2: a writer takes its bound from its snapshot.
    ParentBoundUnchecked "parent-bound-unchecked" Nowhere 0;
    /// Breaks ONE-VERSION-1: a statement reads a new view with old labels.
    SpellingUnchecked "spelling-unchecked" Nowhere 0;
    /// A delegate renews a claim whose row has changed (breaks RENEWALS-1). Seeds seldom delay a
    /// renewal past a release, so a test in that module covers this.
    RenewalUnchecked "renewal-unchecked" Nowhere 0;
    /// An ambiguous commit is reported as retryable
    /// (breaks TRANSACTION-4).
    UnknownSaidRetry "unknown-said-retry" Sql 30;
    /// A parallel commit is acknowledged with a write above its record's timestamp (breaks
    /// PARALLEL-COMMIT-1).
    AcknowledgeLateWrites "acknowledge-late-writes" Keys 60;
    /// A transaction commits below a reader that has passed it (breaks PASS-1).
    CommitBelowPush "commit-below-push" Keys 20;
    /// A transaction is staged below a reader that has passed it (breaks PASS-1).
    StageBelowPush "stage-below-push" Keys 40;
    /// A staging transaction's intents are resolved before its record is committed (breaks
    /// PARALLEL-COMMIT-3).
    ResolveBeforeRecord "resolve-before-record" Keys 200;
    /// Transaction recovery does not prevent missing writes from landing (breaks
    /// QUERY-WRITES-1). Needs a write five seconds after its record: see
    /// `txn/testdata/transactions/one_round_given_up`.
    RecoverWithoutReads "recover-without-reads" Nowhere 0;
    /// An abandoned commit is not cleaned up (breaks CLEANUP-3). A five-second wait is normal under
    /// faults, so a `sim` test of the harness checks a fault-free cluster.
    InterruptedCommitLeft "interrupted-commit-left" Nowhere 0;
    /// A transaction keeps reading after its intents may have been removed (breaks
    /// TXN-READ-3). Only one seed in 500 detects this, so
    /// `txn/testdata/transactions/reads_of_the_aborted` covers it.
    AbortedReadsOn "aborted-reads-on" Nowhere 0;
    /// A merge proceeds before all right replicas have caught up (breaks MERGE-2).
    MergeWithoutAll "merge-without-all" Keys 10;
    /// A node that finishes another's merge ignores the reads it served (breaks
    /// MERGE-5).
    MergedReadsForgotten "merged-reads-forgotten" Keys 10;
    /// A restarted store ignores its durable clock bound (breaks CLOCK-BOUND-2).
    ClockBoundIgnored "clock-bound-ignored" Keys 10;
    /// A single node replaces its leases with a clock below its watermark
    /// (breaks WATERMARK-2).
    WatermarkIgnored "watermark-ignored" SingleNode 30;
    /// One unsynced entry makes its whole turn skip the sync (breaks UNSYNCED-3). The observer takes
    /// all entries for synced, so the harness's `unsynced` tests find this and the next two.
    MixedTurnUnsynced "mixed-turn-unsynced" Nowhere 0;
    /// A start takes the loss of unsynced entries for damage (breaks UNSYNCED-4).
    UnsyncedGapRefused "unsynced-gap-refused" Nowhere 0;
    /// One unlogged write makes its whole commit expendable (breaks UNLOGGED-1).
    MixedCommitUnsynced "mixed-commit-unsynced" Nowhere 0;
    /// A node reports its clock instead of its latest write (breaks HORIZON-1).
    HorizonFromClocks "horizon-from-clocks" Keys 10;
    /// A gathered report omits the writes of its branch (breaks HORIZON-4).
    HorizonOmitsBranch "horizon-omits-branch" Keys 60;
    /// A poll of one region ends the uncertainty interval (breaks CERTAINTY-3). It takes a read
    /// within one network delay of a remote commit by a fast clock: see
    /// `jepsen-style-tests/tests/harness/sim/regions/everyday.rs`.
    RegionalHorizonTrusted "regional-horizon-trusted" Nowhere 0;
    /// A node that doubts a clock does not ask all nodes (breaks LARGE-CLUSTER-2). The seeds'
    /// clusters are too small: see the test `a_wrong_clock_stops_its_node_at_once`.
    DoubtUnresolved "doubt-unresolved" Nowhere 0;
    /// A change feed allows writes below timestamps that it has reported (breaks
    /// COMMAND-CHANGES-1).
    FeedWithoutReads "feed-without-reads" Keys 60;
    /// The list of recent writes omits intents (breaks RECENT-WRITES-2). This and the next two have
    /// no seed budget: see the test `the_comparison_detects_an_incomplete_list`.
    ListOmitsIntents "list-omits-intents" Nowhere 0;
    /// The list of recent writes is used under a later lease (breaks RECENT-WRITES-3).
    ListSurvivesLease "list-survives-lease" Nowhere 0;
    /// A span still counts as complete after a write was evicted from the list (breaks
    /// RECENT-WRITES-1).
    ListEvictsSilently "list-evicts-silently" Nowhere 0;
    /// A lease transfer does not wait for in-flight requests (breaks TRACKER-3).
    HandOverWithoutWaiting "hand-over-without-waiting" Keys 10;
    /// A batch evaluated under one lease is proposed under the next (breaks
    /// MACHINE-2).
    WriteOfFormerLease "write-of-former-lease" Keys 10;
    /// Scans keep skipping a deleted span after it is rewritten (breaks
    /// DEAD-SPANS-2).
    DeadSpansStay "dead-spans-stay" Sql 60;
    /// A historical read does not wait for intents (breaks FOLLOWER-READ-1).
    PastOverIntents "past-over-intents" Keys 60;
    /// A parallel commit that hit an error is reported as failed, regardless of recovery (breaks
    /// PARALLEL-COMMIT-2).
    StagedTakenForFailed "staged-taken-for-failed" Keys 60;
    /// A commit is acknowledged without its commit wait (breaks COMMIT-WAIT-1).
    ToldTooSoon "told-too-soon" Strict 30;
    /// An INSERT looks for unique keys without locking them (breaks WRITE-2).
    UniqueKeyUnlocked "unique-key-unlocked" Sql 60;
    /// A READ COMMITTED join writes the version that it read, although the locked row has changed
    /// (breaks TXN-SNAPSHOT-3).
    RecheckSkipped "recheck-skipped" Sql 30;
    /// Deferred constraints are not checked at commit
    /// (breaks CONSTRAINTS-3).
    DeferredForgotten "deferred-forgotten" Sql 60;
    /// A cached plan runs after its tables have changed (breaks CONTEXT-1).
    PlanOfOldSchema "plan-of-old-schema" Sql 60;
    /// COPY counts its last rows without inserting them (breaks COPY-IN-1).
    CopyLosesItsEnd "copy-loses-its-end" Sql 10;
    /// A load commits without waiting for its last entries (breaks BULK-2).
    LoadPublishedEarly "load-published-early" BulkLoad 10;
    /// A load replaces a table that has gained rows meanwhile (see `context::loads`).
    LoadReplacesRows "load-replaces-rows" BulkLoad 30;
    /// An online build omits its last round of changes (breaks REBUILD-3).
    RebuildSkipsChanges "rebuild-skips-changes" BulkLoad 30;
    /// A retried query repeats statements that already committed (breaks RETRY-1).
    CommittedRunAgain "committed-run-again" Sql 60;
    /// A cancelled commit is reported as having had no effect (breaks PG-5).
    CancelledTakenForUndone "cancelled-taken-for-undone" Sql 60;
    /// A statement is retried after some of its rows were sent (breaks PG-4).
    RowsSentAgain "rows-sent-again" Sql 60;
    /// After an error the rest of a pipeline is carried out (breaks PG-3).
    PipelineGoesOn "pipeline-goes-on" Sql 10;
    /// A pipeline is reported complete before it commits (breaks PG-7).
    ReadyBeforeCommit "ready-before-commit" Sql 30;
    /// A disconnect in mid-pipeline commits the partial work (breaks PG-7).
    EndTakenForSync "end-taken-for-sync" Sql 10;
    /// A new listener misses transactions that are about to commit
    /// (breaks NOTIFY-2).
    ListensTooLate "listens-too-late" Sql 60;
    /// A lease may start before its predecessor expires (breaks RANGE-LEASE-1).
    LeasesOverlap "leases-overlap" Keys 10;
    /// A new leader requests a lease before it has applied an entry of its term (breaks CORE-1).
    LeaseBeforeCatchUp "lease-before-catch-up" Keys 10;
    /// A transferred lease starts before the old holder stopped serving (breaks LEASE-TRANSFER-2).
    HandOverStartsEarly "hand-over-starts-early" Keys 10;
    /// A transferred lease names the wrong process (breaks LEASE-TRANSFER-3).
    HandOverToWrongProcess "hand-over-to-wrong-process" Keys 10;
    /// A leader extends its lease without the support of a majority (breaks STORE-LIVENESS-1).
    SupportOfMinority "support-of-minority" Keys 10;
    /// Any candidate releases a fortified follower (breaks STORE-LIVENESS-3).
    PledgeReleasedEarly "pledge-released-early" Keys 10;
    /// A restarted store votes as if it had promised no support (breaks
    /// STORE-LIVENESS-5).
    RestartForgetsPromises "restart-forgets-promises" Keys 10;
    /// A leader stays quiesced when a member's node returns (breaks STORE-LIVENESS-6).
    SleeperIgnoresReturn "sleeper-ignores-return" Keys 10;
    /// A leader quiesces while a live member lacks entries (breaks STORE-LIVENESS-6).
    SleepsBeforeCatchUp "sleeps-before-catch-up" Keys 10;
    /// A command may lower the closed timestamp (breaks TRACKER-2).
    ClosedReopened "closed-reopened" Keys 10;
    /// The right side of a split starts with nothing closed (breaks TRACKER-2).
    SplitForgetsClosed "split-forgets-closed" Keys 10;
    /// A replica applies a write at a closed timestamp (breaks MACHINE-6).
    ClosedUnchecked "closed-unchecked" Keys 10;
    /// A follower uses a closed timestamp before it has applied the writes below it (breaks
    /// CLOSED-TS-1).
    ClosedBeforeApplied "closed-before-applied" Keys 10;
    /// A follower keeps closing timestamps on a range that is written again (breaks CLOSED-TS-2).
    BusyRangeStaysQuiet "busy-range-stays-quiet" Keys 10;
    /// A lease transfer omits the timestamps closed outside the log (breaks CLOSED-TS-3).
    HandOverForgetsClosed "hand-over-forgets-closed" Keys 10;
    /// A range splits or changes members during a merge (breaks MERGE-1).
    RangeChangesDuringMerge "range-changes-during-merge" Keys 10;
    /// A frozen range applies commands (breaks MERGE-3).
    FrozenRangeApplies "frozen-range-applies" Keys 10;
    /// A new lease holder rolls back a merge whose right side is frozen (breaks MERGE-4).
    FrozenMergeRolledBack "frozen-merge-rolled-back" Keys 10;
    /// A merged range keeps the lease interval of its left side (breaks MERGE-5).
    MergeKeepsLease "merge-keeps-lease" Keys 10;
    /// The right side's log is deleted before the merge is durable (breaks MERGE-6).
    MergedLogGoesEarly "merged-log-goes-early" Keys 10;
    /// A merged range keeps the generation of its left side (breaks MERGE-7).
    MergeKeepsGeneration "merge-keeps-generation" Keys 10;
    /// Voters may change without a joint configuration (breaks MEMBERS-1).
    JointConfigurationSkipped "joint-configuration-skipped" Keys 10;
    /// A membership change may remove the lease holder (breaks MEMBERS-2).
    LeaseHolderRemoved "lease-holder-removed" Keys 10;
    /// A replica that does not vote may get the lease (breaks MEMBERS-2).
    LeaseForNonVoter "lease-for-non-voter" Keys 10;
    /// A new replica may reuse an id or a store (breaks MEMBERS-3).
    NewReplicaUnchecked "new-replica-unchecked" Keys 10;
    /// A range stays in its joint configuration (breaks MEMBERS-4).
    JointNeverLeft "joint-never-left" Keys 10;
    /// A membership change is not written with the applied index (breaks DESCRIPTOR-1).
    MembersUnsaved "members-unsaved" Keys 10;
    /// The log does not record how far it is committed (breaks KV-RAFT-7).
    CommitIndexUnlogged "commit-index-unlogged" Keys 10;
    /// The log keeps no record of a removed replica (breaks REMOVAL-2 and UNINITIALISED-2).
    RemovalForgetsId "removal-forgets-id" Keys 10;
    /// A removed replica's log is deleted before its split is durable (breaks REMOVAL-5).
    RemovalBeforeSplitSync "removal-before-split-sync" Keys 10;
    /// An upgrade is finalized while a node is unreachable (breaks VERSION-1).
    FinalizeSkipsUnreachable "finalize-skips-unreachable" Keys 10;
    /// A finalization overlooks a node that has just joined (breaks VERSION-1).
    FinalizeIgnoresJoin "finalize-ignores-join" Keys 10;
    /// A node confirms a required version before it is durable (breaks VERSION-1).
    RequiredVersionUnsynced "required-version-unsynced" Keys 10;
    /// The previous binary opens a store after finalization (breaks VERSION-2).
    OldBinaryOpensStore "old-binary-opens-store" Keys 10;
    /// A node keeps the active version only in memory (breaks VERSION-3).
    ActiveVersionUnsaved "active-version-unsaved" Keys 10;
    /// A scheduled statement commits without marking its job (breaks SCHEDULED-1).
    ScheduledCommitUnmarked "scheduled-commit-unmarked" Schedules 10;
    /// Row-level TTL deletes a row whose lifetime was just extended (breaks EXPIRE-1).
    ExpirationNotRechecked "expiration-not-rechecked" Schedules 10;
    /// A store does not record the closed timestamps of idle ranges (see `store::closed_record`).
    ClosedUnrecorded "closed-unrecorded" Recovery 10;
    /// Recovery prefers a replica that missed a split or merge (breaks STORE-SALVAGE-1).
    SalvageIgnoresGeneration "salvage-ignores-generation" Recovery 30;
    /// Recovery omits committed but unapplied entries (breaks STORE-SALVAGE-4).
    SalvageSkipsLog "salvage-skips-log" Recovery 30;
    /// Recovery takes a minority to have every commit (breaks STORE-SALVAGE-4).
    SalvageTrustsMinority "salvage-trusts-minority" Recovery 10;
    /// Recovery passes a transaction of unknown outcome (breaks TXN-SALVAGE-2).
    SalvageIgnoresOpenTxn "salvage-ignores-open-txn" Recovery 30;
    /// Recovery drops the intents of a committed transaction (breaks TXN-SALVAGE-3).
    SalvageDropsCommittedIntent "salvage-drops-committed-intent" Recovery 30;
    /// Recovery aborts an implicitly committed transaction (breaks TXN-SALVAGE-3).
    SalvageAbortsStaged "salvage-aborts-staged" Recovery 30;
    /// Recovery keeps a range tombstone above its timestamp (breaks TXN-SALVAGE-3).
    SalvageKeepsLateTombstone "salvage-keeps-late-tombstone" Recovery 30;
    /// Recovery reads below a GC threshold (breaks TXN-SALVAGE-4).
    SalvageBelowGcThreshold "salvage-below-gc-threshold" Recovery 50;
    /// An incremental backup omits deletions.
    BackupSkipsDeletions "backup-skips-deletions" Backup 10;
    /// A backup or a database copy reads at the present instead of its timestamp.
    BackupReadsPresent "backup-reads-present" Backup 10;
    /// A restore applies the changes after its target time.
    RestoreIgnoresTime "restore-ignores-time" Backup 10;
    /// A restore omits the entries of secondary indexes.
    RestoreSkipsIndexes "restore-skips-indexes" Backup 10;
    /// A restore or copy leaves each sequence where it stood at the target time.
    RestoreCutsSequences "restore-cuts-sequences" Backup 10;
    /// A backup omits the positions that sequences reached while it read the rows.
    BackupCutsSequences "backup-cuts-sequences" Backup 10;
    /// A restore or copy starts the schedules that it should pause.
    RestoreResumesSchedules "restore-resumes-schedules" Backup 10;
    /// A backup starts a chain without closing the previous one.
    BackupLeavesGap "backup-leaves-gap" Backup 10;
    /// A coordinator drops the results of its helpers (breaks DIVISION-1).
    DivisionDropsResults "division-drops-results" Backup 10;
    /// A backup fails if it cannot delete its pending file.
    BackupNeedsDeletion "backup-needs-deletion" Backup 10;
    /// A chunk is cached without its newer writes (breaks COLUMN-CACHE-1).
    StaleChunkCached "stale-chunk-cached" Keys 10;
    /// A chunk serves a read below its validity (breaks COLUMN-CACHE-1).
    ChunkServesOlderRead "chunk-serves-older-read" Keys 10;
    /// A scan sees a patch above its timestamp (breaks PATCHES-2).
    PatchVisibleEarly "patch-visible-early" Keys 10;
    /// A scan passes over a chunk's conflicting intents (breaks PATCHES-2).
    PatchedIntentIgnored "patched-intent-ignored" Keys 10;
    /// A fold leaves its chunk valid for older reads (breaks COLUMN-CACHE-1).
    FoldServesOlderRead "fold-serves-older-read" Keys 10;
    /// A fold removes patches that it has not folded (breaks COLUMN-CACHE-4).
    FoldDropsNewerPatches "fold-drops-newer-patches" Keys 10;
    /// A write does not patch its chunk (breaks COLUMN-CACHE-2).
    ChunkSurvivesWrite "chunk-survives-write" Keys 10;
    /// A range tombstone leaves its chunks in the cache (breaks COLUMN-CACHE-2).
    ChunkSurvivesRangeTombstone "chunk-survives-range-tombstone" Keys 10;
    /// An ingested run leaves its chunks in the cache (breaks COLUMN-CACHE-2).
    ChunkSurvivesRun "chunk-survives-run" Ingestion 10;
    /// A run is ingested below a read of its span (breaks COMMAND-INGEST-1).
    RunBelowReads "run-below-reads" Ingestion 10;
    /// A run replaces existing values (breaks COMMAND-INGEST-2).
    RunOverwritesKeys "run-overwrites-keys" Ingestion 10;
    /// A retried run takes its own keys for duplicates (breaks COMMAND-INGEST-3).
    RunRetryUnrecognised "run-retry-unrecognised" Ingestion 30;
    /// A run loses the keys beyond its first range (breaks COMMAND-INGEST-3).
    RunCutAtRangeEnd "run-cut-at-range-end" Ingestion 10;
    /// A repeated part's run is written without a comparison (breaks COMMAND-INGEST-3).
    RunRepeatOverlooked "run-repeat-overlooked" Ingestion 30;
    /// A run of writes overwrites another transaction's intents (breaks PUT-RUN-2).
    RunOverIntents "run-over-intents" Keys 30;
    /// A run of writes ignores the reads of its keys (breaks PUT-RUN-1).
    RunUnderReads "run-under-reads" BulkLoad 20;
    /// A run of inserts replaces existing rows (breaks PUT-RUN-3).
    RunInsertUnchecked "run-insert-unchecked" BulkLoad 20;
    /// The keys that a run returns are never written (breaks RUNS-1).
    RunLeftoversDropped "run-leftovers-dropped" BulkLoad 20;
    /// A commit does not raise its range's bound for versions (breaks NEWEST-1).
    NewestVersionForgotten "newest-version-forgotten" BulkLoad 20;
    /// A span is removed before its GC age has passed (breaks MVCC-GARBAGE-1).
    SpanClearedEarly "span-cleared-early" Ingestion 10;
    /// Logs outgrow the store's budget (breaks TRUNCATION-7). The harness's `large_ranges` tests
    /// find it.
    LogBudgetIgnored "log-budget-ignored" Nowhere 0;
    /// A snapshot arrives in keys that an installation is deleting (breaks STORE-SNAPSHOT-11). The
    /// store's `snapshots` tests find it.
    InstallationsOverlap "installations-overlap" Nowhere 0;
    /// A stream opens before the entries of the one that it replaces are removed (breaks
    /// STORE-SNAPSHOT-13). The store's `snapshots` tests find it.
    StreamMeetsRemoval "stream-meets-removal" Nowhere 0;
    /// A write does not raise its segment's bound (breaks SEGMENTS-2). The harness's `large_ranges`
    /// tests find it.
    SegmentBoundKept "segment-bound-kept" Nowhere 0;
    /// A scan that changes to segments skips the rest of the first (breaks SEGMENTS-1). The
    /// harness's `large_ranges` tests find this and the next.
    SegmentsSkipRows "segments-skip-rows" Nowhere 0;
    /// Load splits a range where a merge would undo it (breaks BOUNDARIES-1).
    SplitCutsCommits "split-cuts-commits" Nowhere 0;
    /// A chunk is used under a later lease (breaks COLUMN-CACHE-3).
    ChunkSurvivesLease "chunk-survives-lease" Keys 10;
    /// A read of cached chunks skips the timestamp cache (breaks CHUNK-READER-1).
    CachedReadUntracked "cached-read-untracked" Keys 10;
    /// A scan returns results from before a refresh (breaks SCAN-STREAM-2).
    ReadAheadSurvivesRefresh "read-ahead-survives-refresh" Keys 10;
    /// A forwarded statement runs again after the reply to its commit was lost (breaks
    /// FORWARDING-2).
    CallSentAgain "call-sent-again" Keys 10;
    /// A processed scan misses buffered writes (breaks SCAN-STREAM-2).
    PushdownSkipsOwnWrites "pushdown-skips-own-writes" Keys 10;
    /// A transaction's updates are sent in key order (breaks ORDER-1).
    UpdatesInKeyOrder "updates-in-key-order" Replication 5;
    /// The decoder omits the rows of a new primary index (breaks DECODED-COMMIT-1).
    LoadNotDecoded "load-not-decoded" Replication 5;
    /// The decoder keeps following replaced indexes (breaks READER-1).
    FeedNotRestarted "feed-not-restarted" Replication 5;
    /// A write does not revoke read leases (breaks READ-LEASE-2).
    WriteSkipsRevocation "write-skips-revocation" Regions 10;
    /// A revocation leaves the timestamp cache unchanged (breaks READ-LEASE-3).
    RevocationForgetsReads "revocation-forgets-reads" Regions 20;
    /// A holder serves after its read lease has expired (breaks READ-LEASE-4).
    ReadLeaseOutlivesExpiry "read-lease-outlives-expiry" Regions 30;
    /// A commit does not validate its reads of other partitions (breaks GLOBAL-KEY-1).
    GlobalKeyUnvalidated "global-key-unvalidated" Regions 10;
    /// A holder serves before it has applied the grant's index (breaks READ-LEASE-1). This and the
    /// next four need an exact schedule, which the harness's `regions` tests arrange.
    ReadLeaseBeforeApplied "read-lease-before-applied" Nowhere 0;
    /// A restarted holder confirms a revocation (breaks READ-LEASE-3).
    RestartedHolderConfirms "restarted-holder-confirms" Nowhere 0;
    /// A holder takes a grant that a revocation has overtaken (breaks READ-LEASE-5).
    LateGrantAccepted "late-grant-accepted" Nowhere 0;
    /// A lease transfer leaves read leases in force (breaks READ-LEASE-6).
    TransferKeepsReadLeases "transfer-keeps-read-leases" Nowhere 0;
    /// The removal of a reference table's key does not validate its check at READ COMMITTED (breaks
    /// CONSTRAINTS-5).
    ReferenceRemovalUnchecked "reference-removal-unchecked" Nowhere 0;
}
