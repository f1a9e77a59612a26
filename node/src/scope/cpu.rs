//! The CPU times of the process and the machine, from Linux's `/proc`.

/// The unit of CPU times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// Cores that are busy for this share of the time limit the throughput.
const SATURATED: f64 = 0.85;

/// Seconds for an average core.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Times {
    elapsed: f64,
    /// The machine's cores were neither idle nor waiting for a disk.
    busy: f64,
    /// The process ran on its own cores, which may be a part of the machine's.
    own: f64,
}

impl Times {
    /// Reads the times of a process that has `cores`.
    pub(super) fn read(cores: usize) -> Option<Times> {
        Times::parse(&std::fs::read_to_string("/proc/stat").ok()?, cpu_seconds()? / cores as f64)
    }

    fn parse(stat: &str, own: f64) -> Option<Times> {
        // The first line has the sums of those that follow, one for each core.
        let mut lines = stat.lines().take_while(|line| line.starts_with("cpu"));
        let sums = lines.next()?.split_whitespace().skip(1).map(|field| field.parse().ok());
        let sums = sums.collect::<Option<Vec<f64>>>()?;
        let [user, nice, system, idle, iowait, irq, softirq, steal] = *sums.first_chunk()?;
        let busy = user + nice + system + irq + softirq + steal;
        let ticks = TICKS_PER_SECOND * lines.count().max(1) as f64;
        Some(Times { elapsed: (busy + idle + iowait) / ticks, busy: busy / ticks, own })
    }

    pub(super) fn is_saturated_since(&self, earlier: &Times) -> bool {
        let used = f64::max(self.busy - earlier.busy, self.own - earlier.own);
        used > SATURATED * (self.elapsed - earlier.elapsed)
    }
}

/// Returns the user and system time of all threads.
pub(crate) fn cpu_seconds() -> Option<f64> {
    seconds_in(&std::fs::read_to_string("/proc/self/stat").ok()?)
}

/// Returns the user and system time in the `stat` file of a process or a thread.
pub(crate) fn seconds_in(stat: &str) -> Option<f64> {
    // The command's name, in parentheses, may contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<f64> = times.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use kv::env::TaskScope;
    use tokio::runtime::Handle;

    use super::*;
    use crate::scope::ScopeHandle;

    #[tokio::test]
    async fn only_a_real_node_measures_its_cpu_time() {
        while cpu_seconds().unwrap() < 0.05 {}
        let real = ScopeHandle::new(Some(Handle::current()));
        let cores = real.pacer().unwrap().cores() as f64;
        let seconds = real.cpu_time_per_core().as_secs_f64() * cores;
        assert!((0.049..cpu_seconds().unwrap() + 0.001).contains(&seconds), "{seconds}");
        assert!(ScopeHandle::new(None).cpu_time_per_core().is_zero());
    }

    #[test]
    fn cores_are_saturated_by_any_process_and_not_by_waits_for_the_disk() {
        let after = |sums, own| {
            let stat = format!("cpu  {sums} 0 0\ncpu0 0\ncpu1 0\nintr 7\n");
            Times::parse(&stat, own).unwrap().is_saturated_since(&Times::default())
        };
        assert!(after("100 10 50 10 10 0 20 0", 0.1));
        assert!(!after("100 0 0 10 90 0 0 0", 0.5));
        assert!(after("100 0 0 100 0 0 0 0", 0.9), "the process has one of the two cores");
        assert_eq!(Times::parse("cpu 1 2 3", 0.0), None);
        assert!(Times::read(1).unwrap().elapsed > 0.0);
    }
}
