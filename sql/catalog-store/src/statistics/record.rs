//! The stored form of a table's statistics.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::statistics::{
    ColumnGroup, ColumnStatistics, Combination, RowChanges, TableStatistics,
};
use sql_rows::row::{decode_datum, encode_datum};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::Timestamp;

use super::details::Details;
use crate::codec;

/// Smaller tables are not analyzed automatically, and fewer changes never cause a refresh.
pub(super) const MIN_ROWS: u64 = 500;

/// A table's size and the state of its refresh. Nodes poll it, so it is small.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Summary {
    /// The raw timestamp of the last analysis or truncation (STATISTICS-2).
    #[prost(uint64, tag = "1")]
    pub(super) epoch: u64,
    /// The rows that the last analysis counted. `None` before it, and after a truncation.
    #[prost(uint64, optional, tag = "2")]
    pub analyzed_rows: Option<u64>,
    /// The size of those rows.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Rows inserted minus rows deleted in this epoch.
    #[prost(sint64, tag = "4")]
    pub(super) growth: i64,
    /// Rows inserted, updated or deleted in this epoch.
    #[prost(uint64, tag = "5")]
    pub modified: u64,
    /// The descriptor version that was analyzed.
    #[prost(uint64, tag = "6")]
    pub(super) table_version: u64,
    /// No node starts an automatic analysis before this Unix time in milliseconds.
    #[prost(uint64, tag = "7")]
    pub(super) not_before_ms: u64,
    /// The Unix time of the last ANALYZE in milliseconds.
    #[prost(uint64, optional, tag = "8")]
    pub manual_ms: Option<u64>,
    /// The Unix time of the last automatic analysis in milliseconds.
    #[prost(uint64, optional, tag = "9")]
    pub automatic_ms: Option<u64>,
}

impl Summary {
    /// Estimates the current number of rows.
    pub fn rows(&self) -> u64 {
        self.analyzed_rows.unwrap_or(0).saturating_add_signed(self.growth)
    }

    pub(super) fn with(mut self, changes: RowChanges) -> Summary {
        self.growth = self.growth.saturating_add(changes.growth);
        self.modified = self.modified.saturating_add(changes.modified);
        self
    }

    /// True if the table was never analyzed, or a tenth of it has changed since.
    pub(super) fn is_stale(&self) -> bool {
        self.analyzed_rows.is_none_or(|rows| self.modified >= MIN_ROWS + rows / 10)
    }
}

/// A table's statistics. The default describes a table about which nothing is known.
#[derive(Clone, Default)]
pub struct Record {
    /// The table's size.
    pub summary: Summary,
    /// The encoded distributions; empty unless the table was analyzed.
    pub(super) columns: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct StoredColumns {
    #[prost(message, repeated, tag = "1")]
    columns: Vec<StoredColumn>,
    #[prost(message, repeated, tag = "350")]
    groups: Vec<StoredGroup>,
}

/// A [`ColumnGroup`], with the IDs under which rows store the columns.
#[derive(Clone, PartialEq, Message)]
struct StoredGroup {
    #[prost(uint32, repeated, tag = "1")]
    columns: Vec<u32>,
    #[prost(double, tag = "2")]
    distinct: f64,
    #[prost(uint32, repeated, tag = "3")]
    dependents: Vec<u32>,
    #[prost(double, repeated, tag = "4")]
    degrees: Vec<f64>,
    /// The values of the common combinations, one combination after another. NULL is empty.
    #[prost(bytes = "bytes", repeated, tag = "451")]
    common: Vec<Bytes>,
    #[prost(double, repeated, tag = "452")]
    frequencies: Vec<f64>,
    #[prost(double, repeated, tag = "453")]
    base_frequencies: Vec<f64>,
}

/// The result of analyzing a column, or an expression of a statistics object.
pub(super) struct AnalyzedColumn {
    pub(super) statistics: ColumnStatistics,
    pub(super) details: Details,
    pub(super) expression: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredColumn {
    /// The ID under which rows store the column. An online rewrite changes it.
    #[prost(uint32, tag = "1")]
    stored_id: u32,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_modifier: i32,
    #[prost(double, tag = "4")]
    null_fraction: f64,
    #[prost(uint32, tag = "5")]
    average_width: u32,
    #[prost(double, tag = "6")]
    distinct: f64,
    #[prost(bytes = "bytes", repeated, tag = "7")]
    common: Vec<Bytes>,
    #[prost(double, repeated, tag = "8")]
    frequencies: Vec<f64>,
    #[prost(bytes = "bytes", repeated, tag = "9")]
    histogram: Vec<Bytes>,
    #[prost(string, optional, tag = "454")]
    expression: Option<String>,
    #[prost(double, optional, tag = "455")]
    correlation: Option<f64>,
    #[prost(bytes = "bytes", repeated, tag = "456")]
    elements: Vec<Bytes>,
    #[prost(double, repeated, tag = "457")]
    element_frequencies: Vec<f64>,
    #[prost(double, repeated, tag = "458")]
    element_counts: Vec<f64>,
}

fn decode_values(ty: SqlType, encoded: &[Bytes]) -> Option<Vec<Datum>> {
    encoded.iter().map(|value| Some(ty.adopt(decode_datum(value).ok()?))).collect()
}

impl StoredColumn {
    /// Returns the ID and type of its column or expression, unless the type has changed.
    fn subject(&self, table: &TableDescriptor) -> Option<(ColumnId, SqlType)> {
        let stored = ColumnId(self.stored_id.try_into().ok()?);
        if self.expression.is_some() {
            return Some((stored, SqlType::from_oid(self.type_oid)?));
        }
        let column = table.columns.iter().find(|it| table.layout.stored(it.id) == stored)?;
        ((column.ty.oid(), column.ty.typmod()) == (self.type_oid, self.type_modifier))
            .then_some((column.id, column.ty))
    }

