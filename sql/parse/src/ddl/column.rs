//! Column and constraint definitions of CREATE TABLE and ALTER TABLE.

use std::collections::VecDeque;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::ast::{
    self, ColumnOption, ConstraintCharacteristics, ConstraintReferenceMatchKind, IndexColumn,
    TableConstraint,
};
pub use sqlparser::ast::{DeferrableInitial, ReferentialAction};

use super::buckets::Storage;
use super::create_index::{ExclusionSpec, descends};
use super::identity::{ExtractedClauses, Generated};
use super::table_element::TuningChange;
use crate::Name;
use crate::name::{fold, object};
use crate::source_map::SourceMap;
use crate::types::{self, NamedType};

/// A column definition.
#[derive(Clone, Debug)]
pub struct ColumnSpec {
    /// The column name.
    pub name: String,
    /// The position in the query text.
    pub position: Option<u32>,
    /// The column type.
    pub ty: SqlType,
    /// The type's name, if it is user-defined. The catalog resolves it.
    pub named: Option<NamedType>,
    /// COLLATE, until the catalog has made it a part of the type.
    pub collation: Option<Name>,
    /// NOT NULL, explicit or implied by an inline PRIMARY KEY.
    pub not_null: bool,
    /// The name of the NOT NULL constraint, if given.
    pub not_null_name: Option<String>,
    /// An explicit NULL, which matters only if it conflicts with NOT NULL.
    pub null: bool,
    /// The DEFAULT expression as SQL text.
    pub default: Option<String>,
    /// Serial and identity specifications.
    pub generated: Vec<Generated>,
    /// The expression of GENERATED ALWAYS AS, as SQL text.
    pub computed: Option<String>,
    /// The generated column is VIRTUAL.
    pub is_virtual: bool,
    /// STORAGE and COMPRESSION. A later one overrides an earlier one.
    pub tuning: Vec<TuningChange>,
}

/// A constraint definition.
#[derive(Clone, Debug)]
pub struct ConstraintSpec {
    /// The constraint name, if given.
    pub name: Option<String>,
    /// The kind of constraint.
    pub kind: ConstraintKind,
    /// The initial mode, if DEFERRABLE.
    pub deferrable: Option<DeferrableInitial>,
    /// NOT VALID: existing rows are not checked.
    pub not_valid: bool,
    /// UNIQUE NULLS NOT DISTINCT.
    pub nulls_equal: bool,
    /// The bucket count of a hash-sharded key, or zero.
    pub buckets: u8,
    /// The INCLUDE columns of a key.
    pub include: Vec<String>,
    /// The storage parameters of a key.
    pub options: Vec<(String, String)>,
    /// CHECK … NO INHERIT.
    pub no_inherit: bool,
    /// Added by ALTER TABLE ONLY.
    pub only: bool,
}

/// The kind of a constraint.
#[derive(Clone, Debug)]
pub enum ConstraintKind {
    /// PRIMARY KEY over these columns.
    PrimaryKey(Vec<String>),
    /// UNIQUE over these columns.
    Unique(Vec<String>),
    /// CHECK.
    Check {
        /// The column of an inline constraint, used to generate its name.
        column: Option<String>,
        /// The condition as SQL text.
        expr: String,
    },
    /// FOREIGN KEY.
    ForeignKey(ForeignKeySpec),
    /// EXCLUDE.
    Exclusion(ExclusionSpec),
}

impl ConstraintKind {
    /// Pops the next storage clauses from `said`, if this constraint is a key.
    fn buckets_among(&self, clauses: &mut VecDeque<Storage>) -> Storage {
        match self {
            ConstraintKind::PrimaryKey(_)
            | ConstraintKind::Unique(_)
            | ConstraintKind::Exclusion(_) => clauses.pop_front().unwrap_or_default(),
            _ => Storage::default(),
        }
    }
}

/// A foreign key definition.
#[derive(Clone, Debug)]
pub struct ForeignKeySpec {
    /// The referencing columns.
    pub columns: Vec<String>,
    /// The referenced table.
    pub target: Name,
    /// The referenced columns. Empty means the primary key.
    pub target_columns: Vec<String>,
    /// MATCH FULL.
    pub match_full: bool,
    /// ON DELETE.
    pub on_delete: ReferentialAction,
    /// The columns of ON DELETE SET NULL or SET DEFAULT. Empty means all.
    pub set_columns: Vec<String>,
    /// ON UPDATE.
    pub on_update: ReferentialAction,
}

fn at(error: SqlError, position: Option<u32>) -> SqlError {
    match position {
        Some(position) => error.at(position),
        None => error,
    }
}

