//! Client operations, their results and their encoding in a history.
//!
//! A harness executes a [`ClientOp`] and records an [`Answer`] or a failure. Checkers read only the
//! history, so they also work on imported ones.
//!
//! | workload | f | value of the invocation | value of `ok` |
//! |---|---|---|---|
//! | register | read | `[key nil]` | `[key value-or-nil]` |
//! | | write | `[key value]` | the same |
//! | | cas | `[key [old new]]` | the same; a mismatch is a `fail` |
//! | bank | read | nil | `{account balance, …}` |
//! | | total | nil | the sum of all balances |
//! | | transfer | `{:from :to :amount :mode :pause-ms}` | the same |
//! | pairs | read | `[pair nil]` | `[pair [a b]]` |
//! | | deposit, withdraw | `{:pair :side :mode :pause-ms}` | and `:read [a b] :wrote v-or-nil` |
//! | lists | txn | `[[:append key element] [:r key nil] …]` | each `:r` has its list |
//! | rw-register, copy | txn | `[[:w key value] [:r key nil] …]` | each `:r` has its value |
//! | locks, advisory-locks | hold | `{:lock :pause-ms}` | and `:held [a b]` |
//! | | store | `{:lock}` | the same |
//! | set | add | `[set element]` | the same |
//! | | read | `[set nil]` | `[set [element …]]` |
//! | monotonic | increment | `[counter nil]` | `[counter new-value]` |
//! | phantom, unique, foreign-key | claim | `{:key :side}` | the same; a taken key is a `fail` |
//! | queue | enqueue | the element | the same |
//! | | dequeue | nil | an element, or nil |
//! | | read | nil | `[element …]` |
//! | sequence | generate | nil | the number |
//!
//! The list workloads are list-append, long-fork, causal-reverse, sequential and schema-change.
//! `:held` gives the nanoseconds from the lock, and from the start of the commit, to the
//! completion.

mod workload;

use std::time::Duration;

use crate::value::Value;
pub use workload::Workload;

/// The interface that test clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientInterface {
    /// Key-value transactions, available only in-process.
    Kv,
    /// As SQL over PostgreSQL's protocol.
    Sql,
}

impl ClientInterface {
    /// Both with their command-line names.
    pub const ALL: [(&'static str, ClientInterface); 2] =
        [("kv", ClientInterface::Kv), ("sql", ClientInterface::Sql)];

    /// The command-line name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// Returns a seed's default: SQL for odd seeds, so that a batch covers both equally.
    pub fn of_seed(seed: u64) -> Self {
        if seed % 2 == 1 { ClientInterface::Sql } else { ClientInterface::Kv }
    }
}

/// How a transaction reads keys that it may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Without locks: correctness rests on the timestamp cache and on read refresh.
    Plain,
    /// Under exclusive locks, as SELECT FOR UPDATE.
    Locking,
}

impl ReadMode {
    fn value(self) -> Value {
        Value::keyword(match self {
            ReadMode::Plain => "plain",
            ReadMode::Locking => "locking",
        })
    }
}

/// One key of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The first.
    A,
    /// The second.
    B,
}

impl Side {
    fn value(self) -> Value {
        Value::keyword(match self {
            Side::A => "a",
            Side::B => "b",
        })
    }
}

/// A row of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A register. Registers come and go; the number is never reused.
    Register(u64),
    /// A bank account.
    Account(u64),
    /// The first key of a pair.
    PairA(u64),
    /// The second key of a pair.
    PairB(u64),
    /// A list in one value.
    List(u64),
    /// An element of a list that has a row for each: the list, and the element's place.
    Item(u64, u64),
    /// A register that transactions write blindly.
    Cell(u64),
    /// A row to lock.
    Lock(u64),
    /// An element of a set.
    Element(u64, u64),
    /// A counter.
    Counter(u64),
    /// A row that claims a key, on its first or second side.
    Claim(u64, Side),
}

impl Key {
    /// The account that these bytes name, if they do.
    pub fn account_of(bytes: &[u8]) -> Option<u64> {
        let mut parts = std::str::from_utf8(bytes).ok()?.split('/').skip(1);
        (parts.next()? == "account").then(|| parts.next()?.parse().ok())?
    }

