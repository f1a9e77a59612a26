//! The batches that a program returns.

use arrow_array::ArrayRef;
use bytes::Bytes;
use prost::Message;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Pool;
use sql_values::types::SqlType;
use txn::processor::{Output, ScanOutput};

use crate::batch::{Batch, MAX_ROWS, column};
use crate::spill::codec;

#[derive(Default)]
pub(super) struct Batches {
    /// The number of rows that passed the filter.
    pub(super) matched: usize,
    pub(super) batches: Vec<Batch>,
}

#[derive(Clone, PartialEq, Message)]
struct WireBatches {
    #[prost(uint32, tag = "1")]
    matched: u32,
    #[prost(message, repeated, tag = "2")]
    batches: Vec<WireBatch>,
}

#[derive(Clone, PartialEq, Message)]
struct WireBatch {
    #[prost(uint32, tag = "1")]
    rows: u32,
    #[prost(bytes = "bytes", tag = "2")]
    columns: Bytes,
}

impl ScanOutput for Batches {
    fn matched_rows(&self) -> usize {
        self.matched
    }

    fn bytes(&self) -> usize {
        self.batches.iter().map(Batch::data_bytes).sum()
    }

    fn to_bytes(&self) -> Bytes {
        let wire =
            |it: &Batch| WireBatch { rows: it.len() as u32, columns: codec::encode(it).into() };
        let batches = self.batches.iter().map(wire).collect();
        WireBatches { matched: self.matched as u32, batches }.encode_to_vec().into()
    }
}

impl Batches {
    /// Gives an output the gateway's types, and charges it to the statement.
    pub(super) fn receive(output: &Output, types: &[SqlType], pool: &Pool) -> SqlResult<Batches> {
        let adopt = |rows: usize, columns: Vec<ArrayRef>| {
            let bytes = columns.iter().map(column::variable_bytes).sum();
            Batch::of_columns(rows, types.to_vec(), columns, bytes, pool)
        };
        if let Some(Batches { matched, batches }) = output.local::<Batches>() {
            let batches = batches.iter().map(|batch| adopt(batch.len(), batch.columns().to_vec()));
            return Ok(Batches { matched: *matched, batches: batches.collect::<SqlResult<_>>()? });
        }
        let malformed = || SqlError::internal("a node returned a malformed scan result");
        let wire = WireBatches::decode(output.encoded().clone()).map_err(|_| malformed())?;
        let batches = wire.batches.iter().map(|batch| {
            let rows = Some(batch.rows as usize).filter(|rows| (1..=MAX_ROWS).contains(rows));
            let rows = rows.ok_or_else(malformed)?;
            adopt(rows, codec::decode(&batch.columns, types, rows).ok_or_else(malformed)?)
        });
        Ok(Batches { matched: wire.matched as usize, batches: batches.collect::<SqlResult<_>>()? })
    }
}
