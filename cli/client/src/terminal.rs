//! Keeps text from a server or a file from controlling the user's terminal.
//!
//! Everything on stderr is escaped: the macros below replace the standard ones in this crate, and
//! in each crate that imports it with `#[macro_use]`. Results are escaped only on a terminal,
//! because files and pipes need the exact values.

use std::fmt;
use std::io::{self, IsTerminal, Write};

/// Like the standard macro, but escapes control characters.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => {
        $crate::terminal::print_error(format_args!($($argument)*))
    };
}

/// Like the standard macro, but escapes control characters.
#[macro_export]
macro_rules! eprintln {
    ($($argument:tt)*) => {
        $crate::eprint!("{}\n", format_args!($($argument)*))
    };
}

/// In UTF-8, the first byte of the controls U+0080 to U+009F.
const C1_LEAD: u8 = 0xc2;

/// Writes to stderr. Unlike the standard macros, does not panic when that is a file on a full disk.
pub fn print_error(text: fmt::Arguments<'_>) {
    let _ = stderr().write_all(text.to_string().as_bytes());
}

/// Returns stderr, escaped.
pub fn stderr() -> Escaped<io::Stderr> {
    Escaped::new(io::stderr(), true)
}

/// Returns stdout, escaped if it is a terminal.
pub fn stdout() -> Escaped<io::Stdout> {
    Escaped::on_terminal(io::stdout())
}

/// A writer that replaces control characters, other than tabs and line feeds, by escapes.
pub struct Escaped<W> {
    out: W,
    is_active: bool,
    /// The last write ended with [`C1_LEAD`], which has been held back.
    has_lead: bool,
}

impl<W: Write> Escaped<W> {
    /// Wraps `out`. Unless `is_active`, all bytes pass unchanged.
    pub fn new(out: W, is_active: bool) -> Self {
        Escaped { out, is_active, has_lead: false }
    }

    /// Escapes only if `out` is a terminal.
    pub fn on_terminal(out: W) -> Self
    where
        W: IsTerminal,
    {
        let is_active = out.is_terminal();
        Escaped::new(out, is_active)
    }

    /// Returns the wrapped writer.
    pub fn into_inner(self) -> W {
        self.out
    }
}

impl<W: Write> Write for Escaped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_active {
            return self.out.write(bytes);
        }
        let mut text = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            let follows_lead = std::mem::replace(&mut self.has_lead, byte == C1_LEAD);
            let is_c1 = follows_lead && (0x80..=0x9f).contains(&byte);
            if follows_lead && !is_c1 {
                text.push(C1_LEAD);
            }
            if is_c1 || byte.is_ascii_control() && !matches!(byte, b'\n' | b'\t') {
                text.extend(char::from(byte).escape_default().to_string().bytes());
            } else if byte != C1_LEAD {
                text.push(byte);
            }
        }
        self.out.write_all(&text).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_wherever_a_write_ends() {
        let text = "a\u{1b}[2J\r\u{9b}\u{7f}\t£€ě\n".as_bytes();
        for size in 1..=text.len() {
            let mut out = Escaped::new(Vec::new(), true);
            text.chunks(size).for_each(|chunk| out.write_all(chunk).unwrap());
            assert_eq!(out.into_inner(), "a\\u{1b}[2J\\r\\u{9b}\\u{7f}\t£€ě\n".as_bytes());
        }
    }
}
