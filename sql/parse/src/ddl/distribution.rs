//! The statements that distribute a database or a table by tenant.

use sql_values::error::SqlResult;
use sqlparser::tokenizer::Token;

use super::view::option_list;
use super::zone::ConfigureZone;
use crate::Name;
use crate::cursor::Cursor;

/// The clauses of DISTRIBUTE BY.
#[derive(Clone, Debug)]
pub struct DistributeBy {
    /// The name of the tenant column.
    pub column: String,
    /// The table whose primary key is the tenant.
    pub references: Option<Name>,
    /// The parameters after WITH.
    pub options: Vec<(String, String)>,
    /// The tenants that a dump's label isolates.
    pub isolated: Vec<Isolated>,
}

/// `ISOLATE ('tenant' IN SHARD n [USING zone])`. A dump has it before its tables, so nothing else tells the
/// tenant's type and shard.
#[derive(Clone, Debug)]
pub struct Isolated {
    /// The tenant as text.
    pub tenant: String,
    /// Its shard.
    pub shard: u16,
    /// Its zone configuration.
    pub zone: Option<ConfigureZone>,
}

/// ALTER DATABASE ... DISTRIBUTE.
#[derive(Clone, Debug)]
pub struct Distribute {
    /// The database name.
    pub name: String,
    /// `None` for DISTRIBUTE NONE.
    pub by: Option<DistributeBy>,
}

impl Distribute {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.is_at(2, "distribute") || !cursor.eat("database") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        cursor.expect("distribute")?;
        if cursor.eat("none") {
            return Ok(Some(Distribute { name, by: None }));
        }
        cursor.expect("by")?;
        let column = cursor.ident()?;
        let references = cursor.eat("references").then(|| cursor.name()).transpose()?;
        let options = cursor.eat("with").then(|| option_list(cursor)).transpose()?;
        let options = options.unwrap_or_default();
        let by = DistributeBy { column, references, options, isolated: Vec::new() };
        Ok(Some(Distribute { name, by: Some(by) }))
    }
}

/// An action of ALTER TABLE on the table's distribution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DistributionChange {
    /// SET DISTRIBUTION TENANT, with a column if that is not the database's tenant column.
    Tenant(Option<String>),
    /// SET DISTRIBUTION THROUGH a column with a foreign key.
    Through(String),
    /// SET DISTRIBUTION REFERENCE.
    Reference,
    /// SET DISTRIBUTION REFERENCE AUTOMATIC, which a conversion runs and DISTRIBUTE NONE undoes.
    AutomaticReference,
    /// SET DISTRIBUTION SHARED.
    Shared,
    /// SET DISTRIBUTION DEFAULT.
    Default,
    /// REDISTRIBUTE: moves the rows to where they should lie.
    Apply,
}

impl DistributionChange {
    /// Parses the action, if it is next.
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Option<Self>> {
        let column = |cursor: &mut Cursor<'_>| {
            cursor.expect_token(&Token::LParen)?;
            let name = cursor.ident()?;
            cursor.expect_token(&Token::RParen).map(|()| name)
        };
        Ok(Some(if cursor.eat("redistribute") {
            DistributionChange::Apply
        } else if !cursor.eat("set distribution") {
            return Ok(None);
        } else if cursor.eat("tenant") {
            DistributionChange::Tenant((!cursor.at_end()).then(|| column(cursor)).transpose()?)
        } else if cursor.eat("through") {
            DistributionChange::Through(column(cursor)?)
        } else if cursor.eat("reference automatic") {
            DistributionChange::AutomaticReference
        } else if cursor.eat("reference") {
            DistributionChange::Reference
        } else if cursor.eat("shared") {
            DistributionChange::Shared
        } else {
            cursor.expect("default").map(|()| DistributionChange::Default)?
        }))
    }
}