    /// Encodes the key. A prefix of two hex digits spreads each workload over the ranges split at
    /// `40`, `80` and `c0`. A pair's keys are half the key space apart, so they span two ranges.
    pub fn bytes(self) -> Vec<u8> {
        let (spread, name, number) = match self {
            Key::Register(n) => (n.wrapping_mul(0x9d), "register", n),
            Key::Account(n) => (n.wrapping_mul(0x20), "account", n),
            Key::PairA(n) => (n.wrapping_mul(0x25), "pair-a", n),
            Key::PairB(n) => (n.wrapping_mul(0x25).wrapping_add(0x80), "pair-b", n),
            Key::List(n) => (n.wrapping_mul(0x9d), "list", n),
            Key::Item(n, _) => (n.wrapping_mul(0x9d), "item", n),
            Key::Cell(n) => (n.wrapping_mul(0x9d), "cell", n),
            Key::Lock(n) => (n.wrapping_mul(0x55), "lock", n),
            // Every other element is in the other half, so that a set has several ranges.
            Key::Element(_, element) => (element % 2 * 0x80, "element", 0),
            Key::Counter(n) => (n.wrapping_mul(0x55), "counter", n),
            Key::Claim(n, Side::A) => (n.wrapping_mul(0x25), "claim-a", n),
            Key::Claim(n, Side::B) => (n.wrapping_mul(0x25).wrapping_add(0x80), "claim-b", n),
        };
        let mut text = format!("{:02x}/{name}/{number}", spread & 0xff);
        match self {
            Key::Item(_, place) => text += &format!("/{place:06}"),
            Key::Element(set, element) => text += &format!("/{set:06}/{element}"),
            _ => {}
        }
        text.into_bytes()
    }
}

/// One access of a transaction over lists, or over registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Adds an element at the end of a list.
    Append {
        /// The list.
        key: u64,
        /// A unique element.
        element: i64,
    },
    /// Reads a list.
    Read {
        /// The list.
        key: u64,
    },
    /// Sets a register.
    Put {
        /// The register.
        key: u64,
        /// A value unique to this register.
        value: i64,
    },
    /// Reads a register: as a list of one element at most.
    Get {
        /// The register.
        key: u64,
    },
}

impl Access {
    /// The list, or the register.
    pub fn key(self) -> u64 {
        match self {
            Access::Append { key, .. } | Access::Read { key } => key,
            Access::Put { key, .. } | Access::Get { key } => key,
        }
    }

    /// Returns a read of the same key.
    #[must_use]
    pub fn read(self) -> Access {
        match self {
            Access::Append { key, .. } | Access::Read { key } => Access::Read { key },
            Access::Put { key, .. } | Access::Get { key } => Access::Get { key },
        }
    }
}

/// The mechanism that prevents a double claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The transaction searches both sides for the key and inserts it if absent.
    Search,
    /// The transaction inserts the key into a unique column.
    Unique,
    /// The first side removes the key from the parent table; the second references it.
    ForeignKey,
}

