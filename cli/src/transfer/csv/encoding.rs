//! Detects a file's encoding.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use anyhow::bail;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

const BLOCK_BYTES: u64 = 256 << 10;
/// The signatures of files that are often taken for CSV, and the remedy for each.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a workbook or ZIP archive: save or extract it as CSV"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save it as CSV"),
    (b"\x1f\x8b", "compressed: pipe it through gunzip, and pass - as the file"),
    (b"\xff\xfe\0\0", "UTF-32: convert it to UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32: convert it to UTF-8"),
];

/// Recognises UTF-8, UTF-16 and Western European text in Windows-1252.
pub(super) fn detect(path: &Path) -> anyhow::Result<&'static Encoding> {
    let mut file = BufReader::new(File::open(path)?);
    let start = file.fill_buf()?;
    if let Some((_, what)) = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
        bail!("the file is {what}");
    }
    if let Some((encoding, _)) = Encoding::for_bom(start) {
        return Ok(encoding);
    }
    for (parity, encoding) in [UTF_16BE, UTF_16LE].into_iter().enumerate() {
        let zeros = start.iter().skip(parity).step_by(2).filter(|byte| **byte == 0).count();
        if zeros > start.len() / 4 {
            return Ok(encoding);
        }
    }
    let (mut block, mut line) = (Vec::new(), 1);
    let (mut invalid_line, mut may_be_western) = (None, true);
    while file.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        // End the block at a character boundary.
        for _ in 0..3 {
            let Some(&byte @ 0x80..0xc0) = file.fill_buf()?.first() else { break };
            block.push(byte);
            file.consume(1);
        }
        for chunk in block.utf8_chunks() {
            line += chunk.valid().matches('\n').count();
            may_be_western &= chunk.valid().is_ascii();
            if !chunk.invalid().is_empty() {
                invalid_line.get_or_insert(line);
            }
        }
        if let Some(line) = invalid_line
            && !(may_be_western && is_western(&block))
        {
            bail!(
                "line {line} is not UTF-8, and the file's encoding is unclear or mixed. \
                Pass --encoding, such as windows-1252, windows-1250, windows-1251 or shift_jis"
            );
        }
        block.clear();
    }
    Ok(if invalid_line.is_some() { WINDOWS_1252 } else { UTF_8 })
}

/// Other encodings, read as Windows-1252, give runs of accents or symbols inside words.
fn is_western(bytes: &[u8]) -> bool {
    let text: Vec<char> = WINDOWS_1252.decode_without_bom_handling(bytes).0.chars().collect();
    let is_symbol =
        |c: char| !c.is_ascii() && !c.is_alphabetic() && !"’´–—…·\u{a0}\u{ad}".contains(c);
    !text.iter().any(|c| !c.is_ascii() && c.is_control())
        && !text.windows(4).any(|run| run.iter().all(|c| !c.is_ascii() && !c.is_whitespace()))
        && !text.windows(3).any(|w| w[0].is_alphabetic() && is_symbol(w[1]) && w[2].is_alphabetic())
}
