//! Embeds the commit as `MERIDIAN_BUILD_COMMIT`. No crate depends on this one, so a new commit
//! rebuilds nothing else.
//!
//! A build without git may set that variable itself. Otherwise the commit is left empty.

use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "MERIDIAN_BUILD_COMMIT";
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out_commit).unwrap_or_default();
    assert!(commit.chars().all(|c| c.is_ascii_hexdigit()), "{VARIABLE} must be a commit hash");
    println!("cargo::rustc-env={VARIABLE}={commit:.COMMIT_DIGITS$}");
}

fn checked_out_commit() -> Option<String> {
    let branch = git(&["rev-parse", "--symbolic-full-name", "HEAD"])?;
    // A packed branch has no file of its own, but its next commit extends the reflog.
    for name in ["HEAD", "logs/HEAD", &branch] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo would rerun the script on every build for a missing file.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

/// Names the repository explicitly, because a source archive may be unpacked inside another one.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
