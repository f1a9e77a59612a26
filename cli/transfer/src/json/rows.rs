//! Turns JSON values into rows: each key or element into a column, or each value into one field.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use cli_client::content::has_extension;
use node::text::Encoding;

use super::reader::{Reader, Shape};
use super::{arrays, value};
use crate::connection::TableColumn;
use crate::input::Input;
use crate::names::Known;
use crate::options::{Import, ImportFormat};
use crate::progress;
use crate::record::{Class, MAX_FIELDS, Record, Rows, Tally, shown};
use crate::text::Text;

const MAX_KEY_BYTES: usize = 16 << 20;
/// How deep an array of rows is sought for the advice on `--from`.
const MAX_PATH_KEYS: usize = 4;
const CHANGED: &str = "the file changed while it was being read";
const LOAD_WHOLE: &str = "--json-column NAME loads each row whole into one column";

/// How a row becomes fields.
enum Columns {
    /// Each key has a column, at this position.
    Keys(BTreeMap<String, usize>),
    /// The row is an array with an element for each column.
    Elements { has_header: bool },
    /// The row is no object, and is read like the value of a key.
    Value,
    /// The row stays JSON text.
    Whole,
}

/// The shape and the columns of a JSON file.
pub(crate) struct Document {
    encoding: &'static Encoding,
    shape: Shape,
    columns: Columns,
    pub headings: Vec<String>,
}

/// The result of a pass over all rows.
#[derive(Default)]
struct Scan {
    keys: BTreeMap<String, usize>,
    key_bytes: usize,
    objects: Tally,
    others: Tally,
    /// How many of those are arrays.
    arrays: u64,
    /// The path to the first array of objects or arrays within the first row.
    list_key: Option<String>,
    /// More values follow the array of [`Shape::Array`].
    has_more: bool,
}

impl Scan {
    fn of(mut reader: Reader<'_>, needs_keys: bool, file_bytes: u64) -> anyhow::Result<Scan> {
        let mut scan = Scan::default();
        let bar = progress::bar("finding keys", Some(file_bytes));
        while let Some(line) = reader.read()? {
            if !reader.value.starts_with('{') {
                scan.others.add(line);
                scan.arrays += u64::from(reader.value.starts_with('['));
                continue;
            }
            scan.objects.add(line);
            if needs_keys {
                let number = scan.objects.count + scan.others.count;
                value::members(&reader.value, |key, text| scan.add(key, text))
                    .with_context(|| place(line, number))?;
            }
            if scan.objects.count.is_multiple_of(progress::STEP_ROWS) {
                bar.set_position(reader.text.bytes_read());
            }
        }
        scan.has_more = reader.next_byte()?.is_some();
        Ok(scan)
    }

    fn add(&mut self, key: &str, text: &str) -> anyhow::Result<()> {
        if self.keys.contains_key(key) {
            return Ok(());
        }
        self.key_bytes += key.len();
        ensure!(
            self.keys.len() < MAX_FIELDS && self.key_bytes <= MAX_KEY_BYTES,
            "the rows have more than the limit of {MAX_FIELDS} keys or 16 MiB of keys; {LOAD_WHOLE}"
        );
        self.keys.insert(key.to_owned(), self.keys.len());
        if self.objects.count == 1 && self.list_key.is_none() {
            self.list_key = path_to_rows(key, text, MAX_PATH_KEYS);
        }
        Ok(())
    }

    /// Returns the table's only JSON column if it is evidently meant for whole rows.
    fn whole_column(
        &self,
        table: &[TableColumn],
        known: &Known,
        options: &Import,
    ) -> Option<String> {
        let mut candidates = table.iter().filter(|it| it.target.is_json() && !it.is_generated);
        let column = candidates.next().filter(|_| candidates.next().is_none())?;
        let matching = self.keys.keys().filter(|key| known.find(key).is_some()).count();
        let has_unknown = matching < self.keys.len() && !options.skip_unknown_columns;
        (matching == 0 || table.len() == 1 && has_unknown).then(|| column.name.clone())
    }
}

