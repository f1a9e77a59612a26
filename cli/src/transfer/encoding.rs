//! Detects a file's encoding.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use anyhow::{bail, ensure};
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::record::shown;

const BLOCK_BYTES: u64 = 256 << 10;
/// The detector sees about this much of the words that are not ASCII.
const SAMPLE_BYTES: usize = 64 << 10;

/// Recognises UTF-8, UTF-16 and Western European text in Windows-1252.
pub(super) fn detect(path: &Path) -> anyhow::Result<&'static Encoding> {
    let mut file = BufReader::new(File::open(path)?);
    let start = file.fill_buf()?;
    let is_utf32 = matches!(start, [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..]);
    ensure!(!is_utf32, "the file is UTF-32: convert it to UTF-8");
    if let Some((encoding, _)) = Encoding::for_bom(start) {
        return Ok(encoding);
    }
    for (parity, encoding) in [UTF_16BE, UTF_16LE].into_iter().enumerate() {
        let zeros = start.iter().skip(parity).step_by(2).filter(|byte| **byte == 0).count();
        if zeros > start.len() / 4 {
            return Ok(encoding);
        }
    }
    let (mut block, mut sample, mut line) = (Vec::new(), Vec::new(), 1);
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
        if invalid_line.is_some() && sample.len() < SAMPLE_BYTES {
            sample.extend(words(&block).flat_map(|word| word.iter().chain(b" ")));
        }
        block.clear();
    }
    let Some(line) = invalid_line else { return Ok(UTF_8) };
    eprintln!("{}", describe_guess(line, &sample));
    Ok(WINDOWS_1252)
}

/// Returns the words that are not ASCII.
fn words(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_gap = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric();
    bytes.split(is_gap).filter(|word| !word.is_ascii())
}

/// Shows how Windows-1252 reads a word, and how a likelier encoding does. The detector only
/// advises, because it often errs on a few names, and similar encodings differ in few letters.
fn describe_guess(line: usize, sample: &[u8]) -> String {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(sample, true);
    let likely = detector.guess(None, Utf8Detection::Deny);
    let read = |encoding: &'static Encoding, word: &[u8]| {
        shown(&encoding.decode_without_bom_handling(word).0)
    };
    let start = format!("line {line} is not UTF-8, so the file is read as windows-1252");
    match words(sample).find(|word| read(likely, word) != read(WINDOWS_1252, word)) {
        Some(word) => format!(
            "warning: {start}, which gives {}. Pass --encoding {} if that should be {}, \
            or --encoding windows-1252 to confirm",
            read(WINDOWS_1252, word),
            likely.name().to_lowercase(),
            read(likely, word)
        ),
        None => format!(
            "note: {start}, which gives {}; --encoding names another, such as windows-1250",
            read(WINDOWS_1252, words(sample).next().unwrap_or_default())
        ),
    }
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
