//! Plan coverage, based on Ba and Rigger ("Testing Database Engines via Query Plan Guidance",
//! 2023).
//!
//! A shape is an operator with its parent and grandparent. Whole plans would almost always be new,
//! and single operators almost never.

use std::collections::BTreeSet;

/// Operators of a shape.
const HEIGHT: usize = 3;

/// The plan shapes seen so far.
#[derive(Debug, Default)]
pub struct Shapes(BTreeSet<String>);

impl Shapes {
    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Takes note of the lines of an EXPLAIN. True iff they have a new shape.
    pub(super) fn add<'l>(&mut self, lines: impl Iterator<Item = &'l str>) -> bool {
        let before = self.count();
        let mut above: Vec<(usize, String)> = Vec::new();
        for line in lines {
            let depth = line.len() - line.trim_start().len();
            above.retain(|(other, _)| *other < depth);
            above.push((depth, operator(line)));
            let last = above[above.len().saturating_sub(HEIGHT)..].iter();
            self.0.insert(last.map(|(_, name)| &name[..]).collect::<Vec<_>>().join(" > "));
        }
        self.count() > before
    }
}

/// Returns an operator's name and mode keywords.
fn operator(line: &str) -> String {
    let mut words = line.split_whitespace();
    let name = words.next();
    let how =
        words.filter(|word| ["join", "apply", "by", "limit", "reverse", "lock"].contains(word));
    name.into_iter().chain(how.collect::<BTreeSet<_>>()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_tables_make_no_new_shape_and_an_index_does() {
        let mut shapes = Shapes::default();
        assert!(shapes.add("Left join\n  Scan a (x)\n  Scan b (y)".lines()));
        assert!(!shapes.add("Left join [#0 = #0]\n  Scan c ()\n  Scan c ()".lines()));
        assert!(shapes.add("Left join\n  Scan a (x)\n  Scan b by b_y (y)".lines()));
        assert_eq!(shapes.count(), 3);
    }
}
