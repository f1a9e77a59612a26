//! Shows how an Append searches partitions in several regions.

use sql_plan::node::Append;
use sql_values::identifier::quoted_identifier;

use crate::explain::step::Step;

pub(super) fn step(append: &Append) -> Step {
    let key = append.global_key();
    let mut scans = (0..append.inputs.len()).filter_map(|at| append.scan(at));
    let is_local_first = append.choice.is_some()
        && !append.is_single()
        && scans.any(|scan| {
            scan.table.locality().region().is_some() && (key.is_some() || !scan.is_locking())
        });
    Step::new("Append")
        .text("Partition Order", is_local_first.then(|| "local region first".to_owned()))
        .text("Stop At Unique Key", key.map(|key| quoted_identifier(&key.name)))
}
