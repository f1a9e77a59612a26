//! Merges the nodes' key samples into rows of keys and columns of time.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sql::session::overview::KeyNames;

use crate::monitor::history::{HEAT_COLUMNS, HEAT_SECONDS, HeatColumn};

const MAX_ROWS: usize = 48;
const ROWS_PER_TABLE: usize = 12;

/// A key, with the column and the requests per second of each of its samples.
type SampledKey<'k> = (&'k [u8], Vec<(usize, f64)>);

/// Divides each table into rows with equally many distinct sampled keys, so that a hot key stands
/// out however the table is split into ranges.
pub(super) fn build(columns: &[HeatColumn], names: &KeyNames) -> Value {
    let end = columns.iter().map(|column| column.time).max().unwrap_or(0);
    let age = |column: &HeatColumn| ((end - column.time) / HEAT_SECONDS) as usize;
    let width = columns.iter().map(age).max().map_or(0, |age| HEAT_COLUMNS.min(age + 1));
    let mut keys: BTreeMap<&[u8], Vec<(usize, f64)>> = BTreeMap::new();
    for column in columns.iter().filter(|column| age(column) < width) {
        let rate = column.requests as f64 / column.keys.len() as f64 / HEAT_SECONDS as f64;
        for key in &column.keys {
            keys.entry(key).or_default().push((width - 1 - age(column), rate));
        }
    }
    let keys: Vec<SampledKey<'_>> = keys.into_iter().collect();
    let tables: Vec<_> = keys.chunk_by(|a, b| names.table(a.0) == names.table(b.0)).collect();
    let per_table = (MAX_ROWS / tables.len().max(1)).clamp(1, ROWS_PER_TABLE);
    let mut parts = Vec::new();
    for table in tables {
        let count = if names.position(table[0].0).is_some() { per_table } else { 1 };
        parts.extend(table.chunks(table.len().div_ceil(count)));
    }
    // With more tables than rows, neighbouring tables share a row.
    let rows = parts.chunks(parts.len().div_ceil(MAX_ROWS).max(1)).map(|parts| {
        let mut rates = vec![0.0_f64; width];
        for (column, rate) in parts.iter().copied().flatten().flat_map(|(_, samples)| samples) {
            rates[*column] += rate;
        }
        let first = parts[0][0].0;
        let table = match parts.len() - 1 {
            0 => names.table(first),
            more => format!("{} and {more} more", names.table(first)),
        };
        let rates = Value::from_iter(rates.iter().map(|rate| (rate * 10.0).round() / 10.0));
        json!({ "table": table, "from": names.position(first), "rates": rates })
    });
    json!({ "end": end, "step": HEAT_SECONDS, "rows": Value::from_iter(rows) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_all_nodes_are_weighted_and_aligned() {
        let column = |time, requests, keys: &[u8]| HeatColumn {
            time,
            requests,
            keys: keys.iter().map(|key| vec![*key]).collect(),
        };
        let all = [column(100, 400, &[2, 3, 3, 3]), column(120, 10, &[3]), column(120, 20, &[3])];
        let map = build(&all, &KeyNames::default());
        assert_eq!(map["rows"][0]["rates"], json!([10.0, 0.0, 0.0]));
        assert_eq!(map["rows"][1]["rates"], json!([30.0, 0.0, 3.0]));
        assert_eq!(build(&[], &KeyNames::default())["rows"], json!([]));
    }
}
