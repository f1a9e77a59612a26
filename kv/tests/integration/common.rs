//! Helpers for futures and golden scripts.

use std::path::Path;

use futures::FutureExt;
use futures::future::BoxFuture;

/// The result of a future that never waits.
pub(crate) fn now<T>(future: BoxFuture<'_, T>) -> T {
    future.now_or_never().expect("nothing here waits")
}

/// Asserts that a runner with a deliberate bug changes the script's output.
pub(crate) fn assert_finds(dir: &str, script: &str, mut buggy: impl goldenscript::Runner) {
    let expected = std::fs::read_to_string(Path::new(dir).join(script)).expect("a script");
    let found = goldenscript::generate(&mut buggy, &expected).expect("it runs to its end");
    assert!(found != expected, "{script} does not show the bug");
}

/// Runs something for each file of a directory, by name.
#[expect(clippy::disallowed_methods, reason = "tests read their scripts")]
pub(crate) fn each_file(dir: &str, run: impl Fn(&Path) -> std::io::Result<()>) {
    let files = std::fs::read_dir(dir).expect("a directory of scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("a script").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {dir}");
    for path in paths {
        run(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
