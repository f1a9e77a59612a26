//! Writes `cli/hot-functions.txt`, the functions that a release build links next to each other.

#![expect(clippy::disallowed_methods, reason = "the list is a real file")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

const USAGE: &str = "usage: cargo xtask hot-functions BINARY PERF_DATA...";
const LIST: &str = "cli/hot-functions.txt";
const HEADER: &str = "# Written by `cargo xtask hot-functions`; see CONTRIBUTING.md.\n";

/// A function is in a profile's group if it has at least one of this many samples.
const SAMPLES_PER_HIT: usize = 20_000;
/// Functions with fewer samples in every profile are left out. The others form a last group.
const MIN_SAMPLES: usize = 2;
/// A name selects all instances of a generic function. Beyond both limits, the unused instances
/// would separate the hot functions again.
const MAX_INSTANCES: usize = 4;
const MAX_BYTES: u64 = 32 << 10;

/// Reads the profiles of a release binary, and writes one group of functions for each.
pub(crate) fn write(root: &Path, args: &[String]) -> Result<(), String> {
    let [binary, profiles @ ..] = args else { return Err(USAGE.into()) };
    if profiles.is_empty() {
        return Err(USAGE.into());
    }
    let symbols = output("nm", &["-S", binary])?;
    let mut samples = Vec::new();
    for profile in profiles {
        samples.push(output("perf", &["script", "--no-demangle", "-F", "ip,sym", "-i", profile])?);
    }
    let list = list(&symbols, &samples);
    if list == HEADER {
        return Err(format!("the profiles have no samples of {binary}"));
    }
    std::fs::write(root.join(LIST), list).map_err(|error| format!("cannot write {LIST}: {error}"))
}

fn output(program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(args).output();
    let output = output.map_err(|error| format!("cannot start {program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Removes the hash from a symbol, because it differs between builds.
fn stem(symbol: &str) -> &str {
    let symbol = symbol.split(".llvm.").next().unwrap_or(symbol);
    match symbol.len().checked_sub(17).and_then(|at| symbol.split_at_checked(at)) {
        Some((name, hash)) if name.ends_with("17h") && hash.ends_with('E') => name,
        _ => symbol,
    }
}

/// Builds the list from the output of `nm` and that of `perf script` for each profile.
fn list(symbols: &str, profiles: &[String]) -> String {
    let mut sizes = BTreeMap::<&str, (usize, u64)>::new();
    for line in symbols.lines() {
        if let [_, size, "t" | "T", symbol] = line.split(' ').collect::<Vec<_>>()[..] {
            let (instances, bytes) = sizes.entry(stem(symbol)).or_default();
            *instances += 1;
            *bytes += u64::from_str_radix(size, 16).unwrap_or(0);
        }
    }
    sizes.retain(|_, (instances, bytes)| *instances <= MAX_INSTANCES || *bytes <= MAX_BYTES);
    let (mut groups, mut rest) = (Vec::new(), BTreeSet::new());
    for profile in profiles {
        let mut counts = BTreeMap::<&str, usize>::new();
        for symbol in profile.lines().filter_map(|line| line.split(' ').next_back()) {
            *counts.entry(stem(symbol)).or_default() += 1;
        }
        counts.retain(|name, count| *count >= MIN_SAMPLES && sizes.contains_key(name));
        rest.extend(counts.keys().copied());
        let total = profile.lines().count();
        counts.retain(|_, count| *count * SAMPLES_PER_HIT >= total);
        groups.push(counts.into_keys().collect());
    }
    groups.push(rest);
    let (mut list, mut listed) = (HEADER.to_owned(), BTreeSet::new());
    for group in groups {
        let names: Vec<&str> = group.into_iter().filter(|name| listed.insert(*name)).collect();
        if !names.is_empty() {
            list += &format!("\n{}\n", names.join("\n"));
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_listed_without_its_hash_for_the_first_profile_that_runs_it() {
        let [read, write, generic] = ["_ZN4read17h", "_ZN5write17h", "_ZN4push17h"];
        let symbol = |name: &str| format!("{name}0123456789abcdefE");
        let defined = |name: &str| format!("00 4000 t {name}\n");
        let symbols = [symbol(read), symbol(write) + ".llvm.7", "mi_free".into(), "rare".into()];
        let symbols = symbols.map(|name| defined(&name)).concat()
            + &defined(&symbol(generic)).repeat(MAX_INSTANCES + 1);
        let hits = |name: &str| format!("  55aa {name}\n").repeat(MIN_SAMPLES);
        let reads = hits(&symbol(read)) + &hits(&symbol(generic)) + &hits("memcpy") + "  1 rare\n";
        let writes = hits(&symbol(read)) + &hits(&symbol(write)) + &hits("mi_free");
        let expected = format!("{HEADER}\n{read}\n\n{write}\nmi_free\n");
        assert_eq!(list(&symbols, &[reads, writes]), expected);
    }
}
