//! Writes a set of node IDs as runs, so that its size depends on its gaps and not on the cluster.
//!
//! An even number is twice an ID. An odd number `2n + 1` stands for the `n` IDs after the last one.

/// The most IDs that a list can stand for.
const MAX_NODES: usize = 1 << 20;

/// Encodes ascending IDs.
pub(super) fn pack(nodes: &[u64]) -> Vec<u64> {
    let mut runs = Vec::new();
    for run in nodes.chunk_by(|one, next| one + 1 == *next) {
        runs.push(2 * run[0]);
        runs.extend((run.len() > 1).then_some(2 * run.len() as u64 - 1));
    }
    runs
}

/// Returns the IDs, or `None` if the list is malformed.
pub(super) fn unpack(runs: &[u64]) -> Option<Vec<u64>> {
    let mut nodes: Vec<u64> = Vec::new();
    for &number in runs {
        if number & 1 == 0 {
            nodes.push(number / 2);
            continue;
        }
        let last = *nodes.last()?;
        let count = number / 2;
        if count > MAX_NODES.saturating_sub(nodes.len()) as u64 {
            return None;
        }
        nodes.extend(last + 1..=last + count);
    }
    Some(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_keep_every_id_and_refuse_malformed_lists() {
        for members in 0..256_u64 {
            let nodes: Vec<u64> = (0..8).filter(|id| (members >> id) & 1 == 1).collect();
            assert!(pack(&nodes).len() <= nodes.len());
            assert_eq!(unpack(&pack(&nodes)), Some(nodes));
        }
        assert_eq!(unpack(&[3]), None);
        assert_eq!(unpack(&[2, u64::MAX]), None);
    }
}