/// Returns a constraint's initial mode, or `None` if it is not deferrable.
fn deferrable(clauses: Option<&ConstraintCharacteristics>) -> SqlResult<Option<DeferrableInitial>> {
    let Some(clauses) = clauses else { return Ok(None) };
    if clauses.enforced.is_some() {
        return Err(SqlError::unsupported("ENFORCED"));
    }
    match (clauses.deferrable, clauses.initially) {
        (Some(false), Some(DeferrableInitial::Deferred)) => {
            let text = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
        }
        (Some(true), initially) => Ok(Some(initially.unwrap_or(DeferrableInitial::Immediate))),
        (None, Some(DeferrableInitial::Deferred)) => Ok(Some(DeferrableInitial::Deferred)),
        _ => Ok(None),
    }
}

fn foreign_key(
    key: &ast::ForeignKeyConstraint,
    columns: Vec<String>,
    source_map: &SourceMap,
) -> SqlResult<ConstraintKind> {
    if key.match_kind == Some(ConstraintReferenceMatchKind::Partial) {
        let text = "MATCH PARTIAL not yet implemented";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let action =
        |clauses: Option<ReferentialAction>| clauses.unwrap_or(ReferentialAction::NoAction);
    Ok(ConstraintKind::ForeignKey(ForeignKeySpec {
        columns,
        target: object(&key.foreign_table, source_map)?,
        target_columns: key.referred_columns.iter().map(fold).collect(),
        match_full: key.match_kind == Some(ConstraintReferenceMatchKind::Full),
        on_delete: action(key.on_delete),
        set_columns: source_map.set_columns(&key.foreign_table).iter().map(fold).collect(),
        on_update: action(key.on_update),
    }))
}

/// Converts a column definition and appends its inline constraints to `constraints`.
pub(super) fn column_spec(
    column: &ast::ColumnDef,
    source_map: &SourceMap,
    clauses: &mut ExtractedClauses,
    constraints: &mut Vec<ConstraintSpec>,
) -> SqlResult<ColumnSpec> {
    let position = source_map.of_ident(&column.name);
    let serial = types::serial(&column.data_type).map_err(|error| at(error, position))?;
    let (ty, named) = match serial {
        Some(ty) => (ty, None),
        None => types::resolve_or_name(&column.data_type, source_map)
            .map_err(|error| at(error, position))?,
    };
    let name = fold(&column.name);
    let mut spec = ColumnSpec {
        name: name.clone(),
        position,
        ty,
        named,
        collation: None,
        not_null: false,
        null: false,
        default: None,
        generated: serial.iter().map(|_| Generated::Serial).collect(),
        computed: None,
        is_virtual: false,
        not_null_name: None,
        tuning: clauses.tuning.iter().filter(|it| it.0 == name).map(|it| it.1.clone()).collect(),
    };
    for option in &column.options {
        let constraint = option.name.as_ref().map(fold);
        let mut characteristics = None;
        let mut nulls_equal = false;
        let mut no_inherit = false;
        let kind = match &option.option {
            ColumnOption::Null => {
                spec.null = true;
                continue;
            }
            ColumnOption::NotNull => {
                spec.not_null = true;
                spec.not_null_name = spec.not_null_name.take().or(constraint);
                continue;
            }
            ColumnOption::Default(expr) => {
                // A trailing COLLATE belongs to the column, not to the default.
                let default = match expr {
                    ast::Expr::Collate { expr, collation } => {
                        spec.collation = Some(object(collation, source_map)?);
                        &**expr
                    }
                    expr => expr,
                };
                spec.default = Some(default.to_string());
                continue;
            }
            ColumnOption::PrimaryKey(key) => {
                spec.not_null = true;
                characteristics = key.characteristics.as_ref();
                ConstraintKind::PrimaryKey(vec![name.clone()])
            }
            ColumnOption::Unique(key) => {
                characteristics = key.characteristics.as_ref();
                nulls_equal = clauses.nulls_equal.pop_front().unwrap_or_default();
                ConstraintKind::Unique(vec![name.clone()])
            }
            ColumnOption::Check(check) => {
                no_inherit = check.no_inherit;
                ConstraintKind::Check { column: Some(name.clone()), expr: check.expr.to_string() }
            }
            ColumnOption::ForeignKey(key) => {
                characteristics = key.characteristics.as_ref();
                foreign_key(key, vec![name.clone()], source_map)?
            }
            ColumnOption::Generated { generated_as, generation_expr: None, .. } => {
                spec.generated.push(Generated::Identity {
                    always: matches!(generated_as, ast::GeneratedAs::Always),
                    options: clauses.identities.pop_front().unwrap_or_default(),
                });
                continue;
            }
            ColumnOption::Generated {
                generation_expr: Some(expr),
                generation_expr_mode: Some(ast::GeneratedExpressionMode::Stored),
                ..
            } => {
                spec.computed = Some(expr.to_string());
                spec.is_virtual = clauses.are_virtual.pop_front().unwrap_or_default();
                continue;
            }
            ColumnOption::Generated { .. } | ColumnOption::Identity(_) => {
                return Err(at(SqlError::unsupported("a generated column"), position));
            }
            ColumnOption::Collation(name) => {
                spec.collation = Some(object(name, source_map)?);
                continue;
            }
            other => return Err(at(SqlError::unsupported(other), position)),
        };
        let Storage { buckets, options } = kind.buckets_among(&mut clauses.column_buckets);
        constraints.push(ConstraintSpec {
            only: false,
            name: constraint,
            buckets,
            options,
            include: Vec::new(),
            kind,
            deferrable: deferrable(characteristics).map_err(|error| at(error, position))?,
            not_valid: false,
            nulls_equal,
            no_inherit,
        });
    }
    Ok(spec)
}

/// The names of an index's columns; expressions are refused.
pub(super) fn key_columns(columns: &[IndexColumn]) -> SqlResult<Vec<(String, bool)>> {
    columns
        .iter()
        .map(|column| match &column.column.expr {
            ast::Expr::Identifier(ident) => Ok((fold(ident), descends(column))),
            _ => Err(SqlError::unsupported("an index over an expression")),
        })
        .collect()
}

fn constraint_columns(columns: &[IndexColumn]) -> SqlResult<Vec<String>> {
    Ok(key_columns(columns)?.into_iter().map(|(name, _)| name).collect())
}

/// Converts a table constraint.
pub(super) fn constraint_spec(
    constraint: &TableConstraint,
    source_map: &SourceMap,
    clauses: &mut ExtractedClauses,
    not_valid: bool,
) -> SqlResult<ConstraintSpec> {
    let (name, characteristics, kind) = match constraint {
        TableConstraint::PrimaryKey(key) => {
            let kind = ConstraintKind::PrimaryKey(constraint_columns(&key.columns)?);
            (&key.name, key.characteristics.as_ref(), kind)
        }
        TableConstraint::Unique(key) => {
            let kind = ConstraintKind::Unique(constraint_columns(&key.columns)?);
            (&key.name, key.characteristics.as_ref(), kind)
        }
        TableConstraint::Check(check) => {
            let kind = ConstraintKind::Check { column: None, expr: check.expr.to_string() };
            (&check.name, None, kind)
        }
        TableConstraint::ForeignKey(key) => {
            let kind = foreign_key(key, key.columns.iter().map(fold).collect(), source_map)?;
            (&key.name, key.characteristics.as_ref(), kind)
        }
        TableConstraint::Exclude(_) if not_valid => {
            let text = "EXCLUDE constraints cannot be marked NOT VALID";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        TableConstraint::Exclude(key) => {
            let kind = ConstraintKind::Exclusion(ExclusionSpec::of(key)?);
            (&key.name, key.characteristics.as_ref(), kind)
        }
        other => return Err(SqlError::unsupported(other)),
    };
    let is_key = matches!(kind, ConstraintKind::PrimaryKey(_) | ConstraintKind::Unique(_));
    if not_valid && is_key {
        let is_primary = matches!(kind, ConstraintKind::PrimaryKey(_));
        let what = if is_primary { "PRIMARY KEY" } else { "UNIQUE" };
        let text = format!("{what} constraints cannot be marked NOT VALID");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let nulls_equal = matches!(constraint, TableConstraint::Unique(key) if
        key.nulls_distinct == ast::NullsDistinctOption::NotDistinct);
    let name = name.as_ref().map(fold);
    let deferrable = deferrable(characteristics)?;
    let no_inherit = matches!(constraint, TableConstraint::Check(check) if check.no_inherit);
    let include = match constraint {
        TableConstraint::PrimaryKey(key) => key.include.iter().map(fold).collect(),
        TableConstraint::Unique(key) => key.include.iter().map(fold).collect(),
        TableConstraint::Exclude(key) => key.include.iter().map(fold).collect(),
        _ => Vec::new(),
    };
    let Storage { buckets, options } = kind.buckets_among(&mut clauses.table_buckets);
    Ok(ConstraintSpec {
        only: false,
        name,
        kind,
        deferrable,
        not_valid,
        nulls_equal,
        buckets,
        include,
        options,
        no_inherit,
    })
}
