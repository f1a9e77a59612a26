//! Asks Linux to map the program's hot code and its heap with huge pages, once it is busy.
//!
//! A short statement runs about a thousand functions once each, so misses of the TLB take a sixth of
//! its time. The pages stay those of the file's cache: processes share them, and Linux may evict them.
//!
//! Huge pages would add over 20 MB to an idle node, and zeroing them would delay its start.

use std::ffi::{c_int, c_long, c_ulong, c_void};
use std::fs;
use std::ops::Range;
use std::time::Duration;

const HUGE_PAGE: usize = 2 << 20;
/// The build script puts the hot functions, the hottest first, at the first huge page of the code.
/// All mapped bytes count as resident, so the rest of the code keeps its small pages.
const HOT_BYTES: usize = 5 * HUGE_PAGE;
const MADV_HUGEPAGE: c_int = 14;
const MADV_COLLAPSE: c_int = 25;
const PR_SET_THP_DISABLE: c_int = 41;
const PR_GET_THP_DISABLE: c_int = 42;
/// The interval between calls of [`Postponed::is_due`].
pub const PERIOD: Duration = Duration::from_secs(1);
/// The CPU time of a busy process in that interval, in microseconds.
const BUSY_MICROS: c_long = 200_000;

unsafe extern "C" {
    fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
    safe fn clock() -> c_long;
}

/// Proof that [`postpone`] has turned huge pages off, and not the operator.
pub struct Postponed {
    /// The CPU time at the last check.
    used: c_long,
}

/// Turns huge pages off for this process, without allocating. Returns `None` if they are off.
pub fn postpone() -> Option<Postponed> {
    (control(PR_GET_THP_DISABLE, 0) <= 0).then(|| {
        control(PR_SET_THP_DISABLE, 1);
        Postponed { used: clock() }
    })
}

impl Postponed {
    /// Turns huge pages on for the memory that is touched from now on.
    pub fn cancel(self) {
        control(PR_SET_THP_DISABLE, 0);
    }

    /// Returns whether the process has been busy since the last call.
    pub fn is_due(&mut self) -> bool {
        let before = std::mem::replace(&mut self.used, clock());
        self.used.wrapping_sub(before) >= BUSY_MICROS
    }

    /// Turns huge pages on, also for the heap that is in use. Returns the bytes of code that now lie
    /// in huge pages.
    pub fn resume(self) -> usize {
        self.cancel();
        if read("/sys/kernel/mm/transparent_hugepage/enabled").contains("[never]") {
            return 0;
        }
        for arena in advised(&read("/proc/self/smaps")) {
            let start = std::ptr::without_provenance_mut(arena.start);
            // SAFETY: the advice changes neither the contents nor the protection of any memory. It
            // skips the parts that were never touched.
            unsafe { madvise(start, arena.len(), MADV_COLLAPSE) };
        }
        // A debug build does not group its hot functions.
        if cfg!(debug_assertions) { 0 } else { map_program() }
    }
}

fn control(option: c_int, value: c_ulong) -> c_int {
    const UNUSED: c_ulong = 0;
    // SAFETY: both options of this module take only numbers.
    unsafe { prctl(option, value, UNUSED, UNUSED, UNUSED) }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the mappings of `/proc/self/smaps` for which mimalloc has requested huge pages.
fn advised(smaps: &str) -> Vec<Range<usize>> {
    let (mut mapping, mut found) = (None, Vec::new());
    for line in smaps.lines() {
        mapping = addresses(line).or(mapping);
        if line.starts_with("VmFlags:") && line.split(' ').any(|flag| flag == "hg") {
            found.extend(mapping.take());
        }
    }
    found
}

/// Returns the addresses with which the line of a mapping begins.
fn addresses(line: &str) -> Option<Range<usize>> {
    let (start, end) = line.split(' ').next()?.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

/// Reads the hot code, and returns the bytes that now lie in huge pages. That is zero if the kernel
/// or the file system cannot provide them.
fn map_program() -> usize {
    let own_address = (map_program as *const ()).addr();
    let maps = read("/proc/self/maps");
    let Some(pages) = maps.lines().find_map(|line| hot_pages(line, own_address)) else { return 0 };
    let start = std::ptr::without_provenance_mut(pages.start);
    // SAFETY: neither advice changes the contents or the protection of any memory.
    let is_mapped = unsafe {
        // If the second call fails, the kernel tries again in the background.
        madvise(start, pages.len(), MADV_HUGEPAGE);
        madvise(start, pages.len(), MADV_COLLAPSE) == 0
    };
    if is_mapped { pages.len() } else { 0 }
}

/// Returns the first huge pages of a line of `/proc/self/maps`, if that mapping contains `code`.
fn hot_pages(line: &str, code: usize) -> Option<Range<usize>> {
    let Range { start, end } = addresses(line)?;
    let offset = usize::from_str_radix(line.split_ascii_whitespace().nth(2)?, 16).ok()?;
    // A huge page must be aligned in the file as well.
    if !(start..end).contains(&code) || start % HUGE_PAGE != offset % HUGE_PAGE {
        return None;
    }
    let first = start.next_multiple_of(HUGE_PAGE);
    (first + HOT_BYTES <= end).then_some(first..first + HOT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advised_mappings_are_collapsed() {
        let smaps =
            "10-20 rw-p\nVmFlags: rd wr\n30-40 rw-p\nRss: 4 kB\nVmFlags: rd hg \n50-60 r-xp";
        assert_eq!(advised(smaps), [Range { start: 0x30, end: 0x40 }]);
    }

    #[test]
    fn only_the_aligned_start_of_the_code_qualifies() {
        let code = "10500000-15001000 r-xp 00300000 fe:00 7 /bin/a program";
        assert_eq!(hot_pages(code, 0x1400_0000), Some(0x1060_0000..0x1100_0000));
        assert_eq!(hot_pages(code, 0x3000_0000), None);
        assert_eq!(hot_pages("10501000-15001000 r-xp 00300000 fe:00 7", 0x1400_0000), None);
        assert_eq!(hot_pages("10400000-10800000 r-xp 00200000 fe:00 7", 0x1050_0000), None);
    }
}
