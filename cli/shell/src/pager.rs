//! Sends output to stdout, the target of `\o`, or a pager.
//!
//! A result is spooled before the pager starts. Otherwise its statement would stay open, and hold
//! its locks, for as long as the user reads.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};

use cli_client::terminal::{self, Escaped};
use tempfile::SpooledTempFile;

use crate::output::{screen_size, width};
use crate::{Shell, files};

/// Longer output goes to a temporary file, and never fits a screen.
const MEMORY_BYTES: usize = 1 << 20;
/// The exit statuses of `sh` for a program that it cannot run.
const NOT_RUN: [Option<i32>; 2] = [Some(126), Some(127)];

/// When the pager is used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Off,
    /// For output that does not fit the screen.
    On,
    Always,
}

/// The output of one statement or command.
pub(crate) enum Output {
    Stdout(Escaped<io::Stdout>),
    File(Escaped<File>),
    Spool(Escaped<SpooledTempFile>),
}

impl Output {
    pub(crate) fn open(shell: &Shell<'_>) -> io::Result<Output> {
        let may_page = shell.is_interactive && shell.pager != Mode::Off;
        Ok(match &shell.redirect {
            Some(stream) => Output::File(Escaped::on_terminal(stream.file.try_clone()?)),
            None if may_page && io::stdout().is_terminal() => {
                Output::Spool(Escaped::new(SpooledTempFile::new(MEMORY_BYTES), true))
            }
            None => Output::Stdout(terminal::stdout()),
        })
    }

    /// Returns whether writes go straight to stdout.
    pub(crate) fn is_direct(&self) -> bool {
        matches!(self, Output::Stdout(_))
    }

    /// Shows spooled output.
    pub(crate) fn close(self, shell: &mut Shell<'_>) -> io::Result<()> {
        let Output::Spool(spool) = self else { return io::stdout().flush() };
        let mut spool = spool.into_inner();
        if !spool.is_rolled() {
            let mut bytes = Vec::new();
            spool.rewind()?;
            spool.read_to_end(&mut bytes)?;
            if bytes.is_empty() || shell.pager == Mode::On && fits(&String::from_utf8_lossy(&bytes))
            {
                return io::stdout().write_all(&bytes);
            }
        }
        let mut file = spool.into_file()?;
        file.rewind()?;
        let command = std::env::var("PAGER").unwrap_or_else(|_| "less -FSX 2>/dev/null".to_owned());
        let mut pager = files::program(&command);
        pager.stdin(file.try_clone()?);
        if command.trim().is_empty()
            || NOT_RUN.contains(&shell.interrupt.run_program(&mut pager)?.code())
        {
            io::copy(&mut file, &mut io::stdout())?;
        }
        Ok(())
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Output::Stdout(out) => out,
            Output::File(out) => out,
            Output::Spool(out) => out,
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}

fn fits(text: &str) -> bool {
    let (columns, lines) = screen_size();
    text.lines().count() < lines && text.lines().all(|line| width(line) <= columns)
}

/// Shows a command's text, which `\o` does not redirect.
pub(crate) fn show(shell: &mut Shell<'_>, text: &str) -> io::Result<()> {
    let mut out = match Output::open(shell)? {
        spool @ Output::Spool(_) if text.lines().count() >= screen_size().1 => spool,
        _ => Output::Stdout(terminal::stdout()),
    };
    out.write_all(text.as_bytes())?;
    out.close(shell)
}
