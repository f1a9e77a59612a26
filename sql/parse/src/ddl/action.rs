//! ALTER TABLE actions, and parsers for those that sqlparser does not support.

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;
use sqlparser::ast::DeferrableInitial;
use sqlparser::tokenizer::Token;

use super::column::{ColumnSpec, ConstraintSpec};
use super::distribution::DistributionChange;
use super::identity::{IdentityChange, always, changes, in_parentheses};
use super::partition::{PartitionBound, bound};
use super::role::RoleSpec;
use super::sequence::SequenceOption;
use super::table_element::{self, TuningChange};
use super::trigger::{Triggers, deferrable};
use crate::Name;
use crate::cursor::Cursor;
use crate::types::NamedType;

/// The option of DETACH PARTITION.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetachMode {
    /// No option.
    Plain,
    /// CONCURRENTLY.
    Concurrently,
    /// FINALIZE.
    Finalize,
}

/// One action of ALTER TABLE.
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
        /// The column's inline constraints.
        constraints: Vec<ConstraintSpec>,
        /// IF NOT EXISTS.
        if_not_exists: bool,
    },
    /// DROP COLUMN.
    DropColumn {
        /// The column name.
        name: String,
        /// IF EXISTS.
        if_exists: bool,
        /// CASCADE.
        cascade: bool,
    },
    /// DROP CONSTRAINT.
    DropConstraint {
        /// The constraint name.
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
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
    /// RENAME TO.
    Rename(String),
    /// RENAME COLUMN.
    RenameColumn {
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
    /// ALTER COLUMN … SET or DROP DEFAULT.
    SetDefault {
        /// The column.
        column: String,
        /// The default expression as SQL text.
        default: Option<String>,
    },
    /// ALTER COLUMN … SET or DROP NOT NULL.
    SetNotNull {
        /// The column.
        column: String,
        /// True for SET, false for DROP.
        not_null: bool,
        /// The name in ADD CONSTRAINT … NOT NULL.
        name: Option<String>,
    },
    /// ALTER COLUMN … TYPE.
    SetType {
        /// The column.
        column: String,
        /// The new type.
        ty: SqlType,
        /// The type's name, if it is user-defined.
        named: Option<NamedType>,
        /// COLLATE.
        collation: Option<Name>,
        /// The USING expression as SQL text.
        using: Option<String>,
    },
    /// ALTER COLUMN … SET EXPRESSION.
    SetExpression {
        /// The column.
        column: String,
        /// The expression as SQL text.
        expr: String,
    },
    /// ALTER COLUMN … DROP EXPRESSION.
    DropExpression {
        /// The column.
        column: String,
        /// IF EXISTS.
        if_exists: bool,
    },
    /// ALTER CONSTRAINT, which changes deferrability.
    AlterConstraint {
        /// The constraint name.
        name: String,
        /// The initial mode, if DEFERRABLE.
        deferrable: Option<DeferrableInitial>,
    },
    /// ATTACH PARTITION.
    Attach {
        /// The table to attach.
        partition: Name,
        /// The partition bound.
        bound: PartitionBound,
    },
    /// DETACH PARTITION.
    Detach(Name, DetachMode),
    /// ALTER INDEX … ATTACH PARTITION.
    AttachIndex(Name),
    /// INHERIT and NO INHERIT.
    Inherit {
        /// The table that is inherited from.
        parent: Name,
        /// True for INHERIT, false for NO INHERIT.
        is: bool,
    },
    /// SET SCHEMA.
    SetSchema(String),
    /// ENABLE and DISABLE TRIGGER.
    EnableTriggers {
        /// The affected triggers.
        triggers: Triggers,
        /// The firing mode, as in `tgenabled`.
        enabled: char,
    },
    /// ENABLE or DISABLE ROW LEVEL SECURITY.
    EnableRowSecurity(bool),
    /// FORCE or NO FORCE ROW LEVEL SECURITY.
    ForceRowSecurity(bool),
    /// SET DISTRIBUTION or REDISTRIBUTE.
    Distribution(DistributionChange),
    /// OWNER TO.
    Owner(RoleSpec),
    /// SET (…) and RESET (…), which take effect only on views.
    Options {
        /// Names and values.
        options: Vec<(String, String)>,
        /// RESET.
        is_reset: bool,
    },
    /// CLUSTER ON an index, or SET WITHOUT CLUSTER.
    Cluster(Option<String>),
    /// REPLICA IDENTITY.
    ReplicaIdentity {
        /// The kind, as in `relreplident`.
        kind: char,
        /// USING INDEX.
        index: Option<String>,
    },
    /// An action that is accepted and ignored, such as SET TABLESPACE.
    Nothing,
    /// ALTER COLUMN … SET STATISTICS, STORAGE, COMPRESSION or `(…)`, and RESET `(…)`.
    TuneColumn {
        /// The column.
        column: String,
        /// The setting.
        change: TuningChange,
    },
    /// ALTER COLUMN … ADD GENERATED … AS IDENTITY.
    AddIdentity {
        /// The column.
        column: String,
        /// ALWAYS instead of BY DEFAULT.
        always: bool,
        /// The sequence options.
        options: Vec<SequenceOption>,
    },
    /// ALTER COLUMN … SET GENERATED, SET with an option of its sequence, RESTART.
    AlterIdentity {
        /// The column.
        column: String,
        /// The changes to apply.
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

/// Parses the actions for clustering, replica identity, OIDs and the access method.
fn of_storage(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    if cursor.eat("cluster on") {
        return Ok(Some(AlterAction::Cluster(Some(cursor.ident()?))));
    }
    if cursor.eat("set without cluster") {
        return Ok(Some(AlterAction::Cluster(None)));
    }
    if cursor.eat("replica identity") {
        let kinds = [("default", 'd'), ("full", 'f'), ("nothing", 'n'), ("using index", 'i')];
        let found = kinds.into_iter().find(|(words, _)| cursor.eat(words));
        let (_, kind) = found.ok_or_else(|| cursor.error())?;
        let index = if kind == 'i' { Some(cursor.ident()?) } else { None };
        return Ok(Some(AlterAction::ReplicaIdentity { kind, index }));
    }
    if cursor.eat("set without oids") || cursor.eat("set access method default") {
        return Ok(Some(AlterAction::Nothing));
    }
    if !cursor.eat("set access method") {
        return Ok(None);
    }
    crate::storage::check_access_method(&cursor.ident()?)?;
    Ok(Some(AlterAction::Nothing))
}

/// Parses a clause that tunes PostgreSQL's storage or statistics of a column, if one is next.
fn column_tuning(cursor: &mut Cursor<'_>) -> SqlResult<Option<TuningChange>> {
    let has_list = cursor.rest().get(1).is_some_and(|token| token.token == Token::LParen);
    Ok(Some(if cursor.eat("set statistics") {
        let target = super::statistics::target(cursor)?;
        TuningChange::Statistics((target >= 0).then_some(target))
    } else if cursor.eat("set storage") {
        TuningChange::Storage(table_element::storage(cursor)?)
    } else if cursor.eat("set compression") {
        TuningChange::Compression(table_element::compression(cursor)?)
    } else if has_list && cursor.eat("set") {
        TuningChange::Set(super::view::option_list(cursor)?)
    } else if cursor.eat("reset") {
        TuningChange::Reset(super::view::option_list(cursor)?)
    } else {
        return Ok(None);
    }))
}

/// Parses an action. Returns `None` if it is left to sqlparser.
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
    if let Some(action) =
        row_security(cursor).map_or_else(|| of_storage(cursor), |it| Ok(Some(it)))?
    {
        return cursor.finish().map(|()| Some(action));
    }
    let has_list = cursor.rest().get(1).is_some_and(|token| token.token == Token::LParen);
    let is_reset = cursor.is("reset");
    if has_list && (is_reset || cursor.is("set")) {
        cursor.index += 1;
        let options = super::view::option_list(cursor)?;
        cursor.finish()?;
        return Ok(Some(AlterAction::Options { options, is_reset }));
    }
    if let Some(change) = DistributionChange::parse(cursor)? {
        cursor.finish()?;
        return Ok(Some(AlterAction::Distribution(change)));
    }
    if cursor.eat("set locality") {
        let options = vec![super::regions::locality(cursor)?];
        cursor.finish()?;
        return Ok(Some(AlterAction::Options { options, is_reset: false }));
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
    if cursor.eat("add")
        && let Some((column, name)) = table_element::not_null(cursor)?
    {
        return cursor
            .finish()
            .map(|()| Some(AlterAction::SetNotNull { column, not_null: true, name }));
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
        if cursor.ends_with("enforced") || cursor.ends_with("inherit") {
            return Err(unsupported("ALTER CONSTRAINT ... ENFORCED or INHERIT"));
        }
        cursor.finish()?;
        return Ok(Some(AlterAction::AlterConstraint { name, deferrable }));
    }
    if !cursor.eat("alter") {
        return Ok(None);
    }
    cursor.eat("column");
    // ALTER INDEX identifies an expression by its number.
    if cursor.number().is_some() {
        cursor.expect("set statistics")?;
        super::statistics::target(cursor)?;
        return cursor.finish().map(|()| Some(AlterAction::Nothing));
    }
    let Ok(column) = cursor.ident() else { return Ok(None) };
    if cursor.eat("drop expression") {
        let if_exists = cursor.eat("if exists");
        cursor.finish()?;
        return Ok(Some(AlterAction::DropExpression { column, if_exists }));
    }
    if cursor.eat("set expression as") {
        cursor.expect_token(&Token::LParen)?;
        let expr = cursor.source.parse(cursor.rest(), cursor.end, |parser| {
            let expr = parser.parse_expr()?;
            parser.expect_token(&Token::RParen).map(|_| expr)
        })?;
        return Ok(Some(AlterAction::SetExpression { column, expr: expr.to_string() }));
    }
    let Some(change) = column_tuning(cursor)? else { return Ok(None) };
    cursor.finish().map(|()| Some(AlterAction::TuneColumn { column, change }))
}

/// Parses a ROW LEVEL SECURITY action, if one is next.
fn row_security(cursor: &mut Cursor<'_>) -> Option<AlterAction> {
    let actions = [
        ("enable row level security", AlterAction::EnableRowSecurity(true)),
        ("disable row level security", AlterAction::EnableRowSecurity(false)),
        ("force row level security", AlterAction::ForceRowSecurity(true)),
        ("no force row level security", AlterAction::ForceRowSecurity(false)),
    ];
    actions.into_iter().find(|(words, _)| cursor.eat(words)).map(|(_, action)| action)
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

/// Returns the error for an unsupported PostgreSQL action (0A000).
pub(super) fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("ALTER TABLE ... {what}"))
}

/// Parses an identity column action, if one is next.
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

/// Parses a partition or inheritance action, if one is next.
fn of_partition(cursor: &mut Cursor<'_>) -> SqlResult<Option<AlterAction>> {
    let action = if cursor.eat("attach partition") {
        let partition = cursor.name()?;
        match cursor.at_end() {
            // ALTER INDEX takes no partition bound.
            true => AlterAction::AttachIndex(partition),
            false => AlterAction::Attach { partition, bound: bound(cursor)? },
        }
    } else if cursor.eat("detach partition") {
        let partition = cursor.name()?;
        let mode = if cursor.eat("concurrently") {
            DetachMode::Concurrently
        } else if cursor.eat("finalize") {
            DetachMode::Finalize
        } else {
            DetachMode::Plain
        };
        AlterAction::Detach(partition, mode)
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
