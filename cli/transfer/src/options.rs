//! The flags of `import` and `export`.

use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use node::text::{Encoding, encoding_named};

use crate::date::{DateOrder, DateSystem};
use crate::number::DecimalMark;
use crate::unix_time::TimeUnit;
use crate::zone::Zones;

/// The separator of a file with one column. UTF-8 never contains this byte.
pub(crate) const NO_SEPARATOR: u8 = 0xff;

#[derive(Debug, Args)]
pub(crate) struct Server {
    /// The server's connection URL, as for `meridian sql`.
    #[arg(long)]
    pub url: Option<String>,
    /// Fail instead of prompting for a password.
    #[arg(short = 'w', long)]
    pub no_password: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Format {
    Csv,
    Parquet,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum ImportFormat {
    Csv,
    Parquet,
    /// An array of rows, or one row after another
    Json,
    /// One row after another, even if the only one is an array
    #[value(alias = "ndjson")]
    Jsonl,
    Xlsx,
    Sqlite,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Quotes {
    /// Double quotes may enclose a value
    Double,
    /// Quotes are ordinary characters
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Escapes {
    /// \N is NULL and \n a line break, as COPY and MySQL write them
    Backslash,
    /// Backslashes are ordinary characters
    None,
}

/// The arguments of `meridian import`.
#[derive(Debug, Args)]
pub struct Import {
    #[command(flatten)]
    pub(crate) server: Server,
    /// The table that receives the rows. It is created if it does not exist. Without this option,
    /// a SQLite database is imported whole.
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// The file to read, or - for standard input. gzip or zstd may compress it.
    #[arg(value_name = "FILE")]
    pub(crate) path: PathBuf,
    /// Report how the file would be read, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The file's format. Detected by default.
    #[arg(long)]
    pub(crate) format: Option<ImportFormat>,
    /// The worksheet, SQLite table or JSON key that has the rows. Periods join nested keys.
    #[arg(long, visible_alias = "sheet", value_name = "NAME")]
    pub(crate) from: Option<String>,
    /// Load each row of a JSON file whole into this column, instead of each key into its own.
    #[arg(long, value_name = "NAME", conflicts_with = "columns")]
    pub(crate) json_column: Option<String>,
    /// Stop if compressed input expands beyond both this multiple of its size and 64 MiB.
    #[arg(long, value_name = "RATIO", default_value_t = 200)]
    pub(crate) max_expansion: u64,
    /// The table column for each column of the file, in order. A - skips a column.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', allow_hyphen_values = true)]
    pub(crate) columns: Vec<String>,
    /// Skip the columns that the table lacks, instead of stopping.
    #[arg(long)]
    pub(crate) skip_unknown_columns: bool,
    /// Create these columns as text.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) text: Vec<String>,
    /// Create these SQLite columns as citext, which ignores the case of all letters.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) citext: Vec<String>,
    /// Keep the capitals and spaces in the names of new tables and columns.
    #[arg(long)]
    pub(crate) keep_names: bool,
    /// Leave out the unique keys of a SQLite database that cannot be created, instead of stopping.
    #[arg(long)]
    pub(crate) skip_failed_keys: bool,
    /// The field separator: one character, "tab" or "none". Detected by default.
    #[arg(long, alias = "delimiter", value_name = "CHAR", value_parser = parse_separator)]
    pub(crate) separator: Option<u8>,
    /// How values are quoted. Double quotes by default.
    #[arg(long, value_name = "STYLE")]
    pub(crate) quotes: Option<Quotes>,
    /// What backslashes mean. Detected by default.
    #[arg(long, value_name = "STYLE")]
    pub(crate) escapes: Option<Escapes>,
    /// The encoding of a file without a byte order mark, such as windows-1250. UTF-8 by default.
    #[arg(long, value_name = "NAME", value_parser = encoding_named)]
    pub(crate) encoding: Option<&'static Encoding>,
    /// The number of lines above the table. Detected by default.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) skip_lines: Option<u64>,
    /// The number of rows with column names; 0 for none. Detected by default.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) header_rows: Option<u8>,
    /// The number of rows to leave out at the end, such as totals.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) footer_rows: Option<u8>,
    /// Import empty rows as rows of NULLs instead of skipping them.
    #[arg(long)]
    pub(crate) keep_empty_rows: bool,
    /// Read this text as NULL, like an empty field. Can be repeated.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(crate) null: Vec<String>,
    /// The decimal mark of numbers. Detected by default.
    #[arg(long, value_name = "MARK")]
    pub(crate) decimal: Option<DecimalMark>,
    /// The order of day, month and year in dates. Detected by default.
    #[arg(long, value_name = "ORDER", ignore_case = true)]
    pub(crate) date_order: Option<DateOrder>,
    /// Read numbers in date and timestamp columns as a spreadsheet's days since this year.
    #[arg(long, value_name = "YEAR")]
    pub(crate) serial_dates: Option<DateSystem>,
    /// Read numbers in date and timestamp columns as times in this unit. Detected for SQLite.
    #[arg(long, value_name = "UNIT", conflicts_with = "serial_dates")]
    pub(crate) time_unit: Option<TimeUnit>,
    #[command(flatten)]
    pub(crate) zones: Zones,
    /// Leave out this text before or after a number, such as $ or kg. Can be repeated.
    #[arg(long, value_name = "TEXT")]
    pub(crate) unit: Vec<String>,
}

impl Import {
    /// Fails if an option was given that the format's reader would ignore.
    pub(crate) fn check_applies(&self, format: ImportFormat) -> anyhow::Result<()> {
        use ImportFormat::{Csv, Json, Jsonl, Sqlite, Xlsx};
        let (csv, grids): (&[_], &[_]) = (&[Csv], &[Csv, Xlsx]);
        let options: [(&str, bool, &[ImportFormat]); 12] = [
            ("from", self.from.is_some(), &[Json, Jsonl, Xlsx, Sqlite]),
            ("json-column", self.json_column.is_some(), &[Json, Jsonl]),
            ("encoding", self.encoding.is_some(), &[Csv, Json, Jsonl]),
            ("citext", !self.citext.is_empty(), &[Sqlite]),
            ("skip-failed-keys", self.skip_failed_keys, &[Sqlite]),
            ("separator", self.separator.is_some(), csv),
            ("quotes", self.quotes.is_some(), csv),
            ("escapes", self.escapes.is_some(), csv),
            ("skip-lines", self.skip_lines.is_some(), grids),
            ("header-rows", self.header_rows.is_some(), &[Csv, Xlsx, Json, Jsonl]),
            ("footer-rows", self.footer_rows.is_some(), grids),
            ("keep-empty-rows", self.keep_empty_rows, grids),
        ];
        let name = format!("{format:?}").to_lowercase();
        for (option, is_given, formats) in options {
            let applies = !is_given || formats.contains(&format);
            ensure!(applies, "--{option} does not apply to the file's format, which is {name}");
        }
        Ok(())
    }
}

/// The arguments of `meridian export`.
#[derive(Debug, Args)]
pub struct Export {
    #[command(flatten)]
    pub(crate) server: Server,
    /// The table or view to export.
    #[arg(long, value_name = "NAME", required_unless_present = "query")]
    pub(crate) table: Option<String>,
    /// Export the result of this query.
    #[arg(long, value_name = "SQL", conflicts_with = "table")]
    pub(crate) query: Option<String>,
    /// The file to write or replace, or - for standard output.
    #[arg(value_name = "FILE", default_value = "-")]
    pub(crate) path: PathBuf,
    /// The file's format. By default Parquet for a .parquet file, otherwise CSV.
    #[arg(long)]
    pub(crate) format: Option<Format>,
    /// The CSV separator: one character or "tab". By default a comma, or a tab for a .tsv file.
    #[arg(long, alias = "delimiter", value_name = "CHAR", value_parser = parse_character)]
    pub(crate) separator: Option<u8>,
    /// Omit the CSV header.
    #[arg(long)]
    pub(crate) no_header: bool,
    /// Put an apostrophe before CSV text that a spreadsheet would run as a formula.
    #[arg(long)]
    pub(crate) escape_formulas: bool,
}

fn parse_separator(text: &str) -> Result<u8, &'static str> {
    if text == "none" { Ok(NO_SEPARATOR) } else { parse_character(text) }
}

fn parse_character(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if !b"\"\\\r\n".contains(&byte) && !byte.is_ascii_alphanumeric() => Ok(byte),
        _ => Err("expected \"tab\" or one punctuation character other than a quote or backslash"),
    }
}
