//! A model of a subscriber, which checks a stream as it applies it.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};

use super::message::{Message, Tuple};

/// The columns that every table starts with: the primary key, an amount and a unique value.
const COLUMNS: [&str; 3] = ["id", "balance", "label"];
/// The table whose balances have a constant sum.
const ACCOUNTS: &str = "account";

/// Each table's rows, as the balance and the label by ID.
pub(super) type Tables = BTreeMap<String, BTreeMap<i64, (i64, Option<i64>)>>;
/// A message with its LSN.
pub(super) type Sent = (u64, Vec<u8>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) changes: u64,
    pub(super) truncations: u64,
    pub(super) repeats: u64,
}

pub(super) struct Subscriber {
    tables: Tables,
    total: i64,
    /// Each applied transaction without its Relation messages, by the LSN of its Commit message.
    applied: BTreeMap<u64, Vec<Sent>>,
    pub(super) counts: Counts,
}

/// The name and the column count of each relation that one stream has described.
type Relations = BTreeMap<u32, (String, usize)>;

fn total(tables: &Tables) -> i64 {
    tables.get(ACCOUNTS).into_iter().flatten().map(|(_, (balance, _))| balance).sum()
}

impl Subscriber {
    pub(super) fn new(snapshot: Tables) -> Self {
        let (total, counts) = (total(&snapshot), Counts::default());
        Subscriber { tables: snapshot, total, applied: BTreeMap::new(), counts }
    }

    /// Returns the LSNs of the applied Commit messages, in ascending order.
    pub(super) fn commits(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.applied.keys().copied()
    }

    /// Checks and applies one stream, which may start with transactions that were sent before.
    pub(super) fn receive(&mut self, stream: &[Sent]) -> Result<()> {
        let (mut relations, mut last) = (Relations::new(), 0);
        let (mut open, mut previous): (Vec<(Sent, Message)>, _) = (Vec::new(), None);
        for sent @ (lsn, data) in stream {
            let message = Message::parse(data).with_context(|| format!("at LSN {lsn:x}"))?;
            let is_begin = matches!(message, Message::Begin { .. });
            ensure!(is_begin == open.is_empty(), "the message at {lsn:x} is out of place");
            if !matches!(message, Message::Relation { .. }) {
                ensure!(*lsn > last, "LSN {lsn:x} follows {last:x}");
                last = *lsn;
            }
            let is_commit = matches!(message, Message::Commit { .. });
            open.push((sent.clone(), message));
            if is_commit {
                if let Some(previous) = previous.replace(*lsn) {
                    let mut between = self.applied.range(previous + 1..*lsn);
                    ensure!(between.next().is_none(), "a repeat skips a commit before {lsn:x}");
                }
                self.commit(&mut relations, *lsn, std::mem::take(&mut open))
                    .with_context(|| format!("in the transaction that ends at {lsn:x}"))?;
            }
        }
        ensure!(open.is_empty(), "the stream ends within a transaction");
        Ok(())
    }

    fn commit(
        &mut self,
        relations: &mut Relations,
        end: u64,
        all: Vec<(Sent, Message)>,
    ) -> Result<()> {
        match (all.first(), all.last()) {
            (
                Some((_, Message::Begin { commit: one })),
                Some((_, Message::Commit { commit: other })),
            ) if one == other => {}
            _ => bail!("Begin and Commit name different LSNs"),
        }
        let is_repeat = self.commits().next_back().is_some_and(|last| end <= last);
        let mut kept = Vec::new();
        for (sent, message) in all {
            if let Message::Relation { oid, name, columns } = message {
                ensure!(columns.iter().take(COLUMNS.len()).eq(COLUMNS), "{name} has {columns:?}");
                relations.insert(oid, (name, columns.len()));
                continue;
            }
            if !is_repeat {
                self.apply(relations, message).with_context(|| format!("at LSN {:x}", sent.0))?;
            }
            kept.push(sent);
        }
        if is_repeat {
            let first = self.applied.get(&end).context("it is new, but precedes an applied one")?;
            ensure!(*first == kept, "a repeat differs: first {first:x?}, then {kept:x?}");
            self.counts.repeats += 1;
            return Ok(());
        }
        self.applied.insert(end, kept);
        let now = total(&self.tables);
        ensure!(now == self.total, "the total is {now} instead of {}", self.total);
        Ok(())
    }

    fn apply(&mut self, relations: &Relations, message: Message) -> Result<()> {
        let described = |oid: u32| relations.get(&oid).context("no Relation message came first");
        let (oid, old, new): (_, Option<Tuple>, Option<Tuple>) = match message {
            Message::Insert { oid, new } => (oid, None, Some(new)),
            Message::Update { oid, old, new } => {
                (oid, old.or_else(|| Some(new.clone())), Some(new))
            }
            Message::Delete { oid, old } => (oid, Some(old), None),
            Message::Truncate { oids } => {
                self.counts.truncations += 1;
                for oid in oids {
                    self.tables.remove(&described(oid)?.0);
                }
                return Ok(());
            }
            Message::Begin { .. } | Message::Commit { .. } | Message::Relation { .. } => {
                return Ok(());
            }
        };
        self.counts.changes += 1;
        let (name, width) = described(oid)?;
        let rows = self.tables.entry(name.clone()).or_default();
        for tuple in old.iter().chain(&new) {
            ensure!(tuple.len() == *width, "{name} has {width} columns, but got {tuple:?}");
        }
        if let Some(old) = old {
            ensure!(old[0].and_then(|id| rows.remove(&id)).is_some(), "{name} has no row {old:?}");
        }
        if let Some(new) = new {
            let [Some(id), Some(balance), label, ..] = new[..] else {
                bail!("{name} got NULL in {new:?}");
            };
            let is_taken = label.is_some() && rows.values().any(|(_, other)| *other == label);
            ensure!(!is_taken, "{name} already has the label of {new:?}");
            ensure!(rows.insert(id, (balance, label)).is_none(), "{name} already has the ID {id}");
        }
        Ok(())
    }

