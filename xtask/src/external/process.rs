//! Runs programs to their end, and finds users and ports for them.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

pub(crate) use launch::Service;
use launch::{SparePort, append_to};

/// A result whose error is only printed.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const NOBODY: u32 = 65534;

/// Runs a program, which must succeed, and returns its trimmed stdout. Appends all output to `log`.
pub(crate) fn run(command: &mut Command, log: &Path) -> Result<String> {
    let stdout = log.with_extension("stdout");
    let mut program =
        Service::spawn(command.stdin(Stdio::null()).stdout(File::create(&stdout)?), log)?;
    program.wait()?;
    let output = String::from_utf8_lossy(&fs::read(&stdout)?).trim().to_owned();
    fs::remove_file(stdout)?;
    writeln!(append_to(log)?, "{output}")?;
    program.finish()?;
    Ok(output)
}

/// Runs a program, which must succeed, with this program's output and without a deadline.
pub(crate) fn run_visibly(command: &mut Command) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.status().map_err(|error| format!("cannot start {name}: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("{name} ended with {status}").into()),
    }
}

/// Creates a command that runs a shell line. Further arguments are appended to it unexpanded.
pub(crate) fn shell(line: &str, directory: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{line} \"$@\""), "sh"]).current_dir(directory);
    // Build scripts that watch the variables set by `cargo run` would otherwise run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            shell.env_remove(&name);
        }
    }
    shell
}

/// Creates a directory for a program that refuses to run as root.
pub(crate) fn create_unprivileged_dir(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    if fs::metadata(directory)?.uid() == 0 {
        chown(directory, Some(NOBODY), Some(NOBODY))?;
    }
    Ok(())
}

/// Makes a command run in a directory from [`create_unprivileged_dir`], as its owner.
pub(crate) fn unprivileged(mut command: Command, directory: &Path) -> Command {
    if fs::metadata(directory).is_ok_and(|found| found.uid() == NOBODY) {
        command.uid(NOBODY).gid(NOBODY).env("USER", "nobody");
    }
    command.current_dir(directory).env("HOME", directory);
    command
}

/// Returns an unused loopback port, counting from `XTASK_FIRST_PORT`. The default lies below the
/// ephemeral ports, so that no outgoing connection takes the port before its server starts.
pub(crate) fn free_port() -> Result<u16> {
    let first: u16 = std::env::var("XTASK_FIRST_PORT").map_or(Ok(25900), |text| text.parse())?;
    // The claim lasts as long as the task, because its server may start late or restart.
    let claim = Box::leak(Box::new(SparePort::claim_among(first..u16::MAX)?));
    Ok(claim.address().port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_task_cannot_take_a_port_before_its_server_listens() {
        let port = free_port().unwrap();
        assert!(SparePort::claim_among(port..port + 1).is_err());
        assert_ne!(free_port().unwrap(), port);
    }
}
