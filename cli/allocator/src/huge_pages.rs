//! Asks Linux to map the program's hot code with huge pages.
//!
//! A short statement runs about a thousand functions once each, so misses of the TLB take a sixth of
//! its time. The pages stay those of the file's cache: processes share them, and Linux may evict them.

use std::ffi::{c_int, c_void};
use std::fs;
use std::ops::Range;

const HUGE_PAGE: usize = 2 << 20;
/// The build script puts the hot functions, the hottest first, at the first huge page of the code.
/// All mapped bytes count as resident, so the rest of the code keeps its small pages.
const HOT_BYTES: usize = 3 * HUGE_PAGE;
const MADV_HUGEPAGE: c_int = 14;
const MADV_COLLAPSE: c_int = 25;

unsafe extern "C" {
    fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
}

/// Reads the hot code, and returns the bytes that now lie in huge pages. That is zero if the operator
/// has disabled them, or the kernel or the file system cannot provide them.
pub fn map_program() -> usize {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    if read("/sys/kernel/mm/transparent_hugepage/enabled").contains("[never]") {
        return 0;
    }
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
    let number = |text: &str| usize::from_str_radix(text, 16).ok();
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let (start, end, offset) = (number(start)?, number(end)?, number(fields.nth(1)?)?);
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
    fn only_the_aligned_start_of_the_code_qualifies() {
        let code = "10500000-15001000 r-xp 00300000 fe:00 7 /bin/a program";
        assert_eq!(hot_pages(code, 0x1400_0000), Some(0x1060_0000..0x10c0_0000));
        assert_eq!(hot_pages(code, 0x3000_0000), None);
        assert_eq!(hot_pages("10501000-15001000 r-xp 00300000 fe:00 7", 0x1400_0000), None);
        assert_eq!(hot_pages("10400000-10800000 r-xp 00200000 fe:00 7", 0x1050_0000), None);
    }
}
