//! Checks that a crate which skips its test build has no tests that would silently not run.

use crate::source::{root, sources};

#[test]
fn a_crate_without_a_test_build_has_no_tests() {
    let has_tests = |code: &str| code.contains("#[test]") || code.contains("#[tokio::test");
    let mut skipped = Vec::new();
    for file in sources().iter().filter(|file| has_tests(&file.code)) {
        let Some((package, _)) = file.path.split_once("/src/") else { continue };
        let manifest = std::fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
        if manifest.lines().any(|line| line == "test = false") {
            skipped.push(&file.path);
        }
    }
    assert!(skipped.is_empty(), "remove `test = false` from the manifests of {skipped:?}");
}
