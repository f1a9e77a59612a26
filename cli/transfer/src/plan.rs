//! Decides where each column of a file goes, and how its values are read.

use anyhow::{Context, bail, ensure};

use crate::connection::TableColumn;
use crate::convert::{Conversion, Kind};
use crate::csv::backslashes::Backslashes;
use crate::grid::body::{is_total, is_total_label};
use crate::names::{Known, NewNames};
use crate::number::DecimalMark;
use crate::profile::{ListContext, MarkContext, Profile};
use crate::record::{Class, Field, Record, shown};
use crate::source::{Source, Structure};
use crate::spelling::respelled;
use crate::target::{Base, Target};
use crate::unix_time::TimeUnit;
use crate::{names, progress};

/// The most columns that the server allows in a table.
const MAX_COLUMNS: usize = 1_600;

/// A column that is imported.
pub(crate) struct Mapping {
    /// Its position in the file.
    pub index: usize,
    /// Its name in the table.
    pub name: String,
    pub conversion: Conversion,
    /// Its type, if the table is new.
    pub sql_type: String,
    pub target: Target,
}

/// Reads the file and plans its import. Prints what the user may not expect.
pub(crate) fn plan(
    source: &mut Source<'_>,
    table: Option<&[TableColumn]>,
) -> anyhow::Result<Vec<Mapping>> {
    let options = source.options;
    let mut profiles = Vec::new();
    let (headings, usual) = match &source.structure {
        Structure::Csv(layout) => (layout.grid.headings.clone(), layout.usual_mark()),
        Structure::Sheet(sheet) => (sheet.grid.headings.clone(), None),
        Structure::Sqlite(scan) => (scan.headings.clone(), Some(DecimalMark::Point)),
        Structure::Json(document) => (document.headings.clone(), Some(DecimalMark::Point)),
        Structure::Parquet(footer) => {
            let names = footer.columns.iter().map(|column| column.name.clone());
            (names.collect(), Some(DecimalMark::Point))
        }
    };
    if source.grid().is_some() {
        profiles = survey_grid(source, headings.len(), table.is_some())?;
    } else if matches!(source.structure, Structure::Json(_)) {
        profiles = survey(source, headings.len(), table.is_some())?.profiles;
    }
    let has_header = source.has_header();
    let wanted = wanted_names(source, &headings, has_header, &profiles, table)?;
    let mut mappings = match table {
        Some(table) => map_to_table(wanted, table, options.skip_unknown_columns)?,
        None => map_to_new_table(source, wanted, &profiles)?,
    };
    ensure!(!mappings.is_empty(), "the file has no column to import");
    if let Structure::Parquet(footer) = &mut source.structure {
        mappings.iter().for_each(|it| footer.columns[it.index].target = Some(it.target));
    } else if let Structure::Sqlite(scan) = &mut source.structure {
        mappings.iter().for_each(|it| scan.targets[it.index] = Some(it.target));
    }
    let numbers = || mappings.iter().filter(|mapping| mapping.conversion.kind.is_number());
    let proves = |mark| {
        numbers().filter_map(|mapping| profiles.get(mapping.index)).any(|found| found.proves(mark))
    };
    let has_point = proves(DecimalMark::Point);
    let has_comma = proves(DecimalMark::Comma);
    let context = MarkContext { usual, has_point, has_comma };
    let by_grouping = numbers()
        .find_map(|it| profiles.get(it.index)?.mark_by_grouping(it.conversion.kind, context));
    for Mapping { index, name, conversion, sql_type, .. } in &mut mappings {
        let kind = conversion.kind;
        if kind.is_date() {
            conversion.time_unit = options.time_unit.filter(|unit| *unit != TimeUnit::None);
        }
        let may_be_text = match &source.structure {
            Structure::Parquet(footer) => Some(footer.columns[*index].sql_type == "text"),
            Structure::Sqlite(_) => Some(true),
            _ => None,
        };
        if let Some(may_be_text) = may_be_text {
            // Only strings that become numbers or dates have a notation to detect.
            if !may_be_text || !(kind.is_number() || kind.is_date()) {
                continue;
            } else if profiles.is_empty() {
                profiles = survey(source, headings.len(), table.is_some())?.profiles;
            }
        }
        let profile = &profiles[*index];
        let place = || format!("column {}", shown(name));
        if kind.is_number() {
            let mark = options.decimal.map_or_else(|| profile.decimal_mark(kind, context), Ok);
            let mark =
                mark.or_else(|error| assume_thousands(profile, by_grouping, name).ok_or(error));
            conversion.mark = mark.with_context(place)?;
        } else if kind.is_date() {
            let order = options.date_order.map_or_else(|| profile.date_order(), Ok);
            conversion.order = order.with_context(place)?;
            if let Some(date) = profile.short_year() {
                let place = place();
                eprintln!("note: {place} reads two-digit years, as in {date}, as 1970 to 2069");
            }
        }
        *sql_type = match kind {
            Kind::Text if conversion.takes_json => "json",
            _ if conversion.takes_json => "jsonb",
            _ => profile.sql_type(kind, conversion.mark),
        }
        .to_owned();
    }
    Ok(mappings)
}