/// Returns the path, of at most `keys` keys, to an array of objects or arrays in a key's value.
fn path_to_rows(key: &str, text: &str, keys: usize) -> Option<String> {
    if let Some(elements) = text.strip_prefix('[') {
        let has_rows = elements.trim_start_matches(value::SPACES).starts_with(['{', '[']);
        return has_rows.then(|| key.to_owned());
    }
    let mut found = None;
    if keys > 1 && text.starts_with('{') {
        let visit = |inner: &str, text| {
            found = found.take().or_else(|| path_to_rows(inner, text, keys - 1));
            Ok(())
        };
        value::members(text, visit).ok()?;
    }
    found.map(|rest| format!("{key}.{rest}"))
}

/// Names a row by its line, and by its number unless the two agree.
pub(crate) fn place(line: u64, number: u64) -> String {
    if line == number { format!("line {line}") } else { format!("line {line} (row {number})") }
}

impl Document {
    /// Reads the whole file, because any row can add a key. `table` is the existing table.
    pub(crate) fn detect(
        input: &Input,
        options: &Import,
        known: &Known,
        table: Option<&[TableColumn]>,
    ) -> anyhow::Result<Document> {
        let path = &input.path;
        let encoding = Text::open(path, options.encoding)?.encoding();
        let scan_as = |shape: &Shape| {
            let reader = Reader::open(path, encoding, shape)?;
            Scan::of(reader, options.json_column.is_none(), path.metadata()?.len())
        };
        let is_array = Reader::open(path, encoding, &Shape::Values)?.next_byte()? == Some(b'[');
        let mut shape = match &options.from {
            Some(key) => Shape::Member(key.clone()),
            None if is_array && options.format != Some(ImportFormat::Jsonl) => Shape::Array,
            None => Shape::Values,
        };
        let mut scan = scan_as(&shape)?;
        let is_named_lines = options.format.is_none()
            && ["jsonl", "ndjson"].iter().any(|it| has_extension(&input.name, it));
        if shape == Shape::Array && (scan.has_more || is_named_lines && scan.others.count > 0) {
            shape = Shape::Values;
            scan = scan_as(&shape)?;
        }
        let Scan { objects, others, .. } = scan;
        if shape == Shape::Values && objects.count == 1 && others.count == 0 {
            let remedy = scan.list_key.as_ref().map(|key| {
                format!("; --from {} reads the array under that key as rows", shown(key))
            });
            eprintln!(
                "note: the file has one object, which is one row{}",
                remedy.unwrap_or_default()
            );
        }
        let whole_column = table
            .filter(|_| options.columns.is_empty())
            .and_then(|table| scan.whole_column(table, known, options));
        let mut elements = None;
        if options.json_column.is_none() && objects.count == 0 && scan.arrays == others.count {
            let takes_values = whole_column.is_some() || known.names().len() == 1;
            let reader = Reader::open(path, encoding, &shape)?;
            elements = arrays::detect(reader, options, known, takes_values)?;
        }
        ensure!(
            options.header_rows.is_none()
                || elements.is_some()
                || objects.count + others.count == 0,
            "--header-rows applies to JSON only if the rows are arrays with a column for each element"
        );
        let (columns, headings) = if let Some(name) = &options.json_column {
            (Columns::Whole, vec![name.clone()])
        } else if objects.count + others.count == 0 {
            (Columns::Value, known.for_empty_file()?.to_vec())
        } else if let Some(arrays::Table { has_header, headings }) = elements {
            (Columns::Elements { has_header }, headings)
        } else if let Some(name) = whole_column {
            eprintln!("note: column {} receives each row whole", shown(&name));
            (Columns::Whole, vec![name])
        } else if objects.count == 0 {
            let remedy = "; --format json --header-rows 0 makes a column of each element";
            eprintln!(
                "note: the rows are not objects, so each is the value of one column{}",
                if scan.arrays == others.count { remedy } else { "" }
            );
            let name = match known.names() {
                [only] => only.as_str(),
                _ => "value",
            };
            (Columns::Value, vec![name.to_owned()])
        } else if others.count > 0 {
            bail!(
                "line {} has an object, but line {} has a row that is none; {LOAD_WHOLE}",
                objects.first_line,
                others.first_line
            );
        } else {
            let mut headings = vec![String::new(); scan.keys.len()];
            scan.keys.iter().for_each(|(key, at)| headings[*at].clone_from(key));
            (Columns::Keys(scan.keys), headings)
        };
        Ok(Document { encoding, shape, columns, headings })
    }

