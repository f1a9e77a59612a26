//! Checks relative links in Markdown files, and references to manual pages in comments.

use std::path::Path;

use crate::source::{root, sources};

/// Returns the lines outside fenced code blocks.
pub(crate) fn text_lines(markdown: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    markdown.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        !fenced && !is_fence
    })
}

/// Returns the targets of relative links, ignoring code spans.
fn targets(markdown: &str) -> impl Iterator<Item = &str> {
    text_lines(markdown)
        .flat_map(|line| line.split('`').step_by(2))
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next())
        .filter(|target| !target.contains("://"))
}

/// Returns the anchors that GitHub generates for the headings.
fn anchors(markdown: &str) -> impl Iterator<Item = String> {
    text_lines(markdown).filter(|line| line.starts_with('#')).map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    })
}

/// Returns whether a link in `page` leads to an existing file and heading.
fn resolves(page: &Path, target: &str) -> bool {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    if anchor.is_empty() {
        return file.exists();
    }
    std::fs::read_to_string(file).is_ok_and(|text| anchors(&text).any(|found| found == anchor))
}

#[test]
fn links_and_page_references_resolve() {
    let mut broken = Vec::new();
    for file in sources() {
        let (page, targets): (_, Vec<&str>) = if file.path.ends_with(".md") {
            (root().join(&file.path), targets(&file.prose).collect())
        } else {
            let words = file.prose.split(|c: char| !c.is_alphanumeric() && !"/.-_".contains(c));
            let pages = words
                .map(|word| word.trim_end_matches('.'))
                .filter(|word| word.starts_with("docs/") && word.ends_with(".md"));
            (root().join("README.md"), pages.collect())
        };
        let unresolved = targets.into_iter().filter(|target| !resolves(&page, target));
        broken.extend(unresolved.map(|target| format!("{}: {target}", file.path)));
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn missing_files_and_headings_are_detected() {
    let text = "[`a`](a.md#b) `x[1](2)` [c](https://example.com)\n```\n[d](d.md)\n```";
    assert_eq!(targets(text).collect::<Vec<_>>(), ["a.md#b"]);
    let page = root().join("README.md");
    assert!(resolves(&page, "CONTRIBUTING.md#replay-a-seed"));
    assert!(!resolves(&page, "CONTRIBUTING.md#no-such-heading"));
    assert!(!resolves(&page, "no-such-page.md"));
}
