//! `\dRp` and `\dRp+`, in psql's layout.

use std::io::{self, Write};

use anyhow::ensure;

use super::pattern::Pattern;
use crate::Shell;
use crate::options::Format;
use crate::output::{Expanded, Printer, Style, printable, width};
use crate::pager::Output;
use crate::statement::{Table, fetch};

const COLUMNS: &str = r#"pubname AS "Name", pg_get_userbyid(pubowner) AS "Owner",
    puballtables AS "All tables", pubinsert AS "Inserts", pubupdate AS "Updates",
    pubdelete AS "Deletes", pubtruncate AS "Truncates", pubviaroot AS "Via root", oid"#;

/// Each section's heading, and the query for its lines.
#[rustfmt::skip]
const SECTIONS: [(&str, &str); 2] = [
    ("Tables", r#"SELECT concat('"', n.nspname, '.', c.relname, '"',
        ' (' || (SELECT string_agg(a.attname::text, ', ' ORDER BY a.attnum) FROM pg_attribute a
        WHERE a.attrelid = c.oid AND a.attnum = ANY (r.prattrs::int2[])) || ')',
        ' WHERE ' || pg_get_expr(r.prqual, c.oid))
        FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid
        JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE r.prpubid = $1 ORDER BY n.nspname, c.relname"#),
    ("Tables from schemas", r#"SELECT concat('"', n.nspname, '"') FROM pg_publication_namespace p
        JOIN pg_namespace n ON n.oid = p.pnnspid WHERE p.pnpubid = $1 ORDER BY n.nspname"#),
];

/// Lists the matching publications, or describes each. Returns false after reporting a failure.
pub(super) fn show(
    shell: &mut Shell<'_>,
    pattern: Option<&Pattern>,
    is_verbose: bool,
) -> anyhow::Result<bool> {
    let condition = pattern.map(|pattern| pattern.condition("pubname", false)).transpose()?;
    let condition = condition.as_deref().unwrap_or("true");
    let query = format!("SELECT {COLUMNS} FROM pg_publication WHERE {condition} ORDER BY 1");
    let Some(mut found) = fetch(shell, &query)? else { return Ok(false) };
    ensure!(!is_verbose || !found.rows.is_empty(), "no publication matches");
    found.columns.pop();
    let oids: Vec<String> = found.rows.iter_mut().filter_map(|row| row.pop()?).collect();
    let mut out = Output::open(shell)?;
    // Sections would make these formats invalid.
    if !is_verbose || matches!(shell.style.format, Format::Csv | Format::Json | Format::Markdown) {
        print_titled(&mut out, shell.style.clone(), "List of publications", found)?;
    } else {
        for (mut row, oid) in found.rows.into_iter().zip(oids) {
            let title = format!("Publication {}", row.remove(0).unwrap_or_default());
            let table = Table { columns: found.columns[1..].to_vec(), rows: vec![row] };
            if !describe(shell, &mut out, (oid.parse()?, &title), table)? {
                return Ok(false);
            }
        }
    }
    out.close(shell)?;
    Ok(true)
}

fn describe(
    shell: &mut Shell<'_>,
    out: &mut Output,
    (oid, title): (u32, &str),
    table: Table,
) -> anyhow::Result<bool> {
    let mut sections = String::new();
    for (heading, query) in SECTIONS {
        let query = query.replace("$1", &format!("{oid}::oid"));
        let Some(section) = fetch(shell, &query)? else { return Ok(false) };
        let lines: Vec<String> = section.rows.into_iter().flatten().flatten().collect();
        if !lines.is_empty() {
            sections += &format!("{heading}:\n    {}\n", printable(&lines.join("\n    ")));
        }
    }
    let footer = shell.style.footer && sections.is_empty();
    let style = Style { footer, expanded: Expanded::Off, ..shell.style.clone() };
    if style.format == Format::Tsv || style.tuples_only {
        // Only the title names the publication, and these styles have none.
        writeln!(out, "{}", printable(title))?;
    }
    print_titled(out, style, title, table)?;
    if !sections.is_empty() {
        writeln!(out, "{sections}")?;
    }
    Ok(true)
}

/// Prints a result. An aligned table with a header also gets a centred title.
fn print_titled(out: &mut Output, style: Style, title: &str, table: Table) -> io::Result<()> {
    let has_title = style.format == Format::Table && !style.tuples_only;
    let mut text = Vec::new();
    Printer::new(style, &mut text).print(table.columns, table.rows)?;
    if has_title {
        let title = printable(title);
        let rule = text.split(|byte| *byte == b'\n').nth(1).filter(|line| line.starts_with(b"-"));
        let margin = rule.map_or(0, <[u8]>::len).saturating_sub(width(&title)) / 2;
        writeln!(out, "{}{title}", " ".repeat(margin))?;
    }
    out.write_all(&text)
}
