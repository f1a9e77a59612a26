//! Asks Linux to map the running executable with huge pages.
//!
//! A short statement calls hundreds of functions once each, scattered over tens of megabytes of
//! code. With 4 KiB pages, many of those calls miss the TLB.
//!
//! This needs Linux 6.1 or later, huge page support for the executable's file system, and segments
//! aligned to 2 MiB (`cli/build.rs`). The pages stay in the page cache, shared between processes.

#![cfg(target_os = "linux")]

use std::io;
use std::ops::Range;

/// `libc` defines this only for glibc.
const MADV_COLLAPSE: libc::c_int = 25;
/// Attempts for each segment.
const ATTEMPTS: usize = 8;

/// Moves the executable's code and constants to huge pages. After an error, some or all of them
/// remain on ordinary pages. May read the whole executable from disk.
pub fn collapse_executable() -> io::Result<()> {
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    let mut result = Ok(());
    for segment in read_only_segments(&maps, collapse as *const () as usize) {
        // The kernel skips pages that other threads are using at that moment.
        let is_busy = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
        let mut attempts = (0..ATTEMPTS).map(|_| collapse(segment.clone()));
        let last = attempts.find(|attempt| !attempt.as_ref().is_err_and(is_busy));
        result = result.and(last.unwrap_or(Err(io::ErrorKind::WouldBlock.into())));
    }
    result
}

#[expect(unsafe_code, reason = "no safe wrapper offers this advice")]
fn collapse(segment: Range<usize>) -> io::Result<()> {
    // SAFETY: MADV_COLLAPSE changes neither the contents nor the protection of any mapping, and the
    // kernel validates the range.
    let status = unsafe { libc::madvise(segment.start as *mut _, segment.len(), MADV_COLLAPSE) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the read-only mappings of the file that is mapped at `address`, up to the one that
/// contains it. Later ones hold relocated data, which is no longer in the page cache.
fn read_only_segments(maps: &str, address: usize) -> Vec<Range<usize>> {
    let mappings = maps.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [range, "r--p" | "r-xp", _offset, device, inode, ..] = fields[..] else { return None };
        let (start, end) = range.split_once('-')?;
        let [start, end] = [start, end].map(|bound| usize::from_str_radix(bound, 16).ok());
        Some((start?..end?, (device, inode)))
    });
    let own = mappings.clone().find(|(range, _)| range.contains(&address)).map(|(_, file)| file);
    mappings
        .filter(|(range, file)| Some(*file) == own && range.start <= address)
        .map(|(range, _)| range)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_and_constants_of_the_executable_are_chosen() {
        let maps = "1000-2000 r-xp 00000000 fe:00 8 /lib/libc.so.6\n\
            2000-4000 r--p 00000000 fe:00 7 /opt/a b/meridian (deleted)\n\
            4000-a000 r-xp 00002000 fe:00 7 /opt/a b/meridian (deleted)\n\
            a000-b000 r--p 00008000 fe:00 7 /opt/a b/meridian (deleted)\n\
            b000-c000 rw-p 00000000 00:00 0\n";
        assert_eq!(read_only_segments(maps, 0x5000), [0x2000..0x4000, 0x4000..0xa000]);
        assert!(read_only_segments(maps, 0xb000).is_empty());
    }
}
