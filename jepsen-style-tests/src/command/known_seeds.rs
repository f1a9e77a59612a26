//! The file of `sim --known-seeds`: a line for each mutant, with its name and a seed that found it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use kv::mutant::Mutant;

/// Returns the seeds by the mutants' names. A missing file has none.
pub(super) fn read(path: &Path) -> anyhow::Result<BTreeMap<String, u64>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let mut seeds = BTreeMap::new();
    for (line, number) in text.lines().zip(1_u64..) {
        let malformed =
            || format!("{}:{number}: expected a name, a tab and a seed", path.display());
        let (name, seed) = line.split_once('\t').with_context(malformed)?;
        seeds.insert(name.to_owned(), seed.parse::<u64>().with_context(malformed)?);
    }
    Ok(seeds)
}

/// Records a find. The file omits seed 1, with which every search begins anyway.
pub(super) fn update(path: &Path, mutant: Mutant, seed: u64) -> anyhow::Result<()> {
    let mut seeds = read(path)?;
    seeds.insert(mutant.name().to_owned(), seed);
    seeds.retain(|_, seed| *seed != 1);
    let lines: Vec<String> = seeds.iter().map(|(name, seed)| format!("{name}\t{seed}\n")).collect();
    std::fs::write(path, lines.concat()).with_context(|| format!("cannot write {}", path.display()))
}
