//! The rows of an import, whatever their format.

use anyhow::bail;

use crate::connection::TableColumn;
use crate::csv::layout::Layout;
use crate::csv::rows::CsvRows;
use crate::grid::Grid;
use crate::input::Input;
use crate::json;
use crate::json::rows::{Document, JsonRows};
use crate::names::Known;
use crate::options::{Import, ImportFormat};
use crate::parquet::reader::{Footer, ParquetRows};
use crate::record::Rows;
use crate::sqlite::rows::{Scan, SqliteRows};
use crate::xlsx::rows::{Sheet, SheetRows};

pub(crate) enum Structure<'a> {
    Csv(Layout),
    Parquet(Footer),
    Json(Document),
    Sheet(Box<Sheet>),
    Sqlite(Scan<'a>),
}

pub(crate) struct Source<'a> {
    pub options: &'a Import,
    pub input: &'a Input,
    pub structure: Structure<'a>,
}

impl<'a> Source<'a> {
    /// Finds the columns of a file. `table` has those of an existing table.
    pub(crate) fn open(
        options: &'a Import,
        input: &'a Input,
        format: ImportFormat,
        table: Option<&[TableColumn]>,
    ) -> anyhow::Result<Self> {
        let known: Vec<_> = table.into_iter().flatten().map(|it| it.name.clone()).collect();
        let known = Known::new(if known.is_empty() { options.columns.clone() } else { known });
        let structure = match format {
            ImportFormat::Csv => Structure::Csv(Layout::detect(input, options, &known)?),
            ImportFormat::Parquet => {
                Structure::Parquet(Footer::read(&input.path, options, &known)?)
            }
            ImportFormat::Json | ImportFormat::Jsonl => {
                Structure::Json(Document::detect(input, options, &known, table)?)
            }
            ImportFormat::Xlsx => Structure::Sheet(Box::new(Sheet::open(input, options, &known)?)),
            ImportFormat::Sqlite => bail!("a database has no rows until a table is chosen"),
        };
        Ok(Source { options, input, structure })
    }

    pub(crate) fn rows(&self) -> anyhow::Result<Box<dyn Rows + '_>> {
        let path = &self.input.path;
        Ok(match &self.structure {
            Structure::Csv(layout) => Box::new(CsvRows::open(path, layout, self.options)?),
            Structure::Parquet(footer) => Box::new(ParquetRows::open(path, footer)?),
            Structure::Json(document) => Box::new(JsonRows::open(path, document)?),
            Structure::Sqlite(scan) => Box::new(SqliteRows::open(scan)?),
            Structure::Sheet(sheet) => Box::new(SheetRows::open(sheet, self.options)?),
        })
    }

    /// Returns the table's position, in the formats that do not state it.
    pub(crate) fn grid(&mut self) -> Option<&mut Grid> {
        match &mut self.structure {
            Structure::Csv(layout) => Some(&mut layout.grid),
            Structure::Sheet(sheet) => Some(&mut sheet.grid),
            _ => None,
        }
    }

    /// Returns whether the file names its columns.
    pub(crate) fn has_header(&self) -> bool {
        match &self.structure {
            Structure::Csv(layout) => layout.grid.has_header(),
            Structure::Sheet(sheet) => sheet.grid.has_header(),
            Structure::Json(document) => document.has_header(),
            Structure::Parquet(_) | Structure::Sqlite(_) => true,
        }
    }

    /// Fails if the passes may have seen different content.
    pub(crate) fn check_unchanged(&self) -> anyhow::Result<()> {
        match &self.structure {
            Structure::Sqlite(scan) if scan.database.has_snapshot => Ok(()),
            _ => self.input.check_unchanged(),
        }
    }

    /// Names a row's position for a message.
    pub(crate) fn place(&self, line: u64) -> String {
        match self.structure {
            Structure::Parquet(_) | Structure::Sqlite(_) => format!("row {line}"),
            _ => format!("line {line}"),
        }
    }

    /// Also gives the row's number where one line can hold many rows.
    pub(crate) fn exact_place(&self, line: u64, number: u64) -> String {
        match &self.structure {
            Structure::Json(_) => json::rows::place(line, number),
            _ => self.place(line),
        }
    }
}
