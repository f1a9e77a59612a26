//! Identifies the build, the machine and the peer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::bench::PGLITE;
use crate::external::process::Result;
use crate::external::servers::{Server, conda_postgres, default_binary, postgres_15_bin};

/// What a table compares Meridian with.
#[derive(Clone, Copy)]
pub(super) enum Peer {
    None,
    Postgres,
    PostgresAndPglite,
    Pgvector,
}

impl Peer {
    /// Returns the directory of PostgreSQL's programs, and the peer's name with its version.
    pub(super) fn locate(self) -> Result<Option<(PathBuf, String)>> {
        let usual = postgres_15_bin();
        let (programs, extra) = match self {
            Peer::None => return Ok(None),
            Peer::Postgres => (usual, String::new()),
            Peer::PostgresAndPglite => (usual, format!(" and `{PGLITE}`")),
            Peer::Pgvector => {
                let programs = conda_postgres()?;
                let control =
                    fs::read_to_string(programs.join("../share/extension/vector.control"))?;
                let version =
                    field(&control, "default_version", '=').ok_or("pgvector has no version")?;
                (programs, format!(" with pgvector {}", version.trim_matches('\'')))
            }
        };
        let name = format!("PostgreSQL {}{extra}", postgres_version(&programs.join("postgres"))?);
        Ok(Some((programs, name)))
    }
}

fn postgres_version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output =
        output.map_err(|error| format!("{}: {error}; set PG_BINDIR", program.display()))?;
    let text = String::from_utf8(output.stdout)?;
    Ok(text.split_whitespace().nth(2).ok_or("postgres printed no version")?.to_owned())
}

/// Describes the default binary's build and this machine.
pub(super) fn describe() -> Result<String> {
    let info = fs::read_to_string("/proc/cpuinfo")? + &fs::read_to_string("/proc/meminfo")?;
    format(&build_of(&default_binary())?, &info, std::thread::available_parallelism()?.get())
}

/// Returns a binary's `VERSION+COMMIT`.
pub(super) fn build_of(binary: &Path) -> Result<String> {
    // `--version` omits the commit, so a node must report it.
    let directory = std::env::temp_dir().join(format!("meridian-figures-{}", std::process::id()));
    let node = Server::single_of(binary, &directory)?.root.sql("SHOW CLUSTER")?;
    fs::remove_dir_all(directory)?;
    build_in(&node).map(String::from)
}

fn build_in(node: &str) -> Result<&str> {
    let build = node.split('|').find(|column| column.contains('+'));
    Ok(build.ok_or("the binary names no commit: build it with MERIDIAN_BUILD_COMMIT")?)
}

fn format(build: &str, info: &str, cores: usize) -> Result<String> {
    // Linux names no model on ARM.
    let model = field(info, "model name", ':').unwrap_or(std::env::consts::ARCH).replace("(R)", "");
    let memory = field(info, "MemTotal", ':').ok_or("/proc/meminfo has no MemTotal")?;
    let gib = memory.trim_end_matches(" kB").parse::<f64>()? / 1024.0 / 1024.0;
    Ok(format!("Meridian {build} on {cores} cores ({model}) with {gib:.0} GiB"))
}

fn field<'t>(text: &'t str, name: &str, separator: char) -> Option<&'t str> {
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.split_once(separator)?.1.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_needs_a_commit() {
        let info = "model\t\t: 85\nmodel name\t: Xeon(R) @ 2GHz\nMemTotal:   8300000 kB\n";
        let origin =
            format(build_in("1|127.0.0.1:1|live|2|2|9||0.2.0+1a2b3c4d").unwrap(), info, 2).unwrap();
        assert_eq!(origin, "Meridian 0.2.0+1a2b3c4d on 2 cores (Xeon @ 2GHz) with 8 GiB");
        assert!(build_in("1|127.0.0.1:1|live|2|2|9||0.2.0").is_err());
    }
}
