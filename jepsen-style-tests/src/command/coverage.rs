//! Warns about runs that tested less than was asked for.

use jepsen_style_tests::client::Workload;
use jepsen_style_tests::history::{History, Process};
use jepsen_style_tests::nemesis::FaultKind;

/// Below these numbers, a valid history is weak evidence.
const MIN_SUCCESSES: u64 = 200;
const MIN_FAULTS: usize = 5;

/// Returns warnings about missing faults and too few successful operations.
pub(super) fn warnings(histories: &[(Workload, History)], requested: &[FaultKind]) -> Vec<String> {
    let mut warnings = Vec::new();
    // Every history records all faults.
    let ops = histories.iter().take(1).flat_map(|(_, history)| history.ops());
    let nemesis = ops.filter(|op| op.process == Process::Nemesis);
    let injected: Vec<&str> = nemesis.filter_map(|op| op.f.strip_prefix("start-")).collect();
    let names = requested.iter().map(|kind| kind.name());
    let missing: Vec<&str> = names.filter(|name| !injected.contains(name)).collect();
    if !missing.is_empty() {
        warnings.push(format!(
            "only {} of {} requested kinds of faults were injected; missing: {}. Use a longer --time",
            requested.len() - missing.len(),
            requested.len(),
            missing.join(", ")
        ));
    } else if !requested.is_empty() && injected.len() < MIN_FAULTS {
        warnings.push(format!("few faults were injected: {}. Use a longer --time", injected.len()));
    }
    for (workload, history) in histories {
        let (name, counts) = (workload.name(), history.counts());
        let (ok, all) = (counts.ok, counts.total());
        if ok < MIN_SUCCESSES || ok * 2 < all {
            warnings.push(format!("few operations of {name} succeeded: {ok} of {all}; expected at least {MIN_SUCCESSES}, \
                 and at least half"));
        }
    }
    warnings
}
