//! Injects clock and disk faults into the unmodified binary by preloading `machine.c`, which reads
//! a per-process control file (the *dials*).
//!
//! Timers keep the true rate regardless of the wall clock. A stalled disk still serves reads, as if
//! from the page cache.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use kv::ids::NodeId;

use crate::nemesis::{Fault, FaultKind};
use crate::preload;

/// The faults that need the preloaded library.
pub(super) const FAULTS: [FaultKind; 6] = [
    FaultKind::ClockOffset,
    FaultKind::ClockRate,
    FaultKind::ClockBeyond,
    FaultKind::DiskFull,
    FaultKind::DiskShort,
    FaultKind::DiskStall,
];

/// The members of `struct dials`, in their order.
#[derive(Clone, Copy)]
enum Dial {
    SinceUs,
    OffsetUs,
    DriftPpm,
    Disk,
}

/// Mirrors `enum disk`. The more severe of two faults applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disk {
    Well,
    Short,
    Full,
    Stalled,
}

/// The machines of some nodes.
pub(super) struct Machines {
    library: PathBuf,
}

impl Machines {
    /// Creates the library and control files in `directory`, with no fault set.
    pub(super) fn new(directory: &Path, nodes: &[NodeId]) -> anyhow::Result<Machines> {
        let library = preload::build(directory, "machine", include_str!("machine.c"))?;
        let machines = Machines { library };
        nodes.iter().try_for_each(|node| std::fs::write(machines.dials(*node), [0; 32]))?;
        Ok(machines)
    }

    fn dials(&self, node: NodeId) -> PathBuf {
        self.library.with_file_name(format!("{node}.dials"))
    }

    /// Makes `command` use this node's clock and disk.
    pub(super) fn configure(&self, node: NodeId, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("MACHINE_DIALS", self.dials(node));
    }

    /// Applies the combined faults to a node. If `begins`, clock drift is measured from now.
    pub(super) fn set(&self, node: NodeId, faults: &[Fault], begins: bool) -> anyhow::Result<()> {
        let (mut offset, mut drift, mut disk) = (0, 0, Disk::Well);
        for fault in faults.iter().filter(|fault| fault.struck().contains(&node)) {
            match *fault {
                Fault::ClockOffset { offset_us, .. } => offset = offset_us,
                Fault::ClockRate { drift_ppm, .. } | Fault::ClockBeyond { drift_ppm, .. } => {
                    drift = drift_ppm;
                }
                Fault::DiskShort(_) => disk = disk.max(Disk::Short),
                Fault::DiskFull(_) => disk = disk.max(Disk::Full),
                Fault::DiskStall(_) => disk = disk.max(Disk::Stalled),
                _ => {}
            }
        }
        let file = File::options().write(true).open(self.dials(node))?;
        // The process reads concurrently, so write the drift's start time before its rate.
        let turn = |dial: Dial, to: i64| file.write_all_at(&to.to_ne_bytes(), 8 * dial as u64);
        if begins {
            turn(Dial::SinceUs, SystemTime::UNIX_EPOCH.elapsed()?.as_micros() as i64)?;
        }
        turn(Dial::OffsetUs, offset)?;
        turn(Dial::DriftPpm, drift)?;
        Ok(turn(Dial::Disk, disk as i64)?)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    const NODE: NodeId = NodeId(1);

    #[test]
    fn a_process_has_the_clock_and_the_disk_that_are_set() {
        let directory = tempfile::tempdir().expect("a directory");
        let machines = Machines::new(directory.path(), &[NODE]).expect("a compiler");
        let command = |program: &str, faults: &[Fault]| {
            machines.set(NODE, faults, true).expect("dials");
            let mut command = Command::new(program);
            machines.configure(NODE, command.current_dir(directory.path()));
            command
        };
        let seconds = |faults: &[Fault]| -> i64 {
            let output = command("date", faults).arg("+%s").output().expect("date").stdout;
            String::from_utf8_lossy(&output).trim().parse().expect("a number")
        };
        let behind = Fault::ClockOffset { node: NODE, offset_us: -3_600_000_000 };
        assert!((3_500..3_700).contains(&(seconds(&[]) - seconds(&[behind]))));

        let stall = [Fault::DiskStall(NODE)];
        let mut stalled = command("sync", &stall).arg("machine.c").spawn().expect("sync");
        std::thread::sleep(Duration::from_millis(300));
        assert!(stalled.try_wait().expect("a process").is_none());
        machines.set(NODE, &[Fault::DiskStall(NodeId(2))], false).expect("dials");
        assert!(stalled.wait().expect("a process").success());
    }
}
