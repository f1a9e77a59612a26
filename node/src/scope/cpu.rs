//! The process's CPU time, from Linux's `/proc`.

/// The unit of CPU times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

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
}