    fn statistics(&self, table: &TableDescriptor) -> Option<ColumnStatistics> {
        let (id, ty) = self.subject(table)?;
        let histogram = decode_values(ty, &self.histogram)?;
        let common = decode_values(ty, &self.common)?.into_iter();
        let order = table.locale.ordered(ty);
        // A new collation may order the bounds differently.
        histogram.is_sorted_by(|a, b| order.compare(a, b).is_le()).then(|| ColumnStatistics {
            id,
            ty,
            null_fraction: self.null_fraction,
            average_width: self.average_width,
            distinct: self.distinct,
            common: common.zip(self.frequencies.iter().copied()).collect(),
            histogram,
        })
    }
}

impl StoredGroup {
    /// Decodes the group, if `columns` has all of its columns.
    fn group(&self, table: &TableDescriptor, columns: &[ColumnStatistics]) -> Option<ColumnGroup> {
        let column = |stored: &u32| {
            columns.iter().find(|column| u32::from(table.layout.stored(column.id).0) == *stored)
        };
        let own: Vec<&ColumnStatistics> = self.columns.iter().map(column).collect::<Option<_>>()?;
        let value = |(encoded, column): (&Bytes, &&ColumnStatistics)| match encoded.is_empty() {
            true => Some(Datum::Null),
            false => Some(column.ty.adopt(decode_datum(encoded).ok()?)),
        };
        let frequencies = self.frequencies.iter().zip(&self.base_frequencies);
        let common = self.common.chunks_exact(own.len().max(1)).zip(frequencies).map(
            |(values, (&frequency, &base_frequency))| {
                let values = values.iter().zip(&own).map(value).collect::<Option<_>>()?;
                Some(Combination { values, frequency, base_frequency })
            },
        );
        let determines = self.dependents.iter().zip(&self.degrees);
        Some(ColumnGroup {
            columns: own.iter().map(|column| column.id).collect(),
            distinct: self.distinct,
            determines: determines.filter_map(|(id, f)| Some((column(id)?.id, *f))).collect(),
            common: common.collect::<Option<_>>()?,
        })
    }
}

/// Replaces the type OIDs in encoded distributions. Returns `None` if they are unreadable.
pub(crate) fn with_type_oids(columns: &[u8], map: impl Fn(u32) -> u32) -> Option<Bytes> {
    let mut stored = codec::decode::<StoredColumns>(columns).ok()?;
    stored.columns.iter_mut().for_each(|column| column.type_oid = map(column.type_oid));
    Some(codec::encode(&stored))
}

impl Record {
    /// Encodes the result of an analysis.
    pub(super) fn analyzed(
        table: &TableDescriptor,
        rows: u64,
        bytes: u64,
        columns: &[AnalyzedColumn],
        groups: &[ColumnGroup],
    ) -> SqlResult<Record> {
        let encode = |analyzed: &AnalyzedColumn| {
            let AnalyzedColumn { statistics: column, details, expression } = analyzed;
            let common = column.common.iter().map(|(value, _)| encode_datum(value));
            Ok(StoredColumn {
                stored_id: table.layout.stored(column.id).0.into(),
                type_oid: column.ty.oid(),
                type_modifier: column.ty.typmod(),
                null_fraction: column.null_fraction,
                average_width: column.average_width,
                distinct: column.distinct,
                common: common.collect::<SqlResult<_>>()?,
                frequencies: column.common.iter().map(|(_, frequency)| *frequency).collect(),
                histogram: column.histogram.iter().map(encode_datum).collect::<SqlResult<_>>()?,
                expression: expression.clone(),
                correlation: details.correlation,
                elements: details.elements.iter().map(encode_datum).collect::<SqlResult<_>>()?,
                element_frequencies: details.element_frequencies.clone(),
                element_counts: details.element_counts.clone(),
            })
        };
        let columns = columns.iter().map(encode).collect::<SqlResult<_>>()?;
        let stored_id = |id: ColumnId| u32::from(table.layout.stored(id).0);
        let groups = groups.iter().map(|group| {
            let values = group.common.iter().flat_map(|common| &common.values);
            let values = values
                .map(|value| if value.is_null() { Ok(Bytes::new()) } else { encode_datum(value) });
            Ok(StoredGroup {
                columns: group.columns.iter().map(|id| stored_id(*id)).collect(),
                distinct: group.distinct,
                dependents: group.determines.iter().map(|(id, _)| stored_id(*id)).collect(),
                degrees: group.determines.iter().map(|(_, degree)| *degree).collect(),
                common: values.collect::<SqlResult<_>>()?,
                frequencies: group.common.iter().map(|common| common.frequency).collect(),
                base_frequencies: group.common.iter().map(|common| common.base_frequency).collect(),
            })
        });
        let groups = groups.collect::<SqlResult<_>>()?;
        let summary = Summary {
            analyzed_rows: Some(rows),
            bytes,
            table_version: table.version,
            ..Summary::default()
        };
        Ok(Record { summary, columns: codec::encode(&StoredColumns { columns, groups }) })
    }

