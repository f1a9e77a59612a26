//! Opens a working copy of a surviving store's engine, and rebuilds one that fjall cannot open.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use kv::engine::EngineError;
use kv::log::{LogError, RaftLog};
use kv::range::bootstrap::{IdentError, StoreIdent};
use kv::store::OpenError;
use kv::store::salvage::Survivor;
use kv_fjall::FjallEngine;

use super::{Mode, RecoverOptions, Result, refuse};

/// The error number of a failed read from a device.
const EIO: i32 = 5;
/// The unit in which a device loses data.
const PAGE_BYTES: u64 = 4_096;

type Log = std::result::Result<Arc<dyn RaftLog>, LogError>;

/// Copies the engine in `data` to a directory in `scratch`, and opens it. Also returns the damage that
/// a rebuild has met. `ident` is that of the identity file.
pub(super) fn open(
    data: &Path,
    scratch: &Path,
    (log, ident): (Log, Option<StoreIdent>),
    options: &RecoverOptions,
) -> Result<(Survivor, Option<String>)> {
    let is_best_effort = options.mode == Mode::BestEffort;
    let load = |engine: FjallEngine| match is_best_effort {
        true => Survivor::open_for_remains(Arc::new(engine), log.clone(), ident.clone()),
        false => Survivor::open(Arc::new(engine), log.clone()),
    };
    let copy = scratch.join("data");
    copy_readable(data, &copy)?;
    let behind = match FjallEngine::open(&copy).map_err(OpenError::from).and_then(load) {
        Ok(survivor) if !survivor.has_lost_applied_entries()? => return Ok((survivor, None)),
        // The journal ends at its first damaged batch, and later ones may be readable.
        Ok(survivor) => Some(survivor),
        Err(error) if may_be_damage(&error) => {
            fs::remove_dir_all(&copy)?;
            None
        }
        Err(error) => return Err(error.into()),
    };
    // That attempt may have discarded blocks, which would now pass for intact ones.
    let files = scratch.join("files");
    copy_readable(data, &files)?;
    let engine = FjallEngine::open(scratch.join("rebuilt"))?;
    let loss = kv_fjall::rebuild(&files, &engine)?;
    fs::remove_dir_all(&files)?;
    let (survivor, finding) = match (loss, behind) {
        (None, _) => (load(engine), None),
        (Some(loss), behind)
            if is_best_effort && (options.allow_missing_data || behind.is_none()) =>
        {
            (Survivor::without_records(Arc::new(engine), ident.clone()), Some(loss))
        }
        (Some(loss), Some(behind)) => {
            let more = "--best-effort with --allow-missing-data keeps what follows it";
            (Ok(behind), Some(format!("{loss}, and {more}")))
        }
        (Some(loss), None) => {
            return refuse(format!(
                "{loss}: leave this store out, or pass --best-effort and --allow-missing-data to \
                 keep what is readable"
            ));
        }
    };
    match survivor {
        Err(OpenError::Empty) if ident.is_none() => refuse("the store belongs to no cluster"),
        survivor => Ok((survivor?, finding)),
    }
}

/// Garbage in a file can also fail as an I/O error, such as a read beyond the file's end.
fn may_be_damage(error: &OpenError) -> bool {
    match error {
        OpenError::Engine(error) | OpenError::Ident(IdentError::Engine(error)) => {
            !matches!(error, EngineError::Full(_))
        }
        other => matches!(other, OpenError::Empty),
    }
}

pub(super) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

/// Copies a directory. A page that the device cannot read becomes zeros, which fail a checksum.
fn copy_readable(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            copy_readable(&from, &to)?;
            continue;
        }
        let file = File::open(from)?;
        match io::copy(&mut &file, &mut File::create(&to)?) {
            Err(error) if is_unreadable(&error) => {
                let read = |page: &mut [u8], at| file.read_exact_at(page, at);
                copy_pages(read, file.metadata()?.len(), &mut File::create(&to)?)?;
            }
            copied => _ = copied?,
        }
    }
    Ok(())
}

fn copy_pages(
    read: impl Fn(&mut [u8], u64) -> io::Result<()>,
    len: u64,
    to: &mut impl Write,
) -> io::Result<()> {
    for at in (0..len).step_by(PAGE_BYTES as usize) {
        let mut page = vec![0; PAGE_BYTES.min(len - at) as usize];
        match read(&mut page, at) {
            Err(error) if is_unreadable(&error) => page.fill(0),
            done => done?,
        }
        to.write_all(&page)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unreadable_page_becomes_zeros() {
        let failing_with = |code| {
            let read = move |page: &mut [u8], at| {
                page.fill(7);
                if at == PAGE_BYTES { Err(io::Error::from_raw_os_error(code)) } else { Ok(()) }
            };
            let mut copy = Vec::new();
            copy_pages(read, 2 * PAGE_BYTES + 3, &mut copy).ok().map(|()| copy)
        };
        assert_eq!(failing_with(EIO), Some([&[7; 4_096][..], &[0; 4_096], &[7; 3]].concat()));
        assert_eq!(failing_with(EIO + 1), None);
    }
}
