//! Asks Linux to map the program's code and constants with huge pages.
//!
//! A short statement runs about a thousand functions once each, so misses of the TLB take a sixth of
//! its time. The pages stay those of the file's cache: processes share them, and Linux may evict them.

use std::ffi::{c_int, c_void};
use std::fs;
use std::ops::Range;

const HUGE_PAGE: usize = 2 << 20;
const MADV_HUGEPAGE: c_int = 14;
const MADV_COLLAPSE: c_int = 25;

unsafe extern "C" {
    fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
}

/// Reads the program's file, and returns the bytes that now lie in huge pages. That is zero if the
/// operator has disabled them, or the kernel or the file system cannot provide them.
pub fn map_program() -> usize {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    if read("/sys/kernel/mm/transparent_hugepage/enabled").contains("[never]") {
        return 0;
    }
    let collapse = |pages: &Range<usize>| {
        let start = std::ptr::without_provenance_mut(pages.start);
        // SAFETY: neither advice changes the contents or the protection of any memory.
        unsafe {
            // If the second call fails, the kernel tries again in the background.
            madvise(start, pages.len(), MADV_HUGEPAGE);
            madvise(start, pages.len(), MADV_COLLAPSE) == 0
        }
    };
    let own_address = (map_program as *const ()).addr();
    let parts = read_only_parts(&read("/proc/self/maps"), own_address);
    parts.into_iter().filter(collapse).map(|pages| pages.len()).sum()
}

/// One line of `/proc/self/maps`.
struct Mapping<'m> {
    addresses: Range<usize>,
    is_writable: bool,
    offset: usize,
    /// The device and the inode.
    file: (&'m str, &'m str),
}

impl<'m> Mapping<'m> {
    fn parse(line: &'m str) -> Option<Self> {
        let number = |text: &str| usize::from_str_radix(text, 16).ok();
        let mut fields = line.split_ascii_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        Some(Mapping {
            addresses: number(start)?..number(end)?,
            is_writable: fields.next()?.contains('w'),
            offset: number(fields.next()?)?,
            file: (fields.next()?, fields.next()?),
        })
    }
}

/// Returns the whole huge pages in the read-only mappings of the file that contains `address`.
fn read_only_parts(maps: &str, address: usize) -> Vec<Range<usize>> {
    let mappings = || maps.lines().filter_map(Mapping::parse);
    let Some(own) = mappings().find(|it| it.addresses.contains(&address)) else {
        return Vec::new();
    };
    mappings()
        .filter(|it| it.file == own.file && !it.is_writable)
        // The build script aligns the code so.
        .filter(|it| it.addresses.start % HUGE_PAGE == it.offset % HUGE_PAGE)
        .map(|Mapping { addresses: Range { start, end }, .. }| {
            start.next_multiple_of(HUGE_PAGE)..end - end % HUGE_PAGE
        })
        .filter(|pages| !pages.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aligned_read_only_parts_of_the_program_qualify() {
        let maps = "\
            10000000-10300000 r--p 00000000 fe:00 7 /bin/a program\n\
            10500000-10b01000 r-xp 00300000 fe:00 7 /bin/a program\n\
            10c01000-11400000 r--p 00a00000 fe:00 7 /bin/a program\n\
            11400000-11800000 rw-p 01200000 fe:00 7 /bin/a program\n\
            20000000-20800000 r-xp 00000000 fe:00 8 /lib/libc.so";
        let parts = [0x1000_0000..0x1020_0000, 0x1060_0000..0x10a0_0000];
        assert_eq!(read_only_parts(maps, 0x1070_0000), parts);
        assert_eq!(read_only_parts(maps, 0x3000_0000), []);
    }
}
