//! The systems on which a binary runs, from its ELF or Mach-O headers.

/// The libraries besides the loader that every manylinux system has, and that Rust programs use.
const COMMON_LIBRARIES: [&str; 6] =
    ["libc.so.6", "libdl.so.2", "libgcc_s.so.1", "libm.so.6", "libpthread.so.0", "librt.so.1"];
/// The oldest minor version of glibc for which installers know a tag on both architectures.
const OLDEST_GLIBC: u32 = 17;
/// The minor version that added `GLIBC_ABI_DT_RELR`.
const RELR_GLIBC: u32 = 36;

/// A binary's requirements, in the terms of pip and npm.
pub(super) struct Platform {
    pub(super) wheel_tag: String,
    pub(super) npm_os: &'static str,
    pub(super) npm_cpu: &'static str,
    /// The minor version of glibc that the binary needs, if any.
    pub(super) glibc: Option<u32>,
}

impl Platform {
    /// Parses the output of `readelf --file-header --dynamic --version-info`.
    pub(super) fn parse(elf: &str) -> Result<Platform, String> {
        let machine = elf.lines().find_map(|line| line.trim().strip_prefix("Machine:"));
        let (architecture, npm_cpu) = match machine.unwrap_or_default().trim() {
            "Advanced Micro Devices X86-64" => ("x86_64", "x64"),
            "AArch64" => ("aarch64", "arm64"),
            other => return Err(format!("no platform tag is known for the machine \"{other}\"")),
        };
        let mut libraries = elf
            .lines()
            .filter_map(|line| line.split_once("Shared library: [")?.1.strip_suffix(']'));
        let is_portable =
            libraries.all(|name| COMMON_LIBRARIES.contains(&name) || name.starts_with("ld-linux"));
        let minor = |word: &str| match word {
            "GLIBC_ABI_DT_RELR" => Some(RELR_GLIBC),
            _ => word.strip_prefix("GLIBC_2.")?.split('.').next()?.parse().ok(),
        };
        let glibc = elf.split_whitespace().filter_map(minor).max();
        let wheel_tag = match glibc.filter(|_| is_portable) {
            Some(minor) => format!("manylinux_2_{}_{architecture}", minor.max(OLDEST_GLIBC)),
            // This tag promises nothing about other machines.
            None => format!("linux_{architecture}"),
        };
        Ok(Platform { wheel_tag, npm_os: "linux", npm_cpu, glibc })
    }

    /// Parses the output of `otool -hlv`.
    pub(super) fn parse_mach_o(headers: &str) -> Result<Platform, String> {
        let after = |name| headers.split_whitespace().skip_while(|word| *word != name).nth(1);
        let (architecture, npm_cpu) = match after("MH_MAGIC_64").unwrap_or_default() {
            "X86_64" => ("x86_64", "x64"),
            "ARM64" => ("arm64", "arm64"),
            other => return Err(format!("no platform tag is known for the machine \"{other}\"")),
        };
        let oldest = after("minos").and_then(|version| version.split_once('.'));
        let (major, minor) = oldest.ok_or("the binary names no oldest version of macOS")?;
        // From macOS 11 on, installers know only the major versions.
        let minor = if major == "10" { minor.split('.').next().unwrap_or(minor) } else { "0" };
        let wheel_tag = format!("macosx_{major}_{minor}_{architecture}");
        Ok(Platform { wheel_tag, npm_os: "darwin", npm_cpu, glibc: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_promises_no_more_than_the_binary_keeps() {
        let tag = |rest| Platform::parse(&format!(" Machine:  AArch64\n{rest}")).unwrap().wheel_tag;
        let common = "Shared library: [libc.so.6]\nGLIBC_2.9 GLIBC_2.34 GLIBC_2.3.4";
        assert_eq!(tag(common), "manylinux_2_34_aarch64");
        assert_eq!(tag("GLIBC_2.34 GLIBC_ABI_DT_RELR"), "manylinux_2_36_aarch64");
        assert_eq!(tag("Shared library: [libssl.so.3]\nGLIBC_2.34"), "linux_aarch64");
        assert_eq!(tag(""), "linux_aarch64");
        assert!(Platform::parse("Machine: RISC-V").is_err());
    }

    #[test]
    fn a_tag_for_macos_has_the_oldest_version_and_not_that_of_the_sdk() {
        let tag = |machine, oldest| {
            let headers = format!("MH_MAGIC_64 {machine} ALL\n minos {oldest}\n sdk 15.2");
            Platform::parse_mach_o(&headers).map(|platform| platform.wheel_tag)
        };
        assert_eq!(tag("ARM64", "11.0").unwrap(), "macosx_11_0_arm64");
        assert_eq!(tag("X86_64", "10.15").unwrap(), "macosx_10_15_x86_64");
        assert!(tag("PPC64", "10.5").is_err());
    }
}
