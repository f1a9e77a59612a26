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
    /// The Raft log reports entries as durable before syncing (breaks I1 of `kv::log`).
    AckBeforeFsync "ack-before-fsync" Sql 30;
    /// A transaction advances its read timestamp without a refresh (breaks
    /// T2 of `coordinator::state`).
    SkipReadRefresh "skip-read-refresh" Sql 30;
    /// Reads ignore versions in the uncertainty interval (breaks I1 of `mvcc::read`).
    IgnoreUncertainty "ignore-uncertainty" Keys 30;
    /// A new lease holder starts with an empty timestamp cache (breaks I3 of `timestamp_cache`).
    TimestampCacheLostOnLeaseChange "timestamp-cache-lost-on-lease-change" Keys 10;
    /// A replica serves without a valid lease (breaks I1 of `kv::api`).
    StaleLeaseRead "stale-lease-read" Keys 10;
    /// A commit ignores the expiration of its schema leases (breaks L1 of `sql_schema::lease`).
    CommitPastSchemaLease "commit-past-schema-lease" Sql 60;
    /// The target of a lease transfer ignores the read summary (breaks I1 of `server::summary`).
    ReadSummaryLost "read-summary-lost" Keys 10;
    /// A lease transfer loses locks (breaks I4 of `server::summary`).
    LocksStayBehind "locks-stay-behind" Keys 10;
    /// The closed timestamp passes in-flight writes (breaks I1 of `range::tracker`).
    CloseOverWriters "close-over-writers" Keys 10;
    /// A node keeps running with a clock that agrees with no peer (breaks C2 and
    /// C3 of `kv::clock`).
    TrustWrongClock "trust-wrong-clock" Keys 60;
    /// A leader ignores its voters' promises to an earlier leader (breaks
    /// Q2 of `store::store_liveness`).
    PromisesForgotten "promises-forgotten" Keys 10;
    /// A fortified follower votes for a leadership transfer's target (breaks
    /// Q2 of `store::store_liveness`).
    SleepersForced "sleepers-forced" Keys 10;
    /// A split under a support-based lease gives the right range only the logged expiration (breaks
    /// Q4 of `store::store_liveness`).
    LeaseLeftResting "lease-left-resting" Keys 10;
    /// A replica serves a follower read above the closed timestamp (breaks
    /// P1 of `store::closed_ts`).
    ReadAboveClosed "read-above-closed" Keys 10;
    /// GC removes versions that are still readable (breaks X1 of `server::garbage`).
    CollectVisible "collect-visible" Keys 30;
    /// One node's disk or memory corrupts written values (breaks V1 of `store::consistency`).
    ValuesFlipped "values-flipped" Keys 10;
    /// A copy misses an earlier write of its engine batch (breaks C1 of `engine::copy`).
    CopyIgnoresBatch "copy-ignores-batch" Keys 10;
    /// A failed copy leaves its destination readable (breaks P1 of `store::copies`). Readers meet
    /// the lost source first, so no history shows it: see `kv/tests/integration/store/copies.rs`.
    FailedCopyIgnored "failed-copy-ignored" Nowhere 0;
    /// Reads ignore the lost spans (breaks D1 of `store::damage`).
    DamageServed "damage-served" Keys 10;
    /// A restart forgets the lost spans (breaks D2 of `store::damage`).
    DamageForgotten "damage-forgotten" Keys 30;
    /// A refill discards the entries that follow its snapshot (breaks D4 of `store::damage`).
    RefillResetsLog "refill-resets-log" Keys 10;
    /// A replica treats a lack of responses as proof of removal (breaks R1 of `store::removal`).
    RemovalWithoutProof "removal-without-proof" Keys 10;
    /// A log is reset before the snapshot is durable (breaks S4 of `store::snapshot`).
    LogResetBeforeSync "log-reset-before-sync" Keys 60;
    /// A restarted node serves under its previous incarnation's lease (breaks
    /// I2 of `range::lease`).
    LeaseOfFormerLife "lease-of-former-life" Keys 10;
    /// A non-idempotent request is retried after an unknown outcome (breaks
    /// M3 of `coordinator::commit`).
    UnknownSentAgain "unknown-sent-again" Keys 30;
    /// A reader does not wait for intents (breaks I2 of `mvcc::read`).
    IntentsPassedOver "intents-passed-over" Keys 10;
    /// Scans ignore versions in the uncertainty interval (breaks I1 of `mvcc::read`).
    ScanWithoutUncertainty "scan-without-uncertainty" Keys 60;
    /// A write ignores the timestamp cache (breaks I1 of `command::put`).
    WriteUnderReads "write-under-reads" Keys 10;
    /// Latches are released before reads enter the timestamp cache (breaks I1 of `txn::server`).
    LatchesOffBeforeReads "latches-off-before-reads" Keys 30;
    /// A latch-free read is recorded only after reading (breaks I1 of `server::fast_read`). Needs
    /// multiple threads: see `server::tests::threads`.
    GlanceRememberedLate "glance-remembered-late" Nowhere 0;
    /// A latch-free read skips the intent check when no intents are known (breaks
    /// I3 of `server::fast_read`). Also needs multiple threads.
    GlanceOverIntents "glance-over-intents" Nowhere 0;
    /// A range is marked intent-free while intents are in flight (breaks N1 of `server::intents`).
    IntentsUnderWay "intents-under-way" Keys 60;
    /// Latches are released at commit instead of application (breaks I1 of `server::propose`).
    LatchesOffAtCommit "latches-off-at-commit" Keys 30;
    /// A locking read ignores other transactions' locks (breaks I6 of `lock_table`).
    LockHeldTwice "lock-held-twice" Keys 10;
    /// The timestamp cache evicts reads without accounting for them (breaks
    /// I3 of `timestamp_cache`).
    ReadsForgotten "reads-forgotten" Keys 60;
    /// A transaction commits after another has aborted it (breaks I1 of `server::records`).
    CommitAfterGivenUp "commit-after-given-up" Keys 60;
    /// A new leaseholder does not load replicated locks (breaks L1 of `server::replicated`).
    ForgetReplicatedLocks "forget-replicated-locks" Sql 60;
    /// A commit below SERIALIZABLE does not validate locked reads (breaks
    /// V1 of `coordinator::isolation`). Seeded clients write all keys that they lock, so
    /// `txn/testdata/transactions/lost_locks` covers this.
    CommitOverLostLocks "commit-over-lost-locks" Nowhere 0;
    /// Nothing records that a replicated lock was held until commit (breaks
    /// L5 of `server::replicated`). Seeded clients write all keys that they lock, so
    /// `txn/testdata/transactions/locked_until_the_commit` covers this.
    LocksHeldForNothing "locks-held-for-nothing" Nowhere 0;
    /// A lock request ignores the locks that have left the table (breaks I6 of `lock_table`).
    /// This and the next five change no row, so txn's tests of locks detect them.
    SpilledLocksIgnored "spilled-locks-ignored" Nowhere 0;
    /// A new leaseholder forgets the locks that it does not load (breaks S1 of `lock_table::spilled`).
    UnloadedLocksUnmarked "unloaded-locks-unmarked" Nowhere 0;
    /// A check unmarks a range that has spilled locks (breaks S2 of `lock_table::spilled`).
    SpillMarkEndsEarly "spill-mark-ends-early" Nowhere 0;
    /// An undone intent takes earlier locks with it (breaks U2 of `server::roll_back`).
    RollbackDropsLocks "rollback-drops-locks" Nowhere 0;
    /// A lost lock passes although a rival has held it (breaks G1 of `lock_table::history`).
    SecondHolderIgnored "second-holder-ignored" Nowhere 0;
    /// A lease transfer does not carry the latest grants (breaks G3 of `lock_table::history`).
    GrantsStayBehind "grants-stay-behind" Nowhere 0;
    /// SKIP LOCKED returns a row whose commit is in the log (breaks P6 of `server::provisional`).
    /// txn's tests of queues detect it.
    CommittingRowUnskipped "committing-row-unskipped" Nowhere 0;
    /// A write does not check its row's pending lock (breaks A1 of `coordinator::async_locks`).
    WriteOverLostLock "write-over-lost-lock" Keys 10;
    /// A commit does not take its pending locks again (breaks A2 of `coordinator::async_locks`).
    LostLockUnverified "lost-lock-unverified" Keys 10;
    /// A lost lock is taken again although its row has changed (breaks K1 of `command::refresh`).
    LockRetakenAfterChange "lock-retaken-after-change" Keys 10;
    /// A lock counts as replicated once it is sent (breaks A3 of `coordinator::async_locks`).
    LockReplicationUnawaited "lock-replication-unawaited" Keys 10;
    /// A write is acknowledged when proposed instead of committed (breaks I1 of `kv::store`).
    AnswerWhenProposed "answer-when-proposed" Keys 30;
    /// A batch is acknowledged at commit regardless of preceding entries (breaks
    /// I5 of `store::core`).
    CertainTooSoon "certain-too-soon" Keys 60;
    /// Terms and votes are written, and not synced (breaks I1 of `kv::raft`).
    VotesUnsynced "votes-unsynced" Keys 10;
    /// Pre-vote and check-quorum are disabled (breaks I4 of `store::core`). Affects only liveness:
    /// `kv/testdata/store/snapshot_brings_back` checks the terms.
    ElectionsUnchecked "elections-unchecked" Nowhere 0;
    /// A command is applied under another lease than it was proposed under (breaks I2 of
    /// `kv::range::machine`).
    LeaseSequenceUnchecked "lease-sequence-unchecked" Keys 10;
    /// A command is applied although a later one was (breaks I3 of `kv::range::machine`).
    LeaseIndexUnchecked "lease-index-unchecked" Keys 10;
    /// A batch is applied to keys that a split has taken away meanwhile (breaks I5 of
    /// `kv::range::machine`).
    BoundsUnchecked "bounds-unchecked" Keys 10;
    /// The right side of a split begins without a lease (breaks I2 of `store::core`).
    SplitWithoutLease "split-without-lease" Keys 10;
    /// A range serves under a lease before notifying the observer (breaks I2 of `kv::store`). Seeds
    /// are single-threaded, so the observer in `kv/testdata/store` checks this.
    ServedBeforeTold "served-before-told" Nowhere 0;
    /// A clock accepts timestamps arbitrarily far ahead (breaks I2 of `node::inbound`). Seeded
    /// nodes stop before drifting that far, so a test of the store covers this.
    ClockFollowsAnybody "clock-follows-anybody" Nowhere 0;
    /// A replica move is abandoned when its request ends (breaks P5 of `service::placement`).
    /// Seeded ranges copy too quickly, so a `sim` test of the harness covers this.
    MovesForgotten "moves-forgotten" Nowhere 0;
    /// The commands of moves count as a range's load (see `placement::load`). Seeds do not wait for
    /// placement to settle, so the harness's `sim::scale` covers this.
    MovesCountAsLoad "moves-count-as-load" Nowhere 0;
    /// A request is sent elsewhere after the leaseholder reports an unknown outcome (breaks
    /// I2 of `kv::router`).
    UnknownSentElsewhere "unknown-sent-elsewhere" Keys 60;
    /// Requests to an unreachable leaseholder are not relayed (breaks D5 of `router::relay`).
    /// Seeds heal links before any timeout, so a `sim` test of the harness covers this.
    NoDetours "no-detours" Nowhere 0;
    /// A replica answers others before its log is synced (breaks I1 of `kv::raft`).
    AnswerBeforeSync "answer-before-sync" Sql 60;
    /// A log is truncated beyond the durable applied index (breaks I4 of `kv::log`).
    LogCutBeforeSync "log-cut-before-sync" Keys 60;
    /// A command with an unknown outcome is reported as rejected (breaks I3 of `kv::raft`).
    UnknownTakenForRefused "unknown-taken-for-refused" Keys 60;
    /// A leaseholder keeps serving during a transfer (breaks I1 of `store::lease_transfer`).
    HandOverWhileServing "hand-over-while-serving" Keys 10;
    /// A later write raises its intent's timestamp, possibly unknown to the gateway (breaks
    /// I1 of `command::put`). Needs a cancellation during a flush: see
    /// `txn/testdata/transactions/cancelled_flush`.
    IntentsMoveUp "intents-move-up" Nowhere 0;
    /// GC removes range tombstones before concurrently overwritten versions (breaks
    /// X4 of `server::garbage`). Needs a write within milliseconds of GC: see
    /// `server::tests::delete_span`.
    ErasuresGoFirst "erasures-go-first" Nowhere 0;
    /// A leaseholder serves during the stasis period (breaks I1 of `kv::range::lease`).
    LeaseToItsEnd "lease-to-its-end" Keys 10;
    /// A range serves keys outside its bounds (breaks I1 of `kv::api`).
    ServedBeyondRange "served-beyond-range" Keys 30;
    /// A transaction commits at its write timestamp without refreshing reads (breaks
    /// M2 of `coordinator::commit`).
    CommitWithOldReads "commit-with-old-reads" Keys 10;
    /// A refresh ignores intents (breaks T2 of `coordinator::state`).
    RefreshOverIntents "refresh-over-intents" Keys 60;
    /// A refresh does not update the timestamp cache (breaks I1 of `txn::server`).
    RefreshForgotten "refresh-forgotten" Keys 60;
    /// A refresh skips the first of several read spans (breaks T2 of `coordinator::state`).
    FirstReadNotMoved "first-read-not-moved" Keys 30;
    /// Scans do not update the timestamp cache (breaks I1 of `txn::server`).
    ScansForgotten "scans-forgotten" Keys 30;
    /// A committed record is deleted before its intents are resolved (breaks
    /// C2 of `coordinator::cleanup`).
    RecordGoneBeforeIntents "record-gone-before-intents" Keys 30;
    /// An unanswered commit is reported as failed (breaks M3 of `coordinator::commit`).
    UnknownTakenForFailed "unknown-taken-for-failed" Keys 30;
    /// A one-phase commit leaves no evidence of its outcome (breaks I1 of `command::query_txn`).
    OnePhaseForgotten "one-phase-forgotten" Keys 60;
    /// A joint proposal appends only some parts (breaks J1 of `core::joint`).
    JointPartsUnchecked "joint-parts-unchecked" SingleNode 30;
    /// A joint proposal's parts go into separate log writes (breaks J2 of `core::joint`).
    JointPartsWrittenApart "joint-parts-written-apart" SingleNode 30;
    /// A joint commit's ranges write at different timestamps (breaks J1 of `server::joint`).
    JointTimestampsDiffer "joint-timestamps-differ" SingleNode 10;
    /// A carried request's changes are left out of the command (breaks D1 of `server::deferred`).
    CarriedChangesDropped "carried-changes-dropped" Keys 10;
    /// A carried request is answered before its carrier commits (breaks D2 of `server::deferred`).
    CarriedAnsweredEarly "carried-answered-early" Keys 10;
    /// A write replaces a committed intent without committing it (breaks H3 of `server::handoff`).
    HandoffDropsWrite "handoff-drops-write" Keys 10;
    /// A locking read takes a committed intent for aborted (breaks H2 of `server::handoff`).
    HandoffReadsStale "handoff-reads-stale" Keys 10;
    /// A write resolves a handed-off intent before its record is committed (breaks
    /// H4 of `server::handoff`).
    HandoffResolvesStaged "handoff-resolves-staged" Keys 10;
    /// A commit is released although an earlier entry may make it fail (breaks
    /// C1 of `core::certain`).
    ReleasedWhenUncertain "released-when-uncertain" HotRows 4;
    /// A dependent batch is appended in a later term (breaks C2 of `core::certain`).
    DependentIgnoresTerm "dependent-ignores-term" HotRows 4;
    /// Any point read passes a released commit (breaks P2 of `server::provisional`).
    ReadPassesProposal "read-passes-proposal" HotRows 4;
    /// A refresh passes a released commit in its interval (breaks P2 of `server::provisional`).
    RefreshPassesProposal "refresh-passes-proposal" HotRows 4;
    /// A write passes a released commit and ignores its version (breaks
    /// P3 of `server::provisional`).
    WriteIgnoresProvisional "write-ignores-provisional" HotRows 4;
    /// An update whose result depends on a provisional value does not wait (breaks
    /// B1 of `coordinator::provisional`).
    UpdateRevealsProvisional "update-reveals-provisional" HotRows 4;
    /// A transaction reads its write over a provisional version at once (breaks
    /// B2 of `coordinator::provisional`).
    OwnWriteRevealsProvisional "own-write-reveals-provisional" HotRows 4;
    /// A transaction commits although a version that it read was lost (breaks
    /// B3 of `coordinator::provisional`).
    LostVersionUnchecked "lost-version-unchecked" HotRows 4;
    /// A leaseholder moves a commit without repeating its checks (breaks
    /// E1 of `server::checked_commit`).
    PushedCommitUnchecked "pushed-commit-unchecked" Keys 30;
    /// A lease that returns to a node finds its earlier stocks (breaks U2 of `server::stock`).
    /// Seeds seldom move a lease back so soon: see `sql/tests/sessions/sequences.rs`.
    StockSurvivesLease "stock-survives-lease" Nowhere 0;
    /// A reader without an anchor stays out of the wait-for graph (breaks N3 of `coordinator::wait`).
    /// Seeds seldom form such a cycle: see `sql/tests/sessions/wait_cycles.rs`.
    ReaderOutsideWaitGraph "reader-outside-wait-graph" Nowhere 0;
    /// A push treats a committed transaction as aborted (breaks I1 of `command::push_txn`).
    CommittedTakenForAborted "committed-taken-for-aborted" Keys 10;
    /// A heartbeat creates a record after that is forbidden (breaks I1 of `server::records`).
    BeatAfterGivenUp "beat-after-given-up" Keys 60;
    /// Latches are released immediately after an unknown outcome (breaks
    /// I1 of `server::quarantine`). That occurs only when a store stops or drops a replica, after
    /// which its lease serves nothing and no other lease sees the command.
    /// `txn/testdata/server/unknown_outcome` covers this.
    LatchesOffWhenUnknown "latches-off-when-unknown" Nowhere 0;
    /// A write takes the place of another transaction's intent (breaks I2 of `mvcc::read`).
    IntentsOverwritten "intents-overwritten" Keys 10;
    /// A write ignores other transactions' locks (breaks I6 of `lock_table`).
    WriteOverLocks "write-over-locks" Keys 10;
    /// One node's observed timestamp is applied to all nodes (breaks T3 of `coordinator::state`).
    ClockOfAnotherNode "clock-of-another-node" Keys 60;
    /// A write's timestamp, from a faster clock, is treated as the leaseholder's local write time
    /// (breaks I1 of `mvcc::read`).
    WrittenAtItsTimestamp "written-at-its-timestamp" Keys 60;
    /// An observed timestamp from before a lease is applied to the previous lease's writes (breaks
    /// I1 of `mvcc::read`).
    ObservedBeforeLease "observed-before-lease" Keys 60;
    /// A scan misses its transaction's own writes (breaks R1 of `coordinator::read`).
    OwnWritesUnseen "own-writes-unseen" Keys 10;
    /// A scan skips the first key of the next range (breaks R2 of `coordinator::read`).
    FirstKeyOfRangeSkipped "first-key-of-range-skipped" Keys 10;
    /// Rolling back to a savepoint keeps later writes (breaks B2 of `coordinator::buffer`).
    SavepointKeepsWrites "savepoint-keeps-writes" Sql 10;
    /// Writes rolled back after being sent are committed (breaks B3 of `coordinator::buffer`).
    UndoneWritesCommitted "undone-writes-committed" Keys 10;
    /// A transaction that lost a FOR KEY SHARE lock commits although the key was removed at a later
    /// timestamp (breaks V5 of `coordinator::isolation`). Needs a lease to end mid-race: see
    /// `txn/testdata/transactions/kept_key`.
    KeptKeyUnchecked "kept-key-unchecked" Nowhere 0;
    /// A read does not wait for its transaction's pipelined writes (breaks
    /// P2 of `coordinator::pipeline`).
    ReadPassesWrites "read-passes-writes" Keys 30;
    /// Rejected pipelined writes are not resent (breaks P3 of `coordinator::pipeline`).
    RefusedTakenForLanded "refused-taken-for-landed" Keys 30;
    /// Every transaction runs at READ COMMITTED (breaks V1 of `coordinator::isolation`).
    SerializableInName "serializable-in-name" Keys 10;
    /// An update leaves old index entries behind (breaks W8 of `sql_exec::write`).
    IndexEntryStays "index-entry-stays" Sql 10;
    /// A delete leaves the row's data for the table's next schema version (breaks
    /// F3 of `sql_ddl::jobs::transition`).
    NextFormKeepsRow "next-form-keeps-row" Sql 30;
    /// An UPDATE skips the uniqueness check (breaks W2 of `sql_exec::write`).
    UniqueKeyTaken "unique-key-taken" Sql 30;
    /// A foreign key check does not lock the referenced row
    /// (breaks R2 of `sql_statement::context::constraints`).
    ReferredKeyUnlocked "referred-key-unlocked" Sql 60;
    /// Unused sequence values are returned after others have allocated later ones (breaks
    /// N2 of `sql_statement::context::sequences`).
    SequenceSetBack "sequence-set-back" Sql 30;
    /// A node's block keeps the value that its reservation has issued (breaks N1 of
    /// `sql_statement::context::sequences`).
    NodeBlockRepeats "node-block-repeats" Sql 30;
    /// `setval` leaves other nodes' blocks valid (breaks S2 of `sql_schema::sequence`).
    SetvalKeepsMark "setval-keeps-mark" Sql 30;
    /// A schema change does not wait for users of the old version (breaks
    /// L3 of `sql_schema::lease`).
    SchemaChangeDoesNotWait "schema-change-does-not-wait" Sql 30;
    /// A schema change does not call the holders of leases (breaks N1 of `sql_schema::lock_notices`).
    /// That only delays it: see the test `a_schema_change_calls_the_nodes_that_seldom_poll`.
    LockNotAnnounced "lock-not-announced" Nowhere 0;
    /// Breaks G4 of `sql_schema::store::children`: a writer trusts its bound of a default partition.
    DefaultBoundUnchecked "default-bound-unchecked" Nowhere 0;
    /// Breaks Q2 of `sql_statement::context::pruned`: a writer takes its bound from its snapshot.
    ParentBoundUnchecked "parent-bound-unchecked" Nowhere 0;
    /// Breaks V1 of `sql_schema::store::one_version`: a statement reads a new view with old labels.
    SpellingUnchecked "spelling-unchecked" Nowhere 0;
    /// A delegate renews a claim whose row has changed (breaks R1 of `sql_schema::renewals`). Seeds
    /// seldom delay a renewal past a release, so a test in that module covers this.
    RenewalUnchecked "renewal-unchecked" Nowhere 0;
    /// An ambiguous commit is reported as retryable
    /// (breaks T4 of `sql_statement::context::transaction`).
    UnknownSaidRetry "unknown-said-retry" Sql 30;
    /// A parallel commit is acknowledged with a write above its record's timestamp (breaks
    /// G1 of `coordinator::parallel_commit`).
    AcknowledgeLateWrites "acknowledge-late-writes" Keys 60;
    /// A transaction commits below a reader that has passed it (breaks P1 of `server::pass`).
    CommitBelowPush "commit-below-push" Keys 20;
    /// A transaction is staged below a reader that has passed it (breaks P1 of `server::pass`).
    StageBelowPush "stage-below-push" Keys 40;
    /// A staging transaction's intents are resolved before its record is committed (breaks
    /// G3 of `coordinator::parallel_commit`).
    ResolveBeforeRecord "resolve-before-record" Keys 200;
    /// Transaction recovery does not prevent missing writes from landing (breaks
    /// Q1 of `command::query_writes`). Needs a write five seconds after its record: see
    /// `txn/testdata/transactions/one_round_given_up`.
    RecoverWithoutReads "recover-without-reads" Nowhere 0;
    /// An abandoned commit is not cleaned up (breaks C3 of `coordinator::cleanup`). A five-second
    /// wait is normal under faults, so a `sim` test of the harness checks a fault-free cluster.
    InterruptedCommitLeft "interrupted-commit-left" Nowhere 0;
    /// A transaction keeps reading after its intents may have been removed (breaks
    /// R3 of `coordinator::read`). Only one seed in 500 detects this, so
    /// `txn/testdata/transactions/reads_of_the_aborted` covers it.
    AbortedReadsOn "aborted-reads-on" Nowhere 0;
    /// A merge proceeds before all right replicas have caught up (breaks M2 of `range::merge`).
    MergeWithoutAll "merge-without-all" Keys 10;
    /// A node that finishes another's merge ignores the reads it served (breaks
    /// M5 of `range::merge`).
    MergedReadsForgotten "merged-reads-forgotten" Keys 10;
    /// A restarted store ignores its durable clock bound (breaks B2 of `store::clock_bound`).
    ClockBoundIgnored "clock-bound-ignored" Keys 10;
    /// A single node replaces its leases with a clock below its watermark
    /// (breaks W2 of `clock::watermark`).
    WatermarkIgnored "watermark-ignored" SingleNode 30;
    /// A node reports its clock instead of its latest write (breaks H1 of `store::horizon`).
    HorizonFromClocks "horizon-from-clocks" Keys 10;
    /// A gathered report omits the writes of its branch (breaks H4 of `store::horizon`).
    HorizonOmitsBranch "horizon-omits-branch" Keys 60;
    /// A poll of one region ends the uncertainty interval (breaks U3 of `coordinator::certainty`).
    /// It takes a read within one network delay of a remote commit by a fast clock: see
    /// `jepsen-style-tests/tests/harness/sim/regions/everyday.rs`.
    RegionalHorizonTrusted "regional-horizon-trusted" Nowhere 0;
    /// A node that doubts a clock does not ask all nodes (breaks W2 of `store::large_cluster`). The
    /// seeds' clusters are too small: see the test `a_wrong_clock_stops_its_node_at_once`.
    DoubtUnresolved "doubt-unresolved" Nowhere 0;
    /// A change feed allows writes below timestamps that it has reported (breaks
    /// F1 of `command::changes`).
    FeedWithoutReads "feed-without-reads" Keys 60;
    /// The list of recent writes omits intents (breaks R2 of `server::recent_writes`). This and the
    /// next two have no seed budget: see the test `the_comparison_detects_an_incomplete_list`.
    ListOmitsIntents "list-omits-intents" Nowhere 0;
    /// The list of recent writes is used under a later lease (breaks R3 of `server::recent_writes`).
    ListSurvivesLease "list-survives-lease" Nowhere 0;
    /// A span still counts as complete after a write was evicted from the list (breaks
    /// R1 of `server::recent_writes`).
    ListEvictsSilently "list-evicts-silently" Nowhere 0;
    /// A lease transfer does not wait for in-flight requests (breaks I3 of `range::tracker`).
    HandOverWithoutWaiting "hand-over-without-waiting" Keys 10;
    /// A batch evaluated under one lease is proposed under the next (breaks
    /// I2 of `kv::range::machine`).
    WriteOfFormerLease "write-of-former-lease" Keys 10;
    /// Scans keep skipping a deleted span after it is rewritten (breaks
    /// D2 of `concurrency::dead_spans`).
    DeadSpansStay "dead-spans-stay" Sql 60;
    /// A historical read does not wait for intents (breaks H1 of `server::follower_read`).
    PastOverIntents "past-over-intents" Keys 60;
    /// A parallel commit that hit an error is reported as failed, regardless of recovery (breaks
    /// G2 of `coordinator::parallel_commit`).
    StagedTakenForFailed "staged-taken-for-failed" Keys 60;
    /// A commit is acknowledged without its commit wait (breaks O1 of `coordinator::commit_wait`).
    ToldTooSoon "told-too-soon" Strict 30;
    /// An INSERT looks for unique keys without locking them (breaks W2 of `sql_exec::write`).
    UniqueKeyUnlocked "unique-key-unlocked" Sql 60;
    /// A READ COMMITTED join writes the version that it read, although the locked row has changed
    /// (breaks N3 of `coordinator::snapshot`).
    RecheckSkipped "recheck-skipped" Sql 30;
    /// Deferred constraints are not checked at commit
    /// (breaks R3 of `sql_statement::context::constraints`).
    DeferredForgotten "deferred-forgotten" Sql 60;
    /// A cached plan runs after its tables have changed (breaks P1 of `sql_statement::context`).
    PlanOfOldSchema "plan-of-old-schema" Sql 60;
    /// COPY counts its last rows without inserting them (breaks C1 of `session::copy_in`).
    CopyLosesItsEnd "copy-loses-its-end" Sql 10;
    /// A load commits without waiting for its last entries (breaks B2 of `sql_exec::bulk`).
    LoadPublishedEarly "load-published-early" BulkLoad 10;
    /// A load replaces a table that has gained rows meanwhile (see `context::loads`).
    LoadReplacesRows "load-replaces-rows" BulkLoad 30;
    /// An online build omits its last round of changes (breaks I3 of `jobs::rebuild`).
    RebuildSkipsChanges "rebuild-skips-changes" BulkLoad 30;
    /// A retried query repeats statements that already committed (breaks R1 of `session::retry`).
    CommittedRunAgain "committed-run-again" Sql 60;
    /// A cancelled commit is reported as having had no effect (breaks I5 of `node::pg`).
    CancelledTakenForUndone "cancelled-taken-for-undone" Sql 60;
    /// A statement is retried after some of its rows were sent (breaks I4 of `node::pg`).
    RowsSentAgain "rows-sent-again" Sql 60;
    /// After an error the rest of a pipeline is carried out (breaks I3 of `node::pg`).
    PipelineGoesOn "pipeline-goes-on" Sql 10;
    /// A pipeline is reported complete before it commits (breaks I7 of `node::pg`).
    ReadyBeforeCommit "ready-before-commit" Sql 30;
    /// A disconnect in mid-pipeline commits the partial work (breaks I7 of `node::pg`).
    EndTakenForSync "end-taken-for-sync" Sql 10;
    /// A new listener misses transactions that are about to commit
    /// (breaks N2 of `sql_statement::notify`).
    ListensTooLate "listens-too-late" Sql 60;
    /// A lease may start before its predecessor expires (breaks I1 of `kv::range::lease`).
    LeasesOverlap "leases-overlap" Keys 10;
    /// A new leader requests a lease before it has applied an entry of its term (breaks I1 of
    /// `store::core`).
    LeaseBeforeCatchUp "lease-before-catch-up" Keys 10;
    /// A transferred lease starts before the old holder stopped serving (breaks I2 of
    /// `store::lease_transfer`).
    HandOverStartsEarly "hand-over-starts-early" Keys 10;
    /// A transferred lease names the wrong process (breaks I3 of `store::lease_transfer`).
    HandOverToWrongProcess "hand-over-to-wrong-process" Keys 10;
    /// A leader extends its lease without the support of a majority (breaks Q1 of
    /// `store::store_liveness`).
    SupportOfMinority "support-of-minority" Keys 10;
    /// Any candidate releases a fortified follower (breaks Q3 of `store::store_liveness`).
    PledgeReleasedEarly "pledge-released-early" Keys 10;
    /// A restarted store votes as if it had promised no support (breaks
    /// Q5 of `store::store_liveness`).
    RestartForgetsPromises "restart-forgets-promises" Keys 10;
    /// A leader stays quiesced when a member's node returns (breaks Q6 of `store::store_liveness`).
    SleeperIgnoresReturn "sleeper-ignores-return" Keys 10;
    /// A leader quiesces while a live member lacks entries (breaks Q6 of `store::store_liveness`).
    SleepsBeforeCatchUp "sleeps-before-catch-up" Keys 10;
    /// A command may lower the closed timestamp (breaks I2 of `range::tracker`).
    ClosedReopened "closed-reopened" Keys 10;
    /// The right side of a split starts with nothing closed (breaks I2 of `range::tracker`).
    SplitForgetsClosed "split-forgets-closed" Keys 10;
    /// A replica applies a write at a closed timestamp (breaks I6 of `kv::range::machine`).
    ClosedUnchecked "closed-unchecked" Keys 10;
    /// A follower uses a closed timestamp before it has applied the writes below it (breaks P1 of
    /// `store::closed_ts`).
    ClosedBeforeApplied "closed-before-applied" Keys 10;
    /// A follower keeps closing timestamps on a range that is written again (breaks P2 of
    /// `store::closed_ts`).
    BusyRangeStaysQuiet "busy-range-stays-quiet" Keys 10;
    /// A lease transfer omits the timestamps closed outside the log (breaks P3 of
    /// `store::closed_ts`).
    HandOverForgetsClosed "hand-over-forgets-closed" Keys 10;
    /// A range splits or changes members during a merge (breaks M1 of `range::merge`).
    RangeChangesDuringMerge "range-changes-during-merge" Keys 10;
    /// A frozen range applies commands (breaks M3 of `range::merge`).
    FrozenRangeApplies "frozen-range-applies" Keys 10;
    /// A new lease holder rolls back a merge whose right side is frozen (breaks M4 of
    /// `range::merge`).
    FrozenMergeRolledBack "frozen-merge-rolled-back" Keys 10;
    /// A merged range keeps the lease interval of its left side (breaks M5 of `range::merge`).
    MergeKeepsLease "merge-keeps-lease" Keys 10;
    /// The right side's log is deleted before the merge is durable (breaks M6 of `range::merge`).
    MergedLogGoesEarly "merged-log-goes-early" Keys 10;
    /// A merged range keeps the generation of its left side (breaks M7 of `range::merge`).
    MergeKeepsGeneration "merge-keeps-generation" Keys 10;
    /// Voters may change without a joint configuration (breaks M1 of `range::members`).
    JointConfigurationSkipped "joint-configuration-skipped" Keys 10;
    /// A membership change may remove the lease holder (breaks M2 of `range::members`).
    LeaseHolderRemoved "lease-holder-removed" Keys 10;
    /// A replica that does not vote may get the lease (breaks M2 of `range::members`).
    LeaseForNonVoter "lease-for-non-voter" Keys 10;
    /// A new replica may reuse an id or a store (breaks M3 of `range::members`).
    NewReplicaUnchecked "new-replica-unchecked" Keys 10;
    /// A range stays in its joint configuration (breaks M4 of `range::members`).
    JointNeverLeft "joint-never-left" Keys 10;
    /// A membership change is not written with the applied index (breaks I1 of
    /// `range::descriptor`).
    MembersUnsaved "members-unsaved" Keys 10;
    /// The log does not record how far it is committed (breaks I7 of `kv::raft`).
    CommitIndexUnlogged "commit-index-unlogged" Keys 10;
    /// The log keeps no record of a removed replica (breaks R2 of `store::removal` and U2 of
    /// `core::uninitialised`).
    RemovalForgetsId "removal-forgets-id" Keys 10;
    /// A removed replica's log is deleted before its split is durable (breaks R5 of
    /// `store::removal`).
    RemovalBeforeSplitSync "removal-before-split-sync" Keys 10;
    /// An upgrade is finalized while a node is unreachable (breaks V1 of `kv::version`).
    FinalizeSkipsUnreachable "finalize-skips-unreachable" Keys 10;
    /// A finalization overlooks a node that has just joined (breaks V1 of `kv::version`).
    FinalizeIgnoresJoin "finalize-ignores-join" Keys 10;
    /// A node confirms a required version before it is durable (breaks V1 of `kv::version`).
    RequiredVersionUnsynced "required-version-unsynced" Keys 10;
    /// The previous binary opens a store after finalization (breaks V2 of `kv::version`).
    OldBinaryOpensStore "old-binary-opens-store" Keys 10;
    /// A node keeps the active version only in memory (breaks V3 of `kv::version`).
    ActiveVersionUnsaved "active-version-unsaved" Keys 10;
    /// A scheduled statement commits without marking its job (breaks O1 of `job::scheduled`).
    ScheduledCommitUnmarked "scheduled-commit-unmarked" Schedules 10;
    /// Row-level TTL deletes a row whose lifetime was just extended (breaks X1 of `jobs::expire`).
    ExpirationNotRechecked "expiration-not-rechecked" Schedules 10;
    /// A store does not record the closed timestamps of idle ranges (see `store::closed_record`).
    ClosedUnrecorded "closed-unrecorded" Recovery 10;
    /// Recovery prefers a replica that missed a split or merge (breaks S1 of `store::salvage`).
    SalvageIgnoresGeneration "salvage-ignores-generation" Recovery 30;
    /// Recovery omits committed but unapplied entries (breaks S4 of `store::salvage`).
    SalvageSkipsLog "salvage-skips-log" Recovery 30;
    /// Recovery takes a minority to have every commit (breaks S4 of `store::salvage`).
    SalvageTrustsMinority "salvage-trusts-minority" Recovery 10;
    /// Recovery passes a transaction of unknown outcome (breaks T2 of `txn::salvage`).
    SalvageIgnoresOpenTxn "salvage-ignores-open-txn" Recovery 30;
    /// Recovery drops the intents of a committed transaction (breaks T3 of `txn::salvage`).
    SalvageDropsCommittedIntent "salvage-drops-committed-intent" Recovery 30;
    /// Recovery aborts an implicitly committed transaction (breaks T3 of `txn::salvage`).
    SalvageAbortsStaged "salvage-aborts-staged" Recovery 30;
    /// Recovery keeps a range tombstone above its timestamp (breaks T3 of `txn::salvage`).
    SalvageKeepsLateTombstone "salvage-keeps-late-tombstone" Recovery 30;
    /// Recovery reads below a GC threshold (breaks T4 of `txn::salvage`).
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
    /// A coordinator drops the results of its helpers (breaks W1 of `sql_schema::division`).
    DivisionDropsResults "division-drops-results" Backup 10;
    /// A backup fails if it cannot delete its marker.
    BackupNeedsDeletion "backup-needs-deletion" Backup 10;
    /// A chunk is cached without its newer writes (breaks C1 of `server::column_cache`).
    StaleChunkCached "stale-chunk-cached" Keys 10;
    /// A chunk serves a read below its validity (breaks C1 of `server::column_cache`).
    ChunkServesOlderRead "chunk-serves-older-read" Keys 10;
    /// A scan sees a patch above its timestamp (breaks V2 of `column_cache::patches`).
    PatchVisibleEarly "patch-visible-early" Keys 10;
    /// A scan passes over a chunk's conflicting intents (breaks V2 of `column_cache::patches`).
    PatchedIntentIgnored "patched-intent-ignored" Keys 10;
    /// A fold leaves its chunk valid for older reads (breaks C1 of `server::column_cache`).
    FoldServesOlderRead "fold-serves-older-read" Keys 10;
    /// A fold removes patches that it has not folded (breaks C4 of `server::column_cache`).
    FoldDropsNewerPatches "fold-drops-newer-patches" Keys 10;
    /// A write does not patch its chunk (breaks C2 of `server::column_cache`).
    ChunkSurvivesWrite "chunk-survives-write" Keys 10;
    /// A range tombstone leaves its chunks in the cache (breaks C2 of `server::column_cache`).
    ChunkSurvivesRangeTombstone "chunk-survives-range-tombstone" Keys 10;
    /// An ingested run leaves its chunks in the cache (breaks C2 of `server::column_cache`).
    ChunkSurvivesRun "chunk-survives-run" Ingestion 10;
    /// A run is ingested below a read of its span (breaks I1 of `command::ingest`).
    RunBelowReads "run-below-reads" Ingestion 10;
    /// A run replaces existing values (breaks I2 of `command::ingest`).
    RunOverwritesKeys "run-overwrites-keys" Ingestion 10;
    /// A retried run takes its own keys for duplicates (breaks I3 of `command::ingest`).
    RunRetryUnrecognised "run-retry-unrecognised" Ingestion 30;
    /// A run loses the keys beyond its first range (breaks I3 of `command::ingest`).
    RunCutAtRangeEnd "run-cut-at-range-end" Ingestion 10;
    /// A repeated part's run is written without a comparison (breaks I3 of `command::ingest`).
    RunRepeatOverlooked "run-repeat-overlooked" Ingestion 30;
    /// A run of writes overwrites another transaction's intents (breaks I2 of `command::put_run`).
    RunOverIntents "run-over-intents" Keys 30;
    /// A run of writes ignores the reads of its keys (breaks I1 of `command::put_run`).
    RunUnderReads "run-under-reads" BulkLoad 20;
    /// A run of inserts replaces existing rows (breaks I3 of `command::put_run`).
    RunInsertUnchecked "run-insert-unchecked" BulkLoad 20;
    /// The keys that a run returns are never written (breaks R1 of `coordinator::runs`).
    RunLeftoversDropped "run-leftovers-dropped" BulkLoad 20;
    /// A commit does not raise its range's bound for versions (breaks N1 of `server::newest`).
    NewestVersionForgotten "newest-version-forgotten" BulkLoad 20;
    /// A span is removed before its GC age has passed (breaks G1 of `mvcc::garbage`).
    SpanClearedEarly "span-cleared-early" Ingestion 10;
    /// Logs outgrow the store's budget (breaks T7 of `store::truncation`). The harness's
    /// `large_ranges` tests find it.
    LogBudgetIgnored "log-budget-ignored" Nowhere 0;
    /// A snapshot arrives in keys that an installation is deleting (breaks S11 of `store::snapshot`).
    /// The store's `snapshots` tests find it.
    InstallationsOverlap "installations-overlap" Nowhere 0;
    /// A scan that changes to segments skips the rest of the first (breaks E1 of `range::segments`).
    /// The harness's `large_ranges` tests find this and the next.
    SegmentsSkipRows "segments-skip-rows" Nowhere 0;
    /// Load splits a range where a merge would undo it (breaks H1 of `placement::boundaries`).
    SplitCutsCommits "split-cuts-commits" Nowhere 0;
    /// A chunk is used under a later lease (breaks C3 of `server::column_cache`).
    ChunkSurvivesLease "chunk-survives-lease" Keys 10;
    /// A read of cached chunks skips the timestamp cache (breaks K1 of `server::chunk_reader`).
    CachedReadUntracked "cached-read-untracked" Keys 10;
    /// A scan returns results from before a refresh (breaks S2 of `coordinator::scan_stream`).
    ReadAheadSurvivesRefresh "read-ahead-survives-refresh" Keys 10;
    /// The gateway forgets what a statement has read at the leaseholder (breaks
    /// L2 of `coordinator::loan`). See `sql/tests/sessions/calls.rs`, as for the next three.
    CallReadsForgotten "call-reads-forgotten" Nowhere 0;
    /// A statement at the leaseholder misses its transaction's earlier writes (breaks
    /// L2 of `coordinator::loan`).
    CallMissesOwnWrites "call-misses-own-writes" Nowhere 0;
    /// The gateway does not learn of a statement's pending locks (breaks
    /// L2 of `coordinator::loan`).
    CallGrantsForgotten "call-grants-forgotten" Nowhere 0;
    /// The gateway takes no leases on the tables of a statement's triggers (breaks
    /// X3 of `sql_statement::context::remote`).
    CallLeasesForgotten "call-leases-forgotten" Nowhere 0;
    /// A statement runs again after the reply to its commit was lost (breaks
    /// K2 of `coordinator::call`).
    CallSentAgain "call-sent-again" Keys 10;
    /// A processed scan misses buffered writes (breaks S2 of `coordinator::scan_stream`).
    PushdownSkipsOwnWrites "pushdown-skips-own-writes" Keys 10;
    /// A transaction's updates are sent in key order (breaks O1 of `sql_replication::order`).
    UpdatesInKeyOrder "updates-in-key-order" Replication 5;
    /// The decoder omits the rows of a new primary index (breaks R1 of `sql_replication::reader`).
    LoadNotDecoded "load-not-decoded" Replication 5;
    /// The decoder keeps following replaced indexes (breaks R2 of `sql_replication::reader`).
    FeedNotRestarted "feed-not-restarted" Replication 5;
    /// A write does not revoke read leases (breaks R2 of `server::read_lease`).
    WriteSkipsRevocation "write-skips-revocation" Regions 10;
    /// A revocation leaves the timestamp cache unchanged (breaks R3 of `server::read_lease`).
    RevocationForgetsReads "revocation-forgets-reads" Regions 20;
    /// A holder serves after its read lease has expired (breaks R4 of `server::read_lease`).
    ReadLeaseOutlivesExpiry "read-lease-outlives-expiry" Regions 30;
    /// A commit does not validate its reads of other partitions (breaks U1 of `write::global_key`).
    GlobalKeyUnvalidated "global-key-unvalidated" Regions 10;
    /// A holder serves before it has applied the grant's index (breaks R1 of `server::read_lease`).
    /// This and the next four need an exact schedule, which the harness's `regions` tests arrange.
    ReadLeaseBeforeApplied "read-lease-before-applied" Nowhere 0;
    /// A restarted holder confirms a revocation (breaks R3 of `server::read_lease`).
    RestartedHolderConfirms "restarted-holder-confirms" Nowhere 0;
    /// A holder takes a grant that a revocation has overtaken (breaks R5 of `server::read_lease`).
    LateGrantAccepted "late-grant-accepted" Nowhere 0;
    /// A lease transfer leaves read leases in force (breaks R6 of `server::read_lease`).
    TransferKeepsReadLeases "transfer-keeps-read-leases" Nowhere 0;
    /// The removal of a reference table's key does not validate its check at READ COMMITTED (breaks
    /// R5 of `context::constraints`).
    ReferenceRemovalUnchecked "reference-removal-unchecked" Nowhere 0;
}
