//! The kinds of faults.

use std::time::Duration;

use kv::ids::NodeId;

use crate::value::Value;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// See [`Fault::Crash`].
    Crash,
    /// See [`Fault::CrashAll`].
    CrashAll,
    /// See [`Fault::Isolate`].
    Isolate,
    /// See [`Fault::CutOneWay`].
    CutOneWay,
    /// See [`Fault::Partition`].
    Partition,
    /// See [`Fault::MajorityRing`].
    MajorityRing,
    /// See [`Fault::SlowLinks`].
    SlowLinks,
    /// See [`Fault::DuplicateAndReorder`].
    DuplicateAndReorder,
    /// See [`Fault::ClockOffset`].
    ClockOffset,
    /// See [`Fault::ClockRate`].
    ClockRate,
    /// See [`Fault::ClockBeyond`].
    ClockBeyond,
    /// See [`Fault::ClockStep`].
    ClockStep,
    /// See [`Fault::CommitsAhead`].
    CommitsAhead,
    /// See [`Fault::Pause`].
    Pause,
    /// See [`Fault::BlackHole`].
    BlackHole,
    /// See [`Fault::DiskFull`].
    DiskFull,
    /// See [`Fault::DiskShort`].
    DiskShort,
    /// See [`Fault::DiskRot`].
    DiskRot,
    /// See [`Fault::BadBlock`].
    BadBlock,
    /// See [`Fault::EngineStall`].
    EngineStall,
    /// See [`Fault::DiskStall`].
    DiskStall,
    /// See [`Fault::RestoreStore`].
    RestoreStore,
    /// See [`Fault::Drain`].
    Drain,
    /// See [`Fault::MoveLeases`].
    MoveLeases,
    /// See [`Fault::MoveReplicas`].
    MoveReplicas,
    /// See [`Fault::LoseRegion`].
    LoseRegion,
    /// See [`Fault::IsolateRegion`].
    IsolateRegion,
}

impl FaultKind {
    /// Every kind that needs no regions.
    pub const ALL: [FaultKind; 25] = [
        FaultKind::Crash,
        FaultKind::CrashAll,
        FaultKind::Isolate,
        FaultKind::CutOneWay,
        FaultKind::Partition,
        FaultKind::MajorityRing,
        FaultKind::SlowLinks,
        FaultKind::DuplicateAndReorder,
        FaultKind::ClockOffset,
        FaultKind::ClockRate,
        FaultKind::ClockBeyond,
        FaultKind::ClockStep,
        FaultKind::CommitsAhead,
        FaultKind::Pause,
        FaultKind::BlackHole,
        FaultKind::DiskFull,
        FaultKind::DiskShort,
        FaultKind::DiskRot,
        FaultKind::BadBlock,
        FaultKind::EngineStall,
        FaultKind::DiskStall,
        FaultKind::RestoreStore,
        FaultKind::Drain,
        FaultKind::MoveLeases,
        FaultKind::MoveReplicas,
    ];

    /// True iff it makes a clock wrong.
    pub(super) fn is_of_clocks(self) -> bool {
        matches!(self, FaultKind::ClockOffset | FaultKind::ClockRate | FaultKind::ClockBeyond)
    }

    /// The name in histories and reports.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Crash => "crash",
            FaultKind::CrashAll => "crash-all",
            FaultKind::Isolate => "isolate",
            FaultKind::CutOneWay => "cut-one-way",
            FaultKind::Partition => "partition",
            FaultKind::MajorityRing => "majority-ring",
            FaultKind::SlowLinks => "slow-links",
            FaultKind::DuplicateAndReorder => "duplicate-and-reorder",
            FaultKind::ClockOffset => "clock-offset",
            FaultKind::ClockRate => "clock-rate",
            FaultKind::ClockBeyond => "clock-beyond",
            FaultKind::ClockStep => "clock-step",
            FaultKind::CommitsAhead => "commits-ahead",
            FaultKind::Pause => "pause",
            FaultKind::BlackHole => "black-hole",
            FaultKind::DiskFull => "disk-full",
            FaultKind::DiskShort => "disk-short",
            FaultKind::DiskRot => "disk-rot",
            FaultKind::BadBlock => "bad-block",
            FaultKind::EngineStall => "engine-stall",
            FaultKind::DiskStall => "disk-stall",
            FaultKind::RestoreStore => "restore-store",
            FaultKind::Drain => "drain",
            FaultKind::MoveLeases => "move-leases",
            FaultKind::MoveReplicas => "move-replicas",
            FaultKind::LoseRegion => "lose-region",
            FaultKind::IsolateRegion => "isolate-region",
        }
    }
}

