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
    /// Transactions that append to and read lists. Finds dependency cycles.
    ListAppend,
    /// Single appends and multi-list reads. Finds readers that disagree on the write order.
    LongFork,
    /// Row locks. Finds concurrent holders of one lock.
    Locks,
    /// Rows that are only ever added. Finds those that get lost.
    Set,
    /// Counters. Finds increments that get lost, and values that come back.
    Monotonic,
    /// Rows that may only be written where a search finds none. Finds phantoms.
    Phantom,
    /// Reads and blind writes of registers in two tables. Checked like lists.
    RwRegister,
    /// Write-once rows and reads of all of them. Under real-time order, finds reads that see a
    /// later write but miss an earlier one.
    CausalReverse,
    /// Like causal-reverse, but one client writes the rows, each through a different node.
    Sequential,
    /// Transaction and session advisory locks. Finds concurrent holders of one lock.
    AdvisoryLocks,
    /// Competing inserts into a unique column. Finds duplicates.
    Unique,
    /// One transaction references a key while another removes it. Finds dangling references.
    ForeignKey,
    /// Tasks that are taken by SKIP LOCKED. Finds those that are done twice, or lost.
    Queue,
    /// Numbers of a sequence. Finds one that is given out twice.
    Sequence,
    /// Several rows per COPY. Finds partially visible copies.
    Copy,
    /// As list-append, while the indexes and columns of its tables come and go.
    SchemaChange,
    /// Bank transfers large enough to empty accounts, whose rows are deleted and reinserted.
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

    /// Returns true if the workload needs SQL features.
    pub fn needs_sql(self) -> bool {
        use Workload::*;
        matches!(self, AdvisoryLocks | Unique | ForeignKey | Queue | Sequence | Copy | SchemaChange)
    }
}
