//! Generators: endless, deterministic streams of client operations.
//!
//! - GENERATOR-1. Operations depend only on the configuration and the seed, never on results or
//!   time.
//! - GENERATOR-2. Register values are unique, so a read identifies its writer.
//! - GENERATOR-3. A register is retired after a number of operations, to keep its history
//!   searchable.
//! - GENERATOR-4. Transactions that pause for seconds use non-locking reads. Others can then commit
//!   meanwhile, protected only by the timestamp cache and read refresh, which exposes a cache lost
//!   in a lease change. Lock holders pause briefly or, if configured, sometimes outlast a lease and
//!   may lose their locks.
//!
//! Slow transactions occupy a client for seconds, so these workloads need enough clients.

use std::time::Duration;

use kv::env::Rng;

use crate::checker::pairs;
use crate::client::{Access, ClientOp, Guard, Key, ReadMode, Side, Workload};
use crate::rng::SeedRng;

/// Accounts of the bank.
pub const ACCOUNTS: u64 = 8;
/// Each account's initial balance.
pub const INITIAL_BALANCE: i64 = 100;
/// Number of pairs.
pub const PAIRS: u64 = 4;
/// Longest normal pause while holding locks.
const LOCKED_REST: Duration = Duration::from_millis(150);
/// Percentage of lock holders that pause.
const LOCKED_REST_PERCENT: u64 = 20;
/// Range of pauses that outlast a lease. A lease change takes about three seconds.
const LONG_LOCK: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(8)];
/// Lists in use at one time.
const LISTS: usize = 6;
/// Appends to a list before it is retired: a read brings all of them.
const APPENDS: i64 = 40;
/// Keys of a group, which are read together.
const GROUP: u64 = 3;
/// Longest pause in a group read; less than the possible clock offset.
const FORK_REST: Duration = Duration::from_millis(200);
/// Size of each workload's key space in shared tables.
const KEYS: u64 = 1_000_000;
/// Percentage of operations that are DDL in the schema-change workload.
const ALTER_PERCENT: u64 = 2;
/// Rows to lock.
const LOCKS: u64 = 3;
/// Additions to a set before it is retired.
const ADDITIONS: i64 = 100;
/// Number of counters.
const COUNTERS: u64 = 2;

/// The operation mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GeneratorConfig {
    /// Registers in use at one time.
    pub registers: u64,
    /// Operations on a register before it is retired, give or take a tenth.
    pub ops_per_register: u64,
    /// Share of bank transfers that pause for 1 to 6 seconds.
    pub slow_transfers_percent: u64,
    /// Percentage of deposits and withdrawals that pause for 1 to 10 s, to span a lease change.
    pub slow_pairs_percent: u64,
    /// Share of the reads of all accounts that scan.
    pub scans_percent: u64,
    /// Share of the reads of the bank that only ask for the sum.
    pub totals_percent: u64,
    /// Share of transactions over lists that pause for 1 to 6 seconds.
    pub slow_lists_percent: u64,
    /// Per-mille share of lock holders that outlast a lease, blocking all waiters.
    pub long_locks_permille: u64,
}

impl Default for GeneratorConfig {
    fn default() -> Self {
        GeneratorConfig {
            registers: 6,
            ops_per_register: 300,
            slow_transfers_percent: 5,
            slow_pairs_percent: 20,
            scans_percent: 40,
            totals_percent: 15,
            slow_lists_percent: 5,
            long_locks_permille: 0,
        }
    }
}

/// Returns a workload's initial rows. Registers and lists start empty.
pub fn initial_rows(workload: Workload) -> Vec<(Key, i64)> {
    match workload {
        Workload::Locks => (0..LOCKS).map(|n| (Key::Lock(n), 0)).collect(),
        Workload::Monotonic => (0..COUNTERS).map(|n| (Key::Counter(n), 0)).collect(),
        Workload::Bank | Workload::BankDeletes => {
            (0..ACCOUNTS).map(|n| (Key::Account(n), INITIAL_BALANCE)).collect()
        }
        Workload::Pairs => (0..PAIRS)
            .flat_map(|n| [(Key::PairA(n), pairs::INITIAL.0), (Key::PairB(n), pairs::INITIAL.1)])
            .collect(),
        _ => Vec::new(),
    }
}

/// The stream of operations of one workload, for all its clients together.
#[derive(Debug)]
pub struct Generator {
    workload: Workload,
    config: GeneratorConfig,
    rng: SeedRng,
    registers: Vec<Register>,
    next_register: u64,
    next_value: i64,
    /// The lists, sets or keys in use, with the next element of each.
    lists: Vec<(u64, i64)>,
    next_list: u64,
}