/// Something that goes wrong until it is healed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The node loses power, and with it its tasks and unsynced writes. Healed by a restart.
    Crash(NodeId),
    /// Every node loses power at the same moment. Healed by restarting all.
    CrashAll,
    /// No message passes between this node and any other.
    Isolate(NodeId),
    /// Messages pass only in the other direction.
    CutOneWay {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// No message passes between these nodes and the rest, which is a majority.
    Partition {
        /// The smaller side.
        minority: Vec<NodeId>,
    },
    /// Each node reaches only its ring neighbours, so each sees a different majority. With three
    /// nodes, the first and last are disconnected.
    MajorityRing {
        /// All nodes.
        ring: Vec<NodeId>,
    },
    /// Every delay between nodes is multiplied.
    SlowLinks {
        /// The multiplier.
        factor: u32,
    },
    /// Messages between nodes arrive twice, or late, or not at all.
    DuplicateAndReorder {
        /// How many of 100 are repeated.
        duplicate_percent: u32,
        /// How many of 100 are held back behind later ones.
        reorder_percent: u32,
        /// How many of 100 are lost.
        loss_percent: u32,
    },
    /// The node's clock jumps to this offset from true time. Healed by a jump back.
    ClockOffset {
        /// The affected node.
        node: NodeId,
        /// Microseconds; negative is behind.
        offset_us: i64,
    },
    /// The node's clock and timers drift from true time by this many microseconds per second.
    /// Healed by restoring the rate and time.
    ClockRate {
        /// The affected node.
        node: NodeId,
        /// From -20,000 (rate 0.98) to 20,000 (rate 1.02).
        drift_ppm: i64,
    },
    /// Like [`Fault::ClockRate`], but drifts beyond the maximum offset. Only this node must stop.
    /// Healed by a restart with the true time.
    ClockBeyond {
        /// The affected node.
        node: NodeId,
        /// From -400,000 to -200,000, or from 200,000 to 400,000.
        drift_ppm: i64,
    },
    /// Every node loses power and restarts at once, with all clocks moved by the same amount for
    /// good. The fault lasts until clocks that went back have caught up.
    ClockStep {
        /// Milliseconds; negative is back.
        step_ms: i64,
    },
    /// Writes commit at timestamps that no clock has reached, within the maximum offset.
    CommitsAhead,
    /// Suspends the node's tasks, like SIGSTOP. Its clocks run and incoming messages queue up.
    Pause(NodeId),
    /// Silently drops all the node's messages. Connections stay open.
    BlackHole(NodeId),
    /// The disk is full, and the node must stop. Healed by freeing space and restarting.
    DiskFull(NodeId),
    /// The disk is nearly full, so the node sheds its leases. Healed by freeing space.
    DiskShort(NodeId),
    /// All engine reads fail, and the node must stop. Healed by a repair and restart.
    DiskRot(NodeId),
    /// One block of the engine is lost, and the node must refill its replicas. Healed by a read of
    /// the block, in case nothing else has met it.
    BadBlock(NodeId),
    /// Engine writes block while log writes succeed. The node must stop after its stall timeout.
    /// Healed by unblocking the engine, and restarting the node if it stopped.
    EngineStall(NodeId),
    /// Like [`Fault::EngineStall`], but all writes block.
    DiskStall(NodeId),
    /// The node's disk is copied, and a little later the node restarts from the copy. Its peers
    /// must refuse it. Healed by a restart from the real disk.
    RestoreStore(NodeId),
    /// The node transfers its leases and shuts down gracefully. Healed by a restart.
    Drain(NodeId),
    /// Repeated random lease transfers.
    MoveLeases,
    /// Moves replicas randomly among all nodes, including spares, one range at a time. Healed by
    /// moving them back.
    MoveReplicas,
    /// All nodes of a region lose power at the same moment. Healed by restarting them.
    LoseRegion(Vec<NodeId>),
    /// Silently drops all messages between a region's nodes and the others.
    IsolateRegion(Vec<NodeId>),
}

