//! A disk that loses unsynced writes on a simulated power failure.
//!
//! It is ext4 on a loop device. `EXT4_IOC_SHUTDOWN` stops it without flushing the journal, so a
//! remount has the synced data plus any that the kernel had already written back.
//!
//! A sync that overlaps the shutdown can report success although its data is lost, if it is the
//! first write to a preallocated block. No process may act on such a result (CRASH-5).

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::preload::finish;

/// Room for a store; the file takes only as much as is written.
const SIZE: &str = "4G";
/// Kills the processes in its arguments, and at once calls `EXT4_IOC_SHUTDOWN` with the flag not to
/// write the file system's log.
const SHUT_DOWN: &str = "my $flag = pack('L', 2); kill('KILL', @ARGV) == @ARGV or die \"$!\\n\"; \
    ioctl(STDIN, 0x8004587d, $flag) or die \"$!\\n\"";
/// The longest time until all threads of a process have stopped.
const MAX_FREEZE: Duration = Duration::from_secs(60);
/// A process that was killed may hold its files for a moment longer.
const ATTEMPTS: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);

/// The disk. It is mounted as long as this lives; its file stays.
pub(super) struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates an empty disk in `directory`.
    ///
    /// # Errors
    /// Without root, a loop device, ext4 or perl.
    pub(super) fn make(directory: &Path) -> anyhow::Result<Disk> {
        let disk = Disk { image: directory.join("disk.img"), mount: directory.join("disk") };
        std::fs::create_dir_all(&disk.mount)?;
        let image = disk.image.to_string_lossy().into_owned();
        let made = run("truncate", &["-s", SIZE, &image])
            .and_then(|()| run("mkfs.ext4", &["-q", "-F", &image]))
            .and_then(|()| run("perl", &["-e", "1"]))
            .and_then(|()| disk.mount());
        made.context("simulating power loss requires root, a loop device, ext4 and perl")?;
        Ok(disk)
    }

    /// Where it is mounted.
    pub(super) fn path(&self) -> &Path {
        &self.mount
    }

    /// Cuts the power, so that further I/O fails. The `victim` dies too, even within a sync.
    ///
    /// # Errors
    /// When the signal or the ioctl fails.
    pub(super) fn lose_power(&self, victim: Option<u32>) -> anyhow::Result<()> {
        let directory = std::fs::File::open(&self.mount)?;
        let mut perl = Command::new("perl");
        perl.args(["-e", SHUT_DOWN]).args(victim.map(|id| id.to_string()));
        finish(perl.stdin(Stdio::from(directory)))
    }

    /// Cuts the power between the system calls of a process, which runs on.
    ///
    /// # Errors
    /// When the process does not stop, or the ioctl fails.
    pub(super) fn lose_power_under(&self, survivor: u32) -> anyhow::Result<()> {
        let signal = |name| {
            run("perl", &["-e", "kill($ARGV[0], $ARGV[1]) or die", name, &survivor.to_string()])
        };
        signal("STOP")?;
        let began = Instant::now();
        while !is_stopped(survivor)? {
            ensure!(began.elapsed() < MAX_FREEZE, "the server did not stop within {MAX_FREEZE:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
        self.lose_power(None)?;
        signal("CONT")
    }

    /// Remounts the disk.
    ///
    /// # Errors
    /// When files are still open or the file system is corrupt.
    pub(super) fn come_back(&self) -> anyhow::Result<()> {
        let mount = self.mount.to_string_lossy();
        let mut left = ATTEMPTS;
        while let Err(error) = run("umount", &[&mount]) {
            if left == 0 {
                return Err(error);
            }
            left -= 1;
            std::thread::sleep(PAUSE);
        }
        self.mount()
    }

    fn mount(&self) -> anyhow::Result<()> {
        run("mount", &["-o", "loop", &self.image.to_string_lossy(), &self.mount.to_string_lossy()])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // It may not have been mounted, and then there is nothing to end.
        let _ = run("umount", &["-l", &self.mount.to_string_lossy()]);
    }
}

/// Returns whether a signal has stopped all threads of a process.
fn is_stopped(process: u32) -> anyhow::Result<bool> {
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        // A thread may have ended meanwhile.
        let status = std::fs::read_to_string(thread?.path().join("status"));
        if status.is_ok_and(|status| !status.contains("State:\tT")) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    finish(Command::new(program).args(arguments).stdin(Stdio::null()))
}