/// Settles an ambiguous column by the decimal mark that the file's whole numbers suggest.
fn assume_thousands(
    profile: &Profile,
    mark: Option<DecimalMark>,
    name: &str,
) -> Option<DecimalMark> {
    let value = profile.grouped_value(mark?)?;
    let other = if mark == Some(DecimalMark::Point) { "comma" } else { "point" };
    eprintln!(
        "note: column {} reads {value} as a whole number with thousands; \
        --decimal {other} makes it a fraction",
        shown(name)
    );
    mark
}

/// The result of a pass over all rows.
struct Survey {
    profiles: Vec<Profile>,
    backslashes: Backslashes,
    rows: u64,
    last: Record,
}

/// Profiles every column. `is_typed` says that the table exists: only its types can show that
/// full-width digits are meant as a number or date, or `GMT+2` as an offset.
fn survey(source: &Source<'_>, width: usize, is_typed: bool) -> anyhow::Result<Survey> {
    let mut profiles: Vec<_> = (0..width).map(|_| Profile::default()).collect();
    let mut rows = source.rows()?;
    let mut row = Record::default();
    let mut last = Record::default();
    let bar = progress::bar("checking", Some(rows.progress().1));
    let mut count = 0_u64;
    let options = source.options;
    let mut backslashes = Backslashes::default();
    while rows.read(&mut row)? {
        backslashes.add(&row);
        for (profile, field) in profiles.iter_mut().zip(row.fields()) {
            let trimmed = field.text.trim();
            if !options.null.iter().any(|null| null == trimmed) {
                let plain = respelled(trimmed, &options.unit, is_typed);
                // `--unit` and `--decimal` say that such a text is a number.
                let had_unit = plain.as_ref().is_some_and(|it| it.had_unit);
                let is_number = had_unit || field.class == Class::Text && options.decimal.is_some();
                let class = if is_number { Class::Unstated } else { field.class };
                let mut plain = plain.map(|it| it.text);
                if is_typed && plain.is_none() {
                    plain = options.zones.respelled(trimmed);
                }
                let text = plain.as_deref().unwrap_or(field.text);
                profile.add(row.line, Field { text, class, ..field });
            }
        }
        std::mem::swap(&mut row, &mut last);
        count += 1;
        if count.is_multiple_of(progress::STEP_ROWS) {
            bar.set_position(rows.progress().0);
        }
    }
    Ok(Survey { profiles, backslashes, rows: count, last })
}

/// Profiles the columns, settles a CSV file's backslashes, and leaves out a final row of totals.
fn survey_grid(
    source: &mut Source<'_>,
    width: usize,
    is_typed: bool,
) -> anyhow::Result<Vec<Profile>> {
    let mut found = survey(source, width, is_typed)?;
    let markers_stand_out = found.profiles.iter().any(Profile::has_evident_markers);
    if let Structure::Csv(layout) = &mut source.structure
        && found.backslashes.settle(layout, source.options, markers_stand_out)
    {
        found = survey(source, width, is_typed)?;
    }
    let Survey { profiles, rows, last, .. } = found;
    if source.options.footer_rows.is_some()
        || !last.values().any(is_total_label)
        || !is_total(&last, &mut *source.rows()?)?
    {
        return Ok(profiles);
    }
    // Two equal numbers are too little evidence of a sum, and so is a label after an ID.
    ensure!(
        rows > 2 && last.values().next().is_some_and(is_total_label),
        "line {} looks like a row of totals. \
        Pass --footer-rows 1 to leave it out, or --footer-rows 0 to import it",
        last.line
    );
    if let Some(grid) = source.grid() {
        grid.total_line = Some(last.line);
    }
    Ok(survey(source, width, is_typed)?.profiles)
}

