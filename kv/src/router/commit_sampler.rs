//! Samples the ranges of a gateway's commits, for [`crate::placement::affinity`].

use bytes::Bytes;

use crate::placement::affinity::{SAMPLE_RANGES_MAX, SAMPLES_MAX};
use crate::range::directory::Directory;
use crate::rpc::CommitSample;

/// The first commits since the node's last report. Later ones are only counted.
#[derive(Default)]
pub(super) struct CommitSampler {
    commits: u64,
    samples: Vec<Vec<u64>>,
}

impl CommitSampler {
    /// Notes a commit of the ascending `keys`. Keys without a cached range are left out.
    pub(super) fn note(&mut self, directory: &Directory, mut keys: &[Bytes]) {
        self.commits += 1;
        if self.samples.len() == SAMPLES_MAX {
            return;
        }
        let mut ranges = Vec::new();
        // Each step finds a range or skips a key, so a large commit costs no more than a small one.
        for _ in 0..2 * SAMPLE_RANGES_MAX {
            let Some((first, rest)) = keys.split_first() else { break };
            keys = rest;
            if let Some(range) = directory.lookup(first) {
                ranges.push(range.range_id);
                keys = &keys[keys.partition_point(|key| *key < range.end)..];
            }
        }
        self.samples.push(ranges);
    }

    /// Returns the samples that placement can use, and starts again.
    pub(super) fn take(&mut self) -> Vec<CommitSample> {
        let CommitSampler { commits, samples } = std::mem::take(self);
        let weight = commits / samples.len().max(1) as u64;
        let usable = samples.into_iter().filter(|it| (2..=SAMPLE_RANGES_MAX).contains(&it.len()));
        usable.map(|ranges| CommitSample { ranges, weight }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::range::descriptor::RangeDescriptor;

    #[test]
    fn samples_are_bounded_and_stand_for_all_commits() {
        let (mut directory, mut sampler) = (Directory::default(), CommitSampler::default());
        for id in 1..40_u8 {
            let (start, end) = (vec![id].into(), vec![id + 1].into());
            directory.load(RangeDescriptor {
                range_id: id.into(),
                start,
                end,
                ..Default::default()
            });
        }
        let keys = |ranges: &[u8]| -> Vec<Bytes> {
            (0..).zip(ranges).map(|(at, range)| vec![*range, at].into()).collect()
        };
        sampler.note(&directory, &keys(&[3, 3]));
        sampler.note(&directory, &keys(&(1..40).collect::<Vec<_>>()));
        for _ in 2..3 * SAMPLES_MAX {
            sampler.note(&directory, &keys(&[0, 3, 3, 7]));
        }
        let expected = CommitSample { ranges: vec![3, 7], weight: 3 };
        assert_eq!(sampler.take(), vec![expected; SAMPLES_MAX - 2]);
        assert!(sampler.take().is_empty());
    }
}
