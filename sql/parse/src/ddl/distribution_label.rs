//! The security labels that carry a distribution through a dump.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::Ddl;
use super::action::AlterAction;
use super::alter_table::AlterTable;
use super::distribution::{Distribute, DistributionChange, Isolated};
use super::zone::{ConfigureZone, ZoneTarget, parse_label_text};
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
        let parsed = parse_label_text(&text, of_database);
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

/// Parses ALTER DATABASE ... DISTRIBUTE, followed by the isolated tenants.
fn of_database(cursor: &mut Cursor<'_>) -> SqlResult<Option<Distribute>> {
    let mut parsed = Distribute::parse(cursor, "alter")?;
    while let Some(Distribute { by: Some(by), .. }) = &mut parsed
        && cursor.eat("isolate")
    {
        cursor.expect_token(&Token::LParen)?;
        let tenant = cursor.string().ok_or_else(|| cursor.error())?;
        cursor.expect("in shard")?;
        let shard = cursor.number().and_then(|it| it.parse().ok()).ok_or_else(|| cursor.error())?;
        let has_zone = cursor.is_at(0, "using");
        let zone = has_zone.then(|| ConfigureZone::parse_rest(cursor, ZoneTarget::All));
        by.isolated.push(Isolated { tenant, shard, zone: zone.transpose()? });
        cursor.expect_token(&Token::RParen)?;
    }
    Ok(parsed)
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