/// One operation of a client. A `pause` is slept between a transaction's reads and its writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientOp {
    /// Read a register.
    Read {
        /// The register.
        key: u64,
    },
    /// Set a register unconditionally.
    Write {
        /// The register.
        key: u64,
        /// A unique value.
        value: i64,
    },
    /// Set a register if it holds `old`; otherwise the operation fails.
    Cas {
        /// The register.
        key: u64,
        /// The expected value.
        old: i64,
        /// A unique value.
        new: i64,
    },
    /// Read and update both accounts in one transaction. Fails if `from` has too little.
    Transfer {
        /// The account that pays.
        from: u64,
        /// Another account.
        to: u64,
        /// The amount to transfer.
        amount: i64,
        /// How the accounts are read.
        mode: ReadMode,
        /// Slept between reads and writes.
        pause: Duration,
    },
    /// Read every account in one transaction.
    ReadAccounts {
        /// Use one scan instead of point reads.
        scan: bool,
    },
    /// Have the database add all balances up.
    ReadTotal,
    /// Read both keys of a pair in one transaction.
    ReadPair {
        /// The pair.
        pair: u64,
    },
    /// In one transaction: read both keys; if their sum is 0, add 100 to the chosen one.
    Deposit {
        /// The pair.
        pair: u64,
        /// The key that changes.
        side: Side,
        /// How the keys are read.
        mode: ReadMode,
        /// Slept between reads and the write.
        pause: Duration,
    },
    /// In one transaction, read both keys. If they sum to 100, take 100 from the chosen one, which
    /// may go negative.
    Withdraw {
        /// The pair.
        pair: u64,
        /// The key that changes.
        side: Side,
        /// How the keys are read.
        mode: ReadMode,
        /// Slept between reads and the write.
        pause: Duration,
    },
    /// Read lists, and append to them, in one transaction and in this order.
    Txn {
        /// The reads and writes.
        accesses: Vec<Access>,
        /// Slept before the last access.
        pause: Duration,
    },
    /// Lock a row, hold it for a while, and commit. Nothing is written.
    Hold {
        /// The row.
        lock: u64,
        /// How long to hold the lock.
        pause: Duration,
    },
    /// Hold an advisory lock for a while.
    HoldAdvisory {
        /// The advisory lock key.
        lock: u64,
        /// How long to hold the lock.
        pause: Duration,
    },
    /// Blindly write a row that other clients lock.
    Store {
        /// The row.
        lock: u64,
    },
    /// Add an element to a set.
    Add {
        /// The set.
        set: u64,
        /// A unique element.
        element: i64,
    },
    /// Read a whole set.
    ReadSet {
        /// The set.
        set: u64,
    },
    /// Increment a counter and return the new value.
    Increment {
        /// The counter.
        counter: u64,
    },
    /// Claim a key in one transaction. Fails if it is already claimed.
    Claim {
        /// The key.
        key: u64,
        /// Where the row goes.
        side: Side,
        /// How an existing claim is detected.
        guard: Guard,
    },
    /// Add a task to the queue.
    Enqueue {
        /// A unique task.
        element: i64,
    },
    /// Remove the first unlocked task.
    Dequeue,
    /// Read all tasks.
    ReadQueue,
    /// Take a number from a sequence.
    Generate,
    /// Make new registers of one table, each with the value one, by a COPY.
    Copy {
        /// The registers.
        keys: Vec<u64>,
    },
    /// Change the schema of the list tables. Recorded as an empty transaction.
    Alter,
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A write, a compare-and-set that matched, or a transfer is committed.
    Done,
    /// A register's value, if it has one; or the task that was taken.
    Register(Option<i64>),
    /// Accounts and balances, as they came.
    Accounts(Vec<(u64, Option<i64>)>),
    /// The sum of all balances.
    Total(i64),
    /// The values that a transaction on a pair read and wrote.
    Pair {
        /// The first key's value.
        a: i64,
        /// The second key's value.
        b: i64,
        /// The new value of the chosen key. Always `None` for a read.
        wrote: Option<i64>,
    },
    /// For each access of a transaction: the list, if it was read.
    Lists(Vec<Option<Vec<i64>>>),
    /// How long ago a lock was certainly held, and how long ago its holder began to commit.
    Held(Duration, Duration),
    /// The elements of a set or of the queue, as they came.
    Elements(Vec<i64>),
    /// A counter's new value, or a sequence number.
    Counted(i64),
}

impl ClientOp {
    /// Returns the operation without its pause.
    #[must_use]
    pub fn at_once(mut self) -> ClientOp {
        if let ClientOp::Txn { pause, .. }
        | ClientOp::Transfer { pause, .. }
        | ClientOp::Deposit { pause, .. }
        | ClientOp::Withdraw { pause, .. } = &mut self
        {
            *pause = Duration::ZERO;
        }
        self
    }

