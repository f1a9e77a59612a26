//! The file of an import, which can be read several times.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};

use super::content::Content;
use super::csv::layout::Layout;
use super::csv::rows::CsvRows;
use super::names::Known;
use super::options::{Format, Import};
use super::parquet::reader::{Footer, ParquetRows};
use super::record::Rows;

pub(super) enum Structure {
    Csv(Layout),
    Parquet(Footer),
}

pub(super) struct Source<'a> {
    pub options: &'a Import,
    pub structure: Structure,
    path: PathBuf,
    modified: SystemTime,
    /// Keeps the copy of a pipe's content.
    _spool: Option<File>,
}

impl<'a> Source<'a> {
    /// Opens a file. `known` has the column names of an existing table.
    pub(super) fn open(options: &'a Import, known: &Known) -> anyhow::Result<Self> {
        let (mut path, mut spool) = (options.path.clone(), None);
        let is_stdin = path.as_os_str() == "-";
        ensure!(is_stdin || !path.is_dir(), "this is a directory: import its files one by one");
        if is_stdin || !path.metadata()?.is_file() {
            let mut pipe: Box<dyn Read> =
                if is_stdin { Box::new(io::stdin()) } else { Box::new(File::open(&path)?) };
            let copy = spool.insert(tempfile::tempfile()?);
            io::copy(&mut pipe, copy).context("cannot copy the input to a temporary file")?;
            // The copy has no name, so that even a killed import leaves no file.
            path = format!("/proc/self/fd/{}", copy.as_raw_fd()).into();
        }
        let modified = path.metadata()?.modified()?;
        let structure = match options.format.map_or_else(|| detect_format(&path, options), Ok)? {
            Format::Parquet => Structure::Parquet(Footer::read(&path, options, known)?),
            Format::Csv => Structure::Csv(Layout::detect(&path, options, known)?),
        };
        Ok(Source { options, structure, path, modified, _spool: spool })
    }

    pub(super) fn rows(&self) -> anyhow::Result<Box<dyn Rows + '_>> {
        Ok(match &self.structure {
            Structure::Csv(layout) => Box::new(CsvRows::open(&self.path, layout, self.options)?),
            Structure::Parquet(footer) => Box::new(ParquetRows::open(&self.path, footer)?),
        })
    }

    /// Names a row's position for a message.
    pub(super) fn place(&self, line: u64) -> String {
        match self.structure {
            Structure::Csv(_) => format!("line {line}"),
            Structure::Parquet(_) => format!("row {line}"),
        }
    }

    /// Fails if the passes may have seen different content.
    pub(super) fn check_unchanged(&self) -> anyhow::Result<()> {
        let modified = self.path.metadata()?.modified()?;
        ensure!(modified == self.modified, "the file changed while it was being read");
        Ok(())
    }
}

/// Chooses the reader for a file, or fails if it has a format that import does not read.
fn detect_format(path: &Path, options: &Import) -> anyhow::Result<Format> {
    let has_layout = options.separator.is_some()
        || options.header_rows.is_some()
        || options.skip_lines.is_some();
    match Content::detect(path)? {
        None => Ok(Format::Csv),
        Some(Content::Parquet) => Ok(Format::Parquet),
        // These options can load such a file correctly, as with a JSON value on each line.
        Some(content) if content.is_text() && has_layout => {
            eprintln!(
                "note: the file looks like {content}, but the options describe CSV; \
                --format csv confirms that"
            );
            Ok(Format::Csv)
        }
        Some(content) => bail!(
            "the file is {content}, which import does not read. {}.{}",
            content.remedy(),
            if content.is_text() { " If it is CSV, pass --format csv." } else { "" }
        ),
    }
}