#[derive(Debug)]
struct Register {
    key: u64,
    left: u64,
    /// The latest values written, newest last: candidates for a compare-and-set.
    recent: Vec<i64>,
}

impl Generator {
    /// A generator which draws from `rng` and nothing else.
    pub fn new(workload: Workload, config: GeneratorConfig, rng: SeedRng) -> Self {
        let mut new = Generator {
            workload,
            config,
            rng,
            registers: Vec::new(),
            next_register: 0,
            next_value: 1,
            lists: Vec::new(),
            next_list: 0,
        };
        for _ in 0..config.registers {
            let register = new.fresh_register();
            new.registers.push(register);
        }
        new
    }

    /// The next operation.
    pub fn next_op(&mut self) -> ClientOp {
        match self.workload {
            Workload::Register => self.register_op(),
            Workload::Bank => self.bank_op(&[1, 2, 3, 4, 5]),
            Workload::BankDeletes => self.bank_op(&[INITIAL_BALANCE / 2, INITIAL_BALANCE]),
            Workload::Pairs => self.pairs_op(),
            Workload::SchemaChange if self.rng.percent(ALTER_PERCENT) => ClientOp::Alter,
            Workload::ListAppend | Workload::RwRegister | Workload::SchemaChange => self.lists_op(),
            Workload::LongFork
            | Workload::CausalReverse
            | Workload::Sequential
            | Workload::Copy => self.group_op(),
            Workload::Locks if self.rng.percent(25) => {
                ClientOp::Store { lock: self.rng.below(LOCKS) }
            }
            Workload::Locks | Workload::AdvisoryLocks => {
                let pause = self.rng.duration_between(Duration::ZERO, Duration::from_millis(20));
                let lock = self.rng.below(LOCKS);
                match self.workload {
                    Workload::Locks => ClientOp::Hold { lock, pause },
                    _ => ClientOp::HoldAdvisory { lock, pause },
                }
            }
            Workload::Set => self.set_op(),
            Workload::Monotonic => ClientOp::Increment { counter: self.rng.below(COUNTERS) },
            Workload::Phantom => self.claim_op(Guard::Search),
            Workload::Unique => self.claim_op(Guard::Unique),
            Workload::ForeignKey => self.claim_op(Guard::ForeignKey),
            Workload::Queue if self.rng.percent(50) => ClientOp::Dequeue,
            Workload::Queue => {
                self.next_value += 1;
                ClientOp::Enqueue { element: self.next_value }
            }
            Workload::Sequence => ClientOp::Generate,
        }
    }

    /// Returns the follow-up that the client runs through another node after `op` succeeds.
    pub fn sequel(&self, op: &ClientOp) -> Option<ClientOp> {
        let ClientOp::Txn { accesses, pause } = op else { return None };
        let [Access::Append { key, element }] = accesses[..] else { return None };
        let is_last = key % KEYS % GROUP == GROUP - 1;
        let accesses = vec![Access::Append { key: key + 1, element }];
        (self.workload == Workload::Sequential && !is_last)
            .then_some(ClientOp::Txn { accesses, pause: *pause })
    }

    /// Returns reads of all the workload's keys, to run after the faults end.
    pub fn final_reads(&self) -> Vec<ClientOp> {
        match self.workload {
            Workload::Register => {
                (0..self.next_register).map(|key| ClientOp::Read { key }).collect()
            }
            Workload::Bank | Workload::BankDeletes => vec![ClientOp::ReadAccounts { scan: true }],
            Workload::Pairs => (0..PAIRS).map(|pair| ClientOp::ReadPair { pair }).collect(),
            Workload::ListAppend | Workload::RwRegister | Workload::SchemaChange => {
                let all: Vec<u64> =
                    (0..self.next_list).map(|list| self.first_key() + list).collect();
                all.chunks(LISTS).map(|keys| self.reads_of(keys, Duration::ZERO)).collect()
            }
            Workload::LongFork
            | Workload::CausalReverse
            | Workload::Sequential
            | Workload::Copy => {
                let read = |group| self.reads_of(&self.members(group), Duration::ZERO);
                (0..self.next_list).map(read).collect()
            }
            Workload::Queue => vec![ClientOp::ReadQueue],
            Workload::Sequence => vec![ClientOp::Generate],
            Workload::Set => (0..self.next_list).map(|set| ClientOp::ReadSet { set }).collect(),
            Workload::Monotonic => {
                (0..COUNTERS).map(|counter| ClientOp::Increment { counter }).collect()
            }
            Workload::Locks
            | Workload::AdvisoryLocks
            | Workload::Phantom
            | Workload::Unique
            | Workload::ForeignKey => Vec::new(),
        }
    }