    /// The function's name in the history.
    pub fn f(&self) -> &'static str {
        match self {
            ClientOp::Read { .. }
            | ClientOp::ReadAccounts { .. }
            | ClientOp::ReadPair { .. }
            | ClientOp::ReadSet { .. }
            | ClientOp::ReadQueue => "read",
            ClientOp::ReadTotal => "total",
            ClientOp::Write { .. } => "write",
            ClientOp::Cas { .. } => "cas",
            ClientOp::Transfer { .. } => "transfer",
            ClientOp::Deposit { .. } => "deposit",
            ClientOp::Withdraw { .. } => "withdraw",
            ClientOp::Txn { .. } | ClientOp::Copy { .. } | ClientOp::Alter => "txn",
            ClientOp::Hold { .. } | ClientOp::HoldAdvisory { .. } => "hold",
            ClientOp::Enqueue { .. } => "enqueue",
            ClientOp::Dequeue => "dequeue",
            ClientOp::Generate => "generate",
            ClientOp::Store { .. } => "store",
            ClientOp::Add { .. } => "add",
            ClientOp::Increment { .. } => "increment",
            ClientOp::Claim { .. } => "claim",
        }
    }

    /// The value of the invocation.
    pub fn value(&self) -> Value {
        let named = |name: &'static str, value: Value| (Value::keyword(name), value);
        match *self {
            ClientOp::Txn { ref accesses, .. } => transaction(accesses, &[]),
            ClientOp::Copy { ref keys } => {
                let puts = keys.iter().map(|key| Access::Put { key: *key, value: 1 });
                transaction(&puts.collect::<Vec<_>>(), &[])
            }
            ClientOp::Alter => transaction(&[], &[]),
            ClientOp::Enqueue { element } => Value::Int(element),
            ClientOp::Dequeue | ClientOp::ReadQueue | ClientOp::Generate => Value::Nil,
            ClientOp::Hold { lock, pause } | ClientOp::HoldAdvisory { lock, pause } => {
                Value::Map(vec![
                    named("lock", Value::from(lock)),
                    named("pause-ms", Value::from(pause.as_millis() as u64)),
                ])
            }
            ClientOp::Store { lock } => Value::Map(vec![named("lock", Value::from(lock))]),
            ClientOp::Add { set, element } => two(Value::from(set), Value::Int(element)),
            ClientOp::ReadSet { set } => two(Value::from(set), Value::Nil),
            ClientOp::Increment { counter } => two(Value::from(counter), Value::Nil),
            ClientOp::Claim { key, side, .. } => {
                Value::Map(vec![named("key", Value::from(key)), named("side", side.value())])
            }
            ClientOp::Read { key } => two(Value::from(key), Value::Nil),
            ClientOp::Write { key, value } => two(Value::from(key), Value::Int(value)),
            ClientOp::Cas { key, old, new } => {
                two(Value::from(key), two(Value::Int(old), Value::Int(new)))
            }
            ClientOp::Transfer { from, to, amount, mode, pause } => Value::Map(vec![
                (Value::keyword("from"), Value::from(from)),
                (Value::keyword("to"), Value::from(to)),
                (Value::keyword("amount"), Value::Int(amount)),
                (Value::keyword("mode"), mode.value()),
                (Value::keyword("pause-ms"), Value::from(pause.as_millis() as u64)),
            ]),
            ClientOp::ReadAccounts { .. } | ClientOp::ReadTotal => Value::Nil,
            ClientOp::ReadPair { pair } => two(Value::from(pair), Value::Nil),
            ClientOp::Deposit { pair, side, mode, pause }
            | ClientOp::Withdraw { pair, side, mode, pause } => Value::Map(vec![
                (Value::keyword("pair"), Value::from(pair)),
                named("side", side.value()),
                (Value::keyword("mode"), mode.value()),
                (Value::keyword("pause-ms"), Value::from(pause.as_millis() as u64)),
            ]),
        }
    }

    /// The value of the `ok` completion.
    ///
    /// # Panics
    /// When the answer is not one to this operation: a bug of the harness.
    pub fn ok_value(&self, answer: &Answer) -> Value {
        match (self, answer) {
            (
                ClientOp::Write { .. }
                | ClientOp::Cas { .. }
                | ClientOp::Transfer { .. }
                | ClientOp::Store { .. }
                | ClientOp::Add { .. }
                | ClientOp::Claim { .. }
                | ClientOp::Enqueue { .. }
                | ClientOp::Copy { .. }
                | ClientOp::Alter,
                Answer::Done,
            ) => self.value(),
            (ClientOp::Txn { accesses, .. }, Answer::Lists(lists)) => transaction(accesses, lists),
            (ClientOp::Dequeue, Answer::Register(element)) => Value::from(*element),
            (ClientOp::ReadQueue, Answer::Elements(elements)) => list(elements),
            (ClientOp::Generate, Answer::Counted(number)) => Value::Int(*number),
            (
                ClientOp::Hold { .. } | ClientOp::HoldAdvisory { .. },
                Answer::Held(locked, committing),
            ) => {
                let ago = |ago: &Duration| Value::from(ago.as_nanos() as u64);
                let Value::Map(mut entries) = self.value() else {
                    unreachable!("holds encode as maps")
                };
                entries.push((Value::keyword("held"), two(ago(locked), ago(committing))));
                Value::Map(entries)
            }
            (ClientOp::ReadSet { set }, Answer::Elements(elements)) => {
                two(Value::from(*set), list(elements))
            }
            (ClientOp::Increment { counter }, Answer::Counted(value)) => {
                two(Value::from(*counter), Value::Int(*value))
            }
            (ClientOp::Read { key }, Answer::Register(value)) => {
                two(Value::from(*key), Value::from(*value))
            }
            (ClientOp::ReadAccounts { .. }, Answer::Accounts(rows)) => Value::Map(
                rows.iter()
                    .map(|(account, sum)| (Value::from(*account), Value::from(*sum)))
                    .collect(),
            ),
            (ClientOp::ReadTotal, Answer::Total(sum)) => Value::Int(*sum),
            (ClientOp::ReadPair { pair }, Answer::Pair { a, b, wrote: None }) => {
                two(Value::from(*pair), two(Value::Int(*a), Value::Int(*b)))
            }
            (
                ClientOp::Deposit { .. } | ClientOp::Withdraw { .. },
                Answer::Pair { a, b, wrote },
            ) => {
                let Value::Map(mut entries) = self.value() else {
                    unreachable!("deposits and withdrawals encode as maps")
                };
                entries.push((Value::keyword("read"), two(Value::Int(*a), Value::Int(*b))));
                entries.push((Value::keyword("wrote"), Value::from(*wrote)));
                Value::Map(entries)
            }
            _ => panic!("{answer:?} does not answer {self:?}"),
        }
    }

    /// Returns the value that a deposit or withdrawal writes after reading `a` and `b`, if any.
    /// Returns `None` for other operations.
    pub fn pair_write(&self, a: i64, b: i64) -> Option<i64> {
        let (side, when, change) = match self {
            ClientOp::Deposit { side, .. } => (side, 0, 100),
            ClientOp::Withdraw { side, .. } => (side, 100, -100),
            _ => return None,
        };
        let old = if *side == Side::A { a } else { b };
        (a + b == when).then_some(old + change)
    }
}

