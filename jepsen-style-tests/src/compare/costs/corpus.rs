//! Set-up statements and a grammar, in the format that `corpus.txt` describes.

use std::collections::BTreeMap;
use std::str::Chars;

use anyhow::{Context, Result, ensure};

use super::text;
use crate::compare::tree::{Sort, Tree};
use crate::rng::SeedRng;

/// Rules that nest deeper than this do not end.
const MAX_DEPTH: usize = 40;

pub(super) struct Corpus<'t> {
    pub(super) setup: Vec<&'t str>,
    rules: BTreeMap<&'t str, Vec<&'t str>>,
}

impl<'t> Corpus<'t> {
    pub(super) fn parse(text: &'t str) -> Result<Self> {
        let (mut rules, mut name) = (BTreeMap::<&str, Vec<&str>>::new(), "");
        for (number, line) in (1..).zip(text.lines()) {
            if line.starts_with(' ') {
                rules.entry(name).or_default().push(line.trim());
            } else if !line.is_empty() && !line.starts_with('#') {
                let parts = line.split_once(':');
                let (new, rest) =
                    parts.with_context(|| format!("line {number}: expected NAME:"))?;
                name = new;
                for choice in rest.split(" | ").map(str::trim).filter(|it| !it.is_empty()) {
                    rules.entry(name).or_default().push(choice);
                }
            }
        }
        Ok(Corpus { setup: rules.remove("setup").context("the corpus has no setup")?, rules })
    }

    pub(super) fn statement(&self, rng: &SeedRng) -> Result<Tree> {
        self.rule("statement", rng, 0)
    }

    fn rule(&self, name: &str, rng: &SeedRng, depth: usize) -> Result<Tree> {
        ensure!(depth < MAX_DEPTH, "the rule {name:?} nests too deeply");
        if let Some((low, high)) = name.split_once("..") {
            let (low, high): (u64, u64) = (low.parse()?, high.parse()?);
            ensure!(low <= high, "the range {name} is empty");
            return Ok(Tree::text(Sort::Whole, rng.between(low, high).to_string()));
        }
        let choices = self.rules.get(name).with_context(|| format!("no rule is named {name:?}"))?;
        let chars = &mut rng.pick(choices).chars();
        self.expand(chars, Sort::Whole, &mut BTreeMap::new(), rng, depth + 1)
    }

    /// Expands a choice up to its end, or that of an optional part.
    fn expand(
        &self,
        chars: &mut Chars<'_>,
        sort: Sort,
        values: &mut BTreeMap<String, String>,
        rng: &SeedRng,
        depth: usize,
    ) -> Result<Tree> {
        let mut tree = Tree::new(sort);
        loop {
            let rest = chars.as_str();
            let (plain, rest) =
                rest.split_at(rest.find(['\\', '[', ']', '{']).unwrap_or(rest.len()));
            (tree, *chars) = (tree.and(plain), rest.chars());
            tree = match chars.next() {
                Some('\\') => tree.and(chars.next().unwrap_or('\\')),
                Some('[') => {
                    let part = self.expand(chars, Sort::Clause, values, rng, depth)?;
                    if rng.percent(50) { tree.with(part) } else { tree }
                }
                Some('{') => {
                    let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                    let part = self.rule(name.trim_start_matches('$'), rng, depth)?;
                    if name.starts_with('$') {
                        let value = text::value(&name, &part.to_string());
                        tree.and(values.entry(name).or_insert(value).as_str())
                    } else {
                        tree.with(part)
                    }
                }
                _ => return Ok(tree),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn generated(text: &str, count: u64) -> Result<BTreeSet<String>> {
        let corpus = Corpus::parse(text)?;
        let trees = (0..count).map(|number| corpus.statement(&SeedRng::stream(1, "test", number)));
        trees.map(|tree| Ok(text::Text::prepared(&tree?.to_string()).to_string())).collect()
    }

    #[test]
    fn optional_parts_vary_and_a_repeated_value_is_one_parameter() {
        let found =
            generated("setup: x\nstatement:\n  \\[{$n}[ + {$n}]\\]\nn: {7..7}", 20).unwrap();
        let expected = ["[$1]", "[$1 + $1]"].map(|it| format!("PREPARE q AS {it}; EXECUTE q(7)"));
        assert_eq!(found, BTreeSet::from(expected));
        for bad in ["{statement}", "{other}", "{2..1}"] {
            assert!(generated(&format!("setup: x\nstatement: {bad}"), 1).is_err(), "{bad}");
        }
    }

    #[test]
    fn most_statements_of_the_corpus_differ() {
        assert!(generated(include_str!("corpus.txt"), 1_000).unwrap().len() > 800);
    }
}
