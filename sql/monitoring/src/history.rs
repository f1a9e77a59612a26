//! One statement's latency over time, and the plans that it has had.

/// The length in seconds and the number of the periods in [`History::minutes`].
pub(crate) const MINUTES: (u64, u64) = (60, 60);
/// The same for [`History::hours`].
const HOURS: (u64, u64) = (3_600, 24);
const MAX_PLANS: usize = 4;

/// The executions that ended in one period.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Period {
    /// Its start in Unix seconds.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// Their number.
    #[prost(uint64, tag = "2")]
    pub calls: u64,
    /// The sum of their durations.
    #[prost(uint64, tag = "3")]
    pub micros: u64,
}

/// A plan that samples have found.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SeenPlan {
    /// Equal for plans that differ only in values and in the partitions that those select.
    #[prost(sfixed64, tag = "1")]
    pub hash: i64,
    /// The outline of the first sample.
    #[prost(string, tag = "2")]
    pub outline: String,
    /// The time of the first sample in Unix seconds.
    #[prost(uint64, tag = "3")]
    pub first: u64,
    /// The time of the last one.
    #[prost(uint64, tag = "4")]
    pub last: u64,
}

/// A statement's recent past. Periods without a call are omitted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct History {
    /// The last hour, in ascending order.
    #[prost(message, repeated, tag = "1")]
    pub minutes: Vec<Period>,
    /// The last day, in ascending order.
    #[prost(message, repeated, tag = "2")]
    pub hours: Vec<Period>,
    /// The most recently used plans, latest first.
    #[prost(message, repeated, tag = "3")]
    pub plans: Vec<SeenPlan>,
}

impl History {
    pub(crate) fn add_calls(&mut self, period: Period) {
        if period.calls > 0 {
            add(&mut self.minutes, period, MINUTES);
            add(&mut self.hours, period, HOURS);
        }
    }

    pub(crate) fn add_plan(&mut self, new: SeenPlan) {
        match self.plans.iter_mut().find(|old| old.hash == new.hash) {
            Some(old) => (old.first, old.last) = (old.first.min(new.first), old.last.max(new.last)),
            None => self.plans.insert(0, new),
        }
        self.plans.sort_by_key(|plan| std::cmp::Reverse(plan.last));
        self.plans.truncate(MAX_PLANS);
    }

    /// Returns when the newest of several plans appeared, or zero.
    pub(crate) fn plan_changed(&self) -> u64 {
        self.plans.iter().map(|plan| plan.first).max().filter(|_| self.plans.len() > 1).unwrap_or(0)
    }

    pub(crate) fn merge(&mut self, other: &History) {
        other.minutes.iter().for_each(|period| add(&mut self.minutes, *period, MINUTES));
        other.hours.iter().for_each(|period| add(&mut self.hours, *period, HOURS));
        other.plans.iter().for_each(|plan| self.add_plan(plan.clone()));
    }
}

fn add(periods: &mut Vec<Period>, new: Period, (seconds, count): (u64, u64)) {
    let start = new.start - new.start % seconds;
    match periods.binary_search_by_key(&start, |period| period.start) {
        Ok(at) => {
            periods[at].calls += new.calls;
            periods[at].micros += new.micros;
        }
        Err(at) => periods.insert(at, Period { start, ..new }),
    }
    periods.retain(|period| period.start + seconds * count > start);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_periods_expire_and_nodes_add_up() {
        let mut history = History::default();
        (0..2 * 24 * 60)
            .for_each(|at| history.add_calls(Period { start: 60 * at + 7, calls: 1, micros: 5 }));
        history.merge(&history.clone());
        assert_eq!((history.minutes.len(), history.hours.len()), (60, 24));
        assert_eq!(history.hours[0], Period { start: 24 * 3_600, calls: 120, micros: 600 });
    }
}
