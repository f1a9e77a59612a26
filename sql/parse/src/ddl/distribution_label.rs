//! The security labels that carry a distribution through a dump.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Ddl;
use super::action::AlterAction;
use super::alter_table::AlterTable;
use super::distribution::{Distribute, DistributionChange};
use super::zone::parse_label_text;
use crate::cursor::Cursor;

/// Their provider.
pub const DISTRIBUTION_PROVIDER: &str = "meridian_distribution";

/// Parses `SECURITY LABEL FOR meridian_distribution ON ... IS '...'` as the statement that it stands
/// for. The label has what follows DISTRIBUTE for a database, and SET DISTRIBUTION for a table.
pub(crate) fn parse_distribution_label(cursor: &mut Cursor<'_>) -> SqlResult<Ddl> {
    cursor.expect(&format!("security label for {DISTRIBUTION_PROVIDER} on"))?;
    let invalid = |label: &str| {
        let text = format!("invalid distribution \"{label}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    };
    if cursor.eat("database") {
        let name = cursor.ident()?;
        let label = label(cursor, "none")?;
        let text = format!("database d distribute {label}");
        let parsed = parse_label_text(&text, |cursor| Distribute::parse(cursor, "alter"));
        let parsed = parsed.flatten().ok_or_else(|| invalid(&label))?;
        return Ok(Ddl::Distribute(Distribute { name, ..parsed }));
    }
    cursor.expect("table")?;
    let name = cursor.name()?;
    let label = label(cursor, "default")?;
    let change = parse_label_text(&format!("set distribution {label}"), DistributionChange::parse);
    let actions = vec![AlterAction::Distribution(change.flatten().ok_or_else(|| invalid(&label))?)];
    Ok(Ddl::AlterTable(AlterTable { kind: None, name, if_exists: false, only: false, actions }))
}

/// Parses the rest of the statement. NULL stands for the label `absent`.
fn label(cursor: &mut Cursor<'_>, absent: &str) -> SqlResult<String> {
    cursor.expect("is")?;
    let label = match cursor.string() {
        Some(label) => label,
        None => cursor.expect("null").map(|()| absent.to_owned())?,
    };
    cursor.finish().map(|()| label)
}
