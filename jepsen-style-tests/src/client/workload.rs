//! The workloads, by their names.

/// A family of operations which one checker judges. Each has its own history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Single keys: read, write, compare-and-set. Must be linearizable.
    Register,
    /// Accounts whose total is constant. Finds read skew, lost updates, partial commits.
    Bank,
    /// Pairs of keys with a joint invariant. Finds write skew.
    Pairs,
    /// Transactions that append to lists and read them. Finds every anomaly that a cycle of dependencies shows.
    ListAppend,
    /// Single appends, and reads of several lists at once. Finds readers that see writes in different orders.
    LongFork,
    /// Rows locked for a while. Finds two that hold one lock.
    Locks,
    /// Rows that are only ever added. Finds those that get lost.
    Set,
    /// Counters. Finds increments that get lost, and values that come back.
    Monotonic,
    /// Rows that may only be written where a search finds none. Finds phantoms.
    Phantom,
    /// Transactions that overwrite registers in two tables without a look, and read them. Judged as those over lists.
    RwRegister,
    /// Single rows that are written once, and reads of all. Finds readers that see a later write without an earlier one, where real time
    /// counts.
    CausalReverse,
    /// The same where one client writes the rows in turn, each through another node.
    Sequential,
    /// Advisory locks, of transactions and of sessions. Finds two that hold one.
    AdvisoryLocks,
    /// Rows that want one value of a unique column. Finds two that get it.
    Unique,
    /// One refers to a key while another takes it away. Finds that both succeed.
    ForeignKey,
    /// Tasks that are taken by SKIP LOCKED. Finds those that are done twice, or lost.
    Queue,
    /// Numbers of a sequence. Finds one that is given out twice.
    Sequence,
    /// Several rows by one COPY. Finds some of them without the others.
    Copy,
    /// As list-append, while the indexes and columns of its tables come and go.
    SchemaChange,
    /// The bank, with transfers so large that accounts are emptied all the time: their rows go and come.
    BankDeletes,
}

impl Workload {
    /// Every workload with its command-line name.
    pub const ALL: [(&'static str, Workload); 20] = [
        ("register", Workload::Register),
        ("bank", Workload::Bank),
        ("pairs", Workload::Pairs),
        ("list-append", Workload::ListAppend),
        ("long-fork", Workload::LongFork),
        ("locks", Workload::Locks),
        ("set", Workload::Set),
        ("monotonic", Workload::Monotonic),
        ("phantom", Workload::Phantom),
        ("rw-register", Workload::RwRegister),
        ("causal-reverse", Workload::CausalReverse),
        ("sequential", Workload::Sequential),
        ("advisory-locks", Workload::AdvisoryLocks),
        ("unique", Workload::Unique),
        ("foreign-key", Workload::ForeignKey),
        ("queue", Workload::Queue),
        ("sequence", Workload::Sequence),
        ("copy", Workload::Copy),
        ("schema-change", Workload::SchemaChange),
        ("bank-deletes", Workload::BankDeletes),
    ];

    /// The command-line name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// True iff it is about something that SQL has, and keys have not.
    pub fn needs_sql(self) -> bool {
        use Workload::*;
        matches!(self, AdvisoryLocks | Unique | ForeignKey | Queue | Sequence | Copy | SchemaChange)
    }

    /// True iff its history is one of transactions, which are judged by their dependencies.
    pub fn has_transactions(self) -> bool {
        use Workload::*;
        matches!(
            self,
            ListAppend | LongFork | RwRegister | CausalReverse | Sequential | Copy | SchemaChange
        )
    }
}