    /// Returns the workload's first key in the shared tables.
    fn first_key(&self) -> u64 {
        KEYS * match self.workload {
            Workload::LongFork | Workload::Copy => 1,
            Workload::CausalReverse => 2,
            Workload::Sequential => 3,
            Workload::SchemaChange => 4,
            _ => 0,
        }
    }

    /// The write of a value to a key: to a list, or to a register.
    fn write(&self, key: u64, value: i64) -> Access {
        match self.workload {
            Workload::RwRegister | Workload::Copy => Access::Put { key, value },
            _ => Access::Append { key, element: value },
        }
    }

    /// A transaction that reads these keys.
    fn reads_of(&self, keys: &[u64], pause: Duration) -> ClientOp {
        let accesses = keys.iter().map(|key| self.write(*key, 0).read()).collect();
        ClientOp::Txn { accesses, pause }
    }

    /// Returns a group's keys. COPY uses even keys, so that they share a table.
    fn members(&self, group: u64) -> [u64; GROUP as usize] {
        let step = if self.workload == Workload::Copy { 2 } else { 1 };
        std::array::from_fn(|place| self.first_key() + (group * GROUP + place as u64) * step)
    }

    /// Generates a claim. Consecutive claims sometimes share a key.
    fn claim_op(&mut self, guard: Guard) -> ClientOp {
        let side = *self.rng.pick(&[Side::A, Side::B]);
        // Usually advance: only one claim per key succeeds, and most of a seed's operations must.
        self.next_list += self.rng.below(3).min(1);
        ClientOp::Claim { key: self.next_list, side, guard }
    }

    fn register_op(&mut self) -> ClientOp {
        let place = self.rng.below(self.registers.len() as u64) as usize;
        if self.registers[place].left == 0 {
            self.registers[place] = self.fresh_register();
        }
        self.registers[place].left -= 1;
        let roll = self.rng.below(100);
        let register = &mut self.registers[place];
        let key = register.key;
        if roll < 50 {
            return ClientOp::Read { key };
        }
        let value = self.next_value;
        self.next_value += 1;
        let old = match register.recent.as_slice() {
            [] => None,
            [.., latest] if self.rng.percent(70) => Some(*latest),
            recent => Some(*self.rng.pick(recent)),
        };
        if register.recent.len() == 4 {
            register.recent.remove(0);
        }
        register.recent.push(value);
        match old {
            Some(old) if roll >= 85 => ClientOp::Cas { key, old, new: value },
            _ => ClientOp::Write { key, value },
        }
    }

    fn fresh_register(&mut self) -> Register {
        let key = self.next_register;
        self.next_register += 1;
        let limit = self.config.ops_per_register;
        let left = self.rng.between(limit - limit / 10, limit + limit / 10).max(1);
        Register { key, left, recent: Vec::new() }
    }

    fn bank_op(&mut self, amounts: &[i64]) -> ClientOp {
        if self.rng.percent(30) {
            if self.rng.percent(self.config.totals_percent) {
                return ClientOp::ReadTotal;
            }
            return ClientOp::ReadAccounts { scan: self.rng.percent(self.config.scans_percent) };
        }
        let from = self.rng.below(ACCOUNTS);
        let to = (from + self.rng.between(1, ACCOUNTS - 1)) % ACCOUNTS;
        let amount = *self.rng.pick(amounts);
        let (mode, pause) = self.mode(self.config.slow_transfers_percent, 6, 50);
        ClientOp::Transfer { from, to, amount, mode, pause }
    }

    fn pairs_op(&mut self) -> ClientOp {
        let pair = self.rng.below(PAIRS);
        let roll = self.rng.below(100);
        if roll < 30 {
            return ClientOp::ReadPair { pair };
        }
        let side = *self.rng.pick(&[Side::A, Side::B]);
        let (mode, pause) = self.mode(self.config.slow_pairs_percent, 10, 20);
        if roll < 65 {
            ClientOp::Deposit { pair, side, mode, pause }
        } else {
            ClientOp::Withdraw { pair, side, mode, pause }
        }
    }

