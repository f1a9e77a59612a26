//! INSERT.

use std::borrow::Cow;
use std::sync::Arc;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::system::PostgresVersion;
use sql_parse::source_map::SourceMap;
use sql_parse::{Overriding, name};
use sql_plan::{Expr, Node, OnConflict, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use sqlparser::ast::{self, OnConflictAction, OnInsert, SetExpr, TableObject};

use super::level::{Clause, Level};
use super::returning::{Returning, assigned_part, is_default};
use super::scope::{Item, Scope};
use super::system_column::add_upsert_xmax;
use super::target::{Target, Write};
use super::trigger::WriteEvents;
use super::with::pop_with;
use super::{Binder, set_returning};

impl Binder<'_> {
    /// Binds an INSERT.
    pub(super) fn bind_insert(
        &mut self,
        insert: &ast::Insert,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let TableObject::TableName(target) = &insert.table else {
            return Err(SqlError::unsupported("INSERT into a non-table target"));
        };
        let target = self.bind_target(target, Write::Insert)?;
        let table = &target;
        let implicit = insert.columns.is_empty();
        let width = match insert.source.as_deref().map(|query| &*query.body) {
            // Without a column list, a short row leaves the last columns to their defaults.
            Some(SetExpr::Values(values))
                if implicit
                    && !values.rows.is_empty()
                    && insert.source.as_deref().is_some_and(is_plain) =>
            {
                self.expand_row_variables(&values.rows[0].content)?.len()
            }
            Some(_) => usize::MAX,
            None => 0,
        };
        let targets = target_columns(&self.origin.source_map, &target, &insert.columns, width)?;
        let written: Vec<usize> = targets.iter().take(width).map(|target| target.column).collect();
        self.require_written(&target, Privileges::INSERT, &written);
        let before = match &insert.source {
            Some(query) => self.push_with(query.with.as_ref())?,
            None => self.push_with(None)?,
        };
        let input = match insert.source.as_deref() {
            None => {
                let rows = vec![self.default_values(table)?];
                Node::Values(node::Values { rows, types: types_of(table) })
            }
            Some(query) => match &*query.body {
                SetExpr::Values(values) if is_plain(query) => {
                    self.insert_values(table, &targets, values, implicit)?
                }
                _ => self.insert_query(table, &targets, query, implicit)?,
            },
        };
        pop_with(&mut self.subplans, before);
        let item = match &insert.table_alias {
            Some(alias) => target.aliased(name::fold(&alias.alias)),
            None => target.item(),
        };
        let on_conflict = match &insert.on {
            None => None,
            Some(OnInsert::OnConflict(conflict)) => {
                Some(self.bind_on_conflict(&target, &item, conflict)?)
            }
            Some(_) => {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "syntax error at or near \"DUPLICATE\"",
                ));
            }
        };
        let mut writes = WriteEvents::of(Event::Insert);
        if let Some(assignments) =
            on_conflict.as_ref().and_then(|conflict| conflict.update.as_ref())
        {
            writes = writes.and(WriteEvents::update(assignments));
        }
        let mut rules = self.bind_write_rules(&target, &writes)?;
        let mut scope = target.scope(item);
        if on_conflict.is_some() {
            add_upsert_xmax(&mut scope);
        }
        let Returning { exprs: returning, columns, reads_versions } =
            self.bind_returning(&target, insert.returning.as_deref(), scope)?;
        rules.returns_versions = reads_versions;
        rules.policies = self.insert_checks(&target, on_conflict.as_ref(), returning.as_deref())?;
        let leaves = match target.family() {
            Some(family) => {
                let arbiter = on_conflict.as_ref().and_then(|conflict| conflict.index);
                Some(Arc::new(self.bind_leaves(family, arbiter, true, &writes)?))
            }
            None => None,
        };
        let (table, input) = (target.into_table(), Box::new(input));
        let insert = node::Insert { table, input, rules, leaves, on_conflict, returning };
        Ok((Node::Insert(insert), columns))
    }

    /// Returns the identity column of an ancestor that fills a partition's column, as it does from
    /// PostgreSQL 17 on. In PostgreSQL 15 the column is NULL, which a trigger may rely on.
    fn inherited_identity(
        &mut self,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
    ) -> SqlResult<Option<ColumnDescriptor>> {
        let parent_of = |table: &TableDescriptor| {
            table.family.parents.first().copied().filter(|_| table.family.is_partition)
        };
        let mut next = parent_of(table).filter(|_| {
            column.default.is_none()
                && column.not_null
                && self.resolver.catalog.postgres_version() > PostgresVersion::V15
        });
        while let Some(id) = next {
            let Some(parent) = self.resolver.catalog.table_by_id(id)? else { break };
            self.resolver.depend(&parent);
            let own = parent.columns.iter().find(|own| !own.hidden && own.name == column.name);
            if let Some(own) = own.filter(|own| own.identity.is_some()) {
                return Ok(Some(own.clone()));
            }
            next = parent_of(&parent);
        }
        Ok(None)
    }

    /// The default of each column.
    pub(super) fn default_values(&mut self, target: &Target) -> SqlResult<Vec<Expr>> {
        let default = |(at, column): (usize, &ColumnDescriptor)| match target.inserted_default(at) {
            None => match self.inherited_identity(target, column)? {
                Some(identity) => self.default_of(&identity),
                None => self.default_of(column),
            },
            Some(text) => {
                self.default_of(&ColumnDescriptor { default: Some(text.clone()), ..column.clone() })
            }
        };
        target.columns.iter().enumerate().map(default).collect()
    }

    fn insert_values(
        &mut self,
        table: &Target,
        targets: &[InsertColumn],
        values: &ast::Values,
        implicit: bool,
    ) -> SqlResult<Node> {
        let default = self.default_values(table)?;
        let clause = if values.rows.len() == 1 { Clause::InsertedRow } else { Clause::Values };
        let level = Level::new(Scope::default(), clause);
        let mut width = None;
        let (mut rows, mut level) = self.within(level, |binder| {
            let mut rows = Vec::with_capacity(values.rows.len());
            for row in &values.rows {
                let row = binder.expand_row_variables(&row.content)?;
                let row: &[ast::Expr] = &row;
                if row.len() != *width.get_or_insert(row.len()) {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        "VALUES lists must all be the same length",
                    )
                    .at_if(row.first().and_then(|expr| binder.pos(expr))));
                }
                let mut full = default.clone();
                binder.insert_row(table, targets, row, implicit, &mut full)?;
                rows.push(full);
            }
            Ok(rows)
        })?;
        if let (false, [row]) = (level.sets.is_empty(), rows.as_mut_slice()) {
            let one = Node::Values(node::Values { rows: vec![Vec::new()], types: Vec::new() });
            let node = set_returning::expand(one, &mut level, &|_| true);
            set_returning::place(row.iter_mut().collect(), &level);
            let exprs = std::mem::take(row);
            return Ok(Node::Project(node::Project { input: Box::new(node), exprs }));
        }
        let written: Vec<usize> =
            targets.iter().take(width.unwrap_or(0)).map(|it| it.column).collect();
        Ok(in_written_order(rows, types_of(table), &written))
    }

    /// Expands row variables such as `new.*` into their fields.
    fn expand_row_variables<'v>(
        &mut self,
        values: &'v [ast::Expr],
    ) -> SqlResult<Cow<'v, [ast::Expr]>> {
        let is_row = |value: &ast::Expr| matches!(value, ast::Expr::QualifiedWildcard(..));
        if !values.iter().any(is_row) {
            return Ok(Cow::Borrowed(values));
        }
        let mut spread = Vec::with_capacity(values.len());
        for value in values {
            let fields = match value {
                ast::Expr::QualifiedWildcard(table, _) => self.fields_of_argument(table)?,
                _ => None,
            };
            spread.extend(fields.unwrap_or_else(|| vec![value.clone()]));
        }
        Ok(Cow::Owned(spread))
    }

    /// Binds a VALUES row into `full`, which initially holds the defaults.
    pub(super) fn insert_row(
        &mut self,
        table: &Arc<TableDescriptor>,
        targets: &[InsertColumn],
        row: &[ast::Expr],
        implicit: bool,
        full: &mut [Expr],
    ) -> SqlResult<()> {
        check_count(&self.origin.source_map, row.len(), targets, row, implicit)?;
        for (at, (expr, target)) in row.iter().zip(targets).enumerate() {
            if is_default(expr) {
                target.check_no_default()?;
                continue;
            }
            let Some(column) = table.columns.get(target.column) else { continue };
            if ignores_value(&self.origin.source_map, column) {
                continue;
            }
            self.check_may_insert(column)?;
            let (bound, place) = self.located(expr)?;
            let slot = full.get_mut(target.column);
            let slot = slot.ok_or_else(|| SqlError::internal("target column missing from row"))?;
            *slot = match target.part.is_empty() {
                true => self.assign(bound, &column.name, column.ty, place)?,
                false => {
                    let before = first_part(&targets[..at], target, slot, column.ty);
                    let ty = target.column_type(column.ty, &targets[at + 1..]);
                    let column = (column.name.as_str(), ty);
                    self.assign_to_path(column, before, &target.part, (bound, place))?
                }
            };
        }
        Ok(())
    }

    fn insert_query(
        &mut self,
        table: &Target,
        targets: &[InsertColumn],
        query: &ast::Query,
        implicit: bool,
    ) -> SqlResult<Node> {
        let wanted = |target: &InsertColumn| {
            Some(part_type(table.columns.get(target.column)?.ty, &target.part))
        };
        let wanted: Vec<SqlType> = targets.iter().filter_map(wanted).collect();
        let plain = ast::Query { with: None, ..query.clone() };
        let (node, columns) = self.query(&plain, Some(&wanted))?;
        check_count(&self.origin.source_map, columns.len(), targets, &[], implicit)?;
        let mut exprs = self.default_values(table)?;
        for (slot, (output, target)) in columns.iter().zip(targets).enumerate() {
            let Some(column) = table.columns.get(target.column) else { continue };
            if ignores_value(&self.origin.source_map, column) {
                continue;
            }
            self.check_may_insert(column)?;
            let value = Expr::Slot(slot, output.ty);
            let place = exprs.get_mut(target.column);
            let place =
                place.ok_or_else(|| SqlError::internal("target column missing from row"))?;
            *place = match target.part.is_empty() {
                true => self.assign(value, &column.name, column.ty, None)?,
                false => {
                    let before = first_part(&targets[..slot], target, place, column.ty);
                    let ty = target.column_type(column.ty, &targets[slot + 1..]);
                    let column = (column.name.as_str(), ty);
                    self.assign_to_path(column, before, &target.part, (value, None))?
                }
            };
        }
        Ok(Node::Project(node::Project { input: Box::new(node), exprs }))
    }

    fn bind_on_conflict(
        &mut self,
        target: &Target,
        item: &Item,
        conflict: &ast::OnConflict,
    ) -> SqlResult<OnConflict> {
        let (index, candidates) =
            self.infer_arbiter(target, item, conflict.conflict_target.as_ref())?;
        if target.view_name().is_none() {
            self.require_arbiter(target, index);
        }
        let update = match &conflict.action {
            OnConflictAction::DoNothing => {
                return Ok(OnConflict { index, candidates, update: None, condition: None });
            }
            OnConflictAction::DoUpdate(update) => update,
        };
        if index.is_none() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "ON CONFLICT DO UPDATE requires inference specification or constraint name",
            )
            .hint("For example, ON CONFLICT (column_name)."));
        }
        let mut scope = target.scope(item.clone());
        scope.append(target.scope(Item::derived("excluded".to_owned())))?;
        let level = Level::new(scope, Clause::Set);
        let ((assignments, condition), _) = self.within(level, |binder| {
            let assignments = binder.bind_assignments(target, &update.assignments)?;
            binder.clause(Clause::Where);
            let condition = match &update.selection {
                None => None,
                Some(condition) => {
                    let (condition, place) = binder.located(condition)?;
                    Some(binder.boolean(condition, "WHERE", place)?)
                }
            };
            Ok((assignments, condition))
        })?;
        Ok(OnConflict { index, candidates, update: Some(assignments), condition })
    }
}

