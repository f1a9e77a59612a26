//! Reads statements from a string, a file or stdin, no further than the next statement requires.
//! COPY FROM STDIN data follows its statement and ends at a `\.` line, as in `pg_dump` output.

use std::io::{self, BufRead};

use anyhow::Context;
use cli_client::split::{end_of_statement, first_command, is_blank, is_one_of, skip_blank};
use node::text::Encoding;

use crate::lines;

/// The commands that may take the place of a statement's semicolon.
const BUFFER_COMMANDS: &str = "g gx gset watch e edit r reset";

/// One item of a script.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Item {
    /// A statement. The last one may be unterminated.
    Statement(String),
    /// A statement that ends at a command, such as `\watch`, which decides what happens to it.
    Buffer(String),
    /// A command of the shell, without its backslash.
    Command(String),
}

/// A script.
pub(crate) struct Source<'a> {
    /// Read and not yet run.
    pending: String,
    more: Box<dyn BufRead + 'a>,
    /// The value of `--encoding`.
    encoding: Option<&'static Encoding>,
    /// Whether `more` converts its input to UTF-8. `None` until its first line is needed.
    is_converted: Option<bool>,
    /// Read COPY data from stdin, because a command-line argument cannot hold it.
    data_on_stdin: bool,
    /// Number of lines read so far.
    line: u64,
    /// The line on which the running item ends, not counting its COPY data.
    pub item_line: Option<u64>,
}

