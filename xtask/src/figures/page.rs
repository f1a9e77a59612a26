//! The generated blocks of a Markdown page, which lie between marker comments.

use std::fs;
use std::ops::Range;
use std::path::Path;

use crate::external::process::Result;

const MARKER: &str = "<!-- figures: ";

fn span(page: &str, name: &str) -> Result<Range<usize>> {
    let find = || {
        let (_, rest) = page.split_once(&format!("{MARKER}{name} -->\n"))?;
        let (block, next) = rest.split_once(MARKER)?;
        let start = page.len() - rest.len();
        // Without its own end, the block would include the prose that follows it.
        next.starts_with("end -->").then_some(start..start + block.len())
    };
    find().ok_or_else(|| format!("no block from `{MARKER}{name} -->` to `{MARKER}end -->`").into())
}

pub(super) fn block<'p>(page: &'p str, name: &str) -> Result<&'p str> {
    Ok(&page[span(page, name)?])
}

/// Replaces a block. An interruption leaves the old page or the new one.
pub(super) fn write(path: &Path, name: &str, block: &str) -> Result<()> {
    let (mut page, new) = (fs::read_to_string(path)?, path.with_extension("new"));
    page.replace_range(span(&page, name)?, &format!("\n{block}\n"));
    fs::write(&new, page)?;
    Ok(fs::rename(new, path)?)
}

/// Returns a block's last paragraph, which says where its figures come from.
pub(super) fn caption(origin: &str, peer: Option<&str>, task: &str) -> String {
    let peer = peer.map(|peer| format!(" beside {peer},")).unwrap_or_default();
    format!("\n<sub>{origin},{peer}\nby `cargo xtask {task}`.</sub>\n")
}

/// Returns whether a block's caption names this build and machine.
pub(super) fn is_from(block: &str, origin: &str) -> bool {
    block.contains(&format!("<sub>{origin},"))
}

/// Returns the peer in a block's caption.
pub(super) fn peer(block: &str) -> Option<&str> {
    block.split_once("<sub>")?.1.lines().next()?.split_once(", beside ")?.1.strip_suffix(',')
}

/// Returns the paragraph of a block that begins with `start`.
pub(super) fn paragraph<'b>(block: &'b str, start: &str) -> Result<&'b str> {
    let found = block.split("\n\n").map(str::trim).find(|text| text.starts_with(start));
    found.ok_or_else(|| format!("no paragraph begins with \"{start}\"").into())
}

/// Returns a cell of one of a block's tables. `row` is the label without its remark in parentheses.
pub(super) fn text<'b>(block: &'b str, row: &str, column: &str) -> Result<&'b str> {
    let found = block.split("\n\n").find_map(|table| {
        let mut rows = table.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
        let index = rows.next()?.split(" | ").position(|header| header == column)?;
        let label = |line: &'b str| line.split(" | ").next()?.split(" (").next();
        rows.find(|line| label(line) == Some(row))?.split(" | ").nth(index)
    });
    found.ok_or_else(|| format!("no cell in row \"{row}\", column \"{column}\"").into())
}

/// As [`text`], for a positive number.
pub(super) fn cell(block: &str, row: &str, column: &str) -> Result<f64> {
    let value = text(block, row, column)?.replace(',', "").parse().ok();
    let value = value.filter(|value: &f64| value.is_finite() && *value > 0.0);
    value.ok_or_else(|| format!("no positive number in row \"{row}\", column \"{column}\"").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_needs_both_of_its_markers() {
        let page = "<!-- figures: a -->\nprose\n<!-- figures: b -->\nold\n<!-- figures: end -->\n";
        assert_eq!(["a", "b", "c"].map(|name| block(page, name).ok()), [None, Some("old\n"), None]);
    }

    #[test]
    fn a_cell_is_a_positive_number_or_an_error() {
        let table =
            "| Case | A | B |\n|---|--:|--:|\n| Read more | 0.00 |  |\n| Read | 2 | 1,250 |";
        assert_eq!(cell(table, "Read", "B").unwrap(), 1250.0);
        let two = format!("{table}\n\n| Case | B |\n|---|--:|\n| Delete (3 s) | 0.5 |");
        assert_eq!(cell(&two, "Delete", "B").unwrap(), 0.5);
        for (row, column) in [("Read more", "A"), ("Read more", "B"), ("Read", "C"), ("Write", "A")]
        {
            assert!(cell(table, row, column).is_err(), "{row}, {column}");
        }
    }
}
