//! The regions of a database, and the LOCALITY clause of a table.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::zone::parse_label_text;
use crate::cursor::Cursor;

/// The provider of the security label that carries a database's regions through a dump.
pub const REGIONS_PROVIDER: &str = "meridian_regions";

/// The name under which a LOCALITY clause is listed among a statement's storage parameters.
pub const LOCALITY_CLAUSE: &str = "LOCALITY";

fn region(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.string().map_or_else(|| cursor.ident(), Ok)
}

/// The clauses about regions in CREATE DATABASE and ALTER DATABASE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionClauses {
    /// PRIMARY REGION.
    pub primary: Option<String>,
    /// REGIONS.
    pub regions: Option<Vec<String>>,
    /// SURVIVE REGION FAILURE, or SURVIVE ZONE FAILURE.
    pub survives_region: Option<bool>,
}

impl RegionClauses {
    /// Returns true if there is no clause.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Parses one clause, if one is next.
    pub(super) fn parse_one(&mut self, cursor: &mut Cursor<'_>) -> SqlResult<bool> {
        let position = cursor.position();
        let is_repeated = if cursor.eat("primary region") {
            cursor.eat_token(&Token::Eq);
            self.primary.replace(region(cursor)?).is_some()
        } else if cursor.eat("regions") || cursor.eat("region") {
            cursor.eat_token(&Token::Eq);
            self.regions.replace(cursor.list(region)?).is_some()
        } else if cursor.eat("survive") {
            let is_region = cursor.eat("region");
            cursor.expect(if is_region { "failure" } else { "zone failure" })?;
            self.survives_region.replace(is_region).is_some()
        } else {
            return Ok(false);
        };
        if is_repeated {
            let text = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        Ok(true)
    }

    fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let mut clauses = Self::default();
        while clauses.parse_one(cursor)? {}
        Ok(clauses)
    }

    /// Parses the text of a security label, which consists of such clauses.
    pub fn from_label(label: &str) -> SqlResult<Self> {
        parse_label_text(label, Self::parse).ok_or_else(|| {
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid regions \"{label}\""))
        })
    }
}

/// A change of a database's regions.
#[derive(Clone, Debug)]
pub enum RegionChange {
    /// Sets what the clauses name.
    Set(RegionClauses),
    /// ADD REGION.
    Add {
        /// The region.
        region: String,
        /// IF NOT EXISTS.
        if_not_exists: bool,
    },
    /// DROP REGION.
    Drop {
        /// The region.
        region: String,
        /// IF EXISTS.
        if_exists: bool,
    },
    /// Removes all regions.
    Clear,
}

/// ALTER DATABASE with a change of its regions or survival goal.
#[derive(Clone, Debug)]
pub struct AlterRegions {
    /// The database name.
    pub name: String,
    /// The change to apply.
    pub change: RegionChange,
}

impl AlterRegions {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("database") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        let change = if cursor.eat("add region") {
            let if_not_exists = cursor.eat("if not exists");
            RegionChange::Add { region: region(cursor)?, if_not_exists }
        } else if cursor.eat("drop region") {
            let if_exists = cursor.eat("if exists");
            RegionChange::Drop { region: region(cursor)?, if_exists }
        } else {
            if cursor.is_at(1, "primary") {
                cursor.eat("set");
            }
            let clauses = RegionClauses::parse(cursor)?;
            if clauses.is_empty() {
                return Ok(None);
            }
            RegionChange::Set(clauses)
        };
        Ok(Some(AlterRegions { name, change }))
    }

    /// Parses `SECURITY LABEL FOR meridian_regions ON DATABASE ...`, which `pg_dump` writes.
    pub(crate) fn parse_label(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        cursor.expect(&format!("security label for {REGIONS_PROVIDER} on database"))?;
        let name = cursor.ident()?;
        cursor.expect("is")?;
        let change = match cursor.string() {
            Some(label) => RegionChange::Set(RegionClauses::from_label(&label)?),
            None => cursor.expect("null").map(|()| RegionChange::Clear)?,
        };
        cursor.finish().map(|()| AlterRegions { name, change })
    }
}

/// Parses what follows LOCALITY, and returns it as a storage parameter.
pub(super) fn locality(cursor: &mut Cursor<'_>) -> SqlResult<(String, String)> {
    let value = if cursor.eat("global") {
        "global".to_owned()
    } else {
        cursor.expect("regional")?;
        if cursor.eat("by row") {
            return Err(SqlError::unsupported("LOCALITY REGIONAL BY ROW").hint(
                "Use PARTITION BY LIST on a column with DEFAULT gateway_region(), and create each \
                 partition with LOCALITY REGIONAL IN its region.",
            ));
        }
        cursor.eat("by table");
        match cursor.eat("in") && !cursor.eat("primary region") {
            true => format!("regional in {}", region(cursor)?),
            false => "regional".to_owned(),
        }
    };
    Ok((LOCALITY_CLAUSE.to_owned(), value))
}

/// Finds the LOCALITY clause at the end of CREATE TABLE. Returns the index of its first token.
pub(super) fn find_locality(cursor: &Cursor<'_>) -> Option<usize> {
    let mut depth = 0_isize;
    let ahead = cursor.rest().iter().enumerate().position(|(at, token)| {
        depth +=
            isize::from(token.token == Token::LParen) - isize::from(token.token == Token::RParen);
        depth == 0
            && cursor.is_at(at, "locality")
            && (cursor.is_at(at + 1, "global") || cursor.is_at(at + 1, "regional"))
    });
    ahead.map(|ahead| cursor.index + ahead)
}
