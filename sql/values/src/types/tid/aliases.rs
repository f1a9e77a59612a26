//! Six-byte aliases for long `ctid` values, which drivers cannot decode.
//!
//! No function of 48 bits can tell all keys apart. So a node remembers which `ctid` it has sent
//! under each alias, and never has one alias for two. Aliases are private to a login role, because
//! they disclose keys. An alias is a hash, so that a node does not mistake another node's for its own.
//!
//! A full node forgets the oldest aliases of the session that holds the most, in the role that holds
//! the most. A session therefore keeps its equal share, whatever others read.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

use crate::types::{Datum, TypeId};

/// The memory for a node's aliases.
const NODE_BYTES: usize = 128 << 20;
/// The memory of an entry besides its key.
const ENTRY_BYTES: usize = 96;
/// The top two bits of the block and the top three of the offset, and their value in an alias. Neither
/// a `ctid` nor a page of PostgreSQL has such an offset, and both numbers fit signed integers.
const MARK_BITS: u64 = 0xc000_0000_e000;
const MARK: u64 = 0x4000_0000_2000;
/// Stands for all of a role's sessions that have ended. A pool may use their aliases in its others.
const ENDED: u64 = 0;

/// A node's aliases.
#[derive(Clone, Default)]
pub struct NodeAliases(Arc<Mutex<Table>>);

/// A node's aliases, as one session sees them.
#[derive(Clone, Default)]
pub struct RowAliases(Arc<Holder>);

#[derive(Default)]
struct Holder {
    role: u32,
    session: u64,
    node: NodeAliases,
    is_used: AtomicBool,
    /// Set if the client is connected to another node: the aliases of which that node has not heard.
    unreported: OnceLock<Mutex<Vec<Bytes>>>,
}

#[derive(Default)]
struct Table {
    /// By role and alias: the `ctid`, and the number of its entries in `holdings`.
    addresses: BTreeMap<(u32, u64), (Datum, usize)>,
    /// By role and session.
    holdings: BTreeMap<u32, BTreeMap<u64, Holding>>,
    bytes: usize,
    last_session: u64,
}

#[derive(Default)]
struct Holding {
    /// The aliases in the order in which they were sent, each with its share of `bytes`.
    sent: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl Table {
    /// Forgets the oldest eighth of the largest holding.
    fn evict(&mut self) {
        let total =
            |sessions: &BTreeMap<u64, Holding>| sessions.values().map(|it| it.bytes).sum::<usize>();
        let largest = self.holdings.iter_mut().max_by_key(|(_, sessions)| total(sessions));
        let Some((role, sessions)) = largest else { return };
        let Some(holding) = sessions.values_mut().max_by_key(|it| it.bytes) else { return };
        let count = holding.sent.len().div_ceil(8);
        for (alias, bytes) in holding.sent.drain(..count) {
            (holding.bytes, self.bytes) = (holding.bytes - bytes, self.bytes - bytes);
            if let Entry::Occupied(mut known) = self.addresses.entry((*role, alias)) {
                known.get_mut().1 -= 1;
                if known.get().1 == 0 {
                    known.remove();
                }
            }
        }
        holding.sent.shrink_to(2 * holding.sent.len());
    }
}

/// Returns whether a `tid` has the form of an alias.
pub fn is_alias(tid: &Datum) -> bool {
    super::number_of(tid).is_some_and(|number| number & MARK_BITS == MARK)
}

fn long_bytes(tid: &Datum) -> Option<&[u8]> {
    match tid {
        Datum::Packed(TypeId::Tid, bytes) if bytes.len() > super::LONG.len() => Some(bytes),
        _ => None,
    }
}

fn candidate(bytes: &[u8], attempt: u32) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u32(attempt);
    hasher.write(bytes);
    (hasher.finish() >> 16) & !MARK_BITS | MARK
}

impl NodeAliases {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the aliases of a new session of a role.
    pub fn open(&self, role: u32) -> RowAliases {
        let mut table = self.lock();
        table.last_session += 1;
        let session = table.last_session;
        let is_used = AtomicBool::new(false);
        let unreported = OnceLock::new();
        RowAliases(Arc::new(Holder { role, session, node: self.clone(), is_used, unreported }))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let mut table = self.node.lock();
        if let Some(sessions) = table.holdings.get_mut(&self.role)
            && let Some(own) = sessions.remove(&self.session)
        {
            let ended = sessions.entry(ENDED).or_default();
            ended.sent.extend(own.sent);
            ended.bytes += own.bytes;
        }
    }
}

impl RowAliases {
    /// True once the session has received an alias, which only this node can resolve.
    pub fn is_used(&self) -> bool {
        self.0.is_used.load(Ordering::Relaxed)
    }

