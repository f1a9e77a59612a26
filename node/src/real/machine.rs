//! Reads facts about the machine, and derives the storage engine's defaults from them.

use std::fs;
use std::path::Path;

use kv::engine::CacheBudget;
use kv_fjall::FjallOptions;
use sql::memory::{CACHE_PART, DEFAULT_NODE_BYTES};

/// Assumed where the memory size is unknown.
pub(crate) const FALLBACK_MEMORY: u64 = 8 << 30;

/// Returns the engine options for a node that has this machine or container to itself.
pub fn engine_options() -> FjallOptions {
    FjallOptions {
        caches: caches_within(memory().unwrap_or(FALLBACK_MEMORY)),
        compaction_threads: (cores() / 4).clamp(1, 16),
        ..FjallOptions::default()
    }
}

/// Returns the engine options for a node inside another program.
pub(crate) fn guest_engine_options() -> FjallOptions {
    let memory = memory().unwrap_or(FALLBACK_MEMORY);
    let columns = caches_within(memory).columns.min(DEFAULT_NODE_BYTES / CACHE_PART);
    FjallOptions {
        caches: CacheBudget { columns, ..CacheBudget::of_guest(memory) },
        compaction_threads: (cores() / 4).clamp(1, 4),
        ..FjallOptions::default()
    }
}

/// Returns the default memory limit for all statements of a node.
pub fn sql_memory() -> usize {
    default_sql_memory(memory().unwrap_or(FALLBACK_MEMORY), swap())
}

/// Returns that limit for a node inside another program.
pub(crate) fn guest_sql_memory() -> usize {
    sql_memory().min(DEFAULT_NODE_BYTES)
}

fn default_sql_memory(memory: u64, swap: u64) -> usize {
    // A limit above what the machine can hold would let the kernel kill the node instead.
    sql_memory_within(memory).min(usize::try_from(memory + swap).unwrap_or(usize::MAX))
}

fn sql_memory_within(memory: u64) -> usize {
    // Several limits of a statement follow from this one, so less would refuse some that fit.
    usize::try_from(memory / 4).unwrap_or(usize::MAX).max(DEFAULT_NODE_BYTES)
}

fn caches_within(memory: u64) -> CacheBudget {
    let most = usize::try_from(memory / 8).unwrap_or(usize::MAX);
    let columns = most.min(sql_memory_within(memory) / CACHE_PART);
    CacheBudget { columns, ..CacheBudget::of(memory) }
}

/// Returns the cores that the process may use, within the quota of its control group.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the physical memory, or the lowest limit of the process's control groups.
pub fn memory() -> Option<u64> {
    memory_bytes(|path| fs::read_to_string(path).ok())
        .or_else(|| sysctl("hw.memsize")?.parse().ok())
}

/// Returns the swap space that the process may use.
fn swap() -> u64 {
    swap_bytes(|path| fs::read_to_string(path).ok()).unwrap_or(0)
}

/// Returns the machine's name.
pub fn host_name() -> Option<String> {
    let linux = fs::read_to_string("/proc/sys/kernel/hostname").ok();
    linux.or_else(|| sysctl("kern.hostname")).map(|name| name.trim().to_owned())
}

/// Returns a value that changes whenever the kernel starts, and with it the page cache.
pub(crate) fn boot_id() -> Option<Vec<u8>> {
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
    limited_bytes(read, "MemTotal:", ["memory.max", "memory/memory.limit_in_bytes"])
}

fn swap_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    // The limit of version 1 includes the memory, so it is only an upper bound.
    limited_bytes(read, "SwapTotal:", ["memory.swap.max", "memory/memory.memsw.limit_in_bytes"])
}

/// Returns a total of the machine, within the limits in these files of the control groups.
fn limited_bytes(
    read: impl Fn(&Path) -> Option<String>,
    total: &str,
    [version_2, version_1]: [&str; 2],
) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let kib = meminfo.lines().find_map(|line| line.strip_prefix(total)?.strip_suffix("kB"))?;
    let physical = kib.trim().parse::<u64>().ok()? << 10;
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let root = Path::new("/sys/fs/cgroup");
    let files = Path::new(group).ancestors().map(|group| root.join(group).join(version_2));
    let files = files.chain([root.join(version_1)]);
    Some(files.filter_map(|file| read(&file)?.trim().parse().ok()).fold(physical, u64::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_and_sql_memory_follow_the_memory() {
        let mib = |memory: u64| {
            let CacheBudget { blocks, rows, columns } = caches_within(memory << 20);
            [blocks, rows, columns as u64, default_sql_memory(memory << 20, 0) as u64]
                .map(|it| it >> 20)
        };
        assert_eq!(mib(512), [32, 8, 64, 512]);
        assert_eq!(default_sql_memory(512 << 20, 2 << 30), 1 << 30, "swap space counts");
        assert_eq!(mib(4_096), [256, 64, 256, 1_024]);
        assert_eq!(mib(256 << 10), [16 << 10, 4 << 10, 16 << 10, 64 << 10]);
        assert_eq!(CacheBudget::of_guest(1 << 40).blocks, 1 << 30);
    }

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
