//! Splits Meridian's tables and indexes into ranges with equal numbers of rows.

use anyhow::Context;

use crate::connection::{Connection, first};

/// Smaller tables stay in one range.
const MIN_ROWS: u64 = 1_000;

/// Splits a table of the current schema, unless it is small or has no primary key.
pub(crate) async fn table(db: &mut Connection, table: &str, ranges: u64) -> anyhow::Result<()> {
    let definition = "SELECT pg_get_constraintdef(oid) FROM pg_constraint \
        WHERE conrelid = $1::text::regclass AND contype = 'p'";
    let Some(definition) = first(db.execute(definition, &[&table]).await?) else { return Ok(()) };
    let key = definition.trim_start_matches("PRIMARY KEY (").trim_end_matches(')');
    divide(db, ["TABLE", table], table, key, ranges).await
}

/// Splits a table or an index by `key`, unless the table is small.
pub(crate) async fn divide(
    db: &mut Connection,
    [kind, name]: [&str; 2],
    table: &str,
    key: &str,
    ranges: u64,
) -> anyhow::Result<()> {
    let rows = first(db.query(&format!("SELECT count(*) FROM {table}")).await?);
    let rows: u64 = rows.context("no row count")?.parse()?;
    if rows < MIN_ROWS {
        return Ok(());
    }
    let boundaries = format!(
        "SELECT {key} FROM (SELECT {key}, row_number() OVER (ORDER BY {key}) - 1 AS n FROM {table}) r \
        WHERE n > 0 AND n % {} = 0 ORDER BY n",
        rows.div_ceil(ranges)
    );
    let boundaries = db.query(&boundaries).await?;
    eprintln!("  {name}: {} ranges", boundaries.len() + 1);
    for boundary in boundaries {
        // The workloads' keys contain no quotes.
        let values = boundary.into_iter().flatten().collect::<Vec<_>>().join("', '");
        db.query(&format!("ALTER {kind} {name} SPLIT AT VALUES ('{values}')")).await?;
    }
    Ok(())
}
