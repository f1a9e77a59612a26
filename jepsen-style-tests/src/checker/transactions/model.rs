//! Anomalies, and the isolation levels that forbid them.

use std::fmt;

/// Classes of dependency cycles, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// Write cycle: only write-write dependencies.
    G0,
    /// Transactions have seen one another's writes.
    G1c,
    /// One anti-dependency: a transaction saw a state that never existed.
    GSingle,
    /// Several anti-dependencies, none adjacent.
    GNonadjacent,
    /// Adjacent anti-dependencies, as in write skew.
    G2Item,
}

/// The weakest order that a cycle needs beside the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// Data dependencies only.
    Data,
    /// The order of each client's transactions.
    Process,
    /// Real time.
    Realtime,
}

/// Something that some isolation level forbids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phenomenon {
    /// A read returns a value that was never written.
    Garbage,
    /// Aborted read: a read returns a failed transaction's write.
    G1a,
    /// Intermediate read: a read returns another transaction's non-final write.
    G1b,
    /// A read shows an element twice.
    DuplicateElements,
    /// Two reads show the same list in two orders.
    IncompatibleOrder,
    /// A committed write builds on an aborted one.
    DirtyUpdate,
    /// A transaction reads its own later write.
    FutureRead,
    /// A transaction does not see its own writes, or sees a key change without having written it.
    Internal,
    /// Several transactions read the same version of a key, and all of them overwrote it.
    LostUpdate,
    /// A read misses a write acknowledged or observed before its transaction began.
    StaleKey,
    /// A cycle of dependencies.
    Cycle(Shape, Order),
}

impl Phenomenon {
    /// Explains it to a reader who does not know Adya's names.
    pub fn definition(self) -> String {
        let definition = match self {
            Phenomenon::Garbage => "A read returned a value that no transaction wrote.",
            Phenomenon::G1a => "Aborted read: a transaction read a write of one that failed.",
            Phenomenon::G1b => {
                "Intermediate read: a transaction read a value that its writer changed again \
                 before committing."
            }
            Phenomenon::DuplicateElements => "A read shows twice what was appended once.",
            Phenomenon::IncompatibleOrder => {
                "Two reads of a list disagree on the order of its elements, or on which were \
                 appended."
            }
            Phenomenon::DirtyUpdate => "A committed write builds on a write that failed.",
            Phenomenon::FutureRead => "A transaction read a value before it wrote that value.",
            Phenomenon::Internal => {
                "A transaction missed its own write, or saw a key change that it had not written, \
                 as in a non-repeatable read."
            }
            Phenomenon::LostUpdate => {
                "Two transactions read the same version of a key and both wrote it, so one did not \
                 see the write of the other."
            }
            Phenomenon::StaleKey => {
                "A transaction missed a write to a key that was acknowledged or read before it began."
            }
            Phenomenon::Cycle(Shape::G0, _) => {
                "Write cycle: each transaction overwrote the one before it (ww), so none came first."
            }
            Phenomenon::Cycle(Shape::G1c, _) => {
                "Circular information flow: each transaction read (wr) or overwrote (ww) a write of \
                 the one before it, so none came first."
            }
            Phenomenon::Cycle(Shape::GSingle, _) => {
                "Read skew: a transaction missed a write of another (rw), yet depends on that one \
                 by what it read (wr) or overwrote (ww)."
            }
            Phenomenon::Cycle(Shape::GNonadjacent, _) => {
                "A cycle with several missed writes (rw), no two in a row. In a long fork, for \
                 example, readers see two writes in opposite orders."
            }
            Phenomenon::Cycle(Shape::G2Item, _) => {
                "Write skew: a cycle in which two transactions in a row each missed a write of the \
                 next (rw), so no serial order explains their reads."
            }
        };
        let order = match self {
            Phenomenon::Cycle(_, Order::Process) => {
                " One step of the cycle is only the order of a client's transactions."
            }
            Phenomenon::Cycle(_, Order::Realtime) => {
                " One step of the cycle is only that a transaction ended before another began."
            }
            _ => "",
        };
        format!("{definition}{order}")
    }
}

