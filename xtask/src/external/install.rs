//! Installs pinned packages into a cache directory. An installation is repeated if its pins change.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::process::{Result, run};

const UV: &str = "uv==0.14.1";

/// Returns the cache directory: `XTASK_CACHE`, or `external` in the target directory.
pub(crate) fn cache() -> PathBuf {
    match std::env::var_os("XTASK_CACHE") {
        Some(directory) => crate::workspace_root().join(directory),
        None => target_dir().join("external"),
    }
}

/// Returns Cargo's target directory.
pub(crate) fn target_dir() -> PathBuf {
    crate::workspace_root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()))
}

/// Runs an installer, with its output in the cache's log.
pub(crate) fn run_installer(command: &mut Command) -> Result<String> {
    fs::create_dir_all(cache())?;
    run(command, &cache().join("install.log"))
}

/// Calls `install` with a directory to create, unless that directory already holds `pins`.
pub(crate) fn cached<T>(
    name: &str,
    pins: &str,
    install: impl FnOnce(&Path) -> Result<T>,
) -> Result<PathBuf> {
    let directory = cache().join(name);
    let stamp = directory.join(".installed");
    if !fs::read_to_string(&stamp).is_ok_and(|installed| installed == pins) {
        eprintln!("installing {name}");
        // Only a directory that this function made may be replaced.
        if stamp.exists() {
            fs::remove_dir_all(&directory)?;
        } else if directory.exists() {
            return Err(format!("remove {} to install {name}", directory.display()).into());
        }
        if let Err(error) = install(&directory) {
            let _ = fs::remove_dir_all(&directory);
            return Err(error);
        }
        fs::write(stamp, pins)?;
    }
    Ok(directory)
}

fn uv() -> Result<Command> {
    let directory = cached("uv", UV, |directory| {
        let arguments = ["-m", "pip", "install", UV, "--target"];
        run_installer(Command::new("python3").args(arguments).arg(directory))
    })?;
    let mut uv = Command::new(directory.join("bin/uv"));
    uv.env("UV_CACHE_DIR", cache().join("downloads")).env("UV_PYTHON_DOWNLOADS", "never");
    Ok(uv)
}

/// Creates a Python environment from a requirements file and returns its `bin` directory.
pub(crate) fn python(name: &str, requirements: &Path) -> Result<PathBuf> {
    let directory = cached(name, &fs::read_to_string(requirements)?, |directory| {
        run_installer(uv()?.arg("venv").arg(directory))?;
        let arguments = ["pip", "install", "--python"];
        run_installer(uv()?.args(arguments).arg(directory).arg("-r").arg(requirements))
    })?;
    Ok(directory.join("bin"))
}

/// Installs packages from conda-forge and returns their `bin` directory.
pub(crate) fn conda(name: &str, arguments: &[&str]) -> Result<PathBuf> {
    let directory = cached(name, &arguments.join(" "), |directory| {
        let create = ["create", "--yes", "--override-channels", "-c", "conda-forge", "--prefix"];
        run_installer(Command::new("micromamba").args(create).arg(directory).args(arguments))
    })?;
    Ok(directory.join("bin"))
}

/// Installs npm packages and returns the directory that contains their `node_modules`.
pub(crate) fn npm(name: &str, packages: &[&str]) -> Result<PathBuf> {
    cached(name, &packages.join(" "), |directory| {
        fs::create_dir_all(directory)?;
        let install = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
        run_installer(Command::new("npm").args(install).arg(directory).args(packages))
    })
}

/// Installs a project's `node_modules`, unless they match its lock file.
pub(crate) fn npm_project(directory: &Path) -> Result<()> {
    let pins = fs::read(directory.join("package-lock.json"))?;
    let stamp = directory.join("node_modules/.installed");
    if !fs::read(&stamp).is_ok_and(|installed| installed == pins) {
        run_installer(Command::new("npm").arg("ci").current_dir(directory))?;
        fs::write(stamp, pins)?;
    }
    Ok(())
}

/// Unpacks a Debian package into a new directory, and returns the path of its archive.
pub(crate) fn unpack_debian(package: &str, directory: &Path) -> Result<PathBuf> {
    fs::create_dir_all(directory)?;
    run_installer(Command::new("apt-get").args(["download", package]).current_dir(directory))?;
    let archive = fs::read_dir(directory)?.next().ok_or("apt-get downloaded nothing")??.path();
    run_installer(Command::new("dpkg-deb").arg("-x").arg(&archive).arg(directory))?;
    Ok(archive)
}

/// Unpacks a Debian package and returns the root of its files. Its maintainer scripts do not run,
/// so it starts no service. Its libraries and those in `extra` are installed on the system.
pub(crate) fn debian(name: &str, version: &str, extra: &[&str]) -> Result<PathBuf> {
    // Debian replaces a revision with each security update.
    let package = format!("{name}={version}-*");
    cached(name, &package, |directory| {
        let archive = unpack_debian(&package, directory)?;
        let depends =
            run_installer(Command::new("dpkg-deb").arg("-f").arg(archive).arg("Depends"))?;
        let libraries =
            depends.split(", ").filter(|name| name.starts_with("lib") || name.starts_with("ruby"));
        let mut apt =
            Command::new(if fs::metadata(directory)?.uid() == 0 { "env" } else { "sudo" });
        apt.args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "satisfy", "--yes", "--no-remove"]);
        run_installer(apt.arg("--no-install-recommends").args(libraries).args(extra))
    })
}

/// Downloads a source package from the system's mirror, without changing the system's lists.
pub(crate) fn debian_source(package: &str, release: &str, directory: &Path) -> Result<()> {
    let query = ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
    let mirrors = run(Command::new("apt-get").args(query), &directory.join("apt.log"))?;
    let mirror = mirrors.lines().next().ok_or("apt has no Debian mirror")?;
    let key = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]";
    fs::write(directory.join("sources.list"), format!("deb-src {key} {mirror} {release} main\n"))?;
    fs::create_dir_all(directory.join("lists/partial"))?;
    for arguments in [&["update"][..], &["source", "--download-only", package]] {
        let mut apt = Command::new("apt-get");
        for (option, name) in
            [("Etc::SourceList", "sources.list"), ("State::Lists", "lists"), ("Cache", "")]
        {
            apt.arg(format!("-oDir::{option}={}", directory.join(name).display()));
        }
        run_installer(apt.arg("-oDir::Etc::SourceParts=-").args(arguments).current_dir(directory))?;
    }
    Ok(())
}
