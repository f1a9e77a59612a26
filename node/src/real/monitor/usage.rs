//! The process's use of CPU and memory, from Linux's `/proc`.

use std::collections::BTreeMap;
use std::fs;

/// The unit of CPU times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;
/// The threads that a node has once, whatever its cores: their names, and their labels in metrics.
const SERIAL_THREADS: [(&str, &str); 5] = [
    ("consensus", "consensus"),
    ("log", "log"),
    ("apply", "apply"),
    ("sync", "sync"),
    ("fjall:worker", "flush"),
];

/// Returns the user and system time of all threads.
pub(super) fn cpu_seconds() -> Option<f64> {
    seconds_in(&fs::read_to_string("/proc/self/stat").ok()?)
}

/// Returns the time of each serial thread. One that is always busy bounds the node's rate.
pub(super) fn serial_thread_seconds() -> BTreeMap<&'static str, f64> {
    let mut threads = BTreeMap::new();
    for task in fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        // The thread may have ended.
        let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        let name = stat.split_once('(').and_then(|(_, rest)| Some(rest.rsplit_once(')')?.0));
        if let Some((_, label)) = SERIAL_THREADS.iter().find(|(own, _)| Some(*own) == name) {
            *threads.entry(*label).or_default() += seconds_in(&stat).unwrap_or_default();
        }
    }
    threads
}

fn seconds_in(stat: &str) -> Option<f64> {
    // The command's name, in parentheses, may contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<f64> = times.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}

/// Returns the resident set size.
pub(super) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}