    /// Completes the analysis of some columns with what `old` knows of the others. Those stay as
    /// stale as they were.
    pub(super) fn completed_by(&self, old: &Record) -> Record {
        let decode = |bytes: &Bytes| codec::decode::<StoredColumns>(bytes).unwrap_or_default();
        let mut stored = decode(&self.columns);
        let mut kept = decode(&old.columns);
        let is_analyzed = |id: &u32| stored.columns.iter().any(|new| new.stored_id == *id);
        kept.columns.retain(|column| !is_analyzed(&column.stored_id));
        kept.groups.retain(|group| stored.groups.iter().all(|new| new.columns != group.columns));
        stored.columns.append(&mut kept.columns);
        stored.groups.append(&mut kept.groups);
        let Summary { modified, table_version, .. } = old.summary;
        let summary = Summary { modified, table_version, ..self.summary };
        Record { summary, columns: codec::encode(&stored) }
    }

    /// Returns this record as the successor of `old`, in an epoch that starts at `at`.
    pub(super) fn succeeding(&self, old: &Summary, at: Timestamp) -> Record {
        let summary = Summary {
            epoch: at.raw().max(old.epoch.saturating_add(1)),
            manual_ms: self.summary.manual_ms.or(old.manual_ms),
            automatic_ms: self.summary.automatic_ms.or(old.automatic_ms),
            ..self.summary
        };
        Record { summary, columns: self.columns.clone() }
    }

    /// Returns `other` if it is of a later epoch, and otherwise this record.
    pub(super) fn or_newer(self, other: Record) -> Record {
        if other.summary.epoch > self.summary.epoch { other } else { self }
    }

    /// Decodes what is known of the columns that still have the type that was analyzed, for a table
    /// of `rows` rows. Unreadable statistics count as missing, since no result depends on them.
    pub fn decode(&self, table: &TableDescriptor, rows: f64) -> TableStatistics {
        let stored = codec::decode::<StoredColumns>(&self.columns).unwrap_or_default();
        let mut columns = Vec::new();
        let mut expressions = Vec::new();
        for column in &stored.columns {
            let Some(statistics) = column.statistics(table) else { continue };
            expressions.extend(column.expression.clone().map(|text| (statistics.id, text)));
            columns.push(statistics);
        }
        columns.sort_by_key(|column| table.position(column.id).unwrap_or(usize::MAX));
        let groups = stored.groups.iter().filter_map(|it| it.group(table, &columns)).collect();
        TableStatistics { rows, columns, groups, expressions }
    }

    /// Decodes the details of the same columns.
    pub fn details(&self, table: &TableDescriptor) -> Vec<(ColumnId, Details)> {
        let stored = codec::decode::<StoredColumns>(&self.columns).unwrap_or_default();
        let decode = |column: StoredColumn| {
            let (id, ty) = column.subject(table)?;
            let StoredColumn { correlation, element_frequencies, element_counts, .. } = column;
            let elements = decode_values(ty.element().unwrap_or(ty), &column.elements)?;
            Some((id, Details { correlation, elements, element_frequencies, element_counts }))
        };
        stored.columns.into_iter().filter_map(decode).collect()
    }
}
