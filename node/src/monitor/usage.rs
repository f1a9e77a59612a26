//! The process's use of CPU and memory, from Linux's `/proc`.

use std::collections::BTreeMap;
use std::fs;

pub(super) use crate::scope::cpu::cpu_seconds;
use crate::scope::cpu::seconds_in;

/// The threads that a node has once, whatever its cores: their names, and their labels in metrics.
const SERIAL_THREADS: [(&str, &str); 5] = [
    ("consensus", "consensus"),
    ("log", "log"),
    ("apply", "apply"),
    ("sync", "sync"),
    ("fjall:worker", "flush"),
];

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

/// Returns the resident set size.
pub(super) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}