/// Lists the file's columns that are not skipped, each with its position and the name it asks for.
fn wanted_names(
    source: &Source<'_>,
    headings: &[String],
    has_header: bool,
    profiles: &[Profile],
    table: Option<&[TableColumn]>,
) -> anyhow::Result<Vec<(usize, String)>> {
    let is_used = |at: &usize| {
        !headings[*at].trim().is_empty() || profiles.get(*at).is_none_or(|found| found.count > 0)
    };
    let used_width = (0..headings.len()).rfind(is_used).map_or(0, |last| last + 1);
    let given = &source.options.columns;
    let (names, origin): (Vec<String>, _) = match table {
        _ if !given.is_empty() => (given.clone(), "--columns"),
        _ if has_header => {
            let used = (0..headings.len()).filter(is_used);
            return Ok(used.map(|at| (at, headings[at].clone())).collect());
        }
        Some(table) => {
            let has_all = headings.len() >= table.len();
            let present = table.iter().filter(|column| has_all || !column.is_generated);
            (present.map(|column| column.name.clone()).collect(), "the table")
        }
        None => {
            // A last column of only `\N` is a column, not a trailing separator.
            let has_all = matches!(&source.structure, Structure::Csv(layout) if layout.marks_nulls);
            let width = if has_all { headings.len() } else { used_width };
            return Ok((0..width).map(|at| (at, String::new())).collect());
        }
    };
    ensure!(
        (used_width..=headings.len()).contains(&names.len()),
        "the file has {} columns, but {origin} has {}. \
        Pass --columns with a name, or - to skip it, for each column of the file",
        headings.len(),
        names.len()
    );
    Ok(names.into_iter().enumerate().filter(|(_, name)| name != "-").collect())
}

fn map_to_table(
    wanted: Vec<(usize, String)>,
    table: &[TableColumn],
    skips_unknown: bool,
) -> anyhow::Result<Vec<Mapping>> {
    const REMEDY: &str = "Pass --columns with a name, or - to skip it, for each column of the file";
    let known = Known::new(table.iter().map(|column| column.name.clone()));
    let mut mappings: Vec<Mapping> = Vec::new();
    for (index, heading) in wanted {
        let as_created = || known.find(&NewNames::default().take(heading.trim(), index));
        let found = known.find(&heading).or_else(as_created).map(|at| &table[at]);
        let Some(TableColumn { name, kind, precision, target, is_generated, holds_zones }) = found
        else {
            let number = index + 1;
            let heading = shown(&heading);
            let known = known.names();
            if skips_unknown {
                eprintln!("note: skipped column {number}, {heading}, which the table lacks");
                continue;
            }
            bail!(
                "column {number}, {heading}, is not among the table's columns {known:?}. \
                {REMEDY}; or pass --skip-unknown-columns"
            );
        };
        let is_repeated = mappings.iter().any(|mapping| mapping.name == *name);
        ensure!(!is_repeated, "the file has column {} twice. {REMEDY}", shown(name));
        if *is_generated {
            eprintln!("note: skipped column {}, which the table generates", shown(name));
        } else {
            // An element of these types has square brackets of its own.
            let takes_lists = target.is_array && !matches!(target.base, Base::Json | Base::Vector);
            let takes_json = target.is_json();
            let conversion = Conversion {
                precision: *precision,
                takes_lists,
                takes_json,
                holds_zones: *holds_zones,
                ..Conversion::standard(*kind)
            };
            mappings.push(Mapping {
                index,
                name: name.clone(),
                conversion,
                sql_type: String::new(),
                target: *target,
            });
        }
    }
    for TableColumn { name, is_generated, .. } in table {
        if !is_generated && mappings.iter().all(|mapping| mapping.name != *name) {
            eprintln!("note: column {} is not in the file and gets its default", shown(name));
        }
    }
    Ok(mappings)
}

