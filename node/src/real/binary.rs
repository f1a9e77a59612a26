//! The running binary's build and supported cluster versions, shared by all nodes of the process.

use std::sync::OnceLock;

pub use kv::version::{ClusterVersion, FINALIZE_COMMAND, Gate, VersionRange};

static CURRENT: OnceLock<Binary> = OnceLock::new();

/// What a node tells its cluster about the binary that it runs.
#[derive(Debug)]
pub struct Binary {
    /// The release and, if known, the commit: `0.1.0+1a2b3c4d`.
    pub build: String,
    /// The supported cluster versions.
    pub supported: VersionRange,
}

impl Binary {
    /// Describes this build. `commit` may be empty. With a `cap`, the process acts as an earlier
    /// binary that supports no later version.
    pub fn new(commit: &str, cap: Option<ClusterVersion>) -> Binary {
        let oldest = VersionRange::BUILD.oldest();
        let newest = VersionRange::BUILD.newest();
        let separator = if commit.is_empty() { "" } else { "+" };
        Binary {
            build: format!("{}{separator}{commit}", env!("CARGO_PKG_VERSION")),
            supported: VersionRange::new(oldest, cap.unwrap_or(newest).clamp(oldest, newest)),
        }
    }

    /// Makes this the result of [`Binary::current`].
    ///
    /// # Panics
    /// If either function was called before.
    pub fn install(self) {
        CURRENT.set(self).expect("the binary is described once, before any node starts");
    }

    /// The installed description. The default has no commit and no cap.
    pub fn current() -> &'static Binary {
        CURRENT.get_or_init(|| Binary::new("", None))
    }
}
