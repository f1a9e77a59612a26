//! The FROM clause: tables, subqueries, functions and LATERAL.

mod sql_json;
mod system_views;
mod value_function;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::function::{Function, ParamType};
use sql_parse::FunctionAlias;
use sql_parse::syntax::{
    self, AliasColumn, Argument, FromItem, FunctionItem, FunctionSource, JoinTree, Name, Value,
};
use sql_plan::node::{self, SetCall};
use sql_plan::{Expr, JoinKind, Node, RowLock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType};

use super::function_columns::{populated_domain, reads_rows};
use super::join::{Source, move_outer, pair, reads_row};
use super::level::{Clause, Level};
use super::lock::with_boundary;
use super::policy::RowUse;
use super::scope::{Item, Scope};
use super::udf::Callee;
use super::view::relation_columns;
use super::with::CteReference;
use super::{Binder, Functions};

impl Binder<'_> {
    /// Binds FROM. A missing clause yields one empty row.
    pub(crate) fn from(&mut self, from: &[JoinTree]) -> SqlResult<(Node, Scope)> {
        let mut result: Option<Source> = None;
        for tables in from {
            let left = result.as_ref().map(|source| &source.scope);
            let next = self.table_with_joins(tables, left)?;
            result = Some(match result {
                None => next,
                Some(left) => self.cross(left, next)?,
            });
        }
        Ok(match result {
            Some(source) => (source.node, source.scope),
            None => (
                Node::Values(node::Values { rows: vec![Vec::new()], types: Vec::new() }),
                Scope::default(),
            ),
        })
    }

    /// Cross joins two items.
    pub(crate) fn cross(&mut self, left: Source, right: Source) -> SqlResult<Source> {
        self.budget.joined()?;
        let mut scope = left.scope;
        scope.append(right.scope)?;
        let node = pair(JoinKind::Inner, left.node, right.node, right.lateral, None);
        Ok(Source { node, scope, lateral: left.lateral })
    }

    /// Binds a table and its joins. `left` is the scope visible to LATERAL items.
    pub(crate) fn table_with_joins(
        &mut self,
        tables: &JoinTree,
        left: Option<&Scope>,
    ) -> SqlResult<Source> {
        self.in_join(tables, false, |binder| binder.join_tree(tables, left))
    }

    fn join_tree(&mut self, tables: &JoinTree, left: Option<&Scope>) -> SqlResult<Source> {
        let mut source = self.factor(&tables.first, left)?;
        let sees_left = left.is_some_and(|left| !left.items.is_empty())
            && tables.joins.iter().any(|join| may_be_lateral(&join.item));
        if !source.lateral && !sees_left {
            return self.joins(source, &tables.joins);
        }
        // The whole join tree becomes the inner side of an Apply, one correlation level deeper.
        if !source.lateral {
            move_outer(&mut source.node, 1);
        }
        let mut before = Level::new(left.cloned().unwrap_or_default(), Clause::From);
        before.closed = true;
        before.is_before = true;
        let mut source = self.within(before, |binder| binder.joins(source, &tables.joins))?.0;
        source.lateral = reads_row(&mut source.node);
        if !source.lateral {
            move_outer(&mut source.node, -1);
        }
        Ok(source)
    }

    /// Binds a lateral item, which also sees the items that precede its enclosing join.
    fn laterally<T>(
        &mut self,
        level: Level,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let count = self.levels.iter().rev().take_while(|level| level.is_before).count();
        let from = self.levels.len() - count;
        self.levels[from..].iter_mut().for_each(|level| level.closed = false);
        let result = self.within(level, run);
        self.levels[from..].iter_mut().for_each(|level| level.closed = true);
        Ok(result?.0)
    }

    fn joins(&mut self, mut source: Source, joins: &[syntax::Join]) -> SqlResult<Source> {
        for join in joins {
            source = self.deeper(|binder| binder.bind_join(source, join))?;
        }
        Ok(source)
    }

    /// Binds one FROM item.
    pub(crate) fn factor(&mut self, factor: &FromItem, left: Option<&Scope>) -> SqlResult<Source> {
        match factor {
            FromItem::Table(table) => self.table_item(table),
            FromItem::Function(item) => self.function_item(item, left),
            FromItem::Subquery { is_lateral: lateral, query: subquery, alias } => {
                let before = left.filter(|_| !*lateral);
                let left = left.filter(|_| *lateral);
                let lateral = left.is_some();
                let inherited = self.locking.within(alias.as_ref());
                let outer = std::mem::replace(&mut self.locking, inherited);
                let bound = match left {
                    Some(left) => {
                        let level = Level::new(left.clone(), Clause::From);
                        self.laterally(level, |b| b.query(subquery, None))
                    }
                    None => self.with_lateral_hint(before, |b| b.query(subquery, None)),
                };
                self.locking = outer;
                let (node, columns) = bound?;
                let node = if subquery.locks.is_empty() { node } else { with_boundary(node) };
                let mut scope = Scope::default();
                scope.add(
                    Item::derived(String::new()),
                    columns.iter().map(|c| (c.name.clone(), c.ty, c.source, false)),
                );
                for (entry, column) in scope.entries.iter_mut().zip(columns) {
                    entry.fields = column.fields;
                }
                rename(&mut scope, alias.as_ref())?;
                Ok(Source { node, scope, lateral })
            }
            FromItem::Joined { tree, alias } => {
                let mut source = self.in_join(tree, alias.is_some(), |binder| {
                    binder.deeper(|b| b.join_tree(tree, left))
                })?;
                if let Some(alias) = alias {
                    let mut entries = Vec::new();
                    for index in &source.scope.star {
                        if let Some(entry) = source.scope.entries.get(*index) {
                            entries.push(entry.clone());
                        }
                    }
                    source.scope.items = vec![Item::derived(String::new())];
                    for entry in entries.iter_mut().chain(&mut source.scope.shadow_columns) {
                        entry.table = Some(0);
                        entry.qualified = false;
                    }
                    source.scope.star = (0..entries.len()).collect();
                    source.scope.entries = entries;
                    self.rename_join(&mut source.scope, alias, rename)?;
                }
                Ok(source)
            }
        }
    }

    /// Binds a FROM item that is a name.
    fn table_item(&mut self, written: &syntax::Table) -> SqlResult<Source> {
        let syntax::Table { name, alias, sample, .. } = written;
        if let Some(rows) = self.shown_rows(name, alias.as_ref())? {
            return Ok(rows);
        }
        if let Some(mut row) = self.bind_value_function_item(written)? {
            rename(&mut row.scope, alias.as_ref())?;
            return Ok(row);
        }
        let row_use = self.row_use(written);
        let outer_use = std::mem::replace(&mut self.access.policies.view_use, row_use);
        let source = self.named_table(name, written.is_only);
        self.access.policies.view_use = outer_use;
        let mut source = source?;
        // A write through a view needs the view's columns as plain slots.
        if row_use != RowUse::Write
            && let Some(Item { table: Some(table), oid, .. }) = source.scope.items.first()
        {
            source.scope.virtual_values = self.virtual_values(table, oid.is_some())?;
        }
        rename(&mut source.scope, alias.as_ref())?;
        self.record_table_alias(&mut source.scope, name, alias.as_ref())?;
        let named = source.scope.items.first().map(|item| item.name.as_str());
        let wanted = named.and_then(|name| self.locking.of(name));
        let table = source.scope.items.first().and_then(|item| item.table.clone());
        if let (Some(_), Some(table)) = (wanted, table) {
            self.require_on(&table, Privileges::UPDATE);
        }
        match &mut source.node {
            Node::Scan(node::Scan { lock, .. }) => *lock = wanted,
            Node::VirtualScan(node::VirtualScan { table, .. }) if wanted.is_some() => {
                let what = format!("a row lock on \"{}\"", table.name);
                return Err(SqlError::unsupported(what));
            }
            Node::VirtualScan(_) | Node::CteScan(_) => {}
            node if source.scope.items.iter().any(|i| i.table.is_some()) => {
                // Locking a view locks the rows of its underlying tables.
                if let Some(wanted) = wanted
                    && !lock_rows(node, wanted)
                {
                    return Err(SqlError::unsupported("a row lock on this view"));
                }
                if wanted.is_some() {
                    self.require_locks_behind(node);
                }
            }
            _ => {}
        }
        if let Some(sample) = sample {
            let has_family = source.scope.items.iter().any(|item| item.oid.is_some());
            if !has_family && !matches!(source.node, Node::Scan(_)) {
                let text =
                    "TABLESAMPLE clause can only be applied to tables and materialized views";
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            source.node = self.sample(source.node, sample)?;
        }
        self.protect_read(&mut source.node, &source.scope, row_use)?;
        Ok(source)
    }

    /// Resolves a name as a trigger transition table.
    fn shown_rows(
        &mut self,
        written: &Name,
        alias: Option<&syntax::Alias>,
    ) -> SqlResult<Option<Source>> {
        let (Some(arguments), Some(name)) = (self.parameters.arguments, written.unqualified())
        else {
            return Ok(None);
        };
        let is_with = || self.subplans.withs.iter().any(|with| with.name == name);
        let found = arguments.tables.iter().find(|(known, _)| *known == name);
        let Some((_, at)) = found.filter(|_| self.origin.view.is_none() && !is_with()) else {
            return Ok(None);
        };
        let rows = [Argument::Value(Value::Parameter(*at).into())];
        let call = RowSource::Call(Callee::built_in("unnest"), &rows, written.position);
        let mut source = self.function_source(vec![call], Vec::new(), false, None, None, None)?;
        if let Some(item) = source.scope.items.first_mut() {
            item.name = name.to_owned();
        }
        rename(&mut source.scope, alias)?;
        Ok(Some(source))
    }

    /// TABLESAMPLE.
    fn sample(&mut self, input: Node, sample: &syntax::Sample) -> SqlResult<Node> {
        let method = &sample.method;
        if !matches!(method.as_str(), "bernoulli" | "system") {
            let text = format!("tablesample method {method} does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
        }
        let seed = sample.seed.clone().map(syntax::Expr::Literal);
        let level = Level::new(Scope::default(), Clause::From);
        let (exprs, _) = self.within(level, |binder| {
            let mut exprs = Vec::new();
            for expr in [&sample.percent].into_iter().chain(&seed) {
                let (expr, place) = binder.located(expr)?;
                exprs.push(binder.common(expr, SqlType::Float8, "TABLESAMPLE", place)?);
            }
            Ok(exprs)
        })?;
        let mut exprs = exprs.into_iter();
        let percent =
            exprs.next().ok_or_else(|| SqlError::internal("missing TABLESAMPLE percentage"))?;
        let input = Box::new(input);
        let seed = exprs.next();
        Ok(Node::Sample(node::Sample { input, percent, seed }))
    }

    /// A table, or a WITH query of that name.
    fn named_table(&mut self, name: &Name, is_only: bool) -> SqlResult<Source> {
        if name.schema.is_none()
            && let Some(CteReference { node, columns, hidden }) = self.resolve_cte(&name.name)?
        {
            let mut scope = Scope::default();
            scope.add(
                Item::derived(name.name.clone()),
                columns.iter().map(|c| (c.name.clone(), c.ty, c.source, false)),
            );
            for (entry, column) in scope.entries.iter_mut().zip(columns) {
                entry.fields = column.fields;
            }
            scope.star.truncate(scope.star.len() - hidden);
            return Ok(Source { node, scope, lateral: false });
        }
        let table = self.table(name)?;
        self.require_on(&table, Privileges::SELECT);
        let mut scope = Scope::default();
        let item = Item { name: name.name.clone(), ..Item::of(&table) };
        scope.add(item, relation_columns(&self.origin, &table, name));
        let family = match is_only {
            true => None,
            false => self.expand_hierarchy(&table)?,
        };
        let node = match family {
            Some(family) => {
                scope.add_more();
                family.rows(None)
            }
            None => self.relation_rows(&table)?,
        };
        Ok(Source { node, scope, lateral: false })
    }

    fn function_item(&mut self, item: &FunctionItem, left: Option<&Scope>) -> SqlResult<Source> {
        let ordinality = item.ordinality;
        let alias = item.alias.as_ref();
        let call = match &item.source {
            FunctionSource::Call(call) => call,
            FunctionSource::RowsFrom { functions, position } => {
                let mut calls = Vec::new();
                let mut declared = Vec::new();
                for (function, columns) in functions {
                    calls.extend(self.zipped_calls(function)?);
                    declared.resize(calls.len(), self.declared_columns(columns)?);
                }
                return self.function_source(calls, declared, ordinality, alias, left, *position);
            }
        };
        let name = self.callee(&call.name)?;
        let args = &call.args;
        let position = call.name.position;
        if !ordinality && let Some(mut rows) = self.bind_system_view_call(&name, args, position)? {
            rename(&mut rows.scope, alias)?;
            return Ok(rows);
        }
        if let Some(call) = self.json_syntax_of(&name, args, position) {
            let written = sql_json::Written { name: &name.name, call, ordinality, position };
            return self.bind_sql_json_item(&written, alias, left);
        }
        let is_trim =
            name.name == "trim" && name.schema.is_none() && !self.has_leading_rival(&name);
        let name = if is_trim { Callee::built_in("btrim") } else { name };
        self.function_source(row_sources(name, call), Vec::new(), ordinality, alias, left, position)
    }

    /// Returns the calls that a function in ROWS FROM stands for.
    fn zipped_calls<'e>(&mut self, function: &'e syntax::Expr) -> SqlResult<Vec<RowSource<'e>>> {
        if let syntax::Expr::Call(call) = function {
            let name = self.callee(&call.name)?;
            if self.json_syntax_of(&name, &call.args, call.name.position).is_none() {
                return Ok(row_sources(name, call));
            }
        }
        Ok(vec![RowSource::Value(function)])
    }

    /// Binds zipped function calls. `declared` holds each call's ROWS FROM column definition list.
    fn function_source(
        &mut self,
        calls: Vec<RowSource<'_>>,
        declared: Vec<Option<Vec<(String, SqlType)>>>,
        ordinality: bool,
        alias: Option<&syntax::Alias>,
        left: Option<&Scope>,
        position: Option<u32>,
    ) -> SqlResult<Source> {
        let level = Level::new(left.cloned().unwrap_or_default(), Clause::Function);
        let is_only = calls.len() == 1;
        let first = calls.first().map(RowSource::name).unwrap_or_default();
        let written = match is_only {
            true => alias.map(|alias| self.declared_columns(&alias.columns)).transpose()?.flatten(),
            false => None,
        };
        let mut rows = Vec::with_capacity(calls.len());
        let bound = self.laterally(level, |binder| {
            let mut bound = Vec::with_capacity(calls.len());
            let mut start = 0;
            for (at, call) in calls.iter().enumerate() {
                let mut row = SqlType::Unknown;
                let (function, args, columns) = match call {
                    RowSource::Call(name, args, position) => {
                        // A subquery among the arguments calls no procedure.
                        let is_call = std::mem::take(&mut binder.mode.is_call);
                        let args = binder.arguments_of(name, args, *position)?;
                        binder.mode.is_call = is_call;
                        let own = declared.get(at).cloned().flatten().or_else(|| written.clone());
                        binder.table_function(name, args, own, &mut row, *position)?
                    }
                    RowSource::Value(expr) => {
                        let value = binder.expr(expr)?;
                        let value = binder.settle(value, position)?;
                        let columns = vec![(call.name(), value.ty())];
                        (None, vec![value], columns)
                    }
                };
                rows.push((row, start));
                start += columns.len();
                bound.push((call.name(), function, args, columns));
            }
            Ok(bound)
        })?;
        // Functions are implicitly LATERAL, but need an Apply only if they read a preceding item.
        let mut args = bound.iter().flat_map(|(_, _, args, _)| args);
        let lateral = args.any(|arg| !arg.slots().is_empty());
        let is_scalar = matches!(bound.as_slice(), [(_, function, args, columns)]
            if !ordinality && columns.len() == 1 && !returns_rows(function.as_deref(), args));
        let mut columns = Vec::new();
        let mut set_calls = Vec::new();
        let mut row = Vec::new();
        let mut scalars = Vec::new();
        for (name, function, mut args, mut of_function) in bound {
            for arg in &mut args {
                // The arguments were bound over the preceding row, which is now an outer row.
                if lateral {
                    arg.lift(1);
                }
            }
            // A single column goes by the alias, unless it has a name of its own.
            if let (Some(alias), true, [(column, _)]) = (alias, is_only, of_function.as_mut_slice())
                && *column == name
            {
                *column = alias.name.name.clone();
            }
            let slots = of_function.len();
            columns.append(&mut of_function);
            match function {
                Some(function) => {
                    set_calls.push(SetCall { function, args, slots, is_on_demand: false })
                }
                // A scalar function yields one row.
                None if is_only => row = args,
                None => {
                    for (slot, value) in (columns.len() - slots..).zip(args) {
                        set_calls.push(one_row(self.resolver.functions)?);
                        scalars.push((slot, value));
                    }
                }
            }
        }
        if ordinality {
            columns.push(("ordinality".to_owned(), SqlType::Int8));
        }
        let types: Vec<SqlType> = columns.iter().map(|(_, ty)| *ty).collect();
        let inlined = match set_calls.as_slice() {
            [only] if !ordinality => self.inline_table_function(&only.function, &only.args, &types),
            _ => None,
        };
        let node = if let Some(rows) = inlined {
            rows
        } else if set_calls.is_empty() {
            row.extend(ordinality.then_some(Expr::Const(Datum::Int8(1), SqlType::Int8)));
            Node::Values(node::Values { rows: vec![row], types })
        } else {
            self.function_rows(
                node::TableFunction { calls: set_calls, types, ordinality },
                scalars,
            )?
        };
        let mut scope = Scope::default();
        let columns = columns.into_iter().map(|(name, ty)| (name, ty, None, false));
        scope.add(Item { is_scalar, ..Item::derived(first) }, columns);
        if !ordinality && matches!(rows[..], [(SqlType::Composite(_), _)]) {
            scope.keep_field_names();
        }
        rename(&mut scope, alias)?;
        let place = alias.map_or(position, |alias| alias.name.position);
        if let (Some(position), Some(item), true) =
            (place, scope.items.first(), self.origin.recorder.is_some())
        {
            let columns = scope.entries.iter().map(|entry| entry.name.clone()).collect();
            let name = item.name.clone();
            let is_written = alias.is_some();
            let alias = FunctionAlias { position, is_written, name, columns };
            self.record_alias(alias, &rows, &mut scope);
        }
        Ok(Source { node, scope, lateral })
    }

    /// Builds the function scan, with domain checks on columns parsed from documents.
    /// Each of `scalars` takes the place of the [`one_row`] in its slot.
    fn function_rows(
        &mut self,
        mut functions: node::TableFunction,
        scalars: Vec<(usize, Expr)>,
    ) -> SqlResult<Node> {
        let is_read = |call: &SetCall| std::iter::repeat_n(reads_rows(&call.function), call.slots);
        let mut are_read = functions.calls.iter().flat_map(is_read);
        let mut exprs = Vec::with_capacity(functions.types.len());
        for (slot, ty) in functions.types.iter().enumerate() {
            let value = Expr::Slot(slot, *ty);
            exprs.push(if are_read.next() == Some(true) {
                self.with_domain_checks(value, *ty)?
            } else {
                value
            });
        }
        let mut start = 0;
        for call in &functions.calls {
            let slots = start..start + call.slots;
            start = slots.end;
            let Some(domain) = populated_domain(&call.function, &call.args) else { continue };
            // Each column checks the whole row, because the query may read any of them.
            let fields = slots.clone().map(|slot| Expr::Slot(slot, functions.types[slot]));
            let input = Box::new(Expr::Row(fields.collect(), None));
            let row = Expr::Cast { input, ty: domain.underlying(), explicit: false };
            let row = self.with_domain_checks(row, domain)?;
            for (at, slot) in slots.enumerate() {
                exprs[slot] = Expr::Field(Box::new(row.clone()), at, functions.types[slot]);
            }
        }
        for (slot, value) in scalars {
            functions.types[slot] = SqlType::Int4;
            let ty = value.ty();
            let marker = Box::new(Expr::Slot(slot, SqlType::Int4));
            let branches = vec![(Expr::IsNull(marker), Expr::Const(Datum::Null, ty))];
            exprs[slot] = Expr::Case { branches, otherwise: Some(Box::new(value)), ty };
        }
        let node = Node::TableFunction(functions);
        Ok(match exprs.iter().all(|expr| matches!(expr, Expr::Slot(..))) {
            true => node,
            false => Node::Project(node::Project { input: Box::new(node), exprs }),
        })
    }
}

