//! The deliberate bugs by which the proof kit shows that it would find real ones: a row each.

use std::cell::Cell;

thread_local! {
    /// How often the bug of this thread's world was come by. A world lives on one thread.
    static REACHED: Cell<u64> = const { Cell::new(0) };
}

/// How often the code of a deliberate bug has run on this thread since this was last asked: one that is never reached cannot be seen,
/// whatever the checkers do.
pub fn take_reached() -> u64 {
    REACHED.take()
}

/// The bug that is selected was come by.
pub(crate) fn note_reached() {
    REACHED.set(REACHED.get().saturating_add(1));
}

/// Declares the deliberate bugs, one row each: the rule that it breaks, its name, and by which seeds it must be found.
macro_rules! mutants {
    ($($(#[$doc:meta])+ $mutant:ident $name:literal $through:ident $seeds:literal;)+) => {
        /// A deliberate bug, to show that the proof kit would find it. Never active in the real environment.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($(#[$doc])+ $mutant,)+ }

        impl Mutant {
            /// Every mutant.
            pub const ALL: &[Mutant] = &[$(Mutant::$mutant),+];

            /// Its name on a command line.
            pub fn name(self) -> &'static str {
                match self { $(Mutant::$mutant => $name,)+ }
            }

            /// Where it is looked for, and in how many seeds it must be found there.
            pub fn sought(self) -> (Sought, u64) {
                match self { $(Mutant::$mutant => (Sought::$through, $seeds),)+ }
            }
        }
    };
}

/// By which clients a mutant is looked for. What both would find is looked for through keys, which is quicker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sought {
    /// Those that read and write keys.
    Keys,
    /// Those that speak SQL.
    Sql,
    /// Those that read and write keys, with commit wait: what they see must be strictly serializable.
    Strict,
    /// By none: its row says why no seed comes by what it takes.
    Nowhere,
}