/// Returns the node of complete rows. As in PostgreSQL, a list of several rows evaluates each row's
/// `written` columns in their order, and then the other defaults, which calls such as `currval` notice.
fn in_written_order(mut rows: Vec<Vec<Expr>>, types: Vec<SqlType>, written: &[usize]) -> Node {
    let has_effects = |row: &Vec<Expr>| written.iter().any(|at| row[*at].has_effects());
    if rows.len() < 2 || !rows.iter().any(has_effects) {
        return Node::Values(node::Values { rows, types });
    }
    let mut order: Vec<usize> = Vec::with_capacity(types.len());
    for column in written.iter().copied().chain(0..types.len()) {
        if !order.contains(&column) {
            order.push(column);
        }
    }
    if order.is_sorted() {
        return Node::Values(node::Values { rows, types });
    }
    let nothing = || Expr::Const(Datum::Null, SqlType::Unknown);
    for row in &mut rows {
        *row = order.iter().map(|at| std::mem::replace(&mut row[*at], nothing())).collect();
    }
    let mut exprs = vec![nothing(); types.len()];
    for (slot, at) in order.iter().enumerate() {
        exprs[*at] = Expr::Slot(slot, types[*at]);
    }
    let types = order.iter().map(|at| types[*at]).collect();
    let input = Box::new(Node::Values(node::Values { rows, types }));
    Node::Project(node::Project { input, exprs })
}

