//! A disk that loses unsynced writes on a simulated power failure.
//!
//! It is ext4 on a loop device. `EXT4_IOC_SHUTDOWN` stops it without flushing the journal, so a
//! remount has the synced data plus any that the kernel had already written back.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;

use crate::preload::finish;

/// Room for a store; the file takes only as much as is written.
const SIZE: &str = "4G";
/// `EXT4_IOC_SHUTDOWN`, and its flag not to write the file system's log.
const SHUT_DOWN: &str = "my $flag = pack('L', 2); ioctl(STDIN, 0x8004587d, $flag) or die \"$!\\n\"";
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

    /// Cuts the power, so that further I/O fails.
    ///
    /// # Errors
    /// When the ioctl fails.
    pub(super) fn lose_power(&self) -> anyhow::Result<()> {
        let directory = std::fs::File::open(&self.mount)?;
        let mut perl = Command::new("perl");
        perl.args(["-e", SHUT_DOWN]).stdin(Stdio::from(directory));
        finish(&mut perl)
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

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    finish(Command::new(program).args(arguments).stdin(Stdio::null()))
}
