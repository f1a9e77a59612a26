//! Recognises a file's format, so that no other format is read as CSV or as a script.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use node::text::{Encoding, PASS_ENCODING, Reader};
use serde::de::IgnoredAny;

/// The start of a file that decides its format.
const START_BYTES: u64 = 1 << 20;

/// A format other than CSV, which has no mark of its own.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Content {
    /// Apache Parquet.
    Parquet,
    /// Also JSON Lines.
    Json,
    /// An XML document.
    Xml,
    /// An HTML page or table.
    Html,
    /// A YAML document.
    Yaml,
    /// A table in Markdown.
    MarkdownTable,
    /// A script written by a dump tool.
    SqlDump,
    /// A SQLite database.
    Sqlite,
    /// An archive in pg_dump's custom format.
    PgDump,
    /// COPY's binary format.
    CopyBinary,
    /// Also the container of `xlsx` and `ods` workbooks.
    Zip,
    /// An old or encrypted Excel workbook.
    Xls,
    /// A tar archive.
    Tar,
    /// A compressed file.
    Compressed {
        /// The method, which is also the name of its program.
        method: &'static str,
    },
    /// A binary format for which there is no specific advice.
    Other(&'static str),
}

/// The offset and bytes of each signature. No plausible CSV file or script has one.
const SIGNATURES: [(usize, &[u8], Content); 21] = [
    // The signature, then the first byte of a Thrift structure.
    (0, b"PAR1\x15", Content::Parquet),
    (0, b"SQLite format 3\0", Content::Sqlite),
    (0, b"PGDMP\x01", Content::PgDump),
    (0, b"PGCOPY\n\xff", Content::CopyBinary),
    (0, b"PK\x03\x04", Content::Zip),
    (0, b"\xd0\xcf\x11\xe0", Content::Xls),
    (257, b"ustar\x0000", Content::Tar),
    (257, b"ustar  \0", Content::Tar),
    (0, b"\x1f\x8b", Content::Compressed { method: "gzip" }),
    (0, b"\x28\xb5\x2f\xfd", Content::Compressed { method: "zstd" }),
    // The skippable frame with which pzstd begins.
    (0, b"\x50\x2a\x4d\x18", Content::Compressed { method: "zstd" }),
    (0, b"\xfd7zXZ\0", Content::Compressed { method: "xz" }),
    (0, b"\x04\x22\x4d\x18", Content::Compressed { method: "lz4" }),
    // The mark of the first block, which follows `BZh` and the block size.
    (4, b"1AY&SY", Content::Compressed { method: "bzip2" }),
    (0, b"7z\xbc\xaf\x27\x1c", Content::Other("a 7-Zip archive")),
    (0, b"ARROW1\0\0", Content::Other("an Arrow or Feather file")),
    (0, b"Obj\x01", Content::Other("an Avro file")),
    (8, b"DUCK@\0", Content::Other("a DuckDB database")),
    (0, b"\x89HDF", Content::Other("an HDF5 file")),
    (4, b"Standard ACE DB\0", Content::Other("an Access database")),
    (0, b"%PDF-", Content::Other("a PDF document")),
];

/// How the text of a format begins, in any letter case.
const OPENINGS: [(&str, Content); 11] = [
    ("<?xml", Content::Xml),
    ("<!doctype html", Content::Html),
    ("<html", Content::Html),
    ("<table>", Content::Html),
    ("<table ", Content::Html),
    ("-- postgresql database", Content::SqlDump),
    ("-- mysql dump", Content::SqlDump),
    ("-- mariadb dump", Content::SqlDump),
    ("/*m!999999", Content::SqlDump),
    ("pragma foreign_keys=off;", Content::SqlDump),
    ("%yaml", Content::Yaml),
];

impl Content {
    /// Recognises a binary format by a file's first bytes.
    pub fn of_signature(start: &[u8]) -> Option<Content> {
        let has = |at: usize, bytes: &[u8]| start.get(at..at + bytes.len()) == Some(bytes);
        SIGNATURES.iter().find(|(at, bytes, _)| has(*at, bytes)).map(|(.., content)| *content)
    }

    /// Like [`Self::of_signature`], for the file at `path`.
    pub fn of_file_signature(path: &Path) -> io::Result<Option<Content>> {
        Ok(Content::of_signature(&start_of(path)?))
    }

    /// Returns a file's format, or `None` if it may be CSV. Only the extension of `name` counts.
    pub fn detect(
        path: &Path,
        name: &Path,
        encoding: Option<&'static Encoding>,
    ) -> io::Result<Option<Content>> {
        let start = start_of(path)?;
        let mut text = Vec::new();
        // The text before an invalid byte decides. The format's reader then reports that byte.
        let _ = Reader::new(&start[..], encoding, PASS_ENCODING).read_to_end(&mut text);
        Ok(Content::of_signature(&start)
            .or_else(|| has_extension(name, "parquet").then_some(Content::Parquet))
            .or_else(|| Content::of_text(str::from_utf8(&text).ok()?, name)))
    }

