//! The CPU time per operation of the threads that a node has only once. The largest bounds the rate
//! on any number of cores.

use std::collections::BTreeMap;
use std::fs;

use super::Measurements;
use crate::external::process::Result;
use crate::external::servers::Server;

/// The threads' names, and their labels as in `meridian_thread_cpu_seconds_total`.
const SERIAL_THREADS: [(&str, &str); 5] = [
    ("consensus", "consensus"),
    ("log", "log"),
    ("apply", "apply"),
    ("sync", "sync"),
    ("fjall:worker", "flush"),
];

/// Nanoseconds by label and process.
pub(super) struct ThreadTimes(BTreeMap<(&'static str, u32), u64>);

impl ThreadTimes {
    pub(super) fn of(server: &Server) -> Result<ThreadTimes> {
        let mut times = BTreeMap::new();
        for pid in server.pids() {
            for task in fs::read_dir(format!("/proc/{pid}/task"))? {
                let task = task?.path();
                // Other threads may end meanwhile.
                let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
                if let Some((_, label)) = SERIAL_THREADS.iter().find(|it| it.0 == name.trim()) {
                    let stat = fs::read_to_string(task.join("schedstat"))?;
                    let nanos: u64 = stat.split(' ').next().unwrap_or_default().parse()?;
                    *times.entry((*label, pid)).or_default() += nanos;
                }
            }
        }
        Ok(ThreadTimes(times))
    }

    /// Prints and returns each thread's microseconds per operation since then, on its busiest node.
    pub(super) fn report(self, server: &Server, operations: f64) -> Result<Measurements> {
        let (now, mut measured) = (ThreadTimes::of(server)?, Measurements::default());
        let mut parts = Vec::new();
        for (_, label) in SERIAL_THREADS {
            let own = now.0.iter().filter(|((thread, _), _)| *thread == label);
            let used = own.map(|(key, nanos)| nanos.saturating_sub(*self.0.get(key).unwrap_or(&0)));
            let nanos = used.max().ok_or_else(|| format!("the target has no {label} thread"))?;
            let micros = nanos as f64 / 1e3 / operations;
            measured.set(label, micros);
            parts.push(format!("{label} {micros:.1}"));
        }
        println!("CPU of serial threads, µs per operation: {}", parts.join(", "));
        Ok(measured)
    }
}