/// Resolves the target column list, which defaults to all visible columns. A view's computed
/// column ends that list if the `width` values of a row do not reach it.
pub(super) fn target_columns(
    source_map: &SourceMap,
    target: &Target,
    names: &[ast::ObjectName],
    width: usize,
) -> SqlResult<Vec<InsertColumn>> {
    if names.is_empty() {
        let whole = |column| InsertColumn { column, part: Vec::new(), position: None };
        let all = target
            .all_columns()
            .into_iter()
            .take_while(|(at, place)| place.is_some() || *at < width);
        let column = |(at, place): (usize, Option<usize>)| {
            place.map(whole).ok_or_else(|| target.refuse(at, Write::Insert))
        };
        return all.map(column).collect();
    }
    let mut targets: Vec<InsertColumn> = Vec::new();
    for column in names {
        let position = source_map.of_name(column);
        let (column, part) = assigned_part(source_map, target, column)?;
        let column = name::parts(&column)?.pop().unwrap_or_default();
        let index = target.column(&column, position, Write::Insert)?;
        let is_whole = |target: &InsertColumn| target.part.is_empty() || part.is_empty();
        if targets.iter().any(|target| target.column == index && is_whole(target)) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{column}\" specified more than once"),
            )
            .at_if(position));
        }
        targets.push(InsertColumn { column: index, part, position });
    }
    Ok(targets)
}