    /// Returns whether the headings name the columns.
    pub(crate) fn has_header(&self) -> bool {
        !matches!(self.columns, Columns::Elements { has_header: false })
    }
}

impl fmt::Display for Document {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "JSON in {}, a row for each ", self.encoding.name())?;
        match &self.shape {
            Shape::Values => write!(out, "top-level value"),
            Shape::Array => write!(out, "element of its array"),
            Shape::Member(key) => write!(out, "element of the array {}", shown(key)),
        }?;
        match self.columns {
            Columns::Elements { has_header: true } => write!(out, " after the header"),
            _ => Ok(()),
        }
    }
}

pub(crate) struct JsonRows<'a> {
    reader: Reader<'a>,
    document: &'a Document,
    file_bytes: u64,
    count: u64,
    /// The rows that lack a key or an element.
    partial: Tally,
    /// The strings from whose end NUL characters were removed.
    padded: Tally,
}

impl<'a> JsonRows<'a> {
    pub(crate) fn open(path: &Path, document: &'a Document) -> anyhow::Result<Self> {
        let mut reader = Reader::open(path, document.encoding, &document.shape)?;
        if matches!(document.columns, Columns::Elements { has_header: true }) {
            reader.read()?;
        }
        let file_bytes = path.metadata()?.len();
        let none = Tally::default();
        Ok(JsonRows { reader, document, file_bytes, count: 0, partial: none, padded: none })
    }

    fn fill(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let text = self.reader.value.as_str();
        let keys = match &self.document.columns {
            Columns::Keys(keys) => keys,
            Columns::Elements { .. } => {
                let width = self.document.headings.len();
                value::elements(text, |text| {
                    ensure!(
                        record.width() < width,
                        "the row has more than {width} elements; {LOAD_WHOLE}"
                    );
                    push(text, record, &mut self.padded)
                })?;
                if record.width() < width {
                    self.partial.add(record.line);
                }
                return Ok(());
            }
            Columns::Value => {
                value::check(text)?;
                return push(text, record, &mut self.padded);
            }
            Columns::Whole => {
                value::check(text)?;
                record.push_typed(text, value::class_of(text));
                return Ok(());
            }
        };
        ensure!(text.starts_with('{'), CHANGED);
        let mut values = vec![None; keys.len()];
        value::members(text, |key, text| {
            let is_first = values[*keys.get(key).context(CHANGED)?].replace(text).is_none();
            ensure!(is_first, "the key {} occurs twice; {LOAD_WHOLE}", shown(key));
            Ok(())
        })?;
        if values.contains(&None) {
            self.partial.add(record.line);
        }
        values
            .into_iter()
            .try_for_each(|text| push(text.unwrap_or("null"), record, &mut self.padded))
    }
}

/// Appends the valid text of a value as a field.
fn push(text: &str, record: &mut Record, padded: &mut Tally) -> anyhow::Result<()> {
    match text {
        "null" => record.push("", false),
        "true" | "false" => record.push_typed(text, Class::Unstated),
        _ if text.starts_with(['{', '[']) => record.push_typed(text, value::class_of(text)),
        _ if text.starts_with('"') => {
            let decoded = value::string(text)?;
            // Fixed-width exports pad with NULs, which SQL text cannot hold.
            let unpadded = decoded.trim_end_matches('\0');
            if unpadded.len() < decoded.len() {
                padded.add(record.line);
            }
            record.push_typed(unpadded, Class::String);
        }
        _ => record.push_typed(text, Class::Number),
    }
    Ok(())
}

impl Rows for JsonRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        let Some(line) = self.reader.read()? else { return Ok(false) };
        self.count += 1;
        record.reset(line);
        self.fill(record).with_context(|| place(line, self.count))?;
        Ok(true)
    }

    fn progress(&self) -> (u64, u64) {
        (self.reader.text.bytes_read(), self.file_bytes)
    }

    fn notes(&self) -> Vec<String> {
        let notes = [
            (self.reader.comments, "skipped", "line", "with a comment or code fence"),
            (self.reader.other_members, "skipped", "key", "beside the one that --from names"),
            (self.padded, "skipped", "run", "of NUL characters at the end of a value"),
            (self.partial, "filled", "row", "with NULL where a value is missing"),
        ];
        Tally::describe(&notes)
    }
}
