//! Sets of characters, and the Unicode properties that define them.

use regex_syntax::hir::{Class, HirKind};

/// The greatest code that a pattern can name. Codes that are no characters never match.
pub(super) const MAX_CODE: u32 = 0x7fff_fffe;

/// Inclusive ranges of character codes: ascending, and neither overlapping nor adjacent.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CharSet(Vec<(u32, u32)>);

impl CharSet {
    pub(super) fn new(mut ranges: Vec<(u32, u32)>) -> CharSet {
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let touches = next.0 <= last.1 + 1;
            last.1 = if touches { last.1.max(next.1) } else { last.1 };
            touches
        });
        CharSet(ranges)
    }

    /// Returns the characters of a class in the syntax of `regex_syntax`, such as `[\p{L}_]`.
    pub(super) fn of_class(class: &str) -> Option<CharSet> {
        let ranges = match regex_syntax::parse(class).ok()?.into_kind() {
            HirKind::Class(Class::Unicode(class)) => {
                class.iter().map(|range| (range.start().into(), range.end().into())).collect()
            }
            HirKind::Literal(only) => {
                str::from_utf8(&only.0).ok()?.chars().map(|c| (c.into(), c.into())).collect()
            }
            _ => return None,
        };
        Some(CharSet::new(ranges))
    }

    pub(super) fn ranges(&self) -> &[(u32, u32)] {
        &self.0
    }

    pub(super) fn contains(&self, code: impl Into<u32>) -> bool {
        let code = code.into();
        let at = self.0.partition_point(|(_, last)| *last < code);
        self.0.get(at).is_some_and(|(first, _)| *first <= code)
    }

    pub(super) fn complement(&self) -> CharSet {
        let mut ranges = Vec::with_capacity(self.0.len() + 1);
        let mut next = 0;
        for (first, last) in &self.0 {
            ranges.extend((next < *first).then(|| (next, first - 1)));
            next = last + 1;
        }
        ranges.extend((next <= MAX_CODE).then_some((next, MAX_CODE)));
        CharSet(ranges)
    }
}
