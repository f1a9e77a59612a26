//! Measures availability during each fault, at the affected nodes and at the others.
//!
//! The unit is time, because a blocked client issues no operations. A side is available in a 250 ms
//! slot if an operation succeeded through one of its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kv::ids::NodeId;

use crate::nemesis::{Action, Fault};

const SLOT: Duration = Duration::from_millis(250);

/// Availability data of a run.
#[derive(Debug, Default)]
pub struct Availability {
    /// The nodes that served a successful operation, by slot.
    served: BTreeMap<u128, BTreeSet<NodeId>>,
    in_force: Vec<(Fault, Duration)>,
    /// Faults that are over, with the slots that lie wholly within them.
    over: Vec<(Fault, Range<u128>)>,
}

/// Slots of one kind of fault.
#[derive(Default)]
struct Tally {
    faults: u64,
    slots: u64,
    /// Slots in which an affected node served. `None` if the fault targets no specific node.
    struck: Option<u64>,
    others: u64,
}

impl Availability {
    /// Records a successful operation through `node`, `at` after the start.
    pub fn served(&mut self, node: NodeId, at: Duration) {
        self.served.entry(at.as_nanos() / SLOT.as_nanos()).or_default().insert(node);
    }

    /// Records the start or end of a fault.
    pub fn note(&mut self, action: &Action, at: Duration) {
        match action {
            Action::Inflict(fault) => self.in_force.push((fault.clone(), at)),
            Action::Heal(fault) => {
                let healed = self.in_force.extract_if(.., |(other, _)| other == fault);
                let slot = SLOT.as_nanos();
                let slots = |from: Duration| from.as_nanos().div_ceil(slot)..at.as_nanos() / slot;
                self.over.extend(healed.map(|(fault, from)| (fault, slots(from))));
            }
        }
    }

    /// Returns one line per fault kind. Overlapping faults each count their combined effect.
    pub fn lines(&self) -> Vec<String> {
        let mut kinds: BTreeMap<_, Tally> = BTreeMap::new();
        for (fault, slots) in &self.over {
            let (tally, struck) = (kinds.entry(fault.kind()).or_default(), fault.struck());
            let served = |is_struck: bool| {
                let has = |nodes: &BTreeSet<NodeId>| {
                    nodes.iter().any(|node| struck.contains(node) == is_struck)
                };
                slots.clone().filter(|slot| self.served.get(slot).is_some_and(has)).count() as u64
            };
            tally.faults += 1;
            tally.slots += slots.clone().count() as u64;
            tally.others += served(false);
            if !struck.is_empty() {
                *tally.struck.get_or_insert(0) += served(true);
            }
        }
        let lines = kinds.iter().map(|(kind, Tally { faults, slots, struck, others })| {
            let share = |served: u64| served * 100 / slots.max(&1);
            let seconds = (SLOT * *slots as u32).as_secs();
            let head = format!("available during {} ({faults} times, {seconds} s)", kind.name());
            match struck.map(share) {
                Some(struck) => {
                    format!("{head}: {struck} % where it struck, {} % elsewhere", share(*others))
                }
                None => format!("{head}: {} %", share(*others)),
            }
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn availability_is_measured_per_side() {
        let (ms, mut seen) = (Duration::from_millis, Availability::default());
        let (pause, slow) = (Fault::Pause(NodeId(1)), Fault::SlowLinks { factor: 2 });
        seen.note(&Action::Inflict(pause.clone()), ms(900));
        // The first and the last are in slots that the fault has only a part of.
        for (node, at) in [(1, 950), (2, 1_600), (3, 1_700), (2, 2_000), (1, 2_999), (2, 3_010)] {
            seen.served(NodeId(node), ms(at));
        }
        seen.note(&Action::Inflict(slow.clone()), ms(2_000));
        seen.note(&Action::Heal(slow), ms(3_000));
        seen.note(&Action::Heal(pause), ms(3_100));
        let lines = [
            "available during slow-links (1 times, 1 s): 50 %",
            "available during pause (1 times, 2 s): 12 % where it struck, 25 % elsewhere",
        ];
        assert_eq!(seen.lines(), lines);
    }
}