mutants! {
    /// The Raft log reports entries as durable before they are synced (breaks I1 of `kv::log`).
    AckBeforeFsync "ack-before-fsync" Sql 30;
    /// A transaction moves its read timestamp without checking what it has read (breaks T2 of `coordinator::state`).
    SkipReadRefresh "skip-read-refresh" Sql 30;
    /// Versions inside the uncertainty interval are treated as not yet written (breaks I1 of `mvcc::read`).
    IgnoreUncertainty "ignore-uncertainty" Keys 30;
    /// A new lease holder starts with an empty timestamp cache (breaks I3 of `timestamp_cache`).
    TimestampCacheLostOnLeaseChange "timestamp-cache-lost-on-lease-change" Keys 10;
    /// A replica serves without a valid lease (breaks I1 of `kv::seam`).
    StaleLeaseRead "stale-lease-read" Keys 10;
    /// A commit does not heed the end of the schema leases that it relies on (breaks L1 of `sql::catalog::lease`).
    CommitPastSchemaLease "commit-past-schema-lease" Sql 60;
    /// Who gets a lease handed over does not heed what was served under it (breaks I1 of `server::summary`).
    ReadSummaryLost "read-summary-lost" Keys 10;
    /// Who gets a lease handed over forgets what is locked (breaks I4 of `server::summary`).
    LocksStayBehind "locks-stay-behind" Keys 10;
    /// A lease holder closes timestamps over those who still write (breaks I1 of `range::tracker`).
    CloseOverWriters "close-over-writers" Keys 10;
    /// A node goes on with a clock that agrees with nobody's (breaks C2 and C3 of `kv::clock`).
    TrustWrongClock "trust-wrong-clock" Keys 60;
    /// Who leads does not heed what its voters have promised to a leader before it (breaks Q2 of
    /// `store::support`).
    PromisesForgotten "promises-forgotten" Keys 10;
    /// Who is pledged votes for whoever was told to take over (breaks Q2 of `store::support`).
    SleepersForced "sleepers-forced" Keys 10;
    /// A range is split under a lease that rests on support, and its right side has what the log
    /// says (breaks Q4 of `store::support`).
    LeaseLeftResting "lease-left-resting" Keys 10;
    /// A replica shows a time that is not closed (breaks P1 of `store::closing`).
    ReadAboveClosed "read-above-closed" Keys 10;
    /// Versions are collected that somebody may still read (breaks X1 of `server::garbage`).
    CollectVisible "collect-visible" Keys 30;
    /// One node's disk or memory makes other values of what is written (breaks V1 of `store::check`).
    ValuesFlipped "values-flipped" Keys 10;
    /// A replica that nobody answers takes itself for removed (breaks R1 of `store::removal`).
    RemovalWithoutProof "removal-without-proof" Keys 10;
    /// A log is reset before the engine is durable with the snapshot (breaks S4 of `store::snapshot`).
    LogResetBeforeSync "log-reset-before-sync" Keys 60;
    /// A node that starts anew serves under the lease of its former life (breaks I2 of `range::lease`).
    LeaseOfFormerLife "lease-of-former-life" Keys 10;
    /// A request of unknown outcome is sent again, though it may not be repeated (breaks M3 of `coordinator::commit`).
    UnknownSentAgain "unknown-sent-again" Keys 30;
    /// A reader does not wait for intents (breaks I2 of `mvcc::read`).
    IntentsPassedOver "intents-passed-over" Keys 10;
    /// Scans take what is within the uncertainty interval for not yet written (breaks I1 of `mvcc::read`).
    ScanWithoutUncertainty "scan-without-uncertainty" Keys 60;
    /// A write does not heed who has read its key (breaks I1 of `command::put`).
    WriteUnderReads "write-under-reads" Keys 10;
    /// Latches are released before what was read is remembered (breaks I1 of `txn::server`).
    LatchesOffBeforeReads "latches-off-before-reads" Keys 30;
    /// Who reads without a latch is remembered once it has read (breaks I1 of `server::glance`). It takes threads, and a seed has one:
    /// `server::tests::threads` has several.
    GlanceRememberedLate "glance-remembered-late" Nowhere 0;
    /// Who reads without a latch looks for no intent where there are none as far as is known (breaks I3 of `server::glance`). It takes threads,
    /// as the one before.
    GlanceOverIntents "glance-over-intents" Nowhere 0;
    /// A range counts as free of intents although some were on their way when that was found out (breaks N1 of `server::intents`).
    IntentsUnderWay "intents-under-way" Keys 60;
    /// Latches are released when a write is committed, and not when it is applied (breaks I1 of `server::propose`).
    LatchesOffAtCommit "latches-off-at-commit" Keys 30;
    /// A locking read does not heed the locks of others (breaks I6 of `lock_table`).
    LockHeldTwice "lock-held-twice" Keys 10;
    /// The timestamp cache forgets, and says nothing of it (breaks I3 of `timestamp_cache`).
    ReadsForgotten "reads-forgotten" Keys 60;
    /// A transaction that others have given up commits nevertheless (breaks I1 of `server::records`).
    CommitAfterGivenUp "commit-after-given-up" Keys 60;
    /// Who gets a lease does not read the locks that the range has (breaks L1 of `server::replicated`).
    ForgetReplicatedLocks "forget-replicated-locks" Sql 60;
    /// A commit below SERIALIZABLE does not depend on what was locked (breaks V1 of `coordinator::isolation`). Clients of seeds write below
    /// SERIALIZABLE what they have locked, and nothing by what else they have: `txn/testdata/transactions/lost_locks` does.
    CommitOverLostLocks "commit-over-lost-locks" Nowhere 0;
    /// That a replicated lock was held until a commit is remembered by nobody (breaks L5 of `server::replicated`). Clients of seeds write
    /// what they have locked: `txn/testdata/transactions/replicated_locks` has one that does not.
    LocksHeldForNothing "locks-held-for-nothing" Nowhere 0;
    /// A write is answered when it is proposed, and not when it is committed (breaks I1 of `kv::store`).
    AnswerWhenProposed "answer-when-proposed" Keys 30;
    /// A committed batch counts as applied, whatever is applied before it (breaks I5 of `store::core`).
    CertainTooSoon "certain-too-soon" Keys 60;
    /// Terms and votes are written, and not synced (breaks I1 of `kv::raft`).
    VotesUnsynced "votes-unsynced" Keys 10;
    /// Whoever stands deposes a leader, and one that hears nobody leads on (breaks I4 of `store::core`). It costs time and no truth:
    /// `kv/testdata/store/snapshot_brings_back` shows the terms.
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
    /// A range serves under a lease before the observer has heard of that (breaks I2 of `kv::store`). It takes threads, and a seed has one: the
    /// observer of `kv/testdata/store` looks.
    ServedBeforeTold "served-before-told" Nowhere 0;
    /// A clock follows another one, however far ahead that is (breaks I2 of `node::inbound`). Clocks of seeds drift, and their nodes stop
    /// before they are that far off: `store::tests` has one that is.
    ClockFollowsAnybody "clock-follows-anybody" Nowhere 0;
    /// A move ends with the request that asks for it (breaks P5 of `service::placement`). Ranges of seeds are copied in a moment:
    /// `sim::tests` of the harness has one that is not.
    MovesForgotten "moves-forgotten" Nowhere 0;
    /// A lease holder does not know what became of a request, and it is sent to another (breaks I2 of `kv::router`).
    UnknownSentElsewhere "unknown-sent-elsewhere" Keys 60;
    /// A lease holder that cannot be reached is not asked by way of another node (breaks D5 of `router::detour`). Seeds mend
    /// links before anybody's patience is over: `sim::tests` of the harness has one that stays broken.
    NoDetours "no-detours" Nowhere 0;
    /// A replica answers others before its log is synced (breaks I1 of `kv::raft`).
    AnswerBeforeSync "answer-before-sync" Sql 60;
    /// A log is cut beyond what the engine is durable with (breaks I4 of `kv::log`).
    LogCutBeforeSync "log-cut-before-sync" Keys 60;
    /// What became of a command is unknown, and it is said that it was refused (breaks I3 of `kv::raft`).
    UnknownTakenForRefused "unknown-taken-for-refused" Keys 60;
    /// A lease is given away by who goes on serving (breaks I1 of `store::hand_over`).
    HandOverWhileServing "hand-over-while-serving" Keys 10;
    /// A later write moves the intent on its key up, and the gateway may not hear of it (breaks I1 of `command::put`). It takes a
    /// statement that is cancelled while its writes are sent: `txn/testdata/transactions/cancelled_flush` has one.
    IntentsMoveUp "intents-move-up" Nowhere 0;
    /// Erasures go before what was written over meanwhile (breaks X4 of `server::garbage`). It takes a write within milliseconds of the
    /// collection: `server::tests::erase` has it.
    ErasuresGoFirst "erasures-go-first" Nowhere 0;
    /// A lease is used to its very end, whatever other clocks show (breaks I1 of `kv::range::lease`).
    LeaseToItsEnd "lease-to-its-end" Keys 10;
    /// A range is asked for keys that it has no more, and answers (breaks I1 of `kv::seam`).
    ServedBeyondRange "served-beyond-range" Keys 30;
    /// A commit is at the time of the writes, and its reads stay where they were (breaks M2 of `coordinator::commit`).
    CommitWithOldReads "commit-with-old-reads" Keys 10;
    /// Who moves its reads does not heed intents there (breaks T2 of `coordinator::state`).
    RefreshOverIntents "refresh-over-intents" Keys 60;
    /// That reads have moved is remembered by nobody (breaks I1 of `txn::server`).
    RefreshForgotten "refresh-forgotten" Keys 60;
    /// The first of several spans that were read is not looked at when reads move (breaks T2 of `coordinator::state`).
    FirstReadNotMoved "first-read-not-moved" Keys 30;
    /// What scans have read is not remembered (breaks I1 of `txn::server`).
    ScansForgotten "scans-forgotten" Keys 30;
    /// The record of a commit goes before its intents are resolved (breaks C2 of `coordinator::cleanup`).
    RecordGoneBeforeIntents "record-gone-before-intents" Keys 30;
    /// Whose commit got no answer is told that it failed (breaks M3 of `coordinator::commit`).
    UnknownTakenForFailed "unknown-taken-for-failed" Keys 30;
    /// A commit in one phase leaves nothing behind that says so (breaks I1 of `command::query_txn`).
    OnePhaseForgotten "one-phase-forgotten" Keys 60;
    /// Who comes upon an intent takes the committed for aborted (breaks I1 of `command::push_txn`).
    CommittedTakenForAborted "committed-taken-for-aborted" Keys 10;
    /// A sign of life makes a record that must not be made any more (breaks I1 of `server::records`).
    BeatAfterGivenUp "beat-after-given-up" Keys 60;
    /// After an unknown outcome latches are released at once (breaks I1 of `server::quarantine`). A store does not know an outcome
    /// when it ends, or gives a replica up: then nothing is served under the lease any more, and no other one sees the command. That others
    /// are shown the key shows `txn/testdata/server/unknown_outcome`.
    LatchesOffWhenUnknown "latches-off-when-unknown" Nowhere 0;
    /// A write takes the place of another transaction's intent (breaks I2 of `mvcc::read`).
    IntentsOverwritten "intents-overwritten" Keys 10;
    /// A write does not heed the locks of others (breaks I6 of `lock_table`).
    WriteOverLocks "write-over-locks" Keys 10;
    /// What is known of one node's clock is taken for true of all (breaks T3 of `coordinator::state`).
    ClockOfAnotherNode "clock-of-another-node" Keys 60;
    /// A write counts as made when the lease holder's clock showed its timestamp, though that is of a clock ahead (breaks I1 of `mvcc::read`).
    WrittenAtItsTimestamp "written-at-its-timestamp" Keys 60;
    /// A reading of a node's clock from before its lease is believed of what was written under the lease before (breaks I1 of `mvcc::read`).
    ObservedBeforeLease "observed-before-lease" Keys 60;
    /// A transaction does not see in a scan what it has written itself (breaks R1 of `coordinator::read`).
    OwnWritesUnseen "own-writes-unseen" Keys 10;
    /// A scan that goes on in the next range leaves out its first key (breaks R2 of `coordinator::read`).
    FirstKeyOfRangeSkipped "first-key-of-range-skipped" Keys 10;
    /// Who goes back to a savepoint keeps what it has written since (breaks B2 of `coordinator::buffer`).
    SavepointKeepsWrites "savepoint-keeps-writes" Sql 10;
    /// What was undone after it was sent is committed (breaks B3 of `coordinator::buffer`).
    UndoneWritesCommitted "undone-writes-committed" Keys 10;
    /// Who has lost a lock FOR KEY SHARE commits if the key was taken away at a later time (breaks V5 of `coordinator::isolation`). It takes a
    /// lease that ends between two statements of a race: `txn/testdata/transactions/kept_key` has it.
    KeptKeyUnchecked "kept-key-unchecked" Nowhere 0;
    /// A read does not wait for its transaction's writes that are in flight (breaks P2 of `coordinator::pipeline`).
    ReadPassesWrites "read-passes-writes" Keys 30;
    /// Writes that were refused in the background are not sent again (breaks P3 of `coordinator::pipeline`).
    RefusedTakenForLanded "refused-taken-for-landed" Keys 30;
    /// Every transaction is at READ COMMITTED, whatever it was asked to be (breaks V1 of `coordinator::isolation`).
    SerializableInName "serializable-in-name" Keys 10;
    /// An index keeps what rows had before they were updated (breaks W8 of `sql_exec::write`).
    IndexEntryStays "index-entry-stays" Sql 10;
    /// A row that is deleted keeps what it has got for its table's next form (breaks F3 of `ddl::transition`).
    NextFormKeepsRow "next-form-keeps-row" Sql 30;
    /// An UPDATE does not look whether a unique key is taken (breaks W2 of `sql_exec::write`).
    UniqueKeyTaken "unique-key-taken" Sql 30;
    /// Who refers to a row does not lock it (breaks R2 of `work::constraints`).
    ReferredKeyUnlocked "referred-key-unlocked" Sql 60;
    /// What a statement has not used of a sequence goes back, though others have taken values since (breaks N2 of
    /// `work::sequences`).
    SequenceSetBack "sequence-set-back" Sql 30;
    /// A change of the schema does not wait for those who use the table as it was (breaks L3 of `sql::catalog::lease`).
    SchemaChangeDoesNotWait "schema-change-does-not-wait" Sql 30;
    /// A client hears that it may try again, and nobody knows whether it has committed (breaks T4 of `work::transaction`).
    UnknownSaidRetry "unknown-said-retry" Sql 30;
    /// A commit is acknowledged although a write lies later than its record says (breaks G1 of `coordinator::stage`).
    AcknowledgeLateWrites "acknowledge-late-writes" Keys 60;
    /// Intents of a staged transaction are resolved before its record says that it has committed (breaks G3 of `coordinator::stage`).
    ResolveBeforeRecord "resolve-before-record" Keys 200;
    /// Who recovers a transaction does not keep its missing writes from being laid (breaks Q1 of `command::query_writes`). It takes a
    /// write that comes five seconds behind its record, which `coordinator::tests::stage` sends.
    RecoverWithoutReads "recover-without-reads" Nowhere 0;
    /// A commit that nobody waits for any more is left as it is (breaks C3 of `coordinator::cleanup`). Among faults five seconds of
    /// waiting are nothing wrong: `sim::tests` of the harness has a cluster without any.
    InterruptedCommitLeft "interrupted-commit-left" Nowhere 0;
    /// A transaction reads on although its intents may have been taken away (breaks R3 of `coordinator::read`). One seed of 500 saw it:
    /// `txn/testdata/transactions/reads_of_the_aborted` does.
    AbortedReadsOn "aborted-reads-on" Nowhere 0;
    /// Two ranges become one before all replicas have the right one's keys (breaks M2 of `range::merge`).
    MergeWithoutAll "merge-without-all" Keys 10;
    /// Who finishes a merge for another node does not heed what that has served (breaks M5 of
    /// `range::merge`).
    MergedReadsForgotten "merged-reads-forgotten" Keys 10;
    /// A restarted store ignores its durable clock bound (breaks B2 of `store::clock_bound`).
    ClockBoundIgnored "clock-bound-ignored" Keys 10;
    /// A node reports its clock instead of its latest write (breaks H1 of `store::horizon`).
    HorizonFromClocks "horizon-from-clocks" Keys 10;
    /// A feed does not keep others from writing beneath what it has told (breaks F1 of `command::changes`).
    FeedWithoutReads "feed-without-reads" Keys 60;
    /// Who hands a lease over does not wait for those whom it serves (breaks I3 of
    /// `range::tracker`).
    HandOverWithoutWaiting "hand-over-without-waiting" Keys 10;
    /// What was evaluated under one lease is proposed under the next (breaks I2 of
    /// `kv::range::machine`).
    WriteOfFormerLease "write-of-former-lease" Keys 10;
    /// Scans go on passing over a span in which something was written again (breaks D2 of `concurrency::dead_spans`).
    DeadSpansStay "dead-spans-stay" Sql 60;
    /// Who reads the past does not wait for intents (breaks H1 of `server::past`).
    PastOverIntents "past-over-intents" Keys 60;
    /// A staged commit that met an error is reported as failed, whatever others have made of it (breaks G2 of `coordinator::stage`).
    StagedTakenForFailed "staged-taken-for-failed" Keys 60;
    /// With commit wait clients hear of a commit as soon as it has happened (breaks O1 of `coordinator::commit_wait`).
    ToldTooSoon "told-too-soon" Strict 30;
    /// An INSERT looks for unique keys without locking them (breaks W2 of `sql_exec::write`).
    UniqueKeyUnlocked "unique-key-unlocked" Sql 60;
    /// What constraints have put off until the commit is not looked at then (breaks R3 of `work::constraints`).
    DeferredForgotten "deferred-forgotten" Sql 60;
    /// A plan is run although its tables have changed since it was made (breaks P1 of `sql::work`).
    PlanOfOldSchema "plan-of-old-schema" Sql 60;
    /// The rows at the end of a COPY's data are counted, and not inserted (breaks C1 of `session::copy_in`).
    CopyLosesItsEnd "copy-loses-its-end" Sql 10;
    /// A text that is run again begins with what it has committed before (breaks R1 of `session::repeat`).
    CommittedRunAgain "committed-run-again" Sql 60;
    /// A client that cancels a commit hears that nothing has happened (breaks I5 of `node::pg`).
    CancelledTakenForUndone "cancelled-taken-for-undone" Sql 60;
    /// A statement is run again although some of its rows have left (breaks I4 of `node::pg`).
    RowsSentAgain "rows-sent-again" Sql 60;
    /// After an error the rest of a pipeline is carried out (breaks I3 of `node::pg`).
    PipelineGoesOn "pipeline-goes-on" Sql 10;
    /// A client hears that its pipeline is done before it has committed (breaks I7 of `node::pg`).
    ReadyBeforeCommit "ready-before-commit" Sql 30;
    /// A client that leaves in the middle of a pipeline has what it did committed (breaks I7 of `node::pg`).
    EndTakenForSync "end-taken-for-sync" Sql 10;
    /// Who begins to listen hears nothing of transactions that are about to commit (breaks N2 of `sql::notify`).
    ListensTooLate "listens-too-late" Sql 60;
    /// A lease may start before its predecessor expires (breaks I1 of `kv::range::lease`).
    LeasesOverlap "leases-overlap" Keys 10;
    /// A new leader requests a lease before it has applied an entry of its term (breaks I1 of
    /// `store::core`).
    LeaseBeforeCatchUp "lease-before-catch-up" Keys 10;
    /// A transferred lease starts before the old holder stopped serving (breaks I2 of
    /// `store::hand_over`).
    HandOverStartsEarly "hand-over-starts-early" Keys 10;
    /// A transferred lease names the wrong process (breaks I3 of `store::hand_over`).
    HandOverToWrongProcess "hand-over-to-wrong-process" Keys 10;
    /// A leader extends its lease without the support of a majority (breaks Q1 of
    /// `store::support`).
    SupportOfMinority "support-of-minority" Keys 10;
    /// Any candidate releases a replica from its pledge (breaks Q3 of `store::support`).
    PledgeReleasedEarly "pledge-released-early" Keys 10;
    /// A restarted store votes as if it had promised no support (breaks Q5 of `store::support`).
    RestartForgetsPromises "restart-forgets-promises" Keys 10;
    /// A leader stays asleep when the node of a member returns (breaks Q6 of `store::support`).
    SleeperIgnoresReturn "sleeper-ignores-return" Keys 10;
    /// A leader falls asleep while a live member lacks entries (breaks Q6 of `store::support`).
    SleepsBeforeCatchUp "sleeps-before-catch-up" Keys 10;
    /// A command may lower the closed timestamp (breaks I2 of `range::tracker`).
    ClosedReopened "closed-reopened" Keys 10;
    /// The right side of a split starts with nothing closed (breaks I2 of `range::tracker`).
    SplitForgetsClosed "split-forgets-closed" Keys 10;
    /// A replica applies a write at a closed timestamp (breaks I6 of `kv::range::machine`).
    ClosedUnchecked "closed-unchecked" Keys 10;
    /// A follower uses a closed timestamp before it has applied the writes below it (breaks P1 of
    /// `store::closing`).
    ClosedBeforeApplied "closed-before-applied" Keys 10;
    /// A follower keeps closing timestamps on a range that is written again (breaks P2 of
    /// `store::closing`).
    BusyRangeStaysQuiet "busy-range-stays-quiet" Keys 10;
    /// A lease transfer omits the timestamps closed outside the log (breaks P3 of
    /// `store::closing`).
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
}
