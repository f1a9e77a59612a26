//! INSERT.

use std::borrow::Cow;
use std::sync::Arc;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::system::PostgresVersion;
use sql_parse::syntax::{self, AssignedColumn, Body, Overriding, Step};

use sql_plan::{Expr, Node, OnConflict, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::level::{Clause, Level};
use super::returning::{Returning, is_default};
use super::scope::{Item, Scope};
use super::system_column::add_upsert_xmax;
use super::target::{Target, Write};
use super::trigger::WriteEvents;
use super::with::pop_with;
use super::{Binder, set_returning, tenant_id};

impl Binder<'_> {
    /// Binds an INSERT.
    pub(super) fn bind_insert(
        &mut self,
        insert: &syntax::Insert,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let target = self.bind_target(&insert.target, Write::Insert)?;
        let table = &target;
        let width = match &insert.source {
            // Without a column list, a short row leaves the last columns to their defaults.
            Some(query)
                if insert.columns.is_empty()
                    && let Some([first, ..]) = plain_values(query) =>
            {
                self.expand_row_variables(first)?.len()
            }
            Some(_) => usize::MAX,
            None => 0,
        };
        let targets = InsertColumns::new(&target, &insert.columns, insert.overriding, width)?;
        let written: Vec<usize> = targets.written(width);
        self.require_written(&target, Privileges::INSERT, &written);
        let before = match &insert.source {
            Some(query) => self.push_with(query.with.as_ref())?,
            None => self.push_with(None)?,
        };
        let input = match &insert.source {
            None => {
                let rows = vec![self.default_values(table)?];
                Node::Values(node::Values { rows, types: types_of(table) })
            }
            Some(query) => match plain_values(query) {
                Some(values) => self.insert_values(table, &targets, values)?,
                None => self.insert_query(table, &targets, query)?,
            },
        };
        let input = tenant_id::in_input(table, input);
        pop_with(&mut self.subplans, before);
        let item = target.written_item(&insert.target);
        let on_conflict =
            insert.on_conflict.as_ref().map(|it| self.bind_on_conflict(&target, &item, it));
        let on_conflict = on_conflict.transpose()?;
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
            self.bind_returning(&target, insert.returning.as_ref(), scope)?;
        rules.returns_versions = reads_versions;
        rules.policies = self.insert_checks(&target, on_conflict.as_ref(), returning.as_deref())?;
        let leaves = match target.family() {
            Some(family) => {
                let arbiter = on_conflict.as_ref().and_then(|conflict| conflict.index);
                Some(Arc::new(self.bind_leaves(family, arbiter, true, &writes)?))
            }
            None => None,
        };
        let table = target.into_table();
        let input = Box::new(input);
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
        targets: &InsertColumns<'_>,
        values: &[Vec<syntax::Expr>],
    ) -> SqlResult<Node> {
        let default = self.default_values(table)?;
        let clause = if values.len() == 1 { Clause::InsertedRow } else { Clause::Values };
        let level = Level::new(Scope::default(), clause);
        let mut width = None;
        let (mut rows, mut level) = self.within(level, |binder| {
            let mut rows = Vec::with_capacity(values.len());
            for row in values {
                let row = binder.expand_row_variables(row)?;
                let row: &[syntax::Expr] = &row;
                if row.len() != *width.get_or_insert(row.len()) {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        "VALUES lists must all be the same length",
                    )
                    .at_if(row.first().and_then(|expr| expr.position())));
                }
                let mut full = default.clone();
                binder.insert_row(table, targets, row, &mut full)?;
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
        let written: Vec<usize> = targets.written(width.unwrap_or(0));
        Ok(in_written_order(rows, types_of(table), &written))
    }

    /// Expands row variables such as `new.*` into their fields.
    fn expand_row_variables<'v>(
        &mut self,
        values: &'v [syntax::Expr],
    ) -> SqlResult<Cow<'v, [syntax::Expr]>> {
        let is_row = |value: &syntax::Expr| matches!(value, syntax::Expr::WholeRow(_));
        if !values.iter().any(is_row) {
            return Ok(Cow::Borrowed(values));
        }
        let mut spread = Vec::with_capacity(values.len());
        for value in values {
            let fields = match value {
                syntax::Expr::WholeRow(table) => self.fields_of_argument(table)?,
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
        columns: &InsertColumns<'_>,
        row: &[syntax::Expr],
        full: &mut [Expr],
    ) -> SqlResult<()> {
        columns.check_count(row.len(), row)?;
        let targets = &columns.list;
        let overriding = columns.overriding;
        for (at, (expr, target)) in row.iter().zip(targets).enumerate() {
            if is_default(expr) {
                target.check_no_default()?;
                continue;
            }
            let Some(column) = table.columns.get(target.column) else { continue };
            if ignores_value(overriding, column) {
                continue;
            }
            self.check_may_insert(column, overriding)?;
            let (bound, place) = self.located(expr)?;
            let slot = full.get_mut(target.column);
            let slot = slot.ok_or_else(|| SqlError::internal("target column missing from row"))?;
            *slot = match target.part.is_empty() {
                true => self.assign(bound, &column.name, column.ty, place)?,
                false => {
                    let before = first_part(&targets[..at], target, slot, column.ty);
                    let ty = target.column_type(column.ty, &targets[at + 1..]);
                    let column = (column.name.as_str(), ty);
                    self.assign_to_path(column, before, target.part, (bound, place))?
                }
            };
        }
        Ok(())
    }

    fn insert_query(
        &mut self,
        table: &Target,
        inserted: &InsertColumns<'_>,
        query: &syntax::Query,
    ) -> SqlResult<Node> {
        let targets = &inserted.list;
        let overriding = inserted.overriding;
        let wanted = |target: &InsertColumn<'_>| {
            Some(part_type(table.columns.get(target.column)?.ty, target.part))
        };
        let wanted: Vec<SqlType> = targets.iter().filter_map(wanted).collect();
        let plain = syntax::Query { with: None, ..query.clone() };
        let (node, columns) = self.query(&plain, Some(&wanted))?;
        inserted.check_count(columns.len(), &[])?;
        let mut exprs = self.default_values(table)?;
        for (slot, (output, target)) in columns.iter().zip(targets).enumerate() {
            let Some(column) = table.columns.get(target.column) else { continue };
            if ignores_value(overriding, column) {
                continue;
            }
            self.check_may_insert(column, overriding)?;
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
                    self.assign_to_path(column, before, target.part, (value, None))?
                }
            };
        }
        Ok(Node::Project(node::Project { input: Box::new(node), exprs }))
    }

    fn bind_on_conflict(
        &mut self,
        target: &Target,
        item: &Item,
        conflict: &syntax::OnConflict,
    ) -> SqlResult<OnConflict> {
        let (index, candidates) = self.infer_arbiter(target, item, conflict.target.as_ref())?;
        if target.view_name().is_none() {
            self.require_arbiter(target, index);
        }
        let Some(update) = &conflict.update else {
            return Ok(OnConflict { index, candidates, update: None, condition: None });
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
            let condition = match &update.filter {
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

/// The columns that an INSERT, or such a clause of MERGE, gives values to.
pub(super) struct InsertColumns<'s> {
    list: Vec<InsertColumn<'s>>,
    /// True without a column list, when a row may be shorter than `list`.
    is_implicit: bool,
    overriding: Option<Overriding>,
}

impl<'s> InsertColumns<'s> {
    /// Resolves the column list, which defaults to all visible columns. A view's computed column
    /// ends that list if the `width` values of a row do not reach it.
    pub(super) fn new(
        target: &Target,
        written: &'s [AssignedColumn],
        overriding: Option<Overriding>,
        width: usize,
    ) -> SqlResult<Self> {
        let mut list: Vec<InsertColumn<'s>> = Vec::new();
        if written.is_empty() {
            for (at, place) in target.all_columns() {
                match place {
                    Some(column) => list.push(InsertColumn { column, part: &[], position: None }),
                    None if at < width => return Err(target.refuse(at, Write::Insert)),
                    None => break,
                }
            }
        }
        for assigned in written {
            let position = assigned.column.position;
            // A dotted name means `column.field` only if it starts with a column.
            let (name, part) = match assigned.last_of_dotted() {
                Some(last) if target.find(&assigned.column.name).is_none() => (&last.name, &[][..]),
                _ => (&assigned.column.name, &assigned.steps[..]),
            };
            let column = target.column(name, position, Write::Insert)?;
            let is_whole = |other: &InsertColumn<'_>| other.part.is_empty() || part.is_empty();
            if list.iter().any(|other| other.column == column && is_whole(other)) {
                let text = format!("column \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text).at_if(position));
            }
            list.push(InsertColumn { column, part, position });
        }
        Ok(InsertColumns { list, is_implicit: written.is_empty(), overriding })
    }

    /// Returns the positions of the columns that a row of `width` values fills.
    pub(super) fn written(&self, width: usize) -> Vec<usize> {
        self.list.iter().take(width).map(|target| target.column).collect()
    }

    /// Checks the number of values.
    fn check_count(&self, count: usize, row: &[syntax::Expr]) -> SqlResult<()> {
        if count > self.list.len() {
            let text = "INSERT has more expressions than target columns";
            let position = row.get(self.list.len()).and_then(syntax::Expr::position);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        if let Some(unfilled) = self.list.get(count).filter(|_| !self.is_implicit) {
            let text = "INSERT has more target columns than expressions";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(unfilled.position));
        }
        Ok(())
    }
}

/// Returns whether OVERRIDING USER VALUE discards the value for this column.
fn ignores_value(overriding: Option<Overriding>, column: &ColumnDescriptor) -> bool {
    column.identity.is_some() && overriding == Some(Overriding::User)
}

/// An INSERT target: a column or part of one.
struct InsertColumn<'s> {
    /// The column's position.
    column: usize,
    /// The subscripts and fields after the column name; empty for the whole column.
    part: &'s [Step],
    /// The source position, if listed explicitly.
    position: Option<u32>,
}

impl InsertColumn<'_> {
    /// Fails with 0A000 if DEFAULT targets an element or field.
    fn check_no_default(&self) -> SqlResult<()> {
        let text = match self.part.last() {
            None => return Ok(()),
            Some(Step::Subscript(_)) => "cannot set an array element to DEFAULT",
            Some(Step::Field(_)) => "cannot set a subfield to DEFAULT",
        };
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(self.position))
    }

    /// Returns the type after this assignment. Domain checks wait until the column's last part is
    /// assigned.
    fn column_type(&self, ty: SqlType, later: &[InsertColumn<'_>]) -> SqlType {
        match later.iter().any(|other| other.column == self.column) {
            true => ty.underlying(),
            false => ty,
        }
    }
}

/// Returns the value to assign into: the result of earlier partial assignments, or NULL.
fn first_part(
    before: &[InsertColumn<'_>],
    target: &InsertColumn<'_>,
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
fn part_type(ty: SqlType, part: &[Step]) -> SqlType {
    let mut ty = ty;
    let mut part = part;
    while let Some(first) = part.first() {
        let is_place = |access: &&Step| matches!(access, Step::Subscript(_));
        let count = part.iter().take_while(is_place).count();
        let is_slice = part[..count]
            .iter()
            .any(|access| matches!(access, Step::Subscript(syntax::Subscript::Slice { .. })));
        match (first, ty.underlying()) {
            (Step::Field(name), SqlType::Composite(composite)) => {
                let composite = composite.get();
                let field = composite.fields.iter().find(|field| *field.name == *name.name);
                ty = field.map_or(ty, |field| field.ty);
                part = &part[1..];
            }
            (Step::Subscript(_), array) => {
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

/// Returns the rows of a VALUES list without ORDER BY, LIMIT, FETCH or OFFSET.
fn plain_values(query: &syntax::Query) -> Option<&[Vec<syntax::Expr>]> {
    let Body::Values(rows) = &query.body else { return None };
    (query.order.is_empty() && !query.is_limited()).then_some(rows)
}