impl fmt::Display for Phenomenon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Phenomenon::Garbage => "garbage-read",
            Phenomenon::G1a => "G1a",
            Phenomenon::G1b => "G1b",
            Phenomenon::DuplicateElements => "duplicate-elements",
            Phenomenon::IncompatibleOrder => "incompatible-order",
            Phenomenon::DirtyUpdate => "dirty-update",
            Phenomenon::FutureRead => "future-read",
            Phenomenon::Internal => "internal",
            Phenomenon::LostUpdate => "lost-update",
            Phenomenon::StaleKey => "stale-key",
            Phenomenon::Cycle(Shape::G0, _) => "G0",
            Phenomenon::Cycle(Shape::G1c, _) => "G1c",
            Phenomenon::Cycle(Shape::GSingle, _) => "G-single",
            Phenomenon::Cycle(Shape::GNonadjacent, _) => "G-nonadjacent",
            Phenomenon::Cycle(Shape::G2Item, _) => "G2-item",
        };
        let suffix = match self {
            Phenomenon::Cycle(_, Order::Process) => "-process",
            Phenomenon::Cycle(_, Order::Realtime) => "-realtime",
            _ => "",
        };
        write!(f, "{name}{suffix}")
    }
}

/// A consistency model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Model {
    /// Only committed data is visible (Adya's PL-2).
    ReadCommitted,
    /// Items read stay unchanged (PL-2.99). Stronger than PostgreSQL's REPEATABLE READ, which is
    /// snapshot isolation.
    RepeatableRead,
    /// Reads use one snapshot, and concurrent transactions write disjoint keys (PL-SI).
    SnapshotIsolation,
    /// As if transactions had run one after another (PL-3).
    Serializable,
    /// Serializable, and each key is linearizable. This is Meridian's guarantee.
    LinearizableKeys,
    /// Serializable in an order consistent with real time.
    StrictSerializable,
}

impl Model {
    /// All models with their names.
    pub const ALL: [(&'static str, Model); 6] = [
        ("read-committed", Model::ReadCommitted),
        ("repeatable-read", Model::RepeatableRead),
        ("snapshot-isolation", Model::SnapshotIsolation),
        ("serializable", Model::Serializable),
        ("linearizable-keys", Model::LinearizableKeys),
        ("strict-serializable", Model::StrictSerializable),
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// Returns true if this model forbids the phenomenon.
    pub fn forbids(self, phenomenon: Phenomenon) -> bool {
        let (shape, order) = match phenomenon {
            Phenomenon::Internal | Phenomenon::LostUpdate => return self > Model::ReadCommitted,
            Phenomenon::StaleKey => return self >= Model::LinearizableKeys,
            Phenomenon::Cycle(shape, order) => (shape, order),
            _ => return true,
        };
        let worst_allowed = match self {
            Model::ReadCommitted => Some(Shape::GSingle),
            Model::SnapshotIsolation => Some(Shape::G2Item),
            _ => None,
        };
        let ordered = order == Order::Data || self == Model::StrictSerializable;
        ordered && worst_allowed.is_none_or(|allowed| shape < allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_forbid_adyas_anomalies() {
        let forbidden = |shape, order| -> Vec<&str> {
            let phenomenon = Phenomenon::Cycle(shape, order);
            let by = Model::ALL.into_iter().filter(|(_, model)| model.forbids(phenomenon));
            by.map(|(name, _)| name).collect()
        };
        assert_eq!(forbidden(Shape::G1c, Order::Data).len(), 6);
        let all_but_committed = &forbidden(Shape::G0, Order::Data)[1..];
        assert_eq!(forbidden(Shape::GSingle, Order::Data), all_but_committed);
        assert_eq!(
            forbidden(Shape::G2Item, Order::Data),
            ["repeatable-read", "serializable", "linearizable-keys", "strict-serializable"]
        );
        assert_eq!(forbidden(Shape::G0, Order::Realtime), ["strict-serializable"]);
        assert_eq!(
            Phenomenon::Cycle(Shape::GSingle, Order::Process).to_string(),
            "G-single-process"
        );
        for (name, model) in Model::ALL {
            assert_eq!(model.name(), name);
            assert_eq!(model.forbids(Phenomenon::StaleKey), model >= Model::LinearizableKeys);
        }
    }
}
