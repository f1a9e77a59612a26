//! Sends a file's rows to a table through COPY.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use cli_client::{Client, Event, Failure};

use crate::convert::{Change, Kind};
use crate::plan::Mapping;
use crate::record::{Field, MAX_RECORD_BYTES, Record, Rows, Tally, counted, shown};
use crate::source::{Source, Structure};
use crate::{connection, names, progress};

const CHUNK_BYTES: usize = 64 << 10;
const INVALID_TEXT_REPRESENTATION: &str = "22P02";

/// Converts the rows, sends them unless this is a dry run, and returns their number.
pub(crate) async fn send(
    client: &mut Client,
    table: &str,
    source: &Source<'_>,
    mappings: &[Mapping],
) -> anyhow::Result<u64> {
    let rows = source.rows()?;
    let changes = BTreeMap::new();
    let mut encoder = Encoder { source, mappings, rows, count: 0, changes };
    if source.options.dry_run {
        while encoder.next_chunk()?.is_some() {}
        encoder.print_summary();
        return Ok(encoder.count);
    }
    let columns: Vec<_> = mappings.iter().map(|column| names::quote(&column.name)).collect();
    let statement = format!("COPY {table} ({}) FROM STDIN", columns.join(", "));
    let rows = copy(client, &statement, &mut encoder).await?;
    source.check_unchanged()?;
    encoder.print_summary();
    if let Some(missing @ 1..) = encoder.count.checked_sub(rows) {
        eprintln!("note: the table's triggers left out {}", counted(missing, "row"));
    }
    Ok(rows)
}

/// Turns the file's rows into COPY data.
struct Encoder<'a> {
    source: &'a Source<'a>,
    mappings: &'a [Mapping],
    rows: Box<dyn Rows + 'a>,
    count: u64,
    /// The values that their columns change, by mapping.
    changes: BTreeMap<(usize, Change), Tally>,
}

impl Encoder<'_> {
    /// Accounts for every line that is not imported, and every value that is not kept as it is.
    fn print_summary(&self) {
        self.rows.notes().iter().for_each(|text| eprintln!("note: {text}"));
        for ((at, change), Tally { count, first_line }) in &self.changes {
            let (what, remedy) = match change {
                Change::Rounded => ("rounds", ""),
                Change::ZoneDropped => ("drops the time zone of", ""),
                Change::UnitDropped => ("drops the unit of", ""),
                Change::KeysDropped => {
                    ("keeps only the last of repeated keys in", "; a json column keeps all")
                }
                Change::EmptyDropped => ("has NULL, not the empty string, as", ""),
                Change::SpacesKept => ("keeps the spaces around", ""),
                Change::EmptyKept => ("has the empty string, not NULL, as", ""),
                Change::SignAssumed => (
                    "reads an offset such as GMT+2 as ahead of UTC in",
                    "; --offset-sign posix reverses that, as COPY does",
                ),
            };
            let name = shown(&self.mappings[*at].name);
            let place = self.source.place(*first_line);
            eprintln!(
                "note: column {name} {what} {}, first on {place}{remedy}",
                counted(*count, "value")
            );
        }
    }

    /// Returns whether all fields of a CSV row are quoted, although some of them are not text.
    fn quotes_everything(&self, row: &Record) -> bool {
        matches!(self.source.structure, Structure::Csv(_))
            && row.fields().all(|field| field.is_quoted)
            && self.mappings.iter().any(|mapping| mapping.conversion.kind != Kind::Text)
    }

    /// Returns whether an empty string of SQLite becomes NULL.
    fn drops_empty(&self, field: Field<'_>, kind: Kind) -> bool {
        matches!(self.source.structure, Structure::Sqlite(_))
            && kind != Kind::Text
            && field.is_quoted
            && field.text.trim().is_empty()
    }

    fn next_chunk(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let mut out = String::with_capacity(2 * CHUNK_BYTES);
        let mut row = Record::default();
        while out.len() < CHUNK_BYTES && self.rows.read(&mut row)? {
            let start = out.len();
            for (at, Mapping { index, name, conversion, .. }) in self.mappings.iter().enumerate() {
                let field = row.field(*index);
                let options = self.source.options;
                let place = || {
                    let place = self.source.exact_place(row.line, self.count + 1);
                    format!("{place}, column {}", shown(name))
                };
                let guess = conversion.check_zone(field.text, options).with_context(place)?;
                let change = conversion.write(field, options, &mut out).with_context(place)?;
                let is_empty = conversion.kind == Kind::Text && field.text.is_empty();
                let kept = (is_empty && self.quotes_everything(&row)).then_some(Change::EmptyKept);
                let dropped = self.drops_empty(field, conversion.kind);
                let dropped = dropped.then_some(Change::EmptyDropped);
                for change in change.or(kept).or(dropped).into_iter().chain(guess) {
                    self.changes.entry((at, change)).or_default().add(row.line);
                }
                out.push('\t');
            }
            let fits = out.len() - start <= MAX_RECORD_BYTES;
            ensure!(fits, "{} is longer than the limit of 576 MiB", self.source.place(row.line));
            out.pop();
            out.push('\n');
            self.count += 1;
        }
        Ok((!out.is_empty()).then(|| out.into_bytes()))
    }
}

async fn copy(
    client: &mut Client,
    statement: &str,
    encoder: &mut Encoder<'_>,
) -> anyhow::Result<u64> {
    let bar = progress::bar("importing", Some(encoder.rows.progress().1));
    let mut copied = 0;
    let mut file_error = None;
    let on_event = |event| {
        if let Event::Complete(tag) = event {
            copied = tag.trim_start_matches("COPY ").parse()?;
        }
        Ok(())
    };
    let data = || {
        bar.set_position(encoder.rows.progress().0);
        encoder.next_chunk().map_err(|error| {
            file_error = Some(error);
            anyhow::anyhow!("the client cannot read its file")
        })
    };
    let result = client.query(statement, on_event, data).await;
    file_error.map_or(Ok(()), Err)?;
    result.map(|()| copied).map_err(|failure| locate(failure, encoder.source))
}

/// Adds the position in the file to an error about a line of the COPY data.
fn locate(mut failure: Failure, source: &Source<'_>) -> anyhow::Error {
    let Failure::Sql(report) = &mut failure else { return connection::error(failure) };
    if report.code == INVALID_TEXT_REPRESENTATION {
        report.hint.get_or_insert(
            "Pass --null if it marks a missing value, --unit with any text beside a number, \
            or --header-rows if it is a heading."
                .into(),
        );
    }
    match report.context.as_deref().and_then(|context| place_of(context, source)) {
        Some(place) => connection::error(failure).context(place),
        None => connection::error(failure),
    }
}

/// Translates a context such as `COPY t, line 3, column a: "x"`.
fn place_of(context: &str, source: &Source<'_>) -> Option<String> {
    let (_, rest) =
        context.lines().find(|line| line.starts_with("COPY "))?.split_once(", line ")?;
    let position = rest.split(':').next()?;
    let (number, column) = position.split_at(position.find(',').unwrap_or(position.len()));
    let mut rows = source.rows().ok()?;
    let mut row = Record::default();
    let number: u64 = number.parse().ok()?;
    for _ in 0..number {
        rows.read(&mut row).ok()?;
    }
    Some(source.exact_place(row.line, number) + column)
}
