//! A child process with a log and a deadline.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(600);
/// The number of log lines in an error message.
const TAIL_LINES: usize = 20;
/// The unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// A running program, which is stopped when this is dropped.
pub struct Service {
    child: Child,
    /// The name in error messages.
    pub name: String,
    log: PathBuf,
    /// The signal that stops the program and its children.
    pub stop_signal: &'static str,
    /// The longest wait for the program.
    pub deadline: Duration,
}

impl Service {
    /// Starts a program without input, and appends its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Result<Service> {
        Service::spawn(command.stdin(Stdio::null()).stdout(append_to(log)?), log)
    }

    /// Starts a program, and appends only its stderr to `log`.
    pub fn spawn(command: &mut Command, log: &Path) -> Result<Service> {
        let name = command.get_program().to_string_lossy().into_owned();
        let child = command.stderr(append_to(log)?).spawn();
        let child = child.map_err(|error| Error::other(format!("cannot start {name}: {error}")))?;
        Ok(Service { child, name, log: log.to_owned(), stop_signal: "KILL", deadline: DEADLINE })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Gives access to the resources that the program has used.
    pub fn usage(&self) -> Usage {
        Usage(self.id())
    }

    /// Returns everything that the program has logged.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends a signal, such as `TERM`.
    pub fn signal(&self, name: &str) -> Result<()> {
        let kill = format!("kill -s {name} {}", self.id());
        let is_sent = Command::new("sh").args(["-c", &kill]).status()?.success();
        if is_sent { Ok(()) } else { Err(self.failure(&format!("cannot receive SIG{name}"))) }
    }

    /// Returns the exit status, once the program has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns false once the program has exited.
    pub fn is_running(&mut self) -> bool {
        self.status().is_none()
    }

    /// Waits until `is_ready` returns true. Fails if the program exits first.
    pub fn wait_until(&mut self, mut is_ready: impl FnMut() -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_ready() {
            if let Some(status) = self.status() {
                return Err(self.failure(&format!("ended with {status}")));
            }
            self.pause(began, Duration::from_millis(100))?;
        }
        Ok(())
    }

    /// Waits until the program listens on a loopback port.
    pub fn wait_for_port(&mut self, port: u16) -> Result<()> {
        self.wait_until(|| TcpStream::connect(("127.0.0.1", port)).is_ok())
    }

    /// Waits for the program to exit.
    pub fn wait(&mut self) -> Result<ExitStatus> {
        let began = Instant::now();
        loop {
            match self.status() {
                Some(status) => return Ok(status),
                None => self.pause(began, Duration::from_millis(10))?,
            }
        }
    }

    /// Waits for the program to exit successfully.
    pub fn finish(&mut self) -> Result<()> {
        match self.wait()? {
            status if status.success() => Ok(()),
            status => Err(self.failure(&format!("ended with {status}"))),
        }
    }

    /// Describes a failure of the program, with the end of its log.
    pub fn failure(&self, reason: &str) -> Error {
        let text = self.log();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        Error::other(format!("{} {reason}. {} ends with:\n{tail}", self.name, self.log.display()))
    }

    fn pause(&self, began: Instant, pause: Duration) -> Result<()> {
        std::thread::sleep(pause);
        if began.elapsed() > self.deadline { Err(self.failure("timed out")) } else { Ok(()) }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if self.is_running() {
            let sent = match self.stop_signal {
                // Crash tests choose their moment, which starting a shell would delay.
                "KILL" => self.child.kill(),
                name => self.signal(name),
            };
            let _ = sent.and_then(|()| self.child.wait());
        }
    }
}

/// Opens a log.
pub fn append_to(log: &Path) -> Result<File> {
    File::options().create(true).append(true).open(log)
}

/// The resources that the process with this ID has used. Needs Linux.
#[derive(Clone, Copy)]
pub struct Usage(pub u32);

impl Usage {
    /// Reads one of the process's files under `/proc`.
    pub fn file(self, name: &str) -> Result<String> {
        let path = format!("/proc/{}/{name}", self.0);
        fs::read_to_string(&path).map_err(|error| Error::other(format!("{path}: {error}")))
    }

    /// Returns the user and system time, with that of the children that it has waited for.
    pub fn cpu_seconds(self) -> Result<f64> {
        let stat = self.file("stat")?;
        // The times follow the command's name, which may contain spaces.
        let times = stat.rsplit(')').take(1).flat_map(str::split_whitespace).skip(11).take(4);
        times.map(|ticks| Ok(ticks.parse::<f64>().map_err(Error::other)? / TICKS_PER_SECOND)).sum()
    }

    /// Returns a figure of memory, such as `VmRSS` or its peak `VmHWM`.
    pub fn memory_kib(self, field: &str) -> Result<u64> {
        let status = self.file("status")?;
        let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        let line = line.ok_or_else(|| Error::other("the process has stopped"))?;
        line.trim_start_matches(':').trim().parse().map_err(Error::other)
    }

    /// Lowers the peak to the present resident memory.
    pub fn reset_peak(self) -> Result<()> {
        fs::write(format!("/proc/{}/clear_refs", self.0), "5")
    }
}