    /// Returns the alias of a long `tid`, and any other value unchanged.
    pub fn shorten(&self, tid: &Datum) -> Datum {
        let Some(bytes) = long_bytes(tid) else { return tid.clone() };
        let Holder { role, session, node, is_used, unreported } = &*self.0;
        is_used.store(true, Ordering::Relaxed);
        let (mut table, mut attempt) = (node.lock(), 0);
        let size = ENTRY_BYTES + bytes.len();
        while table.bytes > 0 && table.bytes + size > NODE_BYTES {
            table.evict();
        }
        let alias = loop {
            let alias = candidate(bytes, attempt);
            let (owner, count) = table.addresses.entry((*role, alias)).or_insert((tid.clone(), 0));
            if owner == tid {
                *count += 1;
                break alias;
            }
            attempt += 1;
        };
        table.bytes += size;
        let holding = table.holdings.entry(*role).or_default().entry(*session).or_default();
        holding.sent.push_back((alias, size));
        holding.bytes += size;
        if let Some(unreported) = unreported.get() {
            let entry = [&alias.to_le_bytes()[..], bytes].concat().into();
            unreported.lock().unwrap_or_else(PoisonError::into_inner).push(entry);
        }
        super::short(alias)
    }

    /// Returns the aliases since the last call, for [`RowAliases::adopt`] on another node. The first
    /// call begins to record them.
    pub fn take_unreported(&self) -> Vec<Bytes> {
        let unreported = self.0.unreported.get_or_init(Mutex::default);
        std::mem::take(&mut *unreported.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Remembers an alias that another node has sent to this session's client.
    pub fn adopt(&self, entry: &[u8]) {
        let Some((alias, bytes)) = entry.split_first_chunk() else { return };
        let own = self.shorten(&Datum::Packed(TypeId::Tid, bytes.into()));
        let alias = u64::from_le_bytes(*alias);
        if super::number_of(&own) != Some(alias) {
            // The role has now received this alias for two rows, so it must name neither.
            self.0.node.lock().addresses.remove(&(self.0.role, alias));
        }
    }

    /// Returns the `tid` that the role received under an alias, unless the node has forgotten it.
    pub fn resolve(&self, alias: &Datum) -> Option<Datum> {
        let key = (self.0.role, super::number_of(alias)?);
        self.0.node.lock().addresses.get(&key).map(|(tid, _)| tid.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::tid::of_row;

    fn wide(number: usize) -> Datum {
        of_row(&[Datum::text(format!("{number}{}", " ".repeat(1 << 20)))], 3)
    }

    #[test]
    fn a_taken_alias_is_not_given_to_another_row() {
        let node = NodeAliases::default();
        let aliases = node.open(0);
        let (one, other) = (of_row(&[Datum::text("a")], 3), of_row(&[Datum::text("b")], 3));
        let wanted = candidate(long_bytes(&other).unwrap(), 0);
        node.lock().addresses.insert((0, wanted), (one.clone(), 1));
        let alias = aliases.shorten(&other);
        assert!(is_alias(&alias));
        assert_eq!(aliases.resolve(&alias), Some(other));
        assert_eq!(aliases.resolve(&super::super::short(wanted)), Some(one));
        assert_eq!(node.open(1).resolve(&alias), None);
    }

    #[test]
    fn an_adopted_alias_names_its_row_or_none() {
        let (host, gateway) = (NodeAliases::default().open(0), NodeAliases::default().open(0));
        assert!(host.take_unreported().is_empty());
        let rows = ["a", "b", "c"].map(|key| of_row(&[Datum::text(key)], 3));
        let aliases = [host.shorten(&rows[0]), host.shorten(&rows[1])];
        let taken = super::super::number_of(&aliases[1]).unwrap();
        gateway.0.node.lock().addresses.insert((0, taken), (rows[2].clone(), 1));
        host.take_unreported().iter().for_each(|entry| gateway.adopt(entry));
        assert_eq!(aliases.map(|it| gateway.resolve(&it)), [Some(rows[0].clone()), None]);
    }

    #[test]
    fn a_session_that_fills_the_node_loses_only_its_own_oldest_aliases() {
        let node = NodeAliases::default();
        let (greedy, same_role, other_role) = (node.open(1), node.open(1), node.open(2));
        let kept = [same_role.shorten(&wide(1000)), other_role.shorten(&wide(1001))];
        let of_ended = node.open(1).shorten(&wide(1002));
        let sent: Vec<_> = (0..140).map(|number| greedy.shorten(&wide(number))).collect();
        assert!(node.lock().bytes <= NODE_BYTES);
        assert!(greedy.resolve(&sent[0]).is_none());
        assert!(greedy.resolve(&sent[40]) == Some(wide(40)));
        assert!(same_role.resolve(&kept[0]) == Some(wide(1000)));
        assert!(other_role.resolve(&kept[1]) == Some(wide(1001)));
        assert!(same_role.resolve(&of_ended) == Some(wide(1002)));
    }

    #[test]
    fn the_many_sessions_of_one_role_spare_another_role() {
        let node = NodeAliases::default();
        let other = node.open(2);
        let kept: Vec<_> = (1000..1010).map(|number| other.shorten(&wide(number))).collect();
        let sessions: Vec<_> = (0..140).map(|_| node.open(1)).collect();
        for (number, session) in sessions.iter().enumerate() {
            session.shorten(&wide(number));
        }
        assert!(kept.iter().all(|alias| other.resolve(alias).is_some()));
    }
}
