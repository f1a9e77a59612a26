//! Reads the rows of a Parquet file as text.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use arrow_array::RecordBatch;
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::basic::{LogicalType, Type as PhysicalType};

use super::values::{Formatter, sql_type};
use super::{BATCH_BYTES, BATCH_ROWS, TYPE_KEY};
use crate::transfer::options::Import;
use crate::transfer::record::{Record, Rows, shown};

const DAMAGED: &str = "the Parquet file is damaged, incomplete or uses an unsupported feature";

/// A column of a Parquet file.
pub(in crate::transfer) struct ParquetColumn {
    pub name: String,
    /// The SQL type for its Parquet type.
    pub sql_type: String,
    /// The SQL type that the file claims it was exported from.
    pub exported_type: Option<String>,
}

/// The footer of a Parquet file.
pub(in crate::transfer) struct Footer {
    metadata: ArrowReaderMetadata,
    pub columns: Vec<ParquetColumn>,
}

impl Footer {
    pub(in crate::transfer) fn read(path: &Path) -> anyhow::Result<Footer> {
        let mut metadata = ArrowReaderMetadata::load(&File::open(path)?, ArrowReaderOptions::new())
            .context(DAMAGED)?;
        let (mut columns, mut fields, mut has_int96) = (Vec::new(), Vec::new(), false);
        let stored = metadata.parquet_schema().root_schema().get_fields();
        for (field, stored) in metadata.schema().fields().iter().zip(stored) {
            let sql_type = match stored.get_basic_info().logical_type_ref() {
                Some(LogicalType::Uuid) => "uuid".to_owned(),
                Some(LogicalType::Json) => "json".to_owned(),
                _ => sql_type(field.data_type()),
            };
            let exported_type = field.metadata().get(TYPE_KEY).cloned();
            columns.push(ParquetColumn { name: field.name().clone(), sql_type, exported_type });
            let mut field = Field::clone(field);
            // As nanoseconds, Spark's timestamps would wrap around after the year 2262.
            if let DataType::Timestamp(_, zone) = field.data_type().clone()
                && stored.get_physical_type() == PhysicalType::INT96
            {
                field = field.with_data_type(DataType::Timestamp(TimeUnit::Microsecond, zone));
                has_int96 = true;
            }
            fields.push(field);
        }
        if has_int96 {
            let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
            metadata = ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?;
        }
        Ok(Footer { metadata, columns })
    }
}

pub(in crate::transfer) struct ParquetRows<'a> {
    footer: &'a Footer,
    options: &'a Import,
    batches: ParquetRecordBatchReader,
    batch: RecordBatch,
    /// The next row of the batch.
    at: usize,
    rows_read: u64,
}

impl<'a> ParquetRows<'a> {
    pub(in crate::transfer) fn open(
        path: &Path,
        footer: &'a Footer,
        options: &'a Import,
    ) -> anyhow::Result<Self> {
        let metadata = footer.metadata.clone();
        let groups = metadata.metadata().row_groups().iter();
        let row_bytes = groups.map(|group| group.total_byte_size() / group.num_rows().max(1));
        let batch_rows = (BATCH_BYTES / row_bytes.fold(1, i64::max) as usize).clamp(1, BATCH_ROWS);
        let batch = RecordBatch::new_empty(metadata.schema().clone());
        let builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(File::open(path)?, metadata);
        let batches = builder.with_batch_size(batch_rows).build().context(DAMAGED)?;
        Ok(ParquetRows { footer, options, batches, batch, at: 0, rows_read: 0 })
    }
}

impl Rows for ParquetRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        while self.at == self.batch.num_rows() {
            let Some(batch) = self.batches.next() else {
                anyhow::ensure!(self.rows_read == self.progress().1, DAMAGED);
                return Ok(false);
            };
            (self.batch, self.at) = (batch.context(DAMAGED)?, 0);
        }
        self.rows_read += 1;
        record.reset(self.rows_read);
        let truncates_nanoseconds = self.options.truncate_nanoseconds;
        for (index, column) in self.footer.columns.iter().enumerate() {
            if self.options.columns.get(index).is_some_and(|name| name == "-") {
                record.push("", false);
                continue;
            }
            let text = Formatter { truncates_nanoseconds, is_uuid: column.sql_type == "uuid" }
                .text(self.batch.column(index), self.at)
                .with_context(|| {
                    format!("row {}, column {}", self.rows_read, shown(&column.name))
                })?;
            record.push(text.as_deref().unwrap_or_default(), text.is_some());
        }
        self.at += 1;
        Ok(true)
    }

    fn progress(&self) -> (u64, u64) {
        (self.rows_read, self.footer.metadata.metadata().file_metadata().num_rows().unsigned_abs())
    }
}
