//! Writes CSV in UTF-8. NULL is an empty field, and the empty string is `""`.

use std::io::{self, Write};

use cli_client::Column;
use cli_client::content::has_extension;

use super::SEPARATORS;
use crate::connection::oid;
use crate::options::Export;
use crate::record::{NULL_MARKER, Record};

pub(crate) struct CsvWriter<W> {
    out: W,
    types: Vec<u32>,
    separator: u8,
    escapes_formulas: bool,
}

impl<W: Write> CsvWriter<W> {
    pub(crate) fn new(out: W, columns: &[Column], options: &Export) -> io::Result<Self> {
        let usual = if has_extension(&options.path, "tsv") { b'\t' } else { b',' };
        let separator = options.separator.unwrap_or(usual);
        let escapes_formulas = options.escape_formulas;
        let mut writer = CsvWriter { out, types: Vec::new(), separator, escapes_formulas };
        if !options.no_header {
            let mut header = Record::default();
            columns.iter().for_each(|column| header.push(&column.name, true));
            writer.write(&header)?;
        }
        writer.types = columns.iter().map(|column| column.oid).collect();
        Ok(writer)
    }

    /// Writes a row whose NULLs are its unquoted fields.
    pub(crate) fn write(&mut self, row: &Record) -> io::Result<()> {
        if row.is_blank() {
            self.out.write_all(NULL_MARKER.as_bytes())?;
        }
        for (at, field) in row.fields().enumerate() {
            if at > 0 {
                self.out.write_all(&[self.separator])?;
            }
            match self.types.get(at).copied().unwrap_or_default() {
                _ if !field.is_quoted => {}
                oid::BOOL => self.write_text(if field.text == "t" { "true" } else { "false" })?,
                oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 | oid::NUMERIC => {
                    self.write_text(field.text)?;
                }
                _ if self.escapes_formulas && is_formula(field.text) => {
                    self.write_text(&format!("'{}", field.text))?;
                }
                _ => self.write_text(field.text)?,
            }
        }
        self.out.write_all(b"\n")
    }

    fn write_text(&mut self, text: &str) -> io::Result<()> {
        // Quoting every common separator keeps the file's own one evident.
        let is_special = |byte| {
            byte == self.separator
                || matches!(byte, b'"' | b'\r' | b'\n')
                || SEPARATORS.contains(&byte)
        };
        if matches!(text, "" | NULL_MARKER | "\\.")
            || text.trim().len() < text.len()
            || text.starts_with('\u{feff}')
            || text.bytes().any(is_special)
        {
            write!(self.out, "\"{}\"", text.replace('"', "\"\""))
        } else {
            self.out.write_all(text.as_bytes())
        }
    }
}

fn is_formula(text: &str) -> bool {
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}
