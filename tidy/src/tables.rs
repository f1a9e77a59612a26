//! Keeps Markdown tables to short facts. A longer explanation belongs in a paragraph or a list.

use crate::links::text_lines;
use crate::source::sources;

const MAX_CELL_WORDS: usize = 40;

fn long_cells(markdown: &str) -> Vec<String> {
    let mut found = Vec::new();
    for row in text_lines(markdown).filter(|line| line.trim_start().starts_with('|')) {
        // An escaped bar is part of its cell.
        let row = row.replace("\\|", "/");
        let long = row.split('|').filter(|cell| cell.split_whitespace().count() > MAX_CELL_WORDS);
        found.extend(long.map(|cell| cell.trim().to_owned()));
    }
    found
}

#[test]
fn table_cells_are_short() {
    let mut long = Vec::new();
    for page in sources().iter().filter(|file| file.path.ends_with(".md")) {
        long.extend(long_cells(&page.prose).iter().map(|cell| format!("{}: {cell}", page.path)));
    }
    assert!(long.is_empty(), "cells of over {MAX_CELL_WORDS} words:\n{}", long.join("\n"));
}

#[test]
fn only_long_cells_of_tables_are_reported() {
    let full = "word ".repeat(MAX_CELL_WORDS);
    assert_eq!(long_cells(&format!("| {full} | {full} more |")).len(), 1);
    assert_eq!(long_cells(&format!("| {full} \\| more |")).len(), 1);
    assert!(long_cells(&format!("{full} more\n```\n| {full} more |\n```")).is_empty());
}
