//! The files and programs that commands read and write.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, ensure};

/// Expands a leading `~/`.
pub(crate) fn path(name: &str) -> PathBuf {
    match (name.strip_prefix("~/"), std::env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest),
        _ => name.into(),
    }
}

/// Prepares a command line for the system's shell.
pub(crate) fn program(command: &str) -> Command {
    let mut program = Command::new("sh");
    program.args(["-c", command]);
    program
}

/// An open file, or a pipe to or from a program.
pub(crate) struct Stream {
    pub file: File,
    child: Option<Child>,
    /// The file still has its old contents, which a statement that fails at once must not destroy.
    is_stale: bool,
}

impl Stream {
    pub(crate) fn read_file(name: &str) -> anyhow::Result<Stream> {
        let file = File::open(path(name)).with_context(|| name.to_owned())?;
        ensure!(!file.metadata()?.is_dir(), "{name} is a directory");
        Ok(Stream { file, child: None, is_stale: false })
    }

    pub(crate) fn write_file(name: &str) -> anyhow::Result<Stream> {
        let file = File::options().write(true).create(true).truncate(false).open(path(name));
        let file = file.with_context(|| name.to_owned())?;
        Ok(Stream { is_stale: file.metadata()?.is_file(), file, child: None })
    }

    pub(crate) fn read_program(command: &str) -> anyhow::Result<Stream> {
        let (reader, writer) = io::pipe()?;
        let child = Some(program(command).stdout(writer).spawn()?);
        Ok(Stream { file: OwnedFd::from(reader).into(), child, is_stale: false })
    }

    pub(crate) fn write_program(command: &str) -> anyhow::Result<Stream> {
        let (reader, writer) = io::pipe()?;
        let child = Some(program(command).stdin(reader).spawn()?);
        Ok(Stream { file: OwnedFd::from(writer).into(), child, is_stale: false })
    }

    /// Discards what the file held when it was opened.
    pub(crate) fn truncate(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_stale) { self.file.set_len(0) } else { Ok(()) }
    }

    /// Closes the stream, and fails if its program does.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        drop(self.file);
        if let Some(mut child) = self.child {
            let status = child.wait()?;
            ensure!(status.success(), "the program failed: {status}");
        }
        Ok(())
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.truncate()?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
