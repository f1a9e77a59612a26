//! The actions of ALTER TABLE, and how those are read that sqlparser does not know.

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;
use sqlparser::ast::DeferrableInitial;
use sqlparser::tokenizer::Token;

use super::column::{ColumnSpec, ConstraintSpec};
use super::identity::{IdentityChange, always, changes, in_parentheses};
use super::partition::{PartitionBound, bound};
use super::role::RoleSpec;
use super::sequence::SequenceOption;
use super::trigger::{Triggers, deferrable};
use crate::Name;
use crate::cursor::Cursor;
use crate::types::NamedType;

/// What is said of how rows are stored: nothing that matters here.
const IGNORED: [&str; 4] = ["set without", "cluster on", "replica identity", "set access method"];

/// A part of ALTER TABLE.
#[derive(Clone, Debug)]
pub enum AlterAction {
    /// SET LOGGED, or SET UNLOGGED.
    SetLogged(bool),
    /// ADD [CONSTRAINT name] PRIMARY KEY, UNIQUE, CHECK, FOREIGN KEY.
    AddConstraint(ConstraintSpec),
    /// ADD [CONSTRAINT name] PRIMARY KEY or UNIQUE USING INDEX.
    AdoptIndex {
        /// The constraint's name, if written.
        name: Option<String>,
        /// The index.
        index: String,
        /// PRIMARY KEY.
        primary: bool,
    },
    /// ADD COLUMN.
    AddColumn {
        /// The column.
        column: ColumnSpec,
        /// Constraints written with it.
        constraints: Vec<ConstraintSpec>,
        /// IF NOT EXISTS.
        if_not_exists: bool,
    },
    /// DROP COLUMN.
    DropColumn {
        /// Its name.
        name: String,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// DROP CONSTRAINT.
    DropConstraint {
        /// Its name.
        name: String,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// VALIDATE CONSTRAINT.
    ValidateConstraint(String),
    /// RENAME CONSTRAINT.
    RenameConstraint {
        /// From.
        from: String,
        /// To.
        to: String,
    },
    /// RENAME TO.
    Rename(String),
    /// RENAME COLUMN.
    RenameColumn {
        /// From.
        from: String,
        /// To.
        to: String,
    },
    /// ALTER COLUMN … SET or DROP DEFAULT.
    SetDefault {
        /// The column.
        column: String,
        /// The default as text that parses again.
        default: Option<String>,
    },
    /// ALTER COLUMN … SET or DROP NOT NULL.
    SetNotNull {
        /// The column.
        column: String,
        /// SET.
        not_null: bool,
    },
    /// ALTER COLUMN … TYPE.
    SetType {
        /// The column.
        column: String,
        /// Its new type.
        ty: SqlType,
        /// What is to be its type, if that is none of PostgreSQL's.
        named: Option<NamedType>,
        /// COLLATE.
        collation: Option<Name>,
        /// USING's expression as text that parses again.
        using: Option<String>,
    },
    /// ALTER COLUMN … DROP EXPRESSION.
    DropExpression {
        /// The column.
        column: String,
        /// IF EXISTS.
        if_exists: bool,
    },
    /// ALTER CONSTRAINT: when it is checked.
    AlterConstraint {
        /// Its name.
        name: String,
        /// DEFERRABLE, and what it is at first.
        deferrable: Option<DeferrableInitial>,
    },
    /// ATTACH PARTITION.
    Attach {
        /// The table that becomes one.
        partition: Name,
        /// What it holds.
        bound: PartitionBound,
    },
    /// DETACH PARTITION.
    Detach(Name),
    /// ATTACH PARTITION, of an index: another index becomes a part of it.
    AttachIndex(Name),
    /// INHERIT and NO INHERIT.
    Inherit {
        /// The table that is inherited from.
        parent: Name,
        /// INHERIT.
        is: bool,
    },
    /// SET SCHEMA.
    SetSchema(String),
    /// ENABLE and DISABLE TRIGGER.
    EnableTriggers {
        /// Which.
        triggers: Triggers,
        /// How, as `tgenabled` has it.
        enabled: char,
    },
    /// OWNER TO.
    Owner(RoleSpec),
    /// SET (…) and RESET (…), which mean something only of a view.
    Options {
        /// Names and values.
        said: Vec<(String, String)>,
        /// RESET.
        is_reset: bool,
    },
    /// What means nothing here: SET TABLESPACE.
    Nothing,
    /// ALTER COLUMN … ADD GENERATED … AS IDENTITY.
    AddIdentity {
        /// The column.
        column: String,
        /// ALWAYS instead of BY DEFAULT.
        always: bool,
        /// What is said of its sequence.
        options: Vec<SequenceOption>,
    },
    /// ALTER COLUMN … SET GENERATED, SET with an option of its sequence, RESTART.
    AlterIdentity {
        /// The column.
        column: String,
        /// What is changed.
        changes: Vec<IdentityChange>,
    },
    /// ALTER COLUMN … DROP IDENTITY.
    DropIdentity {
        /// The column.
        column: String,
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// An action that is read here; none if it is for sqlparser.
pub(super) fn own(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let start = cursor.index;
    if let Some(action) = of_identity(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if cursor.eat("set tablespace") {
        crate::storage::check_tablespace(&cursor.ident()?)?;
        return cursor.finish().map(|()| Some(AlterAction::Nothing));
    }
    if IGNORED.iter().any(|words| cursor.eat(words)) {
        return Ok(Some(AlterAction::Nothing));
    }
    let has_list = cursor.rest().get(1).is_some_and(|token| token.token == Token::LParen);
    let is_reset = cursor.is("reset");
    if has_list && (is_reset || cursor.is("set")) {
        cursor.index += 1;
        let said = super::view::option_list(cursor)?;
        cursor.finish()?;
        return Ok(Some(AlterAction::Options { said, is_reset }));
    }
    if cursor.eat("owner to") {
        let role = RoleSpec::parse(cursor)?;
        cursor.finish()?;
        return Ok(Some(AlterAction::Owner(role)));
    }
    for (words, logged) in [("set logged", true), ("set unlogged", false)] {
        if cursor.eat(words) {
            cursor.finish()?;
            return Ok(Some(AlterAction::SetLogged(logged)));
        }
    }
    if let Some(action) = triggers(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if let Some(action) = adopt_index(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if let Some(action) = of_partition(cursor)? {
        return Ok(Some(action));
    }
    cursor.index = start;
    if cursor.eat("set schema") {
        let schema = cursor.ident()?;
        cursor.finish()?;
        return Ok(Some(AlterAction::SetSchema(schema)));
    }
    if cursor.eat("alter constraint") {
        let name = cursor.ident()?;
        let deferrable = deferrable(cursor);
        cursor.finish()?;
        return Ok(Some(AlterAction::AlterConstraint { name, deferrable }));
    }
    if !cursor.eat("alter") {
        return Ok(None);
    }
    cursor.eat("column");
    let Ok(column) = cursor.ident() else { return Ok(None) };
    if cursor.eat("drop expression") {
        let if_exists = cursor.eat("if exists");
        cursor.finish()?;
        return Ok(Some(AlterAction::DropExpression { column, if_exists }));
    }
    let is_storage = ["set statistics", "set storage", "set compression"];
    let is_option = cursor.is("set")
        && matches!(cursor.rest().get(1).map(|token| &token.token), Some(Token::LParen));
    if is_storage.iter().any(|words| cursor.eat(words)) || is_option || cursor.is("reset") {
        return Ok(Some(AlterAction::Nothing));
    }
    Ok(None)
}

/// ENABLE and DISABLE TRIGGER.
fn triggers(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let ways = [
        ("disable trigger", 'D'),
        ("enable trigger", 'O'),
        ("enable replica trigger", 'R'),
        ("enable always trigger", 'A'),
    ];
    let Some((_, enabled)) = ways.into_iter().find(|(words, _)| cursor.eat(words)) else {
        return Ok(None);
    };
    let triggers = match () {
        () if cursor.eat("all") => Triggers::All,
        () if cursor.eat("user") => Triggers::User,
        () => Triggers::Named(cursor.ident()?),
    };
    cursor.finish()?;
    Ok(Some(AlterAction::EnableTriggers { triggers, enabled }))
}

/// ADD [CONSTRAINT name] { UNIQUE | PRIMARY KEY } USING INDEX.
fn adopt_index(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    if !cursor.eat("add") {
        return Ok(None);
    }
    let name = match cursor.eat("constraint") {
        true => Some(cursor.ident()?),
        false => None,
    };
    let primary = cursor.eat("primary key");
    if !primary && !cursor.eat("unique") || !cursor.eat("using index") {
        return Ok(None);
    }
    let index = cursor.ident()?;
    if deferrable(cursor).is_some() {
        return Err(SqlError::unsupported("a deferrable constraint that uses an index"));
    }
    cursor.finish()?;
    Ok(Some(AlterAction::AdoptIndex { name, index, primary }))
}

/// 0A000 for what exists in PostgreSQL and not here.
pub(super) fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("ALTER TABLE ... {what}"))
}

/// An action of ALTER TABLE about a column's identity; none if it is another.
fn of_identity(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    if !cursor.eat("alter") {
        return Ok(None);
    }
    cursor.eat("column");
    let Ok(column) = cursor.ident() else { return Ok(None) };
    let action = if cursor.eat("add generated") {
        let always = always(cursor)?;
        cursor.expect("as identity")?;
        AlterAction::AddIdentity { column, always, options: in_parentheses(cursor)? }
    } else if cursor.eat("drop identity") {
        AlterAction::DropIdentity { column, if_exists: cursor.eat("if exists") }
    } else {
        let changes = changes(cursor)?;
        if changes.is_empty() {
            return Ok(None);
        }
        AlterAction::AlterIdentity { column, changes }
    };
    cursor.finish()?;
    Ok(Some(action))
}

/// What ALTER TABLE says of a table's place among others; none if it is something else.
fn of_partition(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let action = if cursor.eat("attach partition") {
        let partition = cursor.name()?;
        match cursor.at_end() {
            // Of an index.
            true => AlterAction::AttachIndex(partition),
            false => AlterAction::Attach { partition, bound: bound(cursor)? },
        }
    } else if cursor.eat("detach partition") {
        let partition = cursor.name()?;
        // Nobody reads by a plan of before, so there is nothing to wait for.
        if !cursor.eat("concurrently") {
            cursor.eat("finalize");
        }
        AlterAction::Detach(partition)
    } else if cursor.eat("inherit") {
        AlterAction::Inherit { parent: cursor.name()?, is: true }
    } else if cursor.eat("no inherit") {
        AlterAction::Inherit { parent: cursor.name()?, is: false }
    } else {
        return Ok(None);
    };
    cursor.finish()?;
    Ok(Some(action))
}
