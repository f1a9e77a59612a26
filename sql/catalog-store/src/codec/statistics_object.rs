//! The stored form of a statistics object.

use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::statistics_object::StatisticsObject;

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredStatistics {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(string, repeated, tag = "2")]
    columns: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    expressions: Vec<String>,
    #[prost(string, tag = "4")]
    kinds: String,
    #[prost(sint32, tag = "5")]
    target: i32,
}

pub(super) fn encode(object: &StatisticsObject) -> StoredStatistics {
    let StatisticsObject { table, columns, expressions, kinds, target } = object.clone();
    StoredStatistics { table: table.0, columns, expressions, kinds, target }
}

pub(super) fn decode(stored: StoredStatistics) -> StatisticsObject {
    let StoredStatistics { table, columns, expressions, kinds, target } = stored;
    StatisticsObject { table: TableId(table), columns, expressions, kinds, target }
}
