//! Child processes with logs and deadlines.

use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

/// A result whose error is only printed.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const DEADLINE: Duration = Duration::from_secs(600);
const NOBODY: u32 = 65534;
/// The number of log lines in an error message.
const TAIL_LINES: usize = 15;

/// A running program, which is stopped when this is dropped.
pub(crate) struct Service {
    child: Child,
    /// The name in error messages.
    pub(crate) name: String,
    log: PathBuf,
    /// The signal that stops the program and its children.
    pub(crate) stop_signal: &'static str,
    /// The longest wait for the program.
    pub(crate) deadline: Duration,
}

impl Service {
    /// Starts a program and appends its output to `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Service> {
        Service::spawn(command.stdout(append_to(log)?), log)
    }

    fn spawn(command: &mut Command, log: &Path) -> Result<Service> {
        let name = command.get_program().to_string_lossy().into_owned();
        let child = command.stdin(Stdio::null()).stderr(append_to(log)?).spawn();
        let child = child.map_err(|error| format!("cannot start {name}: {error}"))?;
        Ok(Service { child, name, log: log.to_owned(), stop_signal: "KILL", deadline: DEADLINE })
    }

    /// Returns the process ID.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of one of the program's files under `/proc`.
    pub(crate) fn proc_path(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.child.id())
    }

    /// Reads such a file.
    pub(crate) fn proc_file(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.proc_path(name))?)
    }

    /// Returns false once the program has exited.
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits until `is_ready` returns true. Fails if the program exits first.
    pub(crate) fn wait_until(&mut self, mut is_ready: impl FnMut() -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_ready() {
            if let Some(status) = self.child.try_wait()? {
                return self.fail(&format!("ended with {status}"));
            }
            self.pause(began, Duration::from_millis(200))?;
        }
        Ok(())
    }

    /// Waits until the program listens on a loopback port.
    pub(crate) fn wait_for_port(&mut self, port: u16) -> Result<()> {
        self.wait_until(|| TcpStream::connect(("127.0.0.1", port)).is_ok())
    }

    /// Waits for the program to exit successfully.
    pub(crate) fn finish(&mut self) -> Result<()> {
        match self.exit_status()? {
            status if status.success() => Ok(()),
            status => self.fail(&format!("ended with {status}")),
        }
    }

    fn exit_status(&mut self) -> Result<std::process::ExitStatus> {
        let began = Instant::now();
        loop {
            match self.child.try_wait()? {
                Some(status) => return Ok(status),
                None => self.pause(began, Duration::from_millis(10))?,
            }
        }
    }

    fn pause(&self, began: Instant, pause: Duration) -> Result<()> {
        std::thread::sleep(pause);
        if began.elapsed() > self.deadline { self.fail("timed out") } else { Ok(()) }
    }

    fn fail(&self, reason: &str) -> Result<()> {
        let text = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        Err(format!("{} {reason}. {} ends with:\n{tail}", self.name, self.log.display()).into())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let kill = format!("kill -s {} {}", self.stop_signal, self.child.id());
            if Command::new("sh").args(["-c", &kill]).status().is_ok() {
                let _ = self.child.wait();
            }
        }
    }
}

fn append_to(log: &Path) -> std::io::Result<File> {
    File::options().create(true).append(true).open(log)
}

/// Runs a program, which must succeed, and returns its trimmed stdout. Appends all output to `log`.
pub(crate) fn run(command: &mut Command, log: &Path) -> Result<String> {
    let stdout = log.with_extension("stdout");
    let mut program = Service::spawn(command.stdout(File::create(&stdout)?), log)?;
    program.exit_status()?;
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
    static USED: AtomicU16 = AtomicU16::new(0);
    let first: u16 = std::env::var("XTASK_FIRST_PORT").map_or(Ok(25900), |text| text.parse())?;
    std::iter::from_fn(|| first.checked_add(USED.fetch_add(1, Ordering::Relaxed)))
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .ok_or_else(|| "no port is free".into())
}