impl<'a> Source<'a> {
    /// Creates a source from a command-line argument.
    pub(crate) fn text(text: &str) -> Source<'static> {
        Source {
            pending: text.to_owned(),
            more: Box::new(io::empty()),
            encoding: None,
            is_converted: Some(false),
            data_on_stdin: true,
            line: 0,
            item_line: None,
        }
    }

    /// Creates a streaming source. The producer may wait for results before it writes more.
    pub(crate) fn reader(
        more: impl BufRead + 'a,
        encoding: Option<&'static Encoding>,
    ) -> Source<'a> {
        Source {
            pending: String::new(),
            more: Box::new(more),
            encoding,
            is_converted: None,
            data_on_stdin: false,
            line: 0,
            item_line: None,
        }
    }

    /// The next statement or command; `None` at the end.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Item>> {
        loop {
            let item = self.next_written()?;
            if let Some(Item::Statement(text)) = &item
                && self.is_converted == Some(true)
            {
                // The server receives UTF-8, whatever the script says about itself.
                if lines::sets_encoding(text) {
                    continue;
                }
                lines::check_converted_copy(text).with_context(|| format!("line {}", self.line))?;
            }
            return Ok(item);
        }
    }

    fn next_written(&mut self) -> anyhow::Result<Option<Item>> {
        loop {
            let blank = self.pending.len() - self.pending.trim_start().len();
            self.pending.drain(..blank);
            if !is_blank(&self.pending) {
                break;
            }
            if !self.read_line()? {
                return Ok(None);
            }
        }
        let code = skip_blank(&self.pending);
        if code.starts_with('\\') {
            self.pending.drain(..self.pending.len() - code.len());
            let line = self.take_line();
            return Ok(Some(Item::Command(line.trim()[1..].to_owned())));
        }
        loop {
            let end = end_of_statement(&self.pending);
            let first = &self.pending[..end.unwrap_or(self.pending.len())];
            if let Some((at, name)) = first_command(first)
                && is_one_of(name, BUFFER_COMMANDS)
            {
                return Ok(Some(Item::Buffer(self.pending.drain(..at).collect())));
            }
            if let Some(end) = end {
                return Ok(Some(Item::Statement(self.pending.drain(..end).collect())));
            }
            // Rescan only after a possible end arrives: a statement may have a million lines.
            loop {
                let before = self.pending.len();
                if !self.read_line()? {
                    return Ok(Some(Item::Statement(std::mem::take(&mut self.pending))));
                }
                let line = &self.pending[before..];
                if line.contains(';') || line.contains("\\g") || line.contains("\\watch") {
                    break;
                }
            }
        }
    }

    /// Returns a reader for the COPY data that starts on the line after the last statement.
    pub(crate) fn data(&mut self) -> impl FnMut() -> anyhow::Result<Option<Vec<u8>>> {
        let mut is_over = false;
        move || {
            if is_over {
                return Ok(None);
            }
            // The server checks the data, in the encoding that the COPY statement names.
            let line = match self.data_on_stdin {
                true => lines::read(&mut io::stdin().lock()).context("stdin")?,
                false => self.read_bytes()?,
            };
            is_over = matches!(&line[..], b"" | b"\\." | b"\\.\n" | b"\\.\r" | b"\\.\r\n");
            Ok((!is_over).then_some(line))
        }
    }

    /// Returns the number of the last line read, unless the script is a command-line argument.
    pub(crate) fn line(&self) -> Option<u64> {
        (self.line > 0).then_some(self.line)
    }

    fn read_bytes(&mut self) -> anyhow::Result<Vec<u8>> {
        const FAILED: &str = "the script cannot be read";
        if self.is_converted.is_none() {
            let input = std::mem::replace(&mut self.more, Box::new(io::empty()));
            let (more, is_converted) = lines::open(input, self.encoding).context(FAILED)?;
            self.more = more;
            self.is_converted = Some(is_converted);
        }
        let line = lines::read(&mut *self.more).context(FAILED)?;
        self.line += u64::from(!line.is_empty());
        Ok(line)
    }

    fn take_line(&mut self) -> String {
        let end = self.pending.find(['\n', '\r']).map_or(self.pending.len(), |end| end + 1);
        self.pending.drain(..end).collect()
    }

    /// Appends a line to `pending`. Returns false at the end of the input.
    fn read_line(&mut self) -> anyhow::Result<bool> {
        let line = self.read_bytes()?;
        self.pending.push_str(lines::decode(&line, self.line)?);
        Ok(!line.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(text: &str) -> Option<Item> {
        Some(Item::Statement(text.to_owned()))
    }

    #[test]
    fn a_script_is_statements_commands_and_data() {
        let script = "-- first\nselect 1; select\n';' ;\n\\timing on\ncopy t from stdin;\n1\ta;\n\\.\nselect 2";
        let mut source = Source::reader(script.as_bytes(), None);
        assert_eq!(source.next().unwrap(), statement("-- first\nselect 1;"));
        assert_eq!(source.next().unwrap(), statement("select\n';' ;"));
        assert_eq!(source.next().unwrap(), Some(Item::Command("timing on".to_owned())));
        assert_eq!(source.next().unwrap(), statement("copy t from stdin;"));
        let mut data = source.data();
        assert_eq!(data().unwrap().as_deref(), Some(&b"1\ta;\n"[..]));
        assert_eq!((data().unwrap(), data().unwrap()), (None, None));
        drop(data);
        assert_eq!(source.next().unwrap(), statement("select 2"));
        assert_eq!(source.next().unwrap(), None);
    }

    #[test]
    fn any_line_ending_and_a_byte_order_mark_are_accepted() {
        for (bom, end) in [("", "\r"), ("", "\r\n"), ("\u{feff}", "\n"), ("\u{feff}", "\r")] {
            let script = "-- note\n\\timing\ncopy t from stdin; -- rows\n1\n\\.\nselect 'Zoë';\n";
            let script = format!("{bom}{}", script.replace('\n', end));
            let mut source =
                Source::reader(io::BufReader::with_capacity(1, script.as_bytes()), None);
            assert_eq!(source.next().unwrap(), Some(Item::Command("timing".to_owned())));
            assert_eq!(source.next().unwrap(), statement("copy t from stdin;"));
            let mut data = source.data();
            assert_eq!(data().unwrap(), Some(format!("1{end}").into_bytes()));
            assert_eq!(data().unwrap(), None);
            drop(data);
            assert_eq!(source.next().unwrap(), statement(&format!("-- rows{end}select 'Zoë';")));
            assert_eq!((source.next().unwrap(), source.line()), (None, Some(6)));
        }
    }

    #[test]
    fn invalid_text_is_reported_with_its_position() {
        for (script, expected) in [
            (&b"--\n\nselect 'Zo\xeb';"[..], "line 3, column 11: invalid byte sequence"),
            (b"select '\0';", "line 1, column 9"),
            (b"\xff\xfe-\0\n\0-", "line 2 is not valid UTF-16LE"),
            (b"-\0-\0", "--encoding"),
            (b"\xef\xbb\xbfcopy t from stdin (encoding 'latin1');", "omit ENCODING 'latin1'"),
        ] {
            let error = format!("{:#}", Source::reader(script, None).next().unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_script_in_a_named_encoding_reaches_the_server_as_utf_8() {
        let script = "SET client_encoding = 'LATIN1';\ncopy t from stdin;\nZoë\n\\.\nselect 'ë'";
        let latin: Vec<u8> = script.chars().map(|it| u8::try_from(it).unwrap()).collect();
        let wide = format!("\u{feff}{script}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (bytes, encoding) in [(latin, node::text::encoding_named("latin1").ok()), (wide, None)]
        {
            let mut source = Source::reader(&bytes[..], encoding);
            assert_eq!(source.next().unwrap(), statement("copy t from stdin;"));
            let mut data = source.data();
            assert_eq!((data().unwrap(), data().unwrap()), (Some("Zoë\n".into()), None));
            drop(data);
            assert_eq!(source.next().unwrap(), statement("select 'ë'"));
        }
    }

    #[test]
    fn a_text_of_the_command_line_needs_no_last_semicolon() {
        let mut source = Source::text("select 1; -- that was it");
        assert_eq!(source.next().unwrap(), statement("select 1;"));
        assert_eq!(source.next().unwrap(), None);
        assert_eq!(Source::text("select 1").next().unwrap(), statement("select 1"));
        assert_eq!(Source::text(" ").next().unwrap(), None);
    }
}
