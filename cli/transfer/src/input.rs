//! The bytes of an import, in a file that can be read several times.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use cli_client::content::{Content, has_extension};
use tempfile::{NamedTempFile, TempPath};

use crate::options::{Import, ImportFormat};

const BLOCK_BYTES: usize = 256 << 10;
/// Any file may expand to this size, because small files have high ratios more often.
const MIN_LIMIT_BYTES: u64 = 64 << 20;
pub(crate) const NO_ROOM: &str =
    "cannot copy the input to a temporary file; TMPDIR names its directory";

/// The size to which compressed content may expand.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    stored_bytes: u64,
    ratio: u64,
}

impl Limit {
    pub(crate) fn check(self, expanded_bytes: u64) -> anyhow::Result<()> {
        let limit = self.stored_bytes.saturating_mul(self.ratio).max(MIN_LIMIT_BYTES);
        ensure!(
            expanded_bytes <= limit,
            "the file expands beyond its limit of {} MiB, which is {} times its size or at least \
            {} MiB. If you trust it, raise --max-expansion",
            limit >> 20,
            self.ratio,
            MIN_LIMIT_BYTES >> 20
        );
        Ok(())
    }
}

pub(crate) struct Input {
    /// A regular file with the content, which gzip and zstd no longer compress.
    pub path: PathBuf,
    /// The file's name, without the extension of its compression.
    pub name: PathBuf,
    pub limit: Limit,
    modified: SystemTime,
    /// Keeps the copy of piped or decompressed content.
    spool: Option<Spool>,
}

impl Input {
    pub(crate) fn open(options: &Import) -> anyhow::Result<Input> {
        let mut path = options.path.clone();
        let mut name = options.path.clone();
        let mut spool = None;
        let is_stdin = path.as_os_str() == "-";
        ensure!(is_stdin || !path.is_dir(), "this is a directory: import its files one by one");
        if is_stdin || !path.metadata()?.is_file() {
            let mut pipe: Box<dyn Read> =
                if is_stdin { Box::new(io::stdin()) } else { Box::new(File::open(&path)?) };
            let copy = spool.insert(Spool::new()?);
            io::copy(&mut pipe, &mut copy.file).context(NO_ROOM)?;
            path.clone_from(&copy.path);
        }
        let limit = Limit { stored_bytes: path.metadata()?.len(), ratio: options.max_expansion };
        if let Some(Content::Compressed { method }) = Content::of_file_signature(&path)?
            && let Some(mut decoder) = decoder(method, File::open(&path)?)?
        {
            path.clone_from(&spool.insert(expand(&mut *decoder, method, limit)?).path);
            if ["gz", "gzip", "zst", "zstd"].iter().any(|it| has_extension(&name, it)) {
                name.set_extension("");
            }
            if let Some(inner @ Content::Compressed { .. }) = Content::of_file_signature(&path)? {
                bail!(
                    "the file is compressed twice. Pipe it through {method} -dc; it is then {inner}"
                );
            }
        }
        Ok(Input { modified: path.metadata()?.modified()?, path, name, limit, spool })
    }

    /// Chooses the reader, or fails if the content has a format that import does not read.
    pub(crate) fn format(&self, options: &Import) -> anyhow::Result<ImportFormat> {
        if let Some(format) = options.format {
            return Ok(format);
        }
        let has_layout = options.separator.is_some()
            || options.header_rows.is_some()
            || options.skip_lines.is_some();
        Ok(match Content::detect(&self.path, &self.name, options.encoding)? {
            None => ImportFormat::Csv,
            // These options can load such a file correctly, as with a JSON value on each line.
            Some(content) if content.is_text() && has_layout => {
                eprintln!(
                    "note: the file looks like {content}, but the options describe CSV; \
                    --format csv confirms that"
                );
                ImportFormat::Csv
            }
            Some(Content::Parquet) => ImportFormat::Parquet,
            Some(Content::Json) => ImportFormat::Json,
            Some(Content::Sqlite) => ImportFormat::Sqlite,
            Some(Content::Zip) => ImportFormat::Xlsx,
            Some(content) => bail!(
                "the file is {content}, which import does not read. {}.{}",
                content.remedy(),
                if content.is_text() { " If it is CSV, pass --format csv." } else { "" }
            ),
        })
    }

    /// Returns whether the content is a temporary copy, which no other program uses.
    pub(crate) fn is_copy(&self) -> bool {
        self.spool.is_some()
    }

    /// Fails if the passes may have seen different content.
    pub(crate) fn check_unchanged(&self) -> anyhow::Result<()> {
        let is_same = self.is_copy() || self.path.metadata()?.modified()? == self.modified;
        ensure!(is_same, "the file changed while it was being read");
        Ok(())
    }
}

/// A temporary file that can be opened again by its path.
struct Spool {
    file: File,
    path: PathBuf,
    _name: Option<TempPath>,
}

impl Spool {
    fn new() -> anyhow::Result<Spool> {
        // On Linux it needs no name, so that even a killed import leaves nothing.
        if cfg!(target_os = "linux") {
            let file = tempfile::tempfile().context(NO_ROOM)?;
            let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
            return Ok(Spool { file, path, _name: None });
        }
        let (file, name) = NamedTempFile::new().context(NO_ROOM)?.into_parts();
        Ok(Spool { file, path: name.to_path_buf(), _name: Some(name) })
    }
}

/// Returns a reader of all members or frames, if import knows the method.
fn decoder(method: &str, file: File) -> io::Result<Option<Box<dyn Read>>> {
    Ok(match method {
        "gzip" => Some(Box::new(flate2::read::MultiGzDecoder::new(file))),
        "zstd" => Some(Box::new(zstd::Decoder::new(file)?)),
        _ => None,
    })
}

/// Decompresses everything first, so that a wrong checksum stops the import before any guess.
fn expand(decoder: &mut dyn Read, method: &str, limit: Limit) -> anyhow::Result<Spool> {
    let mut copy = Spool::new()?;
    let mut block = vec![0; BLOCK_BYTES];
    let mut total = 0;
    loop {
        let length = decoder.read(&mut block).with_context(|| {
            format!("the {method} data is damaged, incomplete or uses an unsupported feature")
        })?;
        if length == 0 {
            return Ok(copy);
        }
        total += length as u64;
        limit.check(total)?;
        copy.file.write_all(&block[..length]).context(NO_ROOM)?;
    }
}