    /// Generates one to four accesses. Newer lists get more, and the newest gets half.
    fn lists_op(&mut self) -> ClientOp {
        let count = self.rng.between(1, 4);
        let accesses = (0..count).map(|_| {
            let mut place = 0;
            while place + 1 < LISTS && self.rng.percent(50) {
                place += 1;
            }
            if self.rng.percent(50) {
                let (key, element) = self.element(place, LISTS, APPENDS);
                return self.write(self.first_key() + key, element);
            }
            let key = match self.lists.get(place) {
                Some((key, _)) => *key,
                None => self.element(place, LISTS, APPENDS).0,
            };
            self.write(self.first_key() + key, 0).read()
        });
        let mut accesses: Vec<Access> = accesses.collect();
        let (_, pause) = self.mode(self.config.slow_lists_percent, 6, 0);
        if let Some((_, before)) = accesses.split_last_mut().filter(|_| !pause.is_zero()) {
            // An append locks, too (GENERATOR-4).
            before.iter_mut().for_each(|access| *access = access.read());
        }
        ClientOp::Txn { accesses, pause }
    }

    /// Returns the list at `place` (zero is the newest) and its next unique element. A list with
    /// `share` elements is replaced.
    fn element(&mut self, place: usize, lists: usize, share: i64) -> (u64, i64) {
        let used_up = |(_, next): &(u64, i64)| *next > share;
        let mut place = place;
        if self.lists.get(place).is_none_or(used_up) {
            if place < self.lists.len() {
                self.lists.remove(place);
            }
            self.lists.insert(0, (self.next_list, 1));
            self.lists.truncate(lists);
            self.next_list += 1;
            place = 0;
        }
        let (key, next) = &mut self.lists[place];
        *next += 1;
        (*key, *next - 1)
    }

    /// Generates a write to the group or a shuffled read of its keys. Half of the reads pause
    /// before the last key, so two writes can intervene; the reader must not see only the second.
    fn group_op(&mut self) -> ClientOp {
        if self.next_list == 0 || self.rng.percent(30) {
            let share = match self.workload {
                Workload::Copy => 1,
                Workload::CausalReverse => GROUP as i64,
                _ => 12,
            };
            let (group, element) = self.element(0, 1, share);
            let keys = self.members(group);
            let key = match self.workload {
                Workload::Copy => return ClientOp::Copy { keys: keys.to_vec() },
                Workload::CausalReverse => keys[element as usize - 1],
                // The others follow: see [`Generator::sequel`].
                Workload::Sequential => keys[0],
                _ => *self.rng.pick(&keys),
            };
            let accesses = vec![Access::Append { key, element }];
            return ClientOp::Txn { accesses, pause: Duration::ZERO };
        }
        let mut keys = self.members(self.next_list - 1);
        self.rng.shuffle(&mut keys);
        let rest = if self.rng.percent(50) { FORK_REST } else { Duration::ZERO };
        self.reads_of(&keys, self.rng.duration_between(Duration::ZERO, rest))
    }

    fn set_op(&mut self) -> ClientOp {
        if self.next_list == 0 || self.rng.percent(60) {
            let (set, element) = self.element(0, 1, ADDITIONS);
            return ClientOp::Add { set, element };
        }
        ClientOp::ReadSet { set: self.next_list - 1 }
    }

