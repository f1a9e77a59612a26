//! Reads the rows of a Parquet file as text.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use arrow_array::RecordBatch;
use arrow_schema::Schema;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::schema::types::SchemaDescriptor;

use super::pandas::RangeIndex;
use super::schema::{self, Leaves, Meaning};
use super::values::{Formatter, Value};
use super::{DAMAGED, TYPE_KEY, limits};
use crate::names::Known;
use crate::options::Import;
use crate::record::{MAX_RECORD_BYTES, Record, Rows, Tally, counted, shown};
use crate::target::Target;

/// A column of a Parquet file.
pub(crate) struct ParquetColumn {
    pub name: String,
    /// The SQL type for its Parquet type.
    pub sql_type: String,
    /// The SQL type that the file claims it was exported from.
    pub exported_type: Option<String>,
    /// The column that receives its values. `None` if it is skipped.
    pub target: Option<Target>,
    meaning: Meaning,
}

/// The footer of a Parquet file.
pub(crate) struct Footer {
    metadata: ArrowReaderMetadata,
    pub columns: Vec<ParquetColumn>,
    /// The values of the last column, if the file does not store it.
    index: Option<RangeIndex>,
}

/// Returns metadata with raw intervals, and with the number of rows that the row groups have. Some
/// writers leave the file's own total at zero, and the library reads no more rows than that.
fn corrected(metadata: &ParquetMetaData) -> anyhow::Result<ParquetMetaData> {
    let file = metadata.file_metadata();
    let groups = metadata.row_groups();
    let mut rows: i64 = 0;
    for group in groups {
        let has_values = group.columns().iter().any(|chunk| chunk.num_values() > 0);
        ensure!(group.num_rows() >= i64::from(has_values), "a row group miscounts its rows");
        rows = rows.saturating_add(group.num_rows());
    }
    ensure!(file.num_rows() <= rows, "row groups are missing");
    let root = schema::with_raw_intervals(&file.schema_descr().root_schema_ptr())?;
    let file = FileMetaData::new(
        file.version(),
        rows,
        None,
        file.key_value_metadata().cloned(),
        Arc::new(SchemaDescriptor::new(root)),
        None,
    );
    Ok(ParquetMetaData::new(file, groups.to_vec()))
}

impl Footer {
    /// Reads the footer. `known` has the column names of an existing table.
    pub(crate) fn read(path: &Path, options: &Import, known: &Known) -> anyhow::Result<Footer> {
        let file = File::open(path)?;
        limits::check_footer(&file)?;
        let stored = ParquetMetaDataReader::new().parse_and_finish(&file).context(DAMAGED)?;
        let metadata = Arc::new(corrected(&stored).context(DAMAGED)?);
        let decoding = |options| ArrowReaderMetadata::try_new(Arc::clone(&metadata), options);
        let usual = decoding(ArrowReaderOptions::new()).context(DAMAGED)?;
        let mut leaves = Leaves {
            columns: stored.file_metadata().schema_descr().columns().iter(),
            writer: stored.file_metadata().created_by().unwrap_or_default(),
        };
        let mut columns = Vec::new();
        let mut fields = Vec::new();
        for field in usual.schema().fields() {
            let (field, meaning) = leaves.decode_as(field);
            let name = field.name().clone();
            let sql_type = schema::sql_type(field.data_type(), &meaning);
            let exported_type = field.metadata().get(TYPE_KEY).cloned();
            columns.push(ParquetColumn { name, sql_type, exported_type, target: None, meaning });
            fields.push(field);
        }
        let mut index = None;
        if let Some((name, range)) = RangeIndex::of(usual.schema())
            && columns.iter().all(|column| column.name != name)
        {
            let is_wanted = match options.columns.len() {
                0 => known.is_empty() || known.find(&name).is_some(),
                given => given > columns.len(),
            };
            if is_wanted {
                let sql_type = "bigint".to_owned();
                let meaning = Meaning::Plain;
                columns.push(ParquetColumn {
                    name,
                    sql_type,
                    exported_type: None,
                    target: None,
                    meaning,
                });
                index = Some(range);
            } else {
                eprintln!("note: skipped the index {}, for which there is no column", shown(&name));
            }
        }
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        Ok(Footer { metadata: decoding(options).context(DAMAGED)?, columns, index })
    }
}

pub(crate) struct ParquetRows<'a> {
    footer: &'a Footer,
    /// The values with times that were cut to microseconds, by column.
    cut: BTreeMap<usize, Tally>,
    batches: ParquetRecordBatchReader,
    batch: RecordBatch,
    /// The next row of the batch.
    at: usize,
    rows_read: u64,
}

impl<'a> ParquetRows<'a> {
    pub(crate) fn open(path: &Path, footer: &'a Footer) -> anyhow::Result<Self> {
        let metadata = footer.metadata.clone();
        let batch_rows = limits::batch_rows(metadata.metadata())?;
        let batch = RecordBatch::new_empty(metadata.schema().clone());
        let builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(File::open(path)?, metadata);
        let batches = builder.with_batch_size(batch_rows).build().context(DAMAGED)?;
        Ok(ParquetRows { footer, cut: BTreeMap::new(), batches, batch, at: 0, rows_read: 0 })
    }
}

impl Rows for ParquetRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        while self.at == self.batch.num_rows() {
            let Some(batch) = self.batches.next() else {
                ensure!(self.rows_read == self.progress().1, DAMAGED);
                return Ok(false);
            };
            (self.batch, self.at) = (batch.context(DAMAGED)?, 0);
        }
        self.rows_read += 1;
        record.reset(self.rows_read);
        let has_cut_time = Cell::new(false);
        let formatter = Formatter { has_cut_time: &has_cut_time };
        let row = self.rows_read;
        let mut bytes = 0;
        for (index, ParquetColumn { name, target, meaning, .. }) in
            self.footer.columns.iter().enumerate()
        {
            let text = match (target, self.batch.columns().get(index)) {
                (None, _) => None,
                (Some(_), None) => self.footer.index.map(|range| range.value(row - 1).to_string()),
                (Some(target), Some(array)) => formatter
                    .text(Value { array, at: self.at, meaning }, *target)
                    .with_context(|| format!("row {row}, column {}", shown(name)))?,
            };
            if has_cut_time.take() {
                self.cut.entry(index).or_default().add(row);
            }
            bytes += text.as_ref().map_or(0, String::len);
            ensure!(bytes <= MAX_RECORD_BYTES, "row {row} is longer than the limit of 576 MiB");
            record.push(text.as_deref().unwrap_or_default(), text.is_some());
        }
        self.at += 1;
        Ok(true)
    }

    fn progress(&self) -> (u64, u64) {
        (self.rows_read, self.footer.metadata.metadata().file_metadata().num_rows().unsigned_abs())
    }

    fn notes(&self) -> Vec<String> {
        let describe = |(index, Tally { count, first_line }): (&usize, &Tally)| {
            let name = shown(&self.footer.columns[*index].name);
            let values = counted(*count, "value");
            format!("column {name} drops the nanoseconds of {values}, first on row {first_line}")
        };
        self.cut.iter().map(describe).collect()
    }
}
