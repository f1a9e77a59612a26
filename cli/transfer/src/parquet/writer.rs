//! Writes rows of SQL text to a Parquet file. A type without an exact counterpart stays text.

use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, ensure};
use arrow_array::types::*;
use arrow_array::{ArrayRef, BinaryArray, BooleanArray, PrimitiveArray, RecordBatch, StringArray};
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use cli_client::Column;
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;

use super::{BATCH_BYTES, BATCH_ROWS, TYPE_KEY, temporal};
use crate::connection::oid;
use crate::record::{Record, shown};

/// A row group stays in memory until it is complete.
const ROW_GROUP_BYTES: usize = 64 << 20;

pub(crate) struct ParquetWriter<W: Write + Send> {
    writer: ArrowWriter<W>,
    schema: SchemaRef,
    /// The pending values of each column.
    columns: Vec<Record>,
    pending_bytes: usize,
}

fn data_type(column: &Column) -> DataType {
    // A numeric's modifier packs its precision and scale, plus four.
    let precision = (column.modifier - 4) >> 16;
    let scale = (column.modifier - 4) & 0xffff;
    match column.oid {
        oid::BOOL => DataType::Boolean,
        oid::INT2 => DataType::Int16,
        oid::INT4 => DataType::Int32,
        oid::INT8 => DataType::Int64,
        oid::FLOAT4 => DataType::Float32,
        oid::FLOAT8 => DataType::Float64,
        oid::NUMERIC if (1..=38).contains(&precision) && scale <= precision => {
            DataType::Decimal128(precision as u8, scale as i8)
        }
        oid::BYTEA => DataType::Binary,
        oid::DATE => DataType::Date32,
        oid::TIME => DataType::Time64(TimeUnit::Microsecond),
        oid::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
        oid::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        _ => DataType::Utf8,
    }
}

impl<W: Write + Send> ParquetWriter<W> {
    pub(crate) fn new(out: W, columns: &[Column], sql_types: Vec<String>) -> anyhow::Result<Self> {
        let mut fields: Vec<Field> = Vec::new();
        for (column, sql_type) in columns.iter().zip(sql_types) {
            ensure!(
                fields.iter().all(|field| *field.name() != column.name),
                "two columns are named {}. Rename one with AS",
                shown(&column.name)
            );
            let field = Field::new(&column.name, data_type(column), true);
            fields.push(field.with_metadata([(TYPE_KEY, sql_type)]));
        }
        let schema = Arc::new(Schema::new(fields));
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES));
        let writer = ArrowWriter::try_new(out, schema.clone(), Some(properties.build()))?;
        let columns = vec![Record::default(); columns.len()];
        Ok(ParquetWriter { writer, schema, columns, pending_bytes: 0 })
    }

    /// Writes a row whose NULLs are its unquoted fields.
    pub(crate) fn write(&mut self, row: &Record) -> anyhow::Result<()> {
        for (column, field) in self.columns.iter_mut().zip(row.fields()) {
            column.push(field.text, field.is_quoted);
            self.pending_bytes += field.text.len();
        }
        if self.columns[0].width() >= BATCH_ROWS || self.pending_bytes >= BATCH_BYTES {
            self.write_batch()?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        self.write_batch()?;
        self.writer.close()?;
        Ok(())
    }

    fn write_batch(&mut self) -> anyhow::Result<()> {
        let mut arrays = Vec::new();
        for (field, values) in self.schema.fields().iter().zip(&mut self.columns) {
            let place = || format!("column {}", shown(field.name()));
            arrays.push(array(values, field.data_type()).with_context(place)?);
            values.reset(0);
        }
        self.pending_bytes = 0;
        Ok(self.writer.write(&RecordBatch::try_new(self.schema.clone(), arrays)?)?)
    }
}

fn array(values: &Record, ty: &DataType) -> anyhow::Result<ArrayRef> {
    match ty {
        DataType::Int16 => primitive::<Int16Type>(values, ty, |text| text.parse().ok()),
        DataType::Int32 => primitive::<Int32Type>(values, ty, |text| text.parse().ok()),
        DataType::Int64 => primitive::<Int64Type>(values, ty, |text| text.parse().ok()),
        DataType::Float32 => primitive::<Float32Type>(values, ty, |text| text.parse().ok()),
        DataType::Float64 => primitive::<Float64Type>(values, ty, |text| text.parse().ok()),
        DataType::Decimal128(_, scale) => primitive::<Decimal128Type>(values, ty, |text| {
            let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
            let scale = *scale as usize;
            format!("{whole}{fraction:0<scale$}").parse().ok().filter(|_| fraction.len() <= scale)
        }),
        DataType::Date32 => primitive::<Date32Type>(values, ty, temporal::parse_date),
        DataType::Time64(_) => primitive::<Time64MicrosecondType>(values, ty, temporal::parse_time),
        DataType::Timestamp(..) => {
            primitive::<TimestampMicrosecondType>(values, ty, temporal::parse_timestamp)
        }
        DataType::Boolean => {
            Ok(Arc::new(BooleanArray::from(parsed(values, |text| Some(text == "t"))?)))
        }
        DataType::Binary => Ok(Arc::new(BinaryArray::from_iter(parsed(values, parse_hex)?))),
        _ => Ok(Arc::new(StringArray::from(parsed(values, Some)?))),
    }
}

fn primitive<T: ArrowPrimitiveType>(
    values: &Record,
    ty: &DataType,
    parse: impl Fn(&str) -> Option<T::Native>,
) -> anyhow::Result<ArrayRef> {
    Ok(Arc::new(PrimitiveArray::<T>::from_iter(parsed(values, parse)?).with_data_type(ty.clone())))
}

fn parsed<'v, T>(
    values: &'v Record,
    parse: impl Fn(&'v str) -> Option<T>,
) -> anyhow::Result<Vec<Option<T>>> {
    let parse = |text: &'v str| {
        parse(text).with_context(|| {
            format!("Parquet cannot hold {}. Cast the column to text with --query", shown(text))
        })
    };
    values.fields().map(|field| field.is_quoted.then(|| parse(field.text)).transpose()).collect()
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?;
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
        .collect()
}
