//! Builds the wheel and the npm package.

use std::fs;
use std::path::Path;

use super::platform::Platform;
use super::{VERSION, copy, run, with_parent};
use crate::external::install;
use crate::external::process::Result;

/// Reads the requirements of a binary for this machine.
pub(super) fn platform_of(work: &Path, binary: &Path) -> Result<Platform> {
    if cfg!(target_os = "macos") {
        let headers = run(work, "otool", &["-hlv", &binary.to_string_lossy()])?;
        return Ok(Platform::parse_mach_o(&headers)?);
    }
    let readelf = ["LC_ALL=C", "readelf", "-hdVW", &binary.to_string_lossy()];
    Ok(Platform::parse(&run(work, "env", &readelf)?)?)
}

/// Writes the wheel beside `work`, and returns its file name.
pub(super) fn build_wheel(root: &Path, work: &Path, binary: &Path) -> Result<String> {
    let (sources, tree) = (root.join("cli/packaging/python"), work.join("wheel"));
    let tag = platform_of(work, binary)?.wheel_tag;
    for entry in fs::read_dir(sources.join("meridian"))? {
        let entry = entry?;
        if entry.file_name() != "__pycache__" {
            copy(&entry.path(), &tree.join("meridian").join(entry.file_name()))?;
        }
    }
    copy(binary, &tree.join("meridian/bin/meridian"))?;
    let info = tree.join(format!("meridian_sql-{VERSION}.dist-info"));
    for name in ["METADATA", "WHEEL", "entry_points.txt"] {
        let template = fs::read_to_string(sources.join("dist-info").join(name))?;
        let text = template.replace("@VERSION@", VERSION).replace("@PLATFORM@", &tag);
        fs::write(with_parent(&info.join(name))?, text)?;
    }
    copy(&root.join("LICENSE"), &info.join("LICENSE"))?;
    let tools = install::python("wheel", &sources.join("requirements-build.txt"))?;
    run(work, tools.join("wheel"), &["pack", "wheel", "--dest-dir", ".."])?;
    Ok(format!("meridian_sql-{VERSION}-py3-none-{tag}.whl"))
}

/// Writes the npm package beside `work`, and returns its file name.
pub(super) fn build_npm(root: &Path, work: &Path, binary: &Path) -> Result<String> {
    let (sources, tree) = (root.join("cli/packaging/npm"), work.join("npm"));
    let Platform { npm_os, npm_cpu, glibc, .. } = platform_of(work, binary)?;
    install::npm_project(&sources)?;
    run(
        &sources,
        "npm",
        &["run", "build", "--", "--outDir", &tree.join("dist").to_string_lossy()],
    )?;
    copy(&sources.join("package.json"), &tree.join("package.json"))?;
    copy(&root.join("LICENSE"), &tree.join("LICENSE"))?;
    copy(binary, &tree.join("bin/meridian"))?;
    let (version, cpu) = (format!("version={VERSION}"), format!("cpu[0]={npm_cpu}"));
    let os = format!("os[0]={npm_os}");
    let mut set = vec!["pkg", "set", &version, &os, &cpu];
    set.extend(glibc.map(|_| "libc[0]=glibc"));
    run(&tree, "npm", &set)?;
    run(&tree, "npm", &["pkg", "delete", "scripts", "devDependencies", "prettier"])?;
    let packed = run(&tree, "npm", &["pack", "--loglevel=error"])?;
    let name = format!("meridian-sql-{VERSION}-{npm_os}-{npm_cpu}.tgz");
    fs::rename(tree.join(packed), work.with_file_name(&name))?;
    Ok(name)
}