fn two(first: Value, second: Value) -> Value {
    Value::List(vec![first, second])
}

fn list(elements: &[i64]) -> Value {
    Value::List(elements.iter().copied().map(Value::Int).collect())
}

/// Encodes the accesses in Jepsen's format, with any known read results.
fn transaction(accesses: &[Access], lists: &[Option<Vec<i64>>]) -> Value {
    let access = |(place, access): (usize, &Access)| {
        let (f, value) = match (access, lists.get(place).and_then(Option::as_deref)) {
            (Access::Append { element, .. }, _) => ("append", Value::Int(*element)),
            (Access::Put { value, .. }, _) => ("w", Value::Int(*value)),
            (Access::Read { .. }, read) => ("r", read.map_or(Value::Nil, list)),
            (Access::Get { .. }, read) => {
                ("r", Value::from(read.and_then(|read| read.first().copied())))
            }
        };
        Value::List(vec![Value::keyword(f), Value::from(access.key()), value])
    };
    Value::List(accesses.iter().enumerate().map(access).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_written_in_the_documented_form() {
        let second = Duration::from_secs(1);
        let cas = ClientOp::Cas { key: 3, old: 1, new: 2 };
        assert_eq!((cas.f(), cas.ok_value(&Answer::Done).edn().as_str()), ("cas", "[3 [1 2]]"));
        let read = ClientOp::Read { key: 3 };
        assert_eq!(read.value().edn(), "[3 nil]");
        assert_eq!(read.ok_value(&Answer::Register(Some(4))).edn(), "[3 4]");
        let rows = Answer::Accounts(vec![(0, Some(99)), (1, None)]);
        assert_eq!(ClientOp::ReadAccounts { scan: false }.ok_value(&rows).edn(), "{0 99, 1 nil}");
        let total = ClientOp::ReadTotal;
        assert_eq!((total.f(), total.ok_value(&Answer::Total(800)).edn()), ("total", "800".into()));
        let mode = ReadMode::Plain;
        let withdraw = ClientOp::Withdraw { pair: 2, side: Side::B, mode, pause: second };
        assert_eq!(
            withdraw.ok_value(&Answer::Pair { a: 100, b: 0, wrote: Some(-100) }).edn(),
            "{:pair 2, :side :b, :mode :plain, :pause-ms 1000, :read [100 0], :wrote -100}"
        );
    }

    #[test]
    fn transactions_are_written_as_jepsen_does() {
        let accesses = vec![Access::Append { key: 5, element: 1 }, Access::Read { key: 7 }];
        let op = ClientOp::Txn { accesses, pause: Duration::ZERO };
        assert_eq!((op.f(), op.value().edn().as_str()), ("txn", "[[:append 5 1] [:r 7 nil]]"));
        let lists = Answer::Lists(vec![None, Some(vec![2, 3])]);
        assert_eq!(op.ok_value(&lists).edn(), "[[:append 5 1] [:r 7 [2 3]]]");
        let hold = ClientOp::Hold { lock: 1, pause: Duration::from_millis(5) };
        let held = Answer::Held(Duration::from_nanos(9), Duration::from_nanos(2));
        assert_eq!(hold.ok_value(&held).edn(), "{:lock 1, :pause-ms 5, :held [9 2]}");
        let store = ClientOp::Store { lock: 1 };
        assert_eq!((store.f(), store.ok_value(&Answer::Done).edn()), ("store", "{:lock 1}".into()));
    }

    #[test]
    fn seeds_use_both_client_interfaces() {
        assert_eq!(
            [1, 2, 3].map(ClientInterface::of_seed),
            [ClientInterface::Sql, ClientInterface::Kv, ClientInterface::Sql]
        );
        for (name, through) in ClientInterface::ALL {
            assert_eq!(through.name(), name);
        }
    }

    #[test]
    fn deposits_need_an_empty_pair_and_withdrawals_a_full_one() {
        let (mode, pause) = (ReadMode::Plain, Duration::ZERO);
        let deposit = ClientOp::Deposit { pair: 0, side: Side::A, mode, pause };
        let withdraw = ClientOp::Withdraw { pair: 0, side: Side::B, mode, pause };
        assert_eq!(deposit.pair_write(-100, 100), Some(0));
        assert_eq!(deposit.pair_write(0, 100), None);
        assert_eq!(withdraw.pair_write(100, 0), Some(-100));
        assert_eq!(withdraw.pair_write(0, 0), None);
    }

    #[test]
    fn keys_spread_over_the_space_and_do_not_collide() {
        let mut keys: Vec<Vec<u8>> = Vec::new();
        for n in 0..8 {
            keys.extend(
                [Key::Register(n), Key::Account(n), Key::PairA(n), Key::PairB(n)].map(Key::bytes),
            );
            keys.extend([Key::List(n), Key::Item(n, 1), Key::Item(1, n + 2)].map(Key::bytes));
            keys.extend([Key::Lock(n), Key::Element(n, 1), Key::Element(1, n + 2)].map(Key::bytes));
            keys.extend(
                [Key::Counter(n), Key::Claim(n, Side::A), Key::Claim(n, Side::B)].map(Key::bytes),
            );
            assert_eq!(Key::account_of(&Key::Account(n).bytes()), Some(n));
            assert_eq!(Key::account_of(&Key::PairA(n).bytes()), None);
            let (a, b) = (Key::PairA(n).bytes(), Key::PairB(n).bytes());
            assert_ne!(a < b"80".to_vec(), b < b"80".to_vec());
        }
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), 13 * 8);
        for (name, workload) in Workload::ALL {
            assert_eq!(workload.name(), name);
        }
    }
}