fn map_to_new_table(
    source: &Source<'_>,
    wanted: Vec<(usize, String)>,
    profiles: &[Profile],
) -> anyhow::Result<Vec<Mapping>> {
    ensure!(
        wanted.len() <= MAX_COLUMNS,
        "the file has {} columns, but the limit for a table is {MAX_COLUMNS}. \
        Pass --columns with a - for each column to skip",
        wanted.len()
    );
    let mut mappings = Vec::new();
    let mut new_names = NewNames::default();
    let lists = list_context(source, profiles);
    for (index, heading) in wanted {
        let (name, mut kind, sql_type) = match &source.structure {
            Structure::Parquet(footer) => {
                let column = &footer.columns[index];
                let sql_type = column.exported_type.as_ref().unwrap_or(&column.sql_type);
                (heading, Kind::Text, sql_type.clone())
            }
            _ if source.options.keep_names => {
                (heading.trim().to_owned(), profiles[index].kind(), String::new())
            }
            _ => (names::snake_case(&heading), profiles[index].kind(), String::new()),
        };
        let name = new_names.take(&name, index);
        if let Some(list) = lists.and_then(|file| profiles[index].possible_list(file))
            && kind == Kind::Number
        {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is text because {list} may be a list; \
                --decimal comma or --decimal point makes it a number"
            );
            kind = Kind::Text;
        }
        if let Some(outlier) = profiles.get(index).and_then(Profile::outlier) {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is text because of {outlier}; --null can make that NULL"
            );
        }
        if let Some((unit, value)) = profiles.get(index).and_then(Profile::common_unit) {
            let name = shown(&name);
            let unit = shown(unit);
            eprintln!(
                "note: column {name} is text because its numbers have a unit, as in {value}; \
                --unit {unit} leaves that out"
            );
        }
        if let Some(value) = profiles.get(index).and_then(Profile::quoted_number) {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is text because its numbers are strings, as is {value}; \
                create the table first for a number type"
            );
        }
        if let Some(value) = profiles.get(index).and_then(Profile::number_in_text_cell) {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is text because the workbook stores {value} as text; \
                --decimal point or --decimal comma makes it a number"
            );
        }
        if let Some(value) = profiles.get(index).and_then(|it| it.loose_json.as_ref()) {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is json, not jsonb, because of a repeated key or a NUL \
                in {value}"
            );
        }
        let takes_json = profiles.get(index).is_some_and(|profile| profile.has_json);
        let conversion = Conversion { takes_json, ..Conversion::standard(kind) };
        let target = Target::of_type(&sql_type);
        mappings.push(Mapping { index, name, conversion, sql_type, target });
    }
    let known = Known::new(mappings.iter().map(|mapping| mapping.name.clone()));
    for name in &source.options.text {
        let at = known.find(name).with_context(|| {
            format!("--text names {name:?}, but the columns are {:?}", known.names())
        })?;
        mappings[at].target = Target::of_type("text");
        mappings[at].conversion = Conversion::standard(Kind::Text);
        mappings[at].sql_type = "text".to_owned();
    }
    Ok(mappings)
}

/// Returns the file's evidence against lists, or `None` if an option says that commas are marks.
fn list_context(source: &Source<'_>, profiles: &[Profile]) -> Option<ListContext> {
    let (is_usual, is_comma_separated) = match &source.structure {
        Structure::Csv(layout) => (
            layout.usual_mark() == Some(DecimalMark::Comma)
                || layout.is_one_column() && source.options.separator.is_some(),
            layout.is_comma_separated() || layout.is_one_column(),
        ),
        Structure::Sheet(_) => (false, false),
        _ => return None,
    };
    let numbers = || profiles.iter().filter(|profile| profile.kind().is_number());
    let has_point = numbers().any(|profile| profile.proves(DecimalMark::Point));
    source.options.decimal.is_none().then(|| ListContext {
        has_decimals: !has_point && (is_usual || numbers().any(|it| it.proves_commas().0)),
        has_thousands: numbers().any(|profile| profile.proves_commas().1),
        is_comma_separated,
    })
}
