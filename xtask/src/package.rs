//! Builds the tarball, the Debian package, the wheel and the npm package from a compiled binary.

#![expect(clippy::disallowed_methods, reason = "packages are real files")]

mod platform;

mod languages;

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::external::process;
use crate::external::servers::default_binary;
use crate::portable::GLIBC;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const USAGE: &str =
    "usage: cargo xtask package [tarball] [deb] [wheel] [npm] [--binary FILE] [--out DIR]";
const KINDS: [&str; 4] = ["tarball", "deb", "wheel", "npm"];
/// Each shell, and where it looks for completions below `share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/meridian"),
    ("zsh", "zsh/vendor-completions/_meridian"),
    ("fish", "fish/vendor_completions.d/meridian.fish"),
];

/// The arguments of `cargo xtask package`.
pub(crate) struct Options {
    pub(crate) binary: PathBuf,
    pub(crate) out: PathBuf,
    /// The chosen [`KINDS`]. If there are none, all that suit this system are built.
    pub(crate) kinds: Vec<&'static str>,
    /// No `--binary` was given, so the caller must make the release build.
    pub(crate) needs_build: bool,
}

impl Options {
    /// Parses the arguments. `root` is the workspace.
    pub(crate) fn parse(root: &Path, args: &[String]) -> Result<Options, String> {
        let target = root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()));
        let (binary, out) = (default_binary(), target.join("package"));
        let mut options = Options { binary, out, kinds: Vec::new(), needs_build: true };
        let mut args = args.iter();
        while let Some(flag) = args.next() {
            let mut path = || args.next().and_then(|path| std::path::absolute(path).ok());
            match flag.as_str() {
                "--binary" => (options.binary, options.needs_build) = (path().ok_or(USAGE)?, false),
                "--out" => options.out = path().ok_or(USAGE)?,
                "--no-deb" => options.kinds.push("tarball"),
                name => options.kinds.push(KINDS.into_iter().find(|it| *it == name).ok_or(USAGE)?),
            }
        }
        Ok(options)
    }
}

/// Writes the packages and `SHA256SUMS` to the output directory.
pub(crate) fn build(root: &Path, options: &Options) -> process::Result<()> {
    let work = options.out.join(".meridian-package");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    let name = format!("meridian-{VERSION}-{}-{}", std::env::consts::ARCH, std::env::consts::OS);
    let prefix = work.join(&name);
    stage_prefix(root, &options.binary, &prefix)?;
    let glibc = languages::platform_of(&work, &options.binary).ok().and_then(|it| it.glibc);
    if let Some(minor) = glibc.filter(|minor| *minor > GLIBC) {
        eprintln!(
            "warning: this binary needs glibc 2.{minor}; the task's own needs only 2.{GLIBC}"
        );
    }
    let is_macos = cfg!(target_os = "macos");
    let wants = |kind| {
        options.kinds.contains(&kind) || options.kinds.is_empty() && !(is_macos && kind == "deb")
    };
    let mut files = Vec::new();
    if wants("tarball") {
        let tarball = format!("{name}.tar.gz");
        let flags = ["--owner=0", "--group=0", "--sort=name", "--mode=u=rwX,go=rX", "-czf"];
        let tar = if is_macos { "gtar" } else { "tar" };
        run(&work, tar, &[&flags[..], &[format!("../{tarball}").as_str(), &name][..]].concat())?;
        files.push(tarball);
    }
    if wants("deb") {
        files.push(build_deb(root, &work, &prefix, glibc)?);
    }
    if wants("wheel") {
        files.push(languages::build_wheel(root, &work, &options.binary)?);
    }
    if wants("npm") {
        files.push(languages::build_npm(root, &work, &options.binary)?);
    }
    let sums = match is_macos {
        true => run(&options.out, "shasum", &[&["-a256".to_owned()], &files[..]].concat())?,
        false => run(&options.out, "sha256sum", &files)?,
    };
    fs::write(options.out.join("SHA256SUMS"), sums + "\n")?;
    files.iter().for_each(|file| println!("{}", options.out.join(file).display()));
    Ok(fs::remove_dir_all(work)?)
}

