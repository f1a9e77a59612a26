//! The parts of a workbook that all of its sheets share.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use anyhow::{Context, bail, ensure};
use flate2::read::DeflateDecoder;
use rawzip::{CompressionMethod, FileReader, ZipArchive, ZipArchiveEntryWayfinder};

use super::DAMAGED;
use super::style::Style;
use super::xml::{PART, Xml};
use crate::date::DateSystem;
use crate::input::Input;
use crate::record::shown;

/// The limit for the parts that are held in memory, of which the largest has the shared strings.
const MAX_SHARED_BYTES: u64 = 1 << 30;
const NOT_XLSX: &str = "the file is a ZIP archive but no xlsx workbook. \
    Extract it, or save an ods or xlsb workbook as xlsx";

/// The entries of a ZIP archive.
pub(super) struct Package {
    archive: ZipArchive<FileReader>,
    /// By their names in lower case.
    entries: BTreeMap<String, (ZipArchiveEntryWayfinder, CompressionMethod)>,
}

/// A reference from one part to another.
struct Relationship {
    id: String,
    /// The last word of its type.
    kind: String,
    part: String,
}

impl Package {
    fn open(input: &Input) -> anyhow::Result<Package> {
        let mut buffer = vec![0; rawzip::RECOMMENDED_BUFFER_SIZE];
        let archive =
            ZipArchive::from_file(File::open(&input.path)?, &mut buffer).context(DAMAGED)?;
        let mut entries = BTreeMap::new();
        let mut bytes = 0_u64;
        let mut directory = archive.entries(&mut buffer);
        while let Some(entry) = directory.next_entry().context(DAMAGED)? {
            // Reading an entry fails as soon as it exceeds the size that it claims.
            bytes = bytes.saturating_add(entry.uncompressed_size_hint());
            let name = String::from_utf8_lossy(entry.file_path().as_ref()).replace('\\', "/");
            let place = (entry.wayfinder(), entry.compression_method());
            ensure!(entries.insert(name.to_lowercase(), place).is_none(), DAMAGED);
        }
        input.limit.check(bytes)?;
        Ok(Package { archive, entries })
    }

    fn size(&self, name: &str) -> u64 {
        self.entries.get(name).map_or(0, |(place, _)| place.uncompressed_size_hint())
    }

    pub(super) fn part(&self, name: &str) -> anyhow::Result<Xml<'_>> {
        let missing = || format!("the workbook is damaged: it lacks its part {}", shown(name));
        let &(place, method) = self.entries.get(name).with_context(missing)?;
        let entry = self.archive.get_entry(place).context(DAMAGED)?;
        Ok(if method == CompressionMethod::DEFLATE {
            Xml::new(Box::new(entry.verifying_reader(DeflateDecoder::new(entry.reader()))))
        } else if method == CompressionMethod::STORE {
            Xml::new(Box::new(entry.verifying_reader(entry.reader())))
        } else {
            bail!(DAMAGED)
        })
    }

    fn shared_part(&self, name: &str) -> anyhow::Result<Xml<'_>> {
        ensure!(
            self.size(name) <= MAX_SHARED_BYTES,
            "the workbook's part {} is larger than the limit of 1 GiB. Save the sheet as CSV",
            shown(name)
        );
        self.part(name)
    }

    /// Lists the references of a part, or of the package if the name is empty.
    fn relationships(&self, part: &str) -> anyhow::Result<Vec<Relationship>> {
        let (directory, file) = part.split_at(part.rfind('/').map_or(0, |at| at + 1));
        let name = format!("{directory}_rels/{file}.rels");
        ensure!(self.entries.contains_key(&name), NOT_XLSX);
        let mut xml = self.shared_part(&name)?;
        let mut found = Vec::new();
        while let Some(element) = xml.next_in(PART)? {
            let Some(target) = element.attribute("Target")? else { continue };
            let kind = element.attribute("Type")?.unwrap_or_default();
            found.push(Relationship {
                id: element.attribute("Id")?.unwrap_or_default(),
                kind: kind.rsplit('/').next().unwrap_or_default().to_owned(),
                part: resolve(directory, &target.to_lowercase()),
            });
        }
        Ok(found)
    }
}

/// Returns the name of the entry to which a part in `directory` refers.
fn resolve(directory: &str, target: &str) -> String {
    let start = if target.starts_with('/') { "" } else { directory };
    let mut steps = Vec::new();
    for step in start.split('/').chain(target.split('/')) {
        match step {
            "" | "." => {}
            ".." => steps.truncate(steps.len().saturating_sub(1)),
            _ => steps.push(step),
        }
    }
    steps.join("/")
}

