//! Tables of an online shop, with statistics.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::statistics::{ColumnStatistics, TableStatistics};
use sql_values::types::{Datum, SqlType};

use crate::TableBuilder;

/// Each column has a name, a type and a number of values. Integers are spread evenly from zero.
fn table(
    id: u32,
    name: &str,
    rows: i32,
    columns: &[(&str, &str, i32)],
    indexes: &[&[&str]],
) -> (TableDescriptor, TableStatistics) {
    let declared: Vec<_> = columns.iter().map(|(name, ty, _)| (*name, *ty)).collect();
    let mut builder = TableBuilder::new(id, "public", name, &declared);
    for (at, key) in indexes.iter().enumerate() {
        builder = builder.index(&format!("{name}_{}", key.join("_")), key, at == 0);
    }
    let columns = builder.table.columns.iter().zip(columns).map(|(column, (.., distinct))| {
        let statuses = [("shipped", 0.979), ("pending", 0.02), ("failed", 0.001)].into_iter();
        let common = statuses.filter(|_| column.name == "status");
        let bounds = (0..=10).filter(|_| column.ty == SqlType::Int4);
        ColumnStatistics {
            id: column.id,
            ty: column.ty,
            null_fraction: if column.not_null { 0.0 } else { 0.9 },
            average_width: 8,
            distinct: f64::from(*distinct),
            common: common.map(|(value, share)| (Datum::text(value), share)).collect(),
            histogram: bounds.map(|at| Datum::Int4(distinct * at / 10)).collect(),
        }
    });
    let statistics =
        TableStatistics { rows: rows.into(), columns: columns.collect(), ..Default::default() };
    (builder.table, statistics)
}

pub(crate) fn tables() -> Vec<(TableDescriptor, TableStatistics)> {
    let countries = [("id!", "int", 200), ("name!", "text", 200), ("zone!", "int", 2)];
    let customers = [("id!", "int", 100_000), ("country!", "int", 200), ("name!", "text", 100_000)];
    let orders = [
        ("id!", "int", 1_000_000),
        ("customer!", "int", 90_000),
        ("shop!", "int", 100),
        ("status!", "text", 3),
        ("day!", "int", 10_000),
        ("coupon", "int", 1_000),
        ("total!", "numeric", 50_000),
    ];
    let order_keys: &[&[&str]] =
        &[&["id"], &["status"], &["shop"], &["customer"], &["day"], &["coupon"]];
    let items = [
        ("order_id!", "int", 1_000_000),
        ("line!", "int", 7),
        ("product!", "int", 20_000),
        ("quantity!", "int", 50),
    ];
    vec![
        table(16400, "countries", 200, &countries, &[&["id"], &["zone"]]),
        table(16401, "customers", 100_000, &customers, &[&["id"], &["name"]]),
        table(16402, "orders", 1_000_000, &orders, order_keys),
        table(16403, "items", 4_000_000, &items, &[&["order_id", "line"], &["product"]]),
    ]
}
