//! Converts the FROM clause.

use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sqlparser::ast::{
    self, FunctionArg, FunctionArgExpr, JoinConstraint, JoinOperator, TableFactor,
};

use super::{Converter, is_bare, near, syntax_error};
use crate::name::{self, is_marked};
use crate::rows_from::ROWS_FROM;
use crate::syntax::{
    Alias, AliasColumn, Expr, FromItem, FunctionItem, FunctionSource, Join, JoinCondition,
    JoinKind, JoinTree, Sample, Table,
};

impl Converter<'_> {
    pub(super) fn join_tree(&mut self, tree: ast::TableWithJoins) -> SqlResult<JoinTree> {
        let ast::TableWithJoins { relation, joins } = tree;
        Ok(JoinTree { first: self.item(relation)?, joins: self.each(joins, Self::join)? })
    }

    fn join(&mut self, join: ast::Join) -> SqlResult<Join> {
        let ast::Join { relation, global, join_operator } = join;
        self.refuse(&[(global, "global")])?;
        let (kind, constraint) = match join_operator {
            JoinOperator::CrossJoin(JoinConstraint::None) => (JoinKind::Inner, None),
            JoinOperator::Join(on) | JoinOperator::Inner(on) => (JoinKind::Inner, Some(on)),
            JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (JoinKind::Left, Some(on)),
            JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (JoinKind::Right, Some(on)),
            JoinOperator::FullOuter(on) => (JoinKind::Full, Some(on)),
            _ => return Err(SqlError::unsupported("this kind of join")),
        };
        let item = self.item(relation)?;
        let condition = match constraint {
            None => JoinCondition::Cross,
            Some(JoinConstraint::On(condition)) => JoinCondition::On(self.expr(condition)?),
            Some(JoinConstraint::Using(columns)) => self.using(columns, None)?,
            Some(JoinConstraint::UsingAlias(columns, alias)) => self.using(columns, Some(alias))?,
            Some(JoinConstraint::Natural) => JoinCondition::Natural,
            Some(JoinConstraint::None) => {
                return Err(syntax_error("syntax error: JOIN needs ON, USING or NATURAL"));
            }
        };
        Ok(Join { kind, item, condition })
    }

    fn using(
        &mut self,
        columns: Vec<ast::ObjectName>,
        alias: Option<ast::Ident>,
    ) -> SqlResult<JoinCondition> {
        let columns = self.each(columns, |this, column| Ok(this.name(column)?.name))?;
        Ok(JoinCondition::Using { columns, alias: alias.map(name::into_folded) })
    }

    pub(super) fn item(&mut self, factor: TableFactor) -> SqlResult<FromItem> {
        match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_directives,
                inheritance,
            } => {
                self.refuse_types(alias.as_ref().filter(|_| args.is_none()))?;
                self.refuse(&[
                    (!with_hints.is_empty() || with_ordinality && args.is_none(), "with"),
                    (sample.is_some() && args.is_some(), "tablesample"),
                    (!partitions.is_empty(), "partition"),
                    (json_path.is_some(), "["),
                ])?;
                self.refuse_any(index_directives.first())?;
                if version.is_some() {
                    return Err(SqlError::unsupported("AS OF"));
                }
                if let Some(ast::TableFunctionArgs { args, settings }) = args {
                    self.refuse(&[(settings.is_some(), "settings")])?;
                    return self.function_item(false, name, args, with_ordinality, alias);
                }
                let is_only = self.removed.is_only(&name)
                    || matches!(
                        inheritance,
                        Some(ast::TableInheritance::Only { parenthesized: _ })
                    );
                Ok(FromItem::Table(Table {
                    is_bare: is_bare(&name),
                    is_only,
                    name: self.name(name)?,
                    alias: self.alias(alias)?,
                    sample: sample.map(|sample| self.sample(sample)).transpose()?,
                }))
            }
            TableFactor::Function { lateral, name, args, with_ordinality, alias } => {
                self.function_item(lateral, name, args, with_ordinality, alias)
            }
            TableFactor::Derived { lateral, subquery, alias, sample } => {
                self.refuse_types(alias.as_ref())?;
                if sample.is_some() {
                    return Err(near("tablesample"));
                }
                let query = self.subquery(subquery)?;
                Ok(FromItem::Subquery { is_lateral: lateral, query, alias: self.alias(alias)? })
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                self.refuse_types(alias.as_ref())?;
                let tree = Box::new(grow_stack(|| self.join_tree(*table_with_joins))?);
                Ok(FromItem::Joined { tree, alias: self.alias(alias)? })
            }
            other => Err(SqlError::unsupported(format!("FROM {other}"))),
        }
    }

    fn function_item(
        &mut self,
        is_lateral: bool,
        name: ast::ObjectName,
        args: Vec<FunctionArg>,
        ordinality: bool,
        alias: Option<ast::TableAlias>,
    ) -> SqlResult<FromItem> {
        let source = if is_marked(&name, ROWS_FROM) {
            let position = self.name(name)?.position;
            let functions = self.each(args, |this, arg| this.zipped_function(arg, position))?;
            FunctionSource::RowsFrom { functions, position }
        } else {
            FunctionSource::Call(self.plain_call(name, args)?)
        };
        let item = FunctionItem { is_lateral, source, ordinality, alias: self.alias(alias)? };
        Ok(FromItem::Function(Box::new(item)))
    }

    /// Converts a function of the ROWS FROM at `position`.
    fn zipped_function(
        &mut self,
        argument: FunctionArg,
        position: Option<u32>,
    ) -> SqlResult<(Expr, Vec<AliasColumn>)> {
        let expr = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) if is_call(&expr) => expr,
            _ => return Err(syntax_error("ROWS FROM requires function calls").at_if(position)),
        };
        let columns = match &expr {
            ast::Expr::Function(call) => self.removed.row_columns(&call.name).to_vec(),
            _ => Vec::new(),
        };
        Ok((self.expr(expr)?, self.alias_columns(columns)?))
    }

    fn alias(&mut self, alias: Option<ast::TableAlias>) -> SqlResult<Option<Alias>> {
        let Some(ast::TableAlias { explicit: _, name, columns, at }) = alias else {
            return Ok(None);
        };
        self.refuse(&[(at.is_some(), "at")])?;
        Ok(Some(Alias { name: self.label(name)?, columns: self.alias_columns(columns)? }))
    }

    fn alias_columns(&mut self, all: Vec<ast::TableAliasColumnDef>) -> SqlResult<Vec<AliasColumn>> {
        self.each(all, |this, ast::TableAliasColumnDef { name, data_type }| {
            let ty = data_type.map(|ty| this.type_name(ty));
            Ok(AliasColumn { name: name::into_folded(name), ty })
        })
    }

    /// Refuses column types, which only the alias of a function may have.
    pub(super) fn refuse_types(&self, alias: Option<&ast::TableAlias>) -> SqlResult<()> {
        let mut columns = alias.into_iter().flat_map(|alias| &alias.columns);
        self.refuse_any(columns.find_map(|column| column.data_type.as_ref()))
    }

    fn sample(&mut self, sample: ast::TableSampleKind) -> SqlResult<Box<Sample>> {
        let (ast::TableSampleKind::BeforeTableAlias(sample)
        | ast::TableSampleKind::AfterTableAlias(sample)) = sample;
        let ast::TableSample { modifier: _, name, quantity, seed, bucket, offset } = *sample;
        self.refuse_any(quantity.as_ref().and_then(|quantity| quantity.unit.as_ref()))?;
        self.refuse(&[(bucket.is_some(), "bucket")])?;
        // sqlparser takes the query's OFFSET for a part of the sample.
        if offset.is_some() && !self.is_stored {
            return Err(SqlError::unsupported("OFFSET directly after TABLESAMPLE"));
        }
        let (Some(method), Some(ast::TableSampleQuantity { parenthesized: _, value, unit: _ })) =
            (name, quantity)
        else {
            return Err(syntax_error("TABLESAMPLE requires a method and a percentage"));
        };
        let percent = self.expr(value)?;
        let seed = seed.map(|ast::TableSampleSeed { modifier: _, value }| self.literal(value));
        let method = method.to_string().to_ascii_lowercase();
        Ok(Box::new(Sample { method, percent, seed: seed.transpose()? }))
    }
}

/// True for the expressions that PostgreSQL's grammar counts as function calls.
fn is_call(expr: &ast::Expr) -> bool {
    use ast::Expr as E;
    matches!(
        expr,
        E::Function(_)
            | E::Cast { kind: ast::CastKind::Cast, .. }
            | E::Trim { .. }
            | E::Substring { .. }
            | E::Extract { .. }
            | E::Position { .. }
            | E::Overlay { .. }
    )
}