/// A worksheet's entry in the workbook.
pub(super) struct Tab {
    pub name: String,
    pub part: String,
    pub is_hidden: bool,
}

pub(super) struct Workbook {
    pub package: Package,
    pub tabs: Vec<Tab>,
    pub dates: DateSystem,
    /// The writer asks for all formulas to be calculated, so their saved results may be invented.
    pub is_uncalculated: bool,
    pub styles: Vec<Style>,
    /// The shared strings, and the end of each.
    strings: String,
    string_ends: Vec<usize>,
}

impl Workbook {
    pub(super) fn open(input: &Input) -> anyhow::Result<Workbook> {
        let package = Package::open(input)?;
        let main = package.relationships("")?.into_iter().find(|it| it.kind == "officeDocument");
        let main = main.map(|it| it.part).filter(|it| it.ends_with(".xml")).context(NOT_XLSX)?;
        let related = package.relationships(&main)?;
        let sheets = related.iter().filter(|it| it.kind == "worksheet");
        let sheets: BTreeMap<_, _> = sheets.map(|it| (it.id.as_str(), &it.part)).collect();
        ensure!(!sheets.is_empty(), NOT_XLSX);
        let mut tabs = Vec::new();
        let mut dates = DateSystem::From1900;
        let mut is_uncalculated = false;
        let mut xml = package.shared_part(&main)?;
        while let Some(element) = xml.next_in(PART)? {
            match element.name() {
                "workbookPr" if element.flag("date1904")? => dates = DateSystem::From1904,
                "calcPr" => is_uncalculated = element.flag("fullCalcOnLoad")?,
                "sheet" => {
                    let id = element.attribute("id")?.unwrap_or_default();
                    // The other sheets are charts and macros.
                    let Some(part) = sheets.get(id.as_str()) else { continue };
                    let name = element.attribute("name")?.context(DAMAGED)?;
                    let is_hidden = element.attribute("state")?.is_some_and(|it| it != "visible");
                    tabs.push(Tab { name, part: (*part).clone(), is_hidden });
                }
                _ => {}
            }
        }
        drop(xml);
        // Otherwise a small file could have one large part read many times.
        let parts: BTreeSet<_> = tabs.iter().map(|tab| &tab.part).collect();
        ensure!(parts.len() == tabs.len(), DAMAGED);
        let part_of = |kind: &str| related.iter().find(|it| it.kind == kind).map(|it| &it.part);
        let styles = part_of("styles").map(|part| read_styles(package.shared_part(part)?));
        let styles = styles.transpose()?.unwrap_or_default();
        let mut strings = String::new();
        let mut string_ends = Vec::new();
        // Some writers refer to this part although they have no use for it and omit it.
        if let Some(part) = part_of("sharedStrings").filter(|part| package.size(part) > 0) {
            let mut xml = package.shared_part(part)?;
            while let Some(element) = xml.next_in(PART)? {
                if element.name() == "si" {
                    strings.push_str(&xml.rich_text(&element)?);
                    string_ends.push(strings.len());
                }
            }
        }
        Ok(Workbook { package, tabs, dates, is_uncalculated, styles, strings, string_ends })
    }

    pub(super) fn string(&self, index: usize) -> Option<&str> {
        let end = *self.string_ends.get(index)?;
        let start = index.checked_sub(1).map_or(0, |before| self.string_ends[before]);
        Some(&self.strings[start..end])
    }
}

/// Returns the style of each cell format.
fn read_styles(mut xml: Xml<'_>) -> anyhow::Result<Vec<Style>> {
    let mut custom = BTreeMap::new();
    let mut ids = Vec::new();
    while let Some(list) = xml.next_in(PART)? {
        // The same elements in other lists belong to named styles and conditional formats.
        if !matches!(list.name(), "numFmts" | "cellXfs") {
            continue;
        }
        while let Some(element) = xml.next_in(list.depth)? {
            let id = element.number("numFmtId")?.unwrap_or(0);
            if element.name() == "xf" {
                ids.push(id);
            } else if let Some(code) = element.attribute("formatCode")? {
                custom.insert(id, Style::of_code(&code));
            }
        }
    }
    Ok(ids.iter().map(|id| custom.get(id).copied().unwrap_or(Style::built_in(*id))).collect())
}
