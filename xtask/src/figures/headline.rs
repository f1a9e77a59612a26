//! The README's table and chart, which repeat cells of the page.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::chart::{self, Bar};
use super::contents::{BULK_SPEED, LARGE_DELETE, TABLES};
use super::table::{RATIO, SPREAD};
use super::{CHART, PAGE, README, page};
use crate::external::process::Result;

const METHOD: &str = "Higher is better, and below 1 Meridian is behind. A figure is the median of five \
alternating runs of ten seconds,\nand its spread is the lowest and the highest. Three nodes, with clients on all, stand beside \
PostgreSQL\nwith two standbys, one of them synchronous. `web` mixes an application's reads and writes; \
\"split\" divides its tables and indexes among the nodes.";
/// The tables whose sentences the README repeats, and how those begin.
const SENTENCES: [(&str, &str); 2] = [("starting", "A new store"), ("failover", "Writes resume")];
/// Meridian's weakest kind of statement, which the README must not leave out.
const BULK: &str = "large-transactions";

/// Writes the README's block and the chart, if all of their figures come from `origin`. Returns a
/// message that says what it did.
pub(super) fn write(root: &Path, origin: &str) -> Result<String> {
    let text = fs::read_to_string(root.join(PAGE))?;
    let block = |table| page::block(&text, table);
    let rows = TABLES.iter().flat_map(|table| table.headline().map(|row| (table.name, row)));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|(_, (nodes, (label, _)))| (*nodes, !label.starts_with("`web`")));
    for table in rows.iter().map(|row| row.0).chain(SENTENCES.map(|it| it.0)).chain([BULK]) {
        if !page::is_from(block(table)?, origin) {
            return Ok(format!("{README} is unchanged: the table {table} is not from this build"));
        }
    }
    let (mut bars, mut lines, mut peers) = (Vec::new(), String::new(), BTreeSet::new());
    for (table, (nodes, (label, _))) in rows {
        let bar = Bar { label, nodes, speed: page::cell(block(table)?, label, RATIO)? };
        let spread = page::text(block(table)?, label, SPREAD)?;
        lines += &format!("| {label} | {nodes} | {} | {spread} |\n", bar.figure());
        bars.push(bar);
        peers.extend(page::peer(block(table)?));
    }
    let [peer] = Vec::from_iter(peers)[..] else {
        return Err(format!("{README} is unchanged: its tables have different peers").into());
    };
    let delete = page::cell(block(BULK)?, LARGE_DELETE, BULK_SPEED)?;
    let [start, pause] = SENTENCES.map(|(table, words)| page::paragraph(block(table)?, words));
    let (start, pause) = (start?, pause?);
    let headline = format!(
        "{METHOD}\n\n![A bar chart of the table below]({CHART})\n\n\
         | Workload | Nodes | Speed, PostgreSQL = 1 | Spread |\n|---|--:|--:|--:|\n{lines}\n\
         Of the [bulk statements]({PAGE}#{BULK}), which run once, a large DELETE has {delete:.2}×.\n\
         {start}\n{pause}\n{}",
        page::caption(origin, Some(peer), "figures")
    );
    page::write(&root.join(README), "headline", &headline)?;
    fs::write(root.join(CHART), chart::render(&bars, &format!("{origin}, beside {peer}")))?;
    println!("\n{headline}");
    Ok(format!("{README} and {CHART} are written"))
}