/// One of the functions that a FROM item zips.
enum RowSource<'e> {
    /// A call's name, arguments and source position.
    Call(Callee, &'e [Argument], Option<u32>),
    /// A form such as CAST or JSON_VALUE, which yields one row.
    Value(&'e syntax::Expr),
}

impl RowSource<'_> {
    fn name(&self) -> String {
        match self {
            RowSource::Call(callee, ..) => callee.name.clone(),
            RowSource::Value(expr) => super::output::column_name(expr),
        }
    }
}

/// Returns a call, or else one for each array of an `unnest` that has several.
fn row_sources(name: Callee, call: &syntax::Call) -> Vec<RowSource<'_>> {
    let position = call.name.position;
    if name.name != "unnest" || call.args.len() < 2 || name.schema.is_some() {
        return vec![RowSource::Call(name, &call.args, position)];
    }
    let arrays = call.args.chunks(1);
    arrays.map(|array| RowSource::Call(Callee::built_in("unnest"), array, position)).collect()
}

/// Returns a call that yields one integer, which marks the row in which a scalar has its value.
fn one_row(functions: &'static Functions) -> SqlResult<SetCall> {
    let mut series = functions.functions("generate_series").iter();
    let function = series.find(|it| *it.args == [ParamType::Exact(SqlType::Int4); 2]).cloned();
    let function = function.ok_or_else(|| SqlError::internal("generate_series is missing"))?;
    Ok(SetCall {
        function,
        args: vec![Expr::Const(Datum::Int4(1), SqlType::Int4); 2],
        slots: 1,
        is_on_demand: false,
    })
}

