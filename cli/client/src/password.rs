//! Finds a password in the settings or the password file, or asks for it.

use std::io::IsTerminal;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::config::{Config, Server};

/// A password and, for error messages, the place in a file that supplied it.
#[derive(Clone)]
pub(crate) struct Password {
    pub bytes: Vec<u8>,
    pub origin: Option<String>,
}

impl From<&str> for Password {
    fn from(text: &str) -> Self {
        Password { bytes: text.into(), origin: None }
    }
}

/// Reads a password without echo. Returns `None` if there is no terminal.
pub fn prompt(label: &str) -> anyhow::Result<Option<String>> {
    if !std::io::stdin().is_terminal() && !std::io::stderr().is_terminal() {
        return Ok(None);
    }
    rpassword::prompt_password(label).map(Some).context("cannot read the password")
}

/// Returns the configured password for a server.
pub(crate) fn find(config: &Config, server: &Server) -> Option<Password> {
    if let Some(bytes) = config.known_password.clone() {
        return Some(Password { bytes, origin: None });
    }
    if let Some(password) = config.get("password") {
        return Some(password.into());
    }
    let path = config.file("passfile", ".pgpass")?;
    let port = server.port.to_string();
    let wanted = [server.host.as_str(), &port, config.database(), config.user()];
    match read(&path).and_then(|text| look_up(&text, wanted)) {
        Ok(found) => found.map(|(line, bytes)| {
            // As in libpq, trailing blanks are part of the password. They are easy to overlook.
            let is_padded = bytes.last().is_some_and(u8::is_ascii_whitespace);
            let note = if is_padded { ", which ends with a blank" } else { "" };
            Password { bytes, origin: Some(format!("line {line} of {}{note}", path.display())) }
        }),
        Err(error) => {
            eprintln!("WARNING: password file {}: {error}", path.display());
            None
        }
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    ensure!(metadata.is_file(), "it is not a regular file");
    ensure!(metadata.permissions().mode() & 0o077 == 0, "others have access to it: run chmod 600");
    Ok(std::fs::read(path)?)
}

/// Returns the number and password of the first line that matches host, port, database and user.
/// Without a match, a malformed line is an error, because it may be the intended one.
fn look_up(file: &[u8], wanted: [&str; 4]) -> anyhow::Result<Option<(usize, Vec<u8>)>> {
    let file = node::text::decode(file, None)?.into_bytes();
    let line_end = if file.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut malformed = None;
    for (line, number) in file.split(|byte| *byte == line_end).zip(1..) {
        let mut line = line.trim_ascii_start();
        while let Some(rest) = line.strip_suffix(b"\r") {
            line = rest;
        }
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let fields = split(line);
        let fits = |(field, wanted): (&&[u8], &str)| {
            *field == b"*" || unescape(field) == wanted.as_bytes()
        };
        match fields.get(wanted.len()) {
            Some(password) if fields.iter().zip(wanted).all(fits) => {
                return Ok(Some((number, unescape(password))));
            }
            Some(_) => {}
            None => malformed = malformed.or(Some(number)),
        }
    }
    match malformed {
        Some(line) => anyhow::bail!("line {line} is not host:port:database:user:password in UTF-8"),
        None => Ok(None),
    }
}

/// Splits a line at its unescaped colons.
fn split(line: &[u8]) -> Vec<&[u8]> {
    let mut is_escaped = false;
    let is_separator = |byte: &u8| {
        let is_separator = *byte == b':' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_separator
    };
    line.split(is_separator).collect()
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut bytes = field.iter().copied();
    let next = || match bytes.next()? {
        b'\\' => bytes.next().or(Some(b'\\')),
        byte => Some(byte),
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\\:\\:1:*:*:ann:a\\:\\\\é \n# *:*:*:*:no\n\n\\*:1:d:bob:no\n*:1:d:*:any\n";

    #[test]
    fn the_first_matching_line_applies_however_the_file_was_saved() {
        let marked = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [FILE.into(), FILE.replace('\n', "\r").into(), marked.into(), wide] {
            let find = |wanted| look_up(&file, wanted).unwrap();
            assert_eq!(find(["::1", "1", "d", "ann"]), Some((1, "a:\\é ".into())));
            assert_eq!(find(["::1", "1", "d", "bob"]), Some((5, "any".into())));
            assert_eq!(find(["::1", "2", "d", "bob"]), None);
        }
        let error = look_up(b"\nh:1:ann:secret", ["h", "1", "d", "ann"]).unwrap_err();
        assert!(error.to_string().starts_with("line 2 is not"));
        let error = look_up(b"\n*:*:*:*:w\xf6rd", ["h", "1", "d", "ann"]).unwrap_err();
        assert!(error.to_string().starts_with("line 2 is not valid UTF-8"));
    }
}
