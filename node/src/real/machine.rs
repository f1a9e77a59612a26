//! Reads facts about the machine, and derives the storage engine's defaults from them.

use std::fs;
use std::path::Path;

use kv::engine::CacheBudget;
use kv_fjall::FjallOptions;

/// Assumed where the memory size is unknown.
pub(super) const FALLBACK_MEMORY: u64 = 8 << 30;

/// Returns the engine options for a node that has this machine or container to itself.
pub fn engine_options() -> FjallOptions {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    FjallOptions {
        caches: CacheBudget::of(memory().unwrap_or(FALLBACK_MEMORY)),
        compaction_threads: (cores / 4).clamp(1, 4),
        ..FjallOptions::default()
    }
}

/// Returns the physical memory, or the lowest limit of the process's control groups.
pub fn memory() -> Option<u64> {
    memory_bytes(|path| fs::read_to_string(path).ok())
        .or_else(|| sysctl("hw.memsize")?.parse().ok())
}

/// Returns the machine's name.
pub fn host_name() -> Option<String> {
    let linux = fs::read_to_string("/proc/sys/kernel/hostname").ok();
    linux.or_else(|| sysctl("kern.hostname")).map(|name| name.trim().to_owned())
}

/// Returns a value that changes whenever the kernel starts, and with it the page cache.
pub(super) fn boot_id() -> Option<Vec<u8>> {
    let linux = fs::read("/proc/sys/kernel/random/boot_id").ok();
    linux.or_else(|| sysctl("kern.bootsessionuuid").map(String::into_bytes))
}

#[cfg(target_os = "macos")]
fn sysctl(name: &str) -> Option<String> {
    use sysctl::Sysctl;

    sysctl::Ctl::new(name).and_then(|control| control.value_string()).ok()
}

#[cfg(not(target_os = "macos"))]
fn sysctl(_name: &str) -> Option<String> {
    None
}

fn memory_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let kib =
        meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    let physical = kib.trim().parse::<u64>().ok()? << 10;
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let root = Path::new("/sys/fs/cgroup");
    let version_2 = Path::new(group).ancestors().map(|group| root.join(group).join("memory.max"));
    let files = version_2.chain([root.join("memory/memory.limit_in_bytes")]);
    Some(files.filter_map(|file| read(&file)?.trim().parse().ok()).fold(physical, u64::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_parent_control_group_applies() {
        let memory = |limit: &str| {
            memory_bytes(|path| {
                Some(String::from(match path.to_str()? {
                    "/proc/meminfo" => "MemTotal:    4 kB\nMemFree: 1 kB\n",
                    "/proc/self/cgroup" => "0::/system.slice/meridian.service\n",
                    "/sys/fs/cgroup/system.slice/memory.max" => limit,
                    _ => return None,
                }))
            })
        };
        assert_eq!(["max\n", "1000\n", "9000\n"].map(memory), [4_096, 1_000, 4_096].map(Some));
    }
}
