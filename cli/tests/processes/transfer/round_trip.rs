//! Random tables, written as data libraries write them, are imported with every row and value.

use std::sync::Arc;

use arrow_array::{ArrayRef, StringArray};
use fastrand::Rng;

use super::Fixture;
use super::parquet::file_of;

/// A column's values, as the server prints them.
type Column = Vec<Option<String>>;

fn column(rng: &mut Rng, rows: usize) -> Column {
    const PIECES: [&str; 14] =
        ["a", "Zoë", ",", ";", "\t", "|", "\"", "\n", "\r\n", " ", "\\", "\\N", "0", "-"];
    let kind = rng.u8(..8);
    let value = |rng: &mut Rng| match kind {
        0 => rng.i64(..).to_string(),
        1 => format!("{}.{:03}", rng.u16(1..2_000), rng.u16(..1_000)),
        2 => format!("{}-{:02}-{:02}", rng.u16(1900..2100), rng.u8(1..=12), rng.u8(1..=28)),
        3 => rng.bool().to_string(),
        4 => format!("{:05}", rng.u16(..9_999)),
        5 => format!("{},{}", rng.u8(1..99), rng.u8(1..99)),
        6 => format!("{},{}", rng.u16(100..999), rng.u16(100..999)),
        _ => (0..rng.u8(1..5)).map(|_| PIECES[rng.usize(..PIECES.len())]).collect::<String>() + "z",
    };
    (0..rows).map(|_| (rng.u8(..5) > 0).then(|| value(rng))).collect()
}

fn csv(rng: &mut Rng, names: &[String], columns: &[Column]) -> String {
    let (quotes_all, line_end) = (rng.bool(), if rng.bool() { "\n" } else { "\r\n" });
    let field = |value: Option<&String>| match value {
        Some(text) if quotes_all || text.contains([',', '"', '\n', '\r']) => {
            format!("\"{}\"", text.replace('"', "\"\""))
        }
        value => value.cloned().unwrap_or_default(),
    };
    let row = |at: usize| columns.iter().map(|column| field(column[at].as_ref())).collect();
    let header: Vec<_> = names.iter().map(|name| field(Some(name))).collect();
    let lines = std::iter::once(header).chain((0..columns[0].len()).map(row));
    lines.map(|fields: Vec<String>| fields.join(",") + line_end).collect()
}

/// `IMPORT_SEEDS` sets the number of seeds.
#[test]
fn random_files_keep_every_row_and_value() {
    let fixture = Fixture::new();
    let seeds = std::env::var("IMPORT_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut rng = Rng::with_seed(seed);
        let rows = rng.usize(1..30);
        let mut columns = vec![(0..rows).map(|row| Some(row.to_string())).collect::<Column>()];
        columns.extend((0..rng.u8(1..6)).map(|_| column(&mut rng, rows)));
        let names: Vec<_> = (0..columns.len()).map(|at| format!("c{at}")).collect();
        let strings = |(name, column): (usize, &Column)| {
            (names[name].as_str(), Arc::new(StringArray::from(column.clone())) as ArrayRef)
        };
        let text = csv(&mut rng, &names, &columns);
        let parquet = file_of(columns.iter().enumerate().map(strings).collect());
        let (created, typed) = (format!("created{seed}"), format!("typed{seed}"));
        fixture.notes(&created, text.as_bytes(), "");
        fixture.node.sql(&format!("CREATE TABLE {typed} (LIKE {created})"));
        fixture.notes(&typed, &parquet, "");
        let hex = |value: &Option<String>| match value {
            Some(text) => {
                text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
            }
            None => "NULL".to_owned(),
        };
        let line =
            |at: usize| columns.iter().map(|it| hex(&it[at])).collect::<Vec<_>>().join("\t") + "\n";
        let select = |name: &String| format!("encode(convert_to({name}::text, 'UTF8'), 'hex')");
        let list = names.iter().map(select).collect::<Vec<_>>().join(", ");
        for table in [created, typed] {
            let found = fixture.node.sql(&format!("SELECT {list} FROM {table} ORDER BY c0"));
            assert_eq!(
                found,
                (0..rows).map(line).collect::<String>(),
                "seed {seed}, {table}\n{text}"
            );
        }
    }
}
