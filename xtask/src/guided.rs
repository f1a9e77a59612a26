//! Builds the binary with profile-guided optimization.
//!
//! Only the workspace's crates, with the generic code that they instantiate, use the profile. The
//! dependencies are thus compiled once for both builds.

#![expect(clippy::disallowed_methods, reason = "builds are real files")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::external::process::{Result, run_visibly};
use crate::external::servers::Server;
use crate::portable::{Build, rustc};

/// Workloads with their scale and the flags of their run. `patterns`, `tpcc` and `tpch` are left out,
/// so that they can show what other statements gain.
const TRAINING: &[(&str, &str, &str)] = &[
    ("web", "0.2", "--seconds=10 --clients=6"),
    ("oltp", "0.2", "--seconds=3 --clients=1 --operation=function"),
    ("ycsb", "0.1", "--seconds=3"),
    ("orm", "0.1", ""),
    ("shapes", "0.2", ""),
    ("large", "0.05", ""),
    ("bulk", "0.03", ""),
    ("search", "0.05", ""),
    ("vector", "0.05", "--seconds=1"),
    ("catalog", "0.01", ""),
];

/// Adds the flag to the compiler's arguments. Zig cannot link an instrumented binary, which runs only here.
const WRAPPER: &str = r#"#!/bin/sh
case $GUIDANCE in -Cprofile-generate=*) set -- "$@" -Clinker=cc ;; esac
exec "$@" "$GUIDANCE"
"#;

/// Builds an instrumented binary, trains it, and builds again. Returns the second binary.
pub(crate) fn build(root: &Path, merger: &Path) -> Result<PathBuf> {
    let build = Build::new(root, "guided")?;
    let training = build.directory.join("training");
    let (counts, clients) = (training.join("counts"), training.join("clients.profraw"));
    let binary = compile(&build, &format!("-Cprofile-generate={}", counts.display()))?;
    // Build scripts and macros have written counts too.
    if training.exists() {
        fs::remove_dir_all(&training)?;
    }
    train(Server::single_of(&binary, &training.join("single"))?, &binary, &clients)?;
    train(Server::cluster_of(&binary, &training.join("cluster"), false)?, &binary, &clients)?;
    let profile = training.join("merged.profdata");
    run_visibly(Command::new(merger).args(["merge", "-o"]).args([&profile, &counts]))?;
    compile(&build, &format!("-Cprofile-use={}", profile.display()))
}

/// Finds `llvm-profdata`, which must have the major version of the compiler's LLVM.
pub(crate) fn profile_merger() -> Result<PathBuf> {
    let version = rustc("-vV")?;
    let major = version.split("LLVM version: ").nth(1).and_then(|rest| rest.split('.').next());
    let major = major.ok_or("rustc does not use LLVM")?;
    let bundled = Path::new(&rustc("--print=target-libdir")?).with_file_name("bin/llvm-profdata");
    let mut candidates = [bundled, format!("llvm-profdata-{major}").into()].into_iter();
    let found = candidates.find(|tool| Command::new(tool).arg("--version").output().is_ok());
    Ok(found.ok_or(format!("install rustup's llvm-tools, or the package llvm-{major}"))?)
}

fn compile(build: &Build<'_>, flag: &str) -> Result<PathBuf> {
    let directory = &build.directory;
    // Both builds need the same wrapper, whose path is part of every symbol's name. Cargo therefore
    // does not see that the flag has changed.
    let (wrapper, last_flag) = (directory.join("rustc"), directory.join("flag"));
    if fs::read_to_string(&last_flag).is_ok_and(|last| last != flag) {
        build.clean()?;
    }
    fs::create_dir_all(directory)?;
    fs::write(last_flag, flag)?;
    fs::write(&wrapper, WRAPPER)?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    build.run(&[("RUSTC_WORKSPACE_WRAPPER", &wrapper.to_string_lossy()), ("GUIDANCE", flag)])
}

/// Runs the workloads on all nodes. The clients' own counts go to `discarded`.
fn train(server: Server, binary: &Path, discarded: &Path) -> Result<()> {
    let urls = server.urls();
    server.root.sql(include_str!("guided.sql"))?;
    for (name, scale, flags) in TRAINING {
        for line in [format!("init {name} --scale={scale}"), format!("run {name} {flags}")] {
            let mut client = server.root.command(binary);
            client.arg("workload").args(line.split_whitespace()).args(["--url", &urls[0]]);
            client.args(urls[1..].iter().flat_map(|url| ["--gateway", url]));
            run_visibly(client.env("LLVM_PROFILE_FILE", discarded))?;
        }
    }
    // A process writes its counts when it exits.
    server.shut_down()
}
