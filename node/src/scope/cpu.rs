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
