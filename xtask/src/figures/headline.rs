//! The README's table and chart, which repeat cells of the page.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::chart::{self, Bar};
use super::{CHART, PAGE, README, page};
use crate::external::process::Result;

/// The column that has a ratio to PostgreSQL.
enum Ratio {
    Rates(&'static str),
    Times(&'static str),
}

use Ratio::{Rates, Times};

/// A label and the number of nodes, and the table, row and column of the figure.
#[rustfmt::skip]
const ROWS: &[(&str, u32, &str, &str, Ratio)] = &[
    ("TPC-H, warm", 1, "tpch", "TPC-H at scale 0.1", Times("Warm, mean")),
    ("ORM queries, warm", 1, "other-queries", "ORM queries on 25,000 orders", Times("Warm, mean")),
    ("Point read, 8 clients", 1, "one-node", "Point read, 8 clients", Rates("Ratio")),
    ("Update, 16 clients", 1, "one-node", "Update, 16 clients", Rates("Ratio")),
    ("TPC-B, 8 clients", 1, "one-node", "TPC-B, 8 clients", Rates("Ratio")),
    ("TPC-C, 8 clients", 1, "one-node", "TPC-C, 8 clients", Rates("Ratio")),
    ("Large DELETE", 1, "large-transactions", "DELETE of 30%, with two secondary indexes", Times("Ratio")),
    ("Point read, 8 clients", 3, "three-nodes", "Point read, 8 clients", Rates("Ratio")),
    ("Update, 16 clients", 3, "three-nodes", "Update, 16 clients", Rates("Ratio")),
    ("TPC-B, 8 clients", 3, "three-nodes", "TPC-B, 8 clients", Rates("Ratio")),
];

/// Writes the README's block and the chart, if all of their figures come from `origin`. Returns a
/// message that says what it did.
pub(super) fn write(root: &Path, origin: &str) -> Result<String> {
    let text = fs::read_to_string(root.join(PAGE))?;
    let block = |table| page::block(&text, table);
    for table in ROWS.iter().map(|row| row.2).chain(["starting", "failover"]) {
        if !page::is_from(block(table)?, origin) {
            return Ok(format!("{README} is unchanged: the table {table} is not from this build"));
        }
    }
    let (mut bars, mut peers) = (Vec::new(), BTreeSet::new());
    for &(label, nodes, table, row, ref ratio) in ROWS {
        let speed = match ratio {
            Rates(column) => page::cell(block(table)?, row, column)?,
            Times(column) => page::cell(block(table)?, row, column)?.recip(),
        };
        bars.push(Bar { label, nodes, speed });
        peers.extend(page::peer(block(table)?));
    }
    let [peer] = Vec::from_iter(peers)[..] else {
        return Err(format!("{README} is unchanged: its tables have different peers").into());
    };
    let start = page::cell(block("starting")?, "New store: first answer, ms", "Meridian")?;
    let copy = page::cell(block("starting")?, "Test database: copy and query, ms", "Meridian")?;
    let pause = page::cell(block("failover")?, "Killed", "Median")?;
    let row = |bar: &Bar| format!("| {} | {} | {} |\n", bar.label, bar.nodes, bar.figure());
    let rows: String = bars.iter().map(row).collect();
    let headline = format!(
        "![A bar chart of the table below]({CHART})\n\n\
         | Workload | Nodes | Speed, PostgreSQL = 1 |\n|---|--:|--:|\n{rows}\n\
         A new store answers {start:.0} ms after its process starts, and a test database of 50 \
         tables takes {copy:.0} ms.\n\
         Writes resume a median of {pause:.1} s after the node that serves them is killed.\n{}",
        page::caption(origin, Some(peer), "figures")
    );
    page::write(&root.join(README), "headline", &headline)?;
    fs::write(root.join(CHART), chart::render(&bars, &format!("{origin}, beside {peer}")))?;
    println!("\n{headline}");
    Ok(format!("{README} and {CHART} are written"))
}