impl Binder<'_> {
    /// Binds a column definition list, if present.
    fn declared_columns(
        &mut self,
        columns: &[AliasColumn],
    ) -> SqlResult<Option<Vec<(String, SqlType)>>> {
        let column = |column: &AliasColumn| {
            let ty = column.ty.as_ref().map(|ty| self.type_of(ty)).transpose()?;
            Ok(ty.map(|ty| (column.name.clone(), ty)))
        };
        let columns: Vec<_> = columns.iter().map(column).collect::<SqlResult<_>>()?;
        Ok(columns.into_iter().collect::<Option<Vec<_>>>().filter(|columns| !columns.is_empty()))
    }
}

/// True if a function in FROM, as `table_function` returns it, has a composite result.
fn returns_rows(function: Option<&Function>, args: &[Expr]) -> bool {
    let is_row = |arg: &Expr| arg.ty().element().unwrap_or(arg.ty()).form() == Form::Record;
    match function.map(|function| function.result) {
        None => args.len() != 1,
        Some(ParamType::Exact(ty)) => ty.form() == Form::Record,
        Some(_) => args.iter().any(is_row),
    }
}

/// True iff a part of FROM may refer to others: LATERAL, or a function.
fn may_be_lateral(factor: &FromItem) -> bool {
    match factor {
        FromItem::Table(_) => false,
        FromItem::Subquery { is_lateral, .. } => *is_lateral,
        FromItem::Function(_) => true,
        FromItem::Joined { tree, .. } => tree.items().any(may_be_lateral),
    }
}