impl Fault {
    /// The kind.
    pub fn kind(&self) -> FaultKind {
        match self {
            Fault::Crash(_) => FaultKind::Crash,
            Fault::CrashAll => FaultKind::CrashAll,
            Fault::Isolate(_) => FaultKind::Isolate,
            Fault::CutOneWay { .. } => FaultKind::CutOneWay,
            Fault::Partition { .. } => FaultKind::Partition,
            Fault::MajorityRing { .. } => FaultKind::MajorityRing,
            Fault::SlowLinks { .. } => FaultKind::SlowLinks,
            Fault::DuplicateAndReorder { .. } => FaultKind::DuplicateAndReorder,
            Fault::ClockOffset { .. } => FaultKind::ClockOffset,
            Fault::ClockRate { .. } => FaultKind::ClockRate,
            Fault::ClockBeyond { .. } => FaultKind::ClockBeyond,
            Fault::ClockStep { .. } => FaultKind::ClockStep,
            Fault::CommitsAhead => FaultKind::CommitsAhead,
            Fault::Pause(_) => FaultKind::Pause,
            Fault::BlackHole(_) => FaultKind::BlackHole,
            Fault::DiskFull(_) => FaultKind::DiskFull,
            Fault::DiskShort(_) => FaultKind::DiskShort,
            Fault::DiskRot(_) => FaultKind::DiskRot,
            Fault::BadBlock(_) => FaultKind::BadBlock,
            Fault::EngineStall(_) => FaultKind::EngineStall,
            Fault::DiskStall(_) => FaultKind::DiskStall,
            Fault::RestoreStore(_) => FaultKind::RestoreStore,
            Fault::Drain(_) => FaultKind::Drain,
            Fault::MoveLeases => FaultKind::MoveLeases,
            Fault::MoveReplicas => FaultKind::MoveReplicas,
            Fault::LoseRegion(_) => FaultKind::LoseRegion,
            Fault::IsolateRegion(_) => FaultKind::IsolateRegion,
        }
    }

    /// Returns the directed links that the fault cuts among `nodes`.
    ///
    /// HAZARD: a link cut by two faults reopens only when both heal. Count the cuts, or recompute
    /// them from the active faults.
    pub fn cut_links(&self, nodes: &[NodeId]) -> Vec<(NodeId, NodeId)> {
        let cut = |from: NodeId, to: NodeId| match self {
            Fault::Isolate(node) | Fault::BlackHole(node) => from == *node || to == *node,
            Fault::CutOneWay { from: f, to: t } => (from, to) == (*f, *t),
            Fault::Partition { minority } | Fault::IsolateRegion(minority) => {
                minority.contains(&from) != minority.contains(&to)
            }
            Fault::MajorityRing { ring } => !are_neighbours(ring, from, to),
            _ => false,
        };
        let from_to = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        from_to.filter(|(from, to)| from != to && cut(*from, *to)).collect()
    }

    /// The nodes without which all others are up and connected to each other.
    pub(super) fn away(&self) -> &[NodeId] {
        match self {
            Fault::Crash(node)
            | Fault::Isolate(node)
            | Fault::CutOneWay { to: node, .. }
            | Fault::ClockBeyond { node, .. }
            | Fault::Pause(node)
            | Fault::BlackHole(node)
            | Fault::DiskFull(node)
            | Fault::DiskRot(node)
            | Fault::EngineStall(node)
            | Fault::DiskStall(node)
            | Fault::RestoreStore(node)
            | Fault::Drain(node) => std::slice::from_ref(node),
            Fault::Partition { minority } => minority,
            Fault::LoseRegion(nodes) | Fault::IsolateRegion(nodes) => nodes,
            _ => &[],
        }
    }

    /// Returns the affected nodes. Empty for a cluster-wide fault.
    pub fn struck(&self) -> &[NodeId] {
        match self {
            Fault::ClockOffset { node, .. }
            | Fault::ClockRate { node, .. }
            | Fault::BadBlock(node)
            | Fault::DiskShort(node) => std::slice::from_ref(node),
            other => other.away(),
        }
    }

    /// Returns the nodes directly involved, including both ends of a one-way cut.
    pub(super) fn involved(&self) -> Vec<NodeId> {
        match self {
            Fault::CutOneWay { from, to } => vec![*from, *to],
            other => other.away().to_vec(),
        }
    }

