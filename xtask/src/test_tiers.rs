//! Divides the tests into a quick tier and a slow one, and runs either.
//!
//! Cargo starts each test binary through this program, which lists the binary's tests and runs those
//! of the tier. Every test therefore belongs to exactly one tier, without a mark in its source.

use std::path::Path;
use std::process::Command;

use crate::external::process::{Result, run_visibly, shell};

/// The first argument with which Cargo calls this program as the runner of a test binary.
pub(crate) const RUNNER: &str = "--run-tier";
const RULES: &str = include_str!("../test-tiers.txt");

/// A part of the tests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Tier {
    /// Tests that pass on the demo's unoptimized build, and need no installed tool.
    Quick,
    /// All others.
    Slow,
}

impl Tier {
    fn name(self) -> &'static str {
        match self {
            Tier::Quick => "quick",
            Tier::Slow => "slow",
        }
    }

    fn parse(name: &str) -> Result<Tier> {
        let tier = [Tier::Quick, Tier::Slow].into_iter().find(|tier| tier.name() == name);
        tier.ok_or_else(|| format!("unknown tier \"{name}\"").into())
    }
}

/// Builds and runs a tier. `args` go to `cargo test`.
pub(crate) fn run(root: &Path, tier: Tier, args: &[String]) -> Result<()> {
    let default = if tier == Tier::Quick { "dev" } else { "test" };
    let profile = std::env::var("XTASK_TEST_PROFILE").unwrap_or(default.into());
    let program = std::env::current_exe()?;
    let runner = format!("['''{}''', '{RUNNER}', '{}']", program.display(), tier.name());
    let mut cargo = shell("cargo test --workspace --tests --locked", root);
    cargo.args([
        "--profile",
        &profile,
        "--config",
        &format!("target.'cfg(all())'.runner={runner}"),
    ]);
    run_visibly(cargo.args(args))
}

/// Runs one binary's part of a tier. `args` are the tier, the binary and the binary's arguments.
pub(crate) fn run_binary(args: &[String]) -> Result<()> {
    let [tier, binary, args @ ..] = args else {
        return Err("expected a tier and a test binary".into());
    };
    let file = Path::new(binary).file_name().unwrap_or_default().to_string_lossy();
    let target = file.rsplit_once('-').map_or(&*file, |(target, _hash)| target);
    let suite = format!("{}/{target}", std::env::var("CARGO_PKG_NAME")?);
    let tests = list(binary, &[])?;
    let mut selected = select(RULES, &suite, &tests, Tier::parse(tier)?)?;
    // The arguments may contain filters of their own.
    let wanted = list(binary, args)?;
    selected.retain(|test| wanted.contains(test));
    // Without a name, the binary would run all of its tests.
    if selected.is_empty() {
        return Ok(());
    }
    run_visibly(Command::new(binary).args(args).arg("--exact").args(selected))
}

fn list(binary: &str, args: &[String]) -> Result<Vec<String>> {
    let output = Command::new(binary).arg("--list").args(args).output()?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{binary} cannot list its tests: {reason}").into());
    }
    let text = String::from_utf8(output.stdout)?;
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Returns the tests of `suite` that `rules` assign to `tier`.
fn select<'t>(
    rules: &str,
    suite: &str,
    tests: &'t [String],
    tier: Tier,
) -> Result<Vec<&'t String>> {
    let mut tiers = vec![Tier::Quick; tests.len()];
    for line in rules.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        if words.next() != Some(suite) {
            continue;
        }
        let assigned = Tier::parse(words.next().unwrap_or_default())?;
        for pattern in words {
            let matches = |test: &String| pattern == "*" || test.starts_with(pattern);
            // A renamed test would otherwise change its tier unnoticed.
            if !tests.iter().any(matches) {
                return Err(format!("test-tiers.txt: {suite} has no test \"{pattern}\"").into());
            }
            for (_, tier) in tests.iter().zip(&mut tiers).filter(|(test, _)| matches(test)) {
                *tier = assigned;
            }
        }
    }
    Ok(tests.iter().zip(tiers).filter(|(_, own)| *own == tier).map(|(test, _)| test).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_has_the_tier_of_its_last_rule() {
        let rules = "# p/t slow *\np/t slow a::\np/t quick a::y\n\np/other slow *";
        let tests = ["a::x", "a::y", "b::a::x"].map(String::from);
        assert_eq!(select(rules, "p/t", &tests, Tier::Quick).unwrap(), ["a::y", "b::a::x"]);
        assert_eq!(select(rules, "p/t", &tests, Tier::Slow).unwrap(), ["a::x"]);
        assert_eq!(select(rules, "p/other", &tests, Tier::Slow).unwrap().len(), 3);
    }

    #[test]
    fn a_rule_without_a_test_is_an_error() {
        let error = select("p/t quick gone", "p/t", &["a".into()], Tier::Slow).unwrap_err();
        assert!(error.to_string().contains("\"gone\""));
    }
}