    fn of_text(text: &str, name: &Path) -> Option<Content> {
        let is_filler = |line: &str| {
            matches!(line, "" | "--")
                || ["```", "//", "# "].iter().any(|mark| line.starts_with(mark))
        };
        // Each of several joined files may have a byte order mark.
        let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim());
        let mut lines = lines.filter(|line| !is_filler(line));
        let first = lines.next()?;
        let second = lines.next();
        let opens = |opening: &str| {
            first.get(..opening.len()).is_some_and(|start| start.eq_ignore_ascii_case(opening))
        };
        let is_named = |extensions: &[&str]| extensions.iter().any(|it| has_extension(name, it));
        let is_rule = |line: &str| {
            line.contains("---") && line.contains('|') && line.chars().all(|c| "|-: ".contains(c))
        };
        if let Some((_, content)) = OPENINGS.iter().find(|(opening, _)| opens(opening)) {
            return Some(*content);
        }
        Some(match (json_line(first), second.map(json_line)) {
            // One line of JSON above other text is a title.
            (Some(JsonLine::Whole), None | Some(Some(_))) | (Some(JsonLine::Start), _) => {
                Content::Json
            }
            // The second row is damaged, which the JSON reader explains.
            (Some(JsonLine::Whole), _) if second.is_some_and(|line| line.starts_with("{\"")) => {
                Content::Json
            }
            _ if is_named(&["json", "jsonl", "ndjson", "geojson"])
                && (first.starts_with(['{', '[', '/'])
                    || serde_json::from_str::<IgnoredAny>(first).is_ok()) =>
            {
                Content::Json
            }
            _ if first.starts_with('<') && is_named(&["xml"]) => Content::Xml,
            _ if is_named(&["yaml", "yml"]) => Content::Yaml,
            _ if second.is_some_and(is_rule) => Content::MarkdownTable,
            _ => return None,
        })
    }

    /// Returns whether the format has lines of text, which a user may want to read as CSV.
    pub fn is_text(self) -> bool {
        use Content::{Html, Json, MarkdownTable, SqlDump, Xml, Yaml};
        matches!(self, Json | Xml | Html | Yaml | MarkdownTable | SqlDump)
    }

    /// Returns a sentence on how to load such a file.
    pub fn remedy(self) -> String {
        match self {
            Content::Compressed { method } => {
                return format!("Pipe it through {method} -dc, and pass - as the file");
            }
            Content::Parquet | Content::Json | Content::Sqlite => "Load it with meridian import",
            Content::SqlDump => "Run it with meridian sql -f",
            Content::PgDump => "Restore it with pg_restore",
            Content::CopyBinary => "Load it with \\copy and FORMAT binary",
            Content::Zip => "Load an xlsx workbook with meridian import, or extract the archive",
            Content::Xls => "Save it as xlsx without a password, or as CSV",
            Content::Tar => "Extract it, or use pg_restore if pg_dump wrote it",
            Content::Xml
            | Content::Html
            | Content::Yaml
            | Content::MarkdownTable
            | Content::Other(_) => "Convert it to CSV or Parquet",
        }
        .to_owned()
    }
}

/// Completes the sentence "The file is".
impl fmt::Display for Content {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match *self {
            Content::Compressed { method } => return write!(out, "compressed with {method}"),
            Content::Parquet => "Parquet",
            Content::Json => "JSON",
            Content::Xml => "XML",
            Content::Html => "HTML",
            Content::Yaml => "YAML",
            Content::MarkdownTable => "a Markdown table",
            Content::SqlDump => "an SQL dump",
            Content::Sqlite => "a SQLite database",
            Content::PgDump => "a pg_dump archive in custom format",
            Content::CopyBinary => "in COPY's binary format",
            Content::Zip => "a workbook or ZIP archive",
            Content::Xls => "an old or encrypted Excel workbook",
            Content::Tar => "a tar archive",
            Content::Other(name) => name,
        })
    }
}

/// Returns whether a name has this extension, in any letter case.
pub fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
}

fn start_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(path)?.take(START_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

/// How much of a JSON object or array a line holds.
enum JsonLine {
    Whole,
    Start,
}

fn json_line(line: &str) -> Option<JsonLine> {
    if !line.starts_with(['{', '[']) {
        return None;
    }
    // Python writes these numbers, although JSON has no such words.
    let line = line.replace("NaN", "0").replace("Infinity", "0");
    // Values may follow each other on a line. With a tab between them, they are fields.
    let mut values = serde_json::Deserializer::from_str(&line).into_iter::<IgnoredAny>();
    loop {
        if let Err(error) = values.next()? {
            return error.is_eof().then_some(JsonLine::Start);
        }
        let rest = line[values.byte_offset()..].trim_start_matches(' ');
        if !rest.starts_with(['{', '[']) {
            return rest.is_empty().then_some(JsonLine::Whole);
        }
    }
}
