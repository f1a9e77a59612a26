//! Converts INSERT, UPDATE, DELETE and MERGE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast::{self, TableFactor};

use super::query::PlacedBody;
use super::{Converter, near, other_dialect, syntax_error};
use crate::name::{self, is_marker};
use crate::rewrite::ROW_VERSIONS;
use crate::syntax::{
    AssignedColumn, Assignment, Body, ConflictTarget, ConflictUpdate, Delete, FromItem, Insert,
    Merge, MergeAction, MergeCase, MergeClause, OnConflict, Overriding, Returning, Step, Target,
    Update, Where,
};

impl Converter<'_> {
    /// Converts a statement. Returns `None` unless it changes data.
    pub(super) fn write(&mut self, statement: ast::Statement) -> SqlResult<Option<PlacedBody>> {
        match statement {
            ast::Statement::Insert(insert) => self.insert(insert).map(Some),
            ast::Statement::Update(update) => self.update(update).map(Some),
            ast::Statement::Delete(delete) => self.delete(delete).map(Some),
            ast::Statement::Merge(merge) => self.merge(merge).map(Some),
            _ => Ok(None),
        }
    }

    fn insert(&mut self, insert: ast::Insert) -> SqlResult<PlacedBody> {
        let ast::Insert {
            insert_token,
            // Hints are comments.
            optimizer_hints: _,
            or,
            ignore,
            into: _,
            table,
            table_alias,
            columns,
            by_name,
            overwrite,
            source,
            assignments,
            partitioned,
            after_columns,
            overriding,
            has_table_keyword: _,
            on,
            returning,
            output,
            replace_into,
            priority,
            insert_alias,
            settings,
            format_clause,
            multi_table_insert_type,
            multi_table_into_clauses,
            multi_table_when_clauses,
            multi_table_else_clause,
        } = insert;
        self.refuse_any(priority)?;
        self.refuse(&[
            (or.is_some(), "or"),
            (ignore, "ignore"),
            (replace_into, "replace"),
            (overwrite, "overwrite"),
            (multi_table_insert_type.is_some(), "all"),
            (!multi_table_into_clauses.is_empty(), "into"),
            (!multi_table_when_clauses.is_empty(), "when"),
            (multi_table_else_clause.is_some(), "else"),
            (partitioned.is_some(), "partition"),
            (!after_columns.is_empty(), "("),
            (by_name, "by"),
            (!assignments.is_empty(), "set"),
            (output.is_some(), "output"),
            (insert_alias.is_some(), "as"),
            (settings.is_some(), "settings"),
            (format_clause.is_some(), "format"),
        ])?;
        let ast::TableObject::TableName(name) = table else {
            return Err(SqlError::unsupported("INSERT into a non-table target"));
        };
        let alias = table_alias.map(|ast::TableAliasWithoutColumns { explicit: _, alias }| alias);
        let is_only = self.removed.is_only(&name);
        let alias = alias.map(name::into_folded);
        let overriding = match overriding {
            None => self.removed.overriding(insert_token.0.span),
            Some(ast::InsertOverriding::System) => Some(Overriding::System),
            Some(ast::InsertOverriding::User) => Some(Overriding::User),
        };
        let insert = Insert {
            target: Target { name: self.name(name)?, is_only, alias },
            columns: self.each(columns, Self::assigned_column)?,
            overriding,
            source: source.map(|query| self.query(*query)).transpose()?,
            on_conflict: on.map(|on| self.on_conflict(on)).transpose()?,
            returning: self.returning(returning)?,
        };
        let with = insert.source.iter().flat_map(|source| &source.with);
        if !self.is_stored && with.flat_map(|with| &with.ctes).any(|cte| cte.query.body.writes()) {
            let text = "WITH clause containing a data-modifying statement must be at the top level";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        Ok((Body::Insert(Box::new(insert)), self.place(insert_token.0.span)))
    }

    fn on_conflict(&mut self, clause: ast::OnInsert) -> SqlResult<OnConflict> {
        let ast::OnInsert::OnConflict(ast::OnConflict { conflict_target, action }) = clause else {
            return Err(near("DUPLICATE"));
        };
        let target = match conflict_target {
            None => None,
            Some(ast::ConflictTarget::Columns { columns, predicate }) => {
                // A well-formed target with a predicate has become a marker constraint.
                self.refuse(&[(predicate.is_some(), "where")])?;
                Some(ConflictTarget::Columns(self.each(columns, |this, it| Ok(this.ident(it)))?))
            }
            Some(ast::ConflictTarget::OnConstraint(name)) => {
                Some(match self.removed.conflict_key(&name) {
                    Some(key) => ConflictTarget::Key(key.clone()),
                    None => ConflictTarget::Constraint(self.name(name)?.name),
                })
            }
        };
        let update = match action {
            ast::OnConflictAction::DoNothing => None,
            ast::OnConflictAction::DoUpdate(ast::DoUpdate { assignments, selection }) => {
                let assignments = self.each(assignments, Self::assignment)?;
                Some(ConflictUpdate { assignments, filter: self.optional(selection)? })
            }
        };
        Ok(OnConflict { target, update })
    }

    fn update(&mut self, update: ast::Update) -> SqlResult<PlacedBody> {
        let ast::Update {
            update_token,
            optimizer_hints: _,
            table: ast::TableWithJoins { relation, joins },
            on_cluster,
            assignments,
            from,
            selection,
            returning,
            output,
            or,
            order_by,
            limit,
            settings,
        } = update;
        self.refuse(&[
            (or.is_some(), "or"),
            (on_cluster.is_some(), "on"),
            (output.is_some(), "output"),
            (settings.is_some(), "settings"),
        ])?;
        if !joins.is_empty() || limit.is_some() || !order_by.is_empty() {
            return Err(SqlError::unsupported("UPDATE with JOIN, ORDER BY or LIMIT"));
        }
        let from = match from {
            None => Vec::new(),
            Some(ast::UpdateTableFromKind::BeforeSet(from))
            | Some(ast::UpdateTableFromKind::AfterSet(from)) => from,
        };
        let update = Update {
            target: self.target(relation)?,
            assignments: self.each(assignments, Self::assignment)?,
            from: self.each(from, Self::join_tree)?,
            filter: self.filter(selection)?,
            returning: self.returning(returning)?,
        };
        Ok((Body::Update(Box::new(update)), self.place(update_token.0.span)))
    }

    fn delete(&mut self, delete: ast::Delete) -> SqlResult<PlacedBody> {
        let ast::Delete {
            delete_token,
            optimizer_hints: _,
            tables,
            from: ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from),
            on_cluster,
            using,
            selection,
            returning,
            output,
            order_by,
            limit,
            settings,
        } = delete;
        self.refuse(&[
            (on_cluster.is_some(), "on"),
            (output.is_some(), "output"),
            (settings.is_some(), "settings"),
        ])?;
        self.refuse_any(tables.first())?;
        let Ok([ast::TableWithJoins { relation, joins }]) = <[_; 1]>::try_from(from) else {
            return Err(SqlError::unsupported("DELETE from several tables"));
        };
        if !joins.is_empty() || !order_by.is_empty() || limit.is_some() {
            return Err(SqlError::unsupported("DELETE with JOIN, ORDER BY or LIMIT"));
        }
        let delete = Delete {
            target: self.target(relation)?,
            using: self.each(using.unwrap_or_default(), Self::join_tree)?,
            filter: self.filter(selection)?,
            returning: self.returning(returning)?,
        };
        Ok((Body::Delete(Box::new(delete)), self.place(delete_token.0.span)))
    }

    fn merge(&mut self, merge: ast::Merge) -> SqlResult<PlacedBody> {
        let ast::Merge {
            merge_token,
            optimizer_hints: _,
            into: _,
            table,
            source,
            on,
            clauses,
            output,
        } = merge;
        let returning = match output {
            None => None,
            Some(ast::OutputClause::Returning { returning_token: _, select_items }) => {
                Some(select_items)
            }
            Some(_) => return Err(near("output")),
        };
        let merge = Merge {
            target: self.target(table)?,
            source: self.item(source)?,
            on: self.expr(*on)?,
            clauses: self.each(clauses, Self::merge_clause)?,
            returning: self.returning(returning)?,
        };
        Ok((Body::Merge(Box::new(merge)), self.place(merge_token.0.span)))
    }

    fn merge_clause(&mut self, clause: ast::MergeClause) -> SqlResult<MergeClause> {
        use ast::MergeClauseKind as Kind;
        let ast::MergeClause { when_token: _, clause_kind, predicate, action } = clause;
        let case = match clause_kind {
            Kind::Matched => MergeCase::Matched,
            Kind::NotMatchedBySource => MergeCase::NoSource,
            Kind::NotMatched | Kind::NotMatchedByTarget => MergeCase::NoTarget,
        };
        let condition = self.optional(predicate)?;
        let action = match action {
            ast::MergeAction::DoNothing { do_token: _, nothing_token: _ } => MergeAction::Nothing,
            ast::MergeAction::Delete { delete_token: _ } => MergeAction::Delete,
            ast::MergeAction::Update(ast::MergeUpdateExpr {
                update_token: _,
                kind: ast::MergeUpdateKind::Set(assignments),
                update_predicate: None,
                delete_predicate: None,
            }) => MergeAction::Update(self.each(assignments, Self::assignment)?),
            ast::MergeAction::Insert(ast::MergeInsertExpr {
                insert_token,
                columns,
                kind_token: _,
                kind: ast::MergeInsertKind::Values(values),
                insert_predicate: None,
            }) => {
                let Ok([values]) = <[_; 1]>::try_from(self.values(values)?) else {
                    return Err(syntax_error("MERGE INSERT requires exactly one row"));
                };
                if columns.iter().any(|column| column.0.len() > 1) {
                    return Err(syntax_error("MERGE target columns cannot be qualified"));
                }
                let columns = self.each(columns, Self::assigned_column)?;
                let overriding = self.removed.overriding(insert_token.0.span);
                MergeAction::Insert { columns, overriding, values }
            }
            _ => return Err(other_dialect()),
        };
        Ok(MergeClause { case, condition, action })
    }

    /// Converts the relation of UPDATE, DELETE or MERGE, where sqlparser accepts any FROM item.
    fn target(&mut self, mut factor: TableFactor) -> SqlResult<Target> {
        // Earlier releases took a string here for a quoted name.
        if self.is_stored
            && let TableFactor::Table { alias: Some(alias), .. } = &mut factor
        {
            alias.name.quote_style = alias.name.quote_style.and(Some('"'));
        }
        let FromItem::Table(table) = self.item(factor)? else {
            return Err(SqlError::unsupported("writing to a non-table target"));
        };
        let has_columns = table.alias.as_ref().is_some_and(|alias| !alias.columns.is_empty());
        self.refuse(&[(has_columns, "("), (table.sample.is_some(), "tablesample")])?;
        let alias = table.alias.map(|alias| alias.name.name);
        Ok(Target { name: table.name, is_only: table.is_only, alias })
    }

    fn assignment(&mut self, assignment: ast::Assignment) -> SqlResult<Assignment> {
        let ast::Assignment { target, value } = assignment;
        Ok(match target {
            ast::AssignmentTarget::ColumnName(column) => {
                Assignment::Column(self.assigned_column(column)?, self.expr(value)?)
            }
            ast::AssignmentTarget::Tuple(columns) => {
                Assignment::Columns(self.each(columns, Self::assigned_column)?, self.expr(value)?)
            }
        })
    }

    fn assigned_column(&mut self, name: ast::ObjectName) -> SqlResult<AssignedColumn> {
        // A path with subscripts was removed whole. Any other has stayed a dotted name.
        let mut steps = self.steps(self.removed.part(&name))?;
        let mut parts =
            name.0.into_iter().map(|part| name::identifier(part).map(|it| self.ident(it)));
        let column = parts.next().ok_or_else(other_dialect)??;
        for field in parts {
            steps.push(Step::Field(field?));
        }
        Ok(AssignedColumn { column, steps })
    }

    fn filter(&mut self, condition: Option<ast::Expr>) -> SqlResult<Option<Where>> {
        if let Some(ast::Expr::Value(placeholder)) = &condition
            && let Some(current_of) = self.removed.current_of_at(placeholder.span)
        {
            return Ok(Some(Where::CurrentOf(current_of.clone())));
        }
        Ok(self.optional(condition)?.map(Where::Condition))
    }

    fn returning(&mut self, list: Option<Vec<ast::SelectItem>>) -> SqlResult<Option<Returning>> {
        let Some(list) = list else { return Ok(None) };
        let mut returning = Returning { aliases: [None, None], items: Vec::new() };
        for item in list {
            // The options of WITH have become items that label markers.
            if let ast::SelectItem::ExprWithAlias { expr: ast::Expr::Identifier(word), alias } =
                &item
                && let Some(which) = ROW_VERSIONS.iter().position(|it| is_marker(word, it))
            {
                if returning.aliases[which].replace(name::fold(alias)).is_some() {
                    let version = ["OLD", "NEW"][which];
                    return Err(syntax_error(format!(
                        "{version} cannot be specified multiple times"
                    )));
                }
                continue;
            }
            returning.items.push(self.select_item(item)?);
        }
        Ok(Some(returning))
    }
}