    /// True iff nodes are down, or links cut.
    pub(super) fn blocks(&self) -> bool {
        !matches!(
            self,
            Fault::SlowLinks { .. }
                | Fault::DuplicateAndReorder { .. }
                | Fault::ClockOffset { .. }
                | Fault::ClockRate { .. }
                | Fault::CommitsAhead
                | Fault::DiskShort(_)
                | Fault::BadBlock(_)
                | Fault::MoveLeases
                | Fault::MoveReplicas
        )
    }

    /// True iff the node must stop itself for it.
    pub fn stops(&self) -> bool {
        matches!(self, Fault::ClockBeyond { .. } | Fault::DiskFull(_) | Fault::DiskRot(_))
    }

    /// Returns true if all other clocks must be accurate. Otherwise it is ambiguous which clock
    /// exceeds the offset.
    pub(super) fn needs_true_clocks(&self) -> bool {
        matches!(self, Fault::ClockBeyond { .. })
    }

    /// True iff no other crash or cut may be at the same time.
    pub(super) fn is_exclusive(&self) -> bool {
        matches!(self, Fault::CrashAll | Fault::ClockStep { .. } | Fault::MajorityRing { .. })
    }

    /// Returns the node whose clock is skewed.
    pub(super) fn clock_of(&self) -> Option<NodeId> {
        match self {
            Fault::ClockOffset { node, .. }
            | Fault::ClockRate { node, .. }
            | Fault::ClockBeyond { node, .. } => Some(*node),
            _ => None,
        }
    }

    /// The fault as the value of a nemesis's operation.
    pub fn value(&self) -> Value {
        let node = |node: &NodeId| Value::from(node.0);
        match self {
            Fault::Crash(n)
            | Fault::Isolate(n)
            | Fault::Pause(n)
            | Fault::BlackHole(n)
            | Fault::DiskFull(n)
            | Fault::DiskShort(n)
            | Fault::DiskRot(n)
            | Fault::BadBlock(n)
            | Fault::EngineStall(n)
            | Fault::DiskStall(n)
            | Fault::RestoreStore(n)
            | Fault::Drain(n) => node(n),
            Fault::ClockStep { step_ms } => Value::Int(*step_ms),
            Fault::CrashAll | Fault::CommitsAhead | Fault::MoveLeases | Fault::MoveReplicas => {
                Value::Nil
            }
            Fault::CutOneWay { from, to } => Value::List(vec![node(from), node(to)]),
            Fault::Partition { minority: nodes }
            | Fault::MajorityRing { ring: nodes }
            | Fault::LoseRegion(nodes)
            | Fault::IsolateRegion(nodes) => Value::List(nodes.iter().map(node).collect()),
            Fault::SlowLinks { factor } => Value::Int(i64::from(*factor)),
            Fault::DuplicateAndReorder { duplicate_percent, reorder_percent, loss_percent } => {
                let percent = |number: &u32| Value::Int(i64::from(*number));
                Value::List([duplicate_percent, reorder_percent, loss_percent].map(percent).into())
            }
            Fault::ClockOffset { node: n, offset_us: number }
            | Fault::ClockRate { node: n, drift_ppm: number }
            | Fault::ClockBeyond { node: n, drift_ppm: number } => {
                Value::List(vec![node(n), Value::Int(*number)])
            }
        }
    }
}

/// A node reaches as many on either side as make a majority with it, but never all.
fn are_neighbours(ring: &[NodeId], one: NodeId, other: NodeId) -> bool {
    let place = |node| ring.iter().position(|n| *n == node);
    let (Some(one), Some(other)) = (place(one), place(other)) else { return true };
    let apart = one.abs_diff(other);
    if ring.len() <= 3 {
        return apart < 2;
    }
    // A majority is the node itself and half of the ring, rounded down.
    let reach = (ring.len() / 2).div_ceil(2);
    apart.min(ring.len() - apart) <= reach
}

/// One thing that a nemesis does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The fault begins.
    Inflict(Fault),
    /// The fault ends.
    Heal(Fault),
}

impl Action {
    /// The name in a history, as Jepsen has it: `start-pause`, `stop-pause`.
    pub fn f(&self) -> String {
        let what = if matches!(self, Action::Inflict(_)) { "start" } else { "stop" };
        format!("{what}-{}", self.fault().kind().name())
    }

    /// Returns the fault that is injected or healed.
    pub fn fault(&self) -> &Fault {
        match self {
            Action::Inflict(fault) | Action::Heal(fault) => fault,
        }
    }
}

/// An action with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Since the start of the test, in true time.
    pub at: Duration,
    /// The action.
    pub action: Action,
}