/// Returns whether OVERRIDING USER VALUE discards the value for this column.
fn ignores_value(source_map: &SourceMap, column: &ColumnDescriptor) -> bool {
    column.identity.is_some() && source_map.overriding() == Some(Overriding::User)
}

/// Checks the number of values. A short row is allowed only without a column list.
fn check_count(
    source_map: &SourceMap,
    count: usize,
    targets: &[InsertColumn],
    row: &[ast::Expr],
    implicit: bool,
) -> SqlResult<()> {
    if count > targets.len() {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "INSERT has more expressions than target columns",
        )
        .at_if(row.get(targets.len()).and_then(|expr| source_map.of_expr(expr))));
    }
    if count < targets.len() && !implicit {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "INSERT has more target columns than expressions",
        )
        .at_if(targets.get(count).and_then(|target| target.position)));
    }
    Ok(())
}

/// An INSERT target: a column or part of one.
pub(crate) struct InsertColumn {
    /// The column's position.
    pub(crate) column: usize,
    /// The subscripts and fields after the column name; empty for the whole column.
    part: Vec<ast::AccessExpr>,
    /// The source position, if listed explicitly.
    position: Option<u32>,
}

impl InsertColumn {
    /// Fails with 0A000 if DEFAULT targets an element or field.
    fn check_no_default(&self) -> SqlResult<()> {
        let text = match self.part.last() {
            None => return Ok(()),
            Some(ast::AccessExpr::Subscript(_)) => "cannot set an array element to DEFAULT",
            Some(ast::AccessExpr::Dot(_)) => "cannot set a subfield to DEFAULT",
        };
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(self.position))
    }

    /// Returns the type after this assignment. Domain checks wait until the column's last part is
    /// assigned.
    fn column_type(&self, ty: SqlType, later: &[InsertColumn]) -> SqlType {
        match later.iter().any(|other| other.column == self.column) {
            true => ty.underlying(),
            false => ty,
        }
    }
}

/// Returns the value to assign into: the result of earlier partial assignments, or NULL.
fn first_part(
    before: &[InsertColumn],
    target: &InsertColumn,
    made: &mut Expr,
    ty: SqlType,
) -> Expr {
    let nothing = Expr::Const(Datum::Null, ty.underlying());
    match before.iter().any(|other| other.column == target.column) {
        true => std::mem::replace(made, nothing),
        false => nothing,
    }
}

/// The type of a part of a value.
fn part_type(ty: SqlType, part: &[ast::AccessExpr]) -> SqlType {
    let mut ty = ty;
    let mut part = part;
    while let Some(first) = part.first() {
        let is_place = |access: &&ast::AccessExpr| matches!(access, ast::AccessExpr::Subscript(_));
        let count = part.iter().take_while(is_place).count();
        let is_slice = part[..count].iter().any(|access| {
            matches!(access, ast::AccessExpr::Subscript(ast::Subscript::Slice { .. }))
        });
        match (first, ty.underlying()) {
            (ast::AccessExpr::Dot(ast::Expr::Identifier(name)), SqlType::Composite(composite)) => {
                let name = name::fold(name);
                let composite = composite.get();
                let field = composite.fields.iter().find(|field| *field.name == *name);
                ty = field.map_or(ty, |field| field.ty);
                part = &part[1..];
            }
            (ast::AccessExpr::Subscript(_), array) => {
                ty = if is_slice { array } else { array.element().unwrap_or(ty) };
                part = &part[count..];
            }
            // The assignment reports the error later.
            _ => return ty,
        }
    }
    ty
}

fn types_of(table: &TableDescriptor) -> Vec<SqlType> {
    table.columns.iter().map(|column| column.ty).collect()
}

/// Returns whether the query has no ORDER BY, LIMIT or FETCH.
fn is_plain(query: &ast::Query) -> bool {
    query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none()
}
