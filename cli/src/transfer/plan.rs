//! Decides where each column of a file goes, and how its values are read.

use anyhow::{Context, bail, ensure};

use super::connection::TableColumn;
use super::convert::{Conversion, Kind};
use super::csv::rows::{has_total_label, is_total};
use super::number::DecimalMark;
use super::profile::{MarkContext, Profile};
use super::record::{Record, shown};
use super::source::{Source, Structure};
use super::{names, progress};

/// A column that is imported.
pub(super) struct Mapping {
    /// Its position in the file.
    pub index: usize,
    /// Its name in the table.
    pub name: String,
    pub conversion: Conversion,
    /// Its type, if the table is new.
    pub sql_type: String,
}

/// Reads the file and plans its import. Prints what the user may not expect.
pub(super) fn plan(
    source: &Source<'_>,
    table: Option<&[TableColumn]>,
) -> anyhow::Result<Vec<Mapping>> {
    let options = source.options;
    let mut profiles = Vec::new();
    let (headings, usual) = match &source.structure {
        Structure::Csv(layout) => {
            profiles = survey(source, layout.headings.len())?;
            (layout.headings.clone(), layout.usual_mark())
        }
        Structure::Parquet(footer) => {
            let names = footer.columns.iter().map(|column| column.name.clone());
            (names.collect(), Some(DecimalMark::Point))
        }
    };
    let wanted = wanted_names(source, &headings, &profiles, table)?;
    let mut mappings = match table {
        Some(table) => map_to_table(wanted, table, options.skip_unknown_columns)?,
        None => map_to_new_table(source, wanted, &profiles)?,
    };
    ensure!(!mappings.is_empty(), "the file has no column to import");
    let numbers = || mappings.iter().filter(|mapping| mapping.conversion.kind.is_number());
    let proves = |mark| {
        numbers().filter_map(|mapping| profiles.get(mapping.index)).any(|found| found.proves(mark))
    };
    let (has_point, has_comma) = (proves(DecimalMark::Point), proves(DecimalMark::Comma));
    let context = MarkContext { usual, has_point, has_comma };
    for Mapping { index, name, conversion, sql_type } in &mut mappings {
        let kind = conversion.kind;
        if let Structure::Parquet(footer) = &source.structure {
            // Only strings that become numbers or dates have a notation to detect.
            if footer.columns[*index].sql_type != "text" || !(kind.is_number() || kind.is_date()) {
                continue;
            } else if profiles.is_empty() {
                profiles = survey(source, headings.len())?;
            }
        }
        let (profile, place) = (&profiles[*index], || format!("column {}", shown(name)));
        if kind.is_number() {
            let mark = options.decimal.map_or_else(|| profile.decimal_mark(kind, context), Ok);
            conversion.mark = mark.with_context(place)?;
        } else if kind.is_date() {
            let order = options.date_order.map_or_else(|| profile.date_order(), Ok);
            conversion.order = order.with_context(place)?;
        }
        *sql_type = profile.sql_type(kind, conversion.mark).to_owned();
    }
    Ok(mappings)
}

/// Profiles every column, and refuses a final row of totals.
fn survey(source: &Source<'_>, width: usize) -> anyhow::Result<Vec<Profile>> {
    let mut profiles: Vec<_> = (0..width).map(|_| Profile::default()).collect();
    let (mut rows, mut row, mut last) = (source.rows()?, Record::default(), Record::default());
    let (bar, mut count) = (progress::bar("checking", Some(rows.progress().1)), 0_u64);
    while rows.read(&mut row)? {
        for (profile, field) in profiles.iter_mut().zip(row.fields()) {
            if !source.options.null.iter().any(|null| null == field.text.trim()) {
                profile.add(row.line, field);
            }
        }
        std::mem::swap(&mut row, &mut last);
        count += 1;
        if count.is_multiple_of(progress::STEP_ROWS) {
            bar.set_position(rows.progress().0);
        }
    }
    if matches!(source.structure, Structure::Csv(_))
        && source.options.footer_rows.is_none()
        && has_total_label(&last)
        && is_total(&last, &mut *source.rows()?)?
    {
        bail!(
            "line {} looks like a row of totals. \
            Pass --footer-rows 1 to leave it out, or --footer-rows 0 to import it",
            last.line
        );
    }
    Ok(profiles)
}

/// Lists the file's columns that are not skipped, each with its position and the name it asks for.
fn wanted_names(
    source: &Source<'_>,
    headings: &[String],
    profiles: &[Profile],
    table: Option<&[TableColumn]>,
) -> anyhow::Result<Vec<(usize, String)>> {
    let is_used = |at: &usize| {
        !headings[*at].trim().is_empty() || profiles.get(*at).is_none_or(|found| found.count > 0)
    };
    let used_width = (0..headings.len()).rfind(is_used).map_or(0, |last| last + 1);
    let has_header = !matches!(&source.structure, Structure::Csv(layout) if !layout.has_header());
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
        None => return Ok((0..used_width).map(|at| (at, String::new())).collect()),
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
    let known: Vec<_> = table.iter().map(|column| column.name.clone()).collect();
    let mut mappings: Vec<Mapping> = Vec::new();
    for (index, heading) in wanted {
        let found = names::find(&heading, &known)
            .or_else(|| names::find(&names::unused(heading.trim(), index, |_| false), &known));
        let Some(TableColumn { name, kind, is_generated }) = found.map(|at| &table[at]) else {
            if skips_unknown {
                continue;
            }
            let (number, heading) = (index + 1, shown(&heading));
            bail!(
                "column {number}, {heading}, is not among the table's columns {known:?}. \
                {REMEDY}; or pass --skip-unknown-columns"
            );
        };
        let is_repeated = mappings.iter().any(|mapping| mapping.name == *name);
        ensure!(!is_repeated, "the file has column {} twice. {REMEDY}", shown(name));
        if !is_generated {
            let conversion = Conversion::standard(*kind);
            mappings.push(Mapping {
                index,
                name: name.clone(),
                conversion,
                sql_type: String::new(),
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
    let mut mappings: Vec<Mapping> = Vec::new();
    for (index, heading) in wanted {
        let (name, kind, sql_type) = match &source.structure {
            Structure::Csv(_) => {
                (names::snake_case(&heading), profiles[index].kind(), String::new())
            }
            Structure::Parquet(footer) => {
                let column = &footer.columns[index];
                let sql_type = column.exported_type.as_ref().unwrap_or(&column.sql_type);
                (heading, Kind::Text, sql_type.clone())
            }
        };
        let name =
            names::unused(&name, index, |name| mappings.iter().any(|other| other.name == name));
        if let Some(outlier) = profiles.get(index).and_then(Profile::outlier) {
            let name = shown(&name);
            eprintln!(
                "note: column {name} is text because of {outlier}; --null can make that NULL"
            );
        }
        mappings.push(Mapping { index, name, conversion: Conversion::standard(kind), sql_type });
    }
    let known: Vec<_> = mappings.iter().map(|mapping| mapping.name.clone()).collect();
    for name in &source.options.text {
        let at = names::find(name, &known)
            .with_context(|| format!("--text names {name:?}, but the columns are {known:?}"))?;
        mappings[at].conversion.kind = Kind::Text;
        mappings[at].sql_type = "text".to_owned();
    }
    Ok(mappings)
}