/// Locks the rows of a view's underlying tables. Returns false if the view's shape, such as
/// aggregation, prevents it.
fn lock_rows(node: &mut Node, wanted: RowLock) -> bool {
    match node {
        Node::Scan(node::Scan { lock, .. }) => {
            *lock = Some(wanted);
            true
        }
        Node::Filter(node::Filter { input, .. })
        | Node::Project(node::Project { input, .. })
        | Node::Limit(node::Limit { input, limit: None, offset: None, .. })
        | Node::LockSources(node::LockSources { input, .. })
        | Node::Sort(node::Sort { input, .. }) => lock_rows(input, wanted),
        Node::Join(node::Join { kind: JoinKind::Inner, left, right, .. }) => {
            lock_rows(left, wanted) && lock_rows(right, wanted)
        }
        Node::Append(node::Append { inputs, .. }) => {
            inputs.iter_mut().all(|input| lock_rows(input, wanted))
        }
        Node::Values(_) => true,
        _ => false,
    }
}

/// Applies table and column aliases.
pub(crate) fn rename(scope: &mut Scope, alias: Option<&syntax::Alias>) -> SqlResult<()> {
    let Some(alias) = alias else { return Ok(()) };
    let new = &alias.name.name;
    if let Some(item) = scope.items.first_mut() {
        if item.table.is_some() {
            item.real = Some(item.name.clone());
        }
        item.name = new.clone();
        item.schema = None;
    }
    if alias.columns.len() > scope.star.len() {
        return Err(SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!(
                "table \"{new}\" has {} columns available but {} columns specified",
                scope.star.len(),
                alias.columns.len()
            ),
        ));
    }
    if !alias.columns.is_empty() && scope.items.iter().all(|item| item.table.is_some()) {
        scope.keep_field_names();
    }
    for (index, column) in scope.star.clone().into_iter().zip(&alias.columns) {
        if let Some(entry) = scope.entries.get_mut(index) {
            entry.name = column.name.clone();
        }
    }
    Ok(())
}