    /// Slow and plain (GENERATOR-4), or fast and locking or plain.
    fn mode(
        &self,
        slow_percent: u64,
        longest_seconds: u64,
        locking_percent: u64,
    ) -> (ReadMode, Duration) {
        if self.rng.percent(slow_percent) {
            let longest = Duration::from_secs(longest_seconds);
            return (ReadMode::Plain, self.rng.duration_between(Duration::from_secs(1), longest));
        }
        if !self.rng.percent(locking_percent) {
            return (ReadMode::Plain, Duration::ZERO);
        }
        let long = self.config.long_locks_permille;
        if long > 0 && self.rng.below(1_000) < long {
            let [least, most] = LONG_LOCK;
            return (ReadMode::Locking, self.rng.duration_between(least, most));
        }
        let rest = if self.rng.percent(LOCKED_REST_PERCENT) { LOCKED_REST } else { Duration::ZERO };
        (ReadMode::Locking, self.rng.duration_between(Duration::ZERO, rest))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn generator(seed: u64, workload: Workload) -> Generator {
        let rng = SeedRng::stream(seed, "generator", 0);
        Generator::new(workload, GeneratorConfig::default(), rng)
    }

    fn ops(seed: u64, workload: Workload) -> Vec<ClientOp> {
        let mut generator = generator(seed, workload);
        (0..10_000).map(|_| generator.next_op()).collect()
    }

    fn share(ops: &[ClientOp], what: impl Fn(&ClientOp) -> bool) -> usize {
        ops.iter().filter(|op| what(op)).count() * 100 / ops.len()
    }

    #[test]
    fn the_seed_decides_every_operation() {
        for (_, workload) in Workload::ALL {
            assert_eq!(ops(1, workload), ops(1, workload));
            // That one has a single operation.
            assert_eq!(ops(1, workload) == ops(2, workload), workload == Workload::Sequence);
        }
    }

    #[test]
    fn registers_get_their_mix_unique_values_and_short_histories() {
        let ops = ops(3, Workload::Register);
        let mut written = BTreeSet::new();
        let mut per_key: BTreeMap<u64, u64> = BTreeMap::new();
        for op in &ops {
            let (key, value) = match *op {
                ClientOp::Read { key } => (key, None),
                ClientOp::Write { key, value } => (key, Some(value)),
                ClientOp::Cas { key, old, new } => {
                    assert!(written.contains(&old));
                    (key, Some(new))
                }
                _ => panic!("{op:?} is of another workload"),
            };
            *per_key.entry(key).or_default() += 1;
            assert!(value.is_none_or(|value| written.insert(value)), "GENERATOR-2");
        }
        assert!((48..=52).contains(&share(&ops, |op| op.f() == "read")));
        assert!((33..=37).contains(&share(&ops, |op| op.f() == "write")));
        assert!((13..=17).contains(&share(&ops, |op| op.f() == "cas")));
        assert!(per_key.values().all(|count| *count <= 330), "GENERATOR-3");
        assert!(per_key.len() > 25);
    }

    #[test]
    fn no_element_is_appended_twice_and_lists_stay_short() {
        for workload in [Workload::ListAppend, Workload::LongFork] {
            let mut appended = BTreeSet::new();
            let mut longest = 0;
            for op in ops(6, workload) {
                let ClientOp::Txn { accesses, pause } = op else {
                    panic!("{op:?} is no transaction")
                };
                assert!((1..=4).contains(&accesses.len()));
                let appends = |access: &Access| matches!(access, Access::Append { .. });
                let before = &accesses[..accesses.len() - 1];
                assert!(pause.is_zero() || !before.iter().any(appends), "GENERATOR-4");
                for access in accesses {
                    if let Access::Append { key, element } = access {
                        assert!(appended.insert((key, element)));
                        longest = longest.max(element);
                    }
                }
            }
            assert!(appended.len() > 2_000 && longest <= APPENDS, "{workload:?}: {longest}");
        }
    }

    #[test]
    fn every_workload_ends_by_reading_its_writes() {
        for (name, workload) in Workload::ALL {
            let mut generator = generator(7, workload);
            (0..1_000).for_each(|_| drop(generator.next_op()));
            let reads = generator.final_reads();
            let none =
                ["locks", "advisory-locks", "phantom", "unique", "foreign-key"].contains(&name);
            assert_eq!(reads.is_empty(), none, "{name}");
        }
    }

    #[test]
    fn slow_transactions_are_plain_and_of_the_promised_share() {
        for (workload, longest, percent) in [(Workload::Bank, 6, 5), (Workload::Pairs, 10, 20)] {
            let (mut slow, mut all, mut locking) = (0, 0, 0);
            for op in ops(4, workload) {
                let (mode, pause) = match op {
                    ClientOp::Transfer { from, to, amount, mode, pause } => {
                        assert!(from != to && from.max(to) < ACCOUNTS && (1..=5).contains(&amount));
                        (mode, pause)
                    }
                    ClientOp::Deposit { pair, mode, pause, .. }
                    | ClientOp::Withdraw { pair, mode, pause, .. } => {
                        assert!(pair < PAIRS);
                        (mode, pause)
                    }
                    _ => continue,
                };
                all += 1;
                locking += u64::from(mode == ReadMode::Locking);
                if mode == ReadMode::Locking {
                    assert!(pause <= LOCKED_REST, "GENERATOR-4");
                } else if pause > Duration::ZERO {
                    slow += 1;
                    assert!((1..=longest).contains(&pause.as_secs()));
                }
            }
            assert!((percent - 2..=percent + 2).contains(&(slow * 100 / all)), "{slow} of {all}");
            assert!(locking * 10 > all && locking * 2 < all);
        }
    }

    #[test]
    fn final_reads_cover_all_touched_keys() {
        let mut generator = generator(5, Workload::Register);
        let touched: BTreeSet<u64> = (0..5_000)
            .filter_map(|_| match generator.next_op() {
                ClientOp::Read { key } => Some(key),
                _ => None,
            })
            .collect();
        let read = generator.final_reads();
        assert!(touched.iter().all(|key| read.contains(&ClientOp::Read { key: *key })));
        assert_eq!(initial_rows(Workload::Bank).iter().map(|row| row.1).sum::<i64>(), 800);
        assert_eq!(initial_rows(Workload::Pairs).len(), 8);
    }
}