/// Lays out the files that belong below `/usr` or `/usr/local`.
fn stage_prefix(root: &Path, binary: &Path, prefix: &Path) -> io::Result<()> {
    copy(binary, &prefix.join("bin/meridian"))?;
    run(prefix, binary, &["generate", "man", "share/man/man1"])?;
    run(prefix, "gzip", &["-9nr", "share/man"])?;
    for (shell, path) in COMPLETIONS {
        let script = run(prefix, binary, &["generate", "completions", shell])?;
        fs::write(with_parent(&prefix.join("share").join(path))?, script + "\n")?;
    }
    let doc = prefix.join("share/doc/meridian");
    for name in ["README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "docs"] {
        copy(&root.join(name), &doc.join(name))?;
    }
    for name in ["meridian.toml", "meridian.service", "monitoring"] {
        copy(&root.join("cli/packaging").join(name), &doc.join("examples").join(name))?;
    }
    Ok(())
}

/// Moves `prefix` into a Debian package beside `work`, and returns the package's file name.
fn build_deb(root: &Path, work: &Path, prefix: &Path, glibc: Option<u32>) -> io::Result<String> {
    let (sources, tree) = (root.join("cli/packaging"), work.join("debian/meridian"));
    fs::rename(prefix, with_parent(&tree.join("usr"))?)?;
    copy(&root.join("LICENSE"), &tree.join("usr/share/doc/meridian/copyright"))?;
    copy(&sources.join("meridian.toml"), &tree.join("etc/meridian/meridian.toml"))?;
    copy(&sources.join("meridian.service"), &tree.join("lib/systemd/system/meridian.service"))?;
    copy(&sources.join("debian"), &tree.join("DEBIAN"))?;

    // dpkg-shlibdeps runs only in a source package.
    fs::write(work.join("debian/control"), "Source: meridian\n")?;
    let libraries = run(work, "dpkg-shlibdeps", &["-O", "debian/meridian/usr/bin/meridian"])?;
    let libraries = libraries.trim_start_matches("shlibs:Depends=").split(", ");
    // It asks for the glibc that moved the threads' functions into libc, even for their older versions.
    let own = glibc.map(|minor| format!("libc6 (>= 2.{minor})"));
    let needed =
        |library| own.as_deref().filter(|_| str::starts_with(library, "libc6 ")).unwrap_or(library);
    let libraries: Vec<&str> = libraries.map(needed).collect();
    let architecture = run(work, "dpkg", &["--print-architecture"])?;
    let maintainer = match (std::env::var("DEBFULLNAME"), std::env::var("DEBEMAIL")) {
        (Ok(name), Ok(email)) => format!("{name} <{email}>"),
        _ => "Meridian project".to_owned(),
    };
    let control = fs::read_to_string(sources.join("debian/control"))?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@MAINTAINER@", &maintainer)
        .replace("@SIZE@", run(&tree, "du", &["-sk", "."])?.trim_end_matches(['\t', '.']))
        .replace("@LIBRARIES@", &libraries.join(", "));
    fs::write(tree.join("DEBIAN/control"), control)?;

    let name = format!("meridian_{VERSION}_{architecture}.deb");
    run(&tree, "chmod", &["-R", "u=rwX,go=rX,g-s", "."])?;
    let output = format!("../{name}");
    run(
        work,
        "dpkg-deb",
        &["--root-owner-group", "-Zgzip", "-z6", "-b", "debian/meridian", &output],
    )?;
    Ok(name)
}

/// Runs a program in `directory` and returns its output without trailing whitespace.
fn run(
    directory: &Path,
    program: impl AsRef<OsStr>,
    args: &[impl AsRef<OsStr>],
) -> io::Result<String> {
    let name = program.as_ref().display();
    let mut command = Command::new(&program);
    let output = command.args(args).current_dir(directory).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| Error::other(format!("cannot run {name}: {error}")))?;
    if !output.status.success() {
        return Err(Error::other(format!("{name} ended with {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// Copies a file or directory.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        let failed = |error| Error::other(format!("cannot copy {}: {error}", from.display()));
        return fs::copy(from, with_parent(to)?).map(drop).map_err(failed);
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

/// Creates the parent directory of `path`.
fn with_parent(path: &Path) -> io::Result<&Path> {
    path.parent().map_or(Ok(()), fs::create_dir_all).map(|()| path)
}