    /// Fails unless the subscriber has exactly these rows.
    pub(super) fn compare(&self, expected: &Tables) -> Result<()> {
        for (name, rows) in expected.iter().chain(&self.tables) {
            for id in rows.keys() {
                let [own, other] = [&self.tables, expected].map(|all| all.get(name)?.get(id));
                ensure!(own == other, "row {id} of {name} is {own:?} instead of {other:?}");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts(rows: &[[i64; 3]]) -> Tables {
        let rows = rows.iter().map(|[id, balance, label]| (*id, (*balance, Some(*label))));
        Tables::from([(ACCOUNTS.to_owned(), rows.collect())])
    }

    fn change(kinds: &str, values: &[i64]) -> Vec<u8> {
        let &[kind, tuple] = kinds.as_bytes() else { panic!("two letters") };
        let mut data = vec![kind, 0, 0, 0, 7, tuple, 0, values.len() as u8];
        for text in values.iter().map(i64::to_string) {
            data.extend([b't', 0, 0, 0, text.len() as u8].into_iter().chain(text.bytes()));
        }
        data
    }

    fn transaction(first: u64, changes: &[Vec<u8>]) -> Vec<Sent> {
        let commit = (first + changes.len() as u64 + 1).to_be_bytes();
        let mut relation = b"R\0\0\0\x07public\0account\0d\0\x03".to_vec();
        for name in COLUMNS {
            relation.extend([&[0][..], name.as_bytes(), &[0; 9]].concat());
        }
        let begin = [&b"B"[..], &commit, &[0; 12]].concat();
        let end = [&b"C\0"[..], &commit, &[0; 16]].concat();
        let all = [begin].into_iter().chain(changes.iter().cloned()).chain([end]);
        let mut sent: Vec<Sent> = (first..).zip(all).collect();
        sent.insert(1, (first, relation));
        sent
    }

    fn transfer(first: u64, amount: i64) -> Vec<Sent> {
        transaction(first, &[change("UN", &[1, 5 - amount, 1]), change("UN", &[2, 5 + amount, 2])])
    }

    fn subscriber() -> Subscriber {
        Subscriber::new(accounts(&[[1, 5, 1], [2, 5, 2]]))
    }

    #[test]
    fn a_correct_stream_may_repeat_transactions() {
        let mut subscriber = subscriber();
        let swap = [("DK", [1, 0, 0]), ("UN", [2, 6, 1]), ("IN", [1, 4, 2])];
        let swap = transaction(20, &swap.map(|(kinds, values)| change(kinds, &values)));
        subscriber.receive(&transfer(10, 1)).unwrap();
        subscriber.receive(&[transfer(10, 1), swap].concat()).unwrap();
        subscriber.compare(&accounts(&[[1, 4, 2], [2, 6, 1]])).unwrap();
        assert_eq!(subscriber.counts.repeats, 1);
        for wrong in [&[[1, 4, 2]][..], &[[1, 4, 2], [2, 6, 1], [3, 0, 3]], &[[1, 5, 2], [2, 5, 1]]]
        {
            assert!(subscriber.compare(&accounts(wrong)).is_err());
        }
    }

    #[test]
    fn faulty_streams_are_found() {
        let one = |kinds, values: &[i64]| transaction(50, &[change(kinds, values)]);
        let edited = |edit: fn(&mut Vec<Sent>)| {
            let mut stream = transfer(50, 4);
            edit(&mut stream);
            stream
        };
        let faults = [
            (one("UN", &[1, 0, 1]), "the total is"),
            (one("UN", &[1, 2, 2]), "already has the label"),
            (one("IN", &[1, 0, 9]), "already has the ID"),
            (one("DK", &[3, 0, 0]), "has no row"),
            (one("IN", &[3, 0, 3, 0]), "has 3 columns"),
            (transaction(50, &[b"T\0\0\0\x01\0\0\0\0\x07".to_vec()]), "the total is 0"),
            (transfer(30, 4), "a repeat differs"),
            (transfer(29, 3), "precedes an applied one"),
            ([transfer(10, 1), transfer(30, 3)].concat(), "skips a commit"),
            ([transfer(60, 1), transfer(50, 1)].concat(), "follows"),
            (edited(|stream| stream[3].0 = stream[2].0), "follows"),
            (edited(|stream| stream.truncate(3)), "ends within"),
            (edited(|stream| drop(stream.remove(0))), "out of place"),
            (edited(|stream| drop(stream.remove(1))), "no Relation message"),
            (edited(|stream| stream[0].1[8] += 1), "different LSNs"),
            (edited(|stream| stream[2].1.push(0)), "too many"),
        ];
        for (stream, expected) in faults {
            let mut subscriber = subscriber();
            subscriber
                .receive(&[transfer(10, 1), transfer(20, 2), transfer(30, 3)].concat())
                .unwrap();
            let error = format!("{:#}", subscriber.receive(&stream).expect_err(expected));
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
