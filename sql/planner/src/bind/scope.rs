//! Names in FROM: what a column reference means, from the innermost query outward.

use std::iter::Chain;
use std::slice::Iter;
use std::sync::Arc;

use sql_catalog::descriptor::layout::CARRIER_SIGN;
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId, TableKind};
use sql_catalog::system;
use sql_plan::{AggregateCall, Expr, MORE_SLOTS};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Binder;
use super::access::Field;
use super::sets::SetOf;
use super::suggest::Missing;
use super::window::{NamedWindow, Window};

/// A column that can be named.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// Its table in `Scope::tables`; none if a join merged it.
    pub(crate) table: Option<usize>,
    pub(crate) name: String,
    /// How it is read from the scope's row.
    pub(crate) expr: Expr,
    pub(crate) source: Option<(TableId, ColumnId)>,
    /// Only with the table's name, because a join merged it.
    pub(crate) qualified: bool,
    /// Of a subquery's `record`, if they are known.
    pub(crate) fields: Option<Vec<Field>>,
}

/// A table (or subquery, function) with its name in this query.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) schema: Option<String>,
    pub(crate) table: Option<Arc<TableDescriptor>>,
    /// The name of the table behind an alias, for the hint. Without an alias, it cannot be named here at all.
    pub(crate) real: Option<String>,
    /// An outer join may have no row of it.
    pub(crate) nullable: bool,
    /// The slot that is NULL just then, if it has one ([`Witnesses`]).
    pub(crate) witness: Option<usize>,
    /// The slot that says in which table a row lies, if others have rows of it.
    pub(crate) oid: Option<usize>,
}

/// Whether outer joins say where they have no row of a side. That takes a slot of its own, which stands in the way of the planner's rules,
/// and only those need it who read a row as a whole of which all columns may be NULL: their statements are bound a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Witnesses {
    None,
    Wanted,
    Made,
}

/// The names of a query.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) items: Vec<Item>,
    pub(crate) entries: Vec<Entry>,
    /// Hidden columns that have names all the same, and are in no row of their table: see [`CARRIER_SIGN`].
    pub(crate) carriers: Vec<Entry>,
    /// What `*` gives, as entries.
    pub(crate) star: Vec<usize>,
    /// How many slots its row has.
    pub(crate) width: usize,
}

/// A column as a table gives it: its name, its type, where it comes from, and whether it has no name.
pub(crate) type Column = (String, SqlType, Option<(TableId, ColumnId)>, bool);

/// Where an expression stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clause {
    From,
    On,
    Where,
    GroupBy,
    Select,
    Having,
    OrderBy,
    DistinctOn,
    /// PARTITION BY and ORDER BY of a window.
    Window,
    /// The distance of a frame's end, by its name in errors.
    Frame(&'static str),
    Limit,
    Values,
    /// VALUES of one row that is inserted: functions may make several of it.
    InsertedRow,
    /// Of MERGE.
    When,
    Set,
    Returning,
    Check,
    Default,
    Generated,
    Index,
    PartitionKey,
    /// WHEN of a trigger.
    Trigger,
    Function,
    Execute,
}

impl Clause {
    /// As error messages name it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Clause::From => "FROM",
            Clause::On => "JOIN conditions",
            Clause::Where => "WHERE",
            Clause::GroupBy => "GROUP BY",
            Clause::Select => "SELECT",
            Clause::Having => "HAVING",
            Clause::OrderBy => "ORDER BY",
            Clause::DistinctOn => "DISTINCT ON",
            Clause::Window => "window definitions",
            Clause::Frame(name) => name,
            Clause::Limit => "LIMIT",
            Clause::Values | Clause::InsertedRow => "VALUES",
            Clause::When => "MERGE WHEN conditions",
            Clause::Set => "UPDATE",
            Clause::Returning => "RETURNING",
            Clause::Check => "check constraints",
            Clause::Default => "DEFAULT expressions",
            Clause::Generated => "column generation expressions",
            Clause::Index => "index expressions",
            Clause::PartitionKey => "partition key expressions",
            Clause::Trigger => "trigger WHEN conditions",
            Clause::Function => "functions in FROM",
            Clause::Execute => "EXECUTE parameters",
        }
    }

    /// True iff aggregates may stand there.
    pub(crate) fn aggregates(self) -> bool {
        matches!(
            self,
            Clause::Select | Clause::Having | Clause::OrderBy | Clause::DistinctOn | Clause::Window
        )
    }

    /// True iff an expression there that is also in the select list is that one.
    pub(crate) fn repeats(self) -> bool {
        matches!(self, Clause::OrderBy | Clause::DistinctOn | Clause::GroupBy)
    }
}

/// A query while it is bound.
#[derive(Clone, Debug)]
pub(crate) struct Level {
    pub(crate) scope: Scope,
    pub(crate) clause: Clause,
    /// Its aggregates so far; they stand in expressions as slots from [`AGGREGATES`].
    pub(crate) aggregates: Vec<AggregateCall>,
    /// Where they stand.
    pub(crate) aggregate_places: Vec<Option<u32>>,
    /// Its set-returning functions, as slots from [`SETS`].
    pub(crate) sets: Vec<SetOf>,
    /// Its window functions with their windows, as slots from [`WINDOWS`].
    pub(crate) windows: Vec<(Window, AggregateCall)>,
    /// Windows of its WINDOW clause.
    pub(crate) named_windows: Vec<NamedWindow>,
    /// What aggregates take once for a group: it must follow from what is grouped by.
    pub(crate) direct: Vec<Expr>,
    /// The arguments of its calls of GROUPING, as slots from [`GROUPINGS`].
    pub(crate) groupings: Vec<Vec<(Expr, Option<u32>)>>,
    /// Something of its own is compared within a subquery: the left side of `x < ANY (SELECT …)`.
    pub(crate) reaches_in: bool,
    /// An aggregate's arguments are being bound.
    pub(crate) in_aggregate: bool,
    /// Those of a window function are.
    pub(crate) in_window: bool,
    /// The form whose parts are being bound, if not all of them are evaluated for every row.
    pub(crate) lazy: Option<&'static str>,
    /// Columns read outside of aggregates, for the place of an error.
    pub(crate) reads: Vec<(usize, String, Option<u32>)>,
    /// Names here are not seen further in (a WITH query is bound where it is used).
    pub(crate) closed: bool,
    /// They are those of parts of FROM before a join, which only LATERAL parts see.
    pub(crate) is_before: bool,
}

/// Slots from here on are a query's aggregates, until they have their place.
pub(crate) const AGGREGATES: usize = 1 << 40;

/// Slots from here on are set-returning functions.
pub(crate) const SETS: usize = 1 << 41;

/// Slots from here on are window functions.
pub(crate) const WINDOWS: usize = 1 << 42;

/// Slots from here on are calls of GROUPING.
pub(crate) const GROUPINGS: usize = 1 << 43;

impl Level {
    /// True iff an expression names one of its columns, be it as an argument of an aggregate or the like.
    pub(crate) fn is_read_by(&self, expr: &Expr) -> bool {
        let reads = |expr: &Expr| self.is_read_by(expr);
        let call_reads = |call: &AggregateCall| {
            let keys = call.order.iter().map(|key| &key.expr);
            call.args.iter().chain(&call.filter).chain(keys).any(reads)
        };
        expr.slots().into_iter().any(|slot| match slot {
            AGGREGATES..SETS => self.aggregates.get(slot - AGGREGATES).is_none_or(call_reads),
            SETS..WINDOWS => {
                self.sets.get(slot - SETS).is_none_or(|set| set.args.iter().any(reads))
            }
            WINDOWS..GROUPINGS => {
                self.windows.get(slot - WINDOWS).is_none_or(|(_, call)| call_reads(call))
            }
            _ => true,
        })
    }

    pub(crate) fn new(scope: Scope, clause: Clause) -> Self {
        Level {
            scope,
            clause,
            aggregates: Vec::new(),
            aggregate_places: Vec::new(),
            sets: Vec::new(),
            windows: Vec::new(),
            named_windows: Vec::new(),
            direct: Vec::new(),
            groupings: Vec::new(),
            reaches_in: false,
            in_aggregate: false,
            in_window: false,
            lazy: None,
            reads: Vec::new(),
            closed: false,
            is_before: false,
        }
    }
}

impl Scope {
    /// Adds a table whose columns are the next slots. A hidden column has no name, unless it is a carrier.
    pub(crate) fn add(&mut self, item: Item, columns: impl IntoIterator<Item = Column>) {
        let table = self.items.len();
        self.items.push(item);
        for (name, ty, source, hidden) in columns {
            let slot = self.width;
            self.width += 1;
            let expr = Expr::Slot(slot, ty);
            let entry =
                Entry { table: Some(table), name, expr, source, qualified: false, fields: None };
            if !hidden {
                self.star.push(self.entries.len());
                self.entries.push(entry);
            } else if entry.name.starts_with(CARRIER_SIGN) {
                self.carriers.push(entry);
            }
        }
    }

    /// Behind the columns of the table that was added last there are the slots of one that others have rows of.
    pub(crate) fn add_more(&mut self) {
        let at = self.width;
        if let Some(item) = self.items.last_mut() {
            item.oid = Some(at);
        }
        self.width += MORE_SLOTS;
    }

    /// Puts another scope's names beside these; its row follows this one's.
    pub(crate) fn append(&mut self, mut other: Scope) -> SqlResult<()> {
        for item in &other.items {
            let twice =
                |i: &&Item| !i.name.is_empty() && i.name == item.name && i.schema == item.schema;
            if self.items.iter().any(|i| twice(&i)) {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_ALIAS,
                    format!("table name \"{}\" specified more than once", item.name),
                ));
            }
        }
        let (tables, entries) = (self.items.len(), self.entries.len());
        for item in &mut other.items {
            item.oid = item.oid.map(|slot| slot + self.width);
            item.witness = item.witness.map(|slot| slot + self.width);
        }
        self.items.append(&mut other.items);
        for entry in other.entries.iter_mut().chain(&mut other.carriers) {
            entry.table = entry.table.map(|table| table + tables);
            entry.expr.shift(self.width);
        }
        self.entries.append(&mut other.entries);
        self.carriers.append(&mut other.carriers);
        self.star.extend(other.star.into_iter().map(|index| index + entries));
        self.width += other.width;
        Ok(())
    }

    /// Gives the last columns, which a join has merged, a name of their own.
    pub(crate) fn name_merged(&mut self, name: String, count: usize) -> SqlResult<()> {
        if self.items.iter().any(|item| item.name == name) {
            let text = format!("table name \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, text));
        }
        let entries = self.entries[self.entries.len() - count..].to_vec();
        let mut named = Scope { items: vec![Item::derived(name)], ..Scope::default() };
        for entry in entries {
            named.entries.push(Entry { table: Some(0), qualified: true, ..entry });
        }
        // They are columns that there are already.
        let width = std::mem::take(&mut self.width);
        let result = self.append(named);
        self.width = width;
        result
    }

    fn named(&self) -> Chain<Iter<'_, Entry>, Iter<'_, Entry>> {
        self.entries.iter().chain(&self.carriers)
    }

    /// The entry of an unqualified name.
    fn unqualified(&self, name: &str) -> Result<Option<&Entry>, ()> {
        let mut found = self.named().filter(|e| !e.qualified && e.name == name);
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => Err(()),
            (entry, _) => Ok(entry),
        }
    }

    /// An item is a table that has rows of its own.
    fn has_oid(&self, item: usize) -> bool {
        let table = self.items.get(item).and_then(|item| item.table.as_ref());
        table.is_some_and(|table| table.kind != TableKind::View)
    }

    /// The name of an entry's table, if that says which it is.
    pub(crate) fn prefix_of(&self, entry: &Entry) -> Option<String> {
        let name = &self.items.get(entry.table?)?.name;
        let is_only = self.items.iter().filter(|item| item.name == *name).count() == 1;
        (is_only && !name.is_empty()).then(|| name.clone())
    }

    /// The item of a name.
    pub(crate) fn item(&self, schema: Option<&str>, name: &str) -> Option<usize> {
        self.items.iter().position(|item| {
            item.name == name && (schema.is_none() || item.schema.as_deref() == schema)
        })
    }
}

impl Binder<'_> {
    /// An unqualified column, or a whole row by its table's name.
    pub(crate) fn column(&mut self, name: &str, position: Option<u32>) -> SqlResult<Expr> {
        let mut found = None;
        for (level, query) in self.levels.iter().rev().enumerate() {
            if query.closed {
                continue;
            }
            match query.scope.unqualified(name) {
                Err(()) => return Err(ambiguous(name).at_if(position)),
                Ok(Some(entry)) => {
                    let table = query.scope.prefix_of(entry);
                    let source = entry.source;
                    found = Some((level, entry.expr.clone(), entry.name.clone(), table, source));
                    break;
                }
                Ok(None) => {}
            }
        }
        if let Some((level, expr, name, table, source)) = found {
            self.need_column(source);
            self.spell_column(position, table);
            return Ok(self.read(level, expr, name, position));
        }
        if let Some((level, expr)) = self.table_oid(name, position)? {
            return Ok(self.read(level, expr, name.to_owned(), position));
        }
        if let Some((level, item)) = self.table_named(name) {
            return self.row_of(level, item, position);
        }
        if let Some(argument) = self.argument(None, name, position)? {
            return Ok(argument);
        }
        if self
            .levels
            .iter()
            .any(|query| (0..query.scope.items.len()).any(|item| query.scope.has_oid(item)))
        {
            check_no_system_column(name, position)?;
        }
        let error =
            SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
                .at_if(position);
        match self.similar_column(None, name) {
            Some(hint) => Err(error.hint(hint)),
            None => {
                self.missing = Some(Missing::Column(name.to_owned()));
                Err(error)
            }
        }
    }

    /// `tableoid`, which every stored table has without having it.
    fn table_oid(&self, name: &str, position: Option<u32>) -> SqlResult<Option<(usize, Expr)>> {
        if name != TABLE_OID {
            return Ok(None);
        }
        for (level, query) in self.levels.iter().rev().enumerate().filter(|(_, q)| !q.closed) {
            let scope = &query.scope;
            let mut items = (0..scope.items.len()).filter(|item| scope.has_oid(*item));
            match (items.next(), items.next()) {
                (Some(_), Some(_)) => return Err(ambiguous(name).at_if(position)),
                (Some(item), None) => return Ok(Some((level, oid_of(scope, item)))),
                _ => {}
            }
        }
        Ok(None)
    }

    /// The table of a name, with how many levels out it is.
    fn table_named(&self, name: &str) -> Option<(usize, usize)> {
        let open = self.levels.iter().rev().enumerate().filter(|(_, query)| !query.closed);
        let mut found = open.filter_map(|(at, query)| Some((at, query.scope.item(None, name)?)));
        found.next()
    }

    /// `table.*` as a value.
    pub(crate) fn starred(&mut self, name: &str, position: Option<u32>) -> SqlResult<Expr> {
        match self.table_named(name) {
            Some((level, item)) => self.row_of(level, item, position),
            None => self.column(name, position),
        }
    }

    /// The whole row of a table.
    fn row_of(&mut self, level: usize, item: usize, position: Option<u32>) -> SqlResult<Expr> {
        let scope = self.levels.iter().rev().nth(level).map(|query| &query.scope);
        let Some((scope, called)) = scope.and_then(|scope| Some((scope, scope.items.get(item)?)))
        else {
            return Err(SqlError::internal("a row of no table"));
        };
        let (row, name) = (whole_row(scope, item), called.name.clone());
        let own = scope.entries.iter().filter(|entry| entry.table == Some(item));
        let sources: Vec<_> = own.map(|entry| entry.source).collect();
        let stored = called.table.iter().filter(|table| table.view.is_none());
        let has_value =
            stored.flat_map(|table| &table.columns).any(|column| column.not_null && !column.hidden);
        if called.nullable && !has_value && self.witnesses == Witnesses::None {
            self.witnesses = Witnesses::Wanted;
        }
        sources.into_iter().for_each(|source| self.need_column(source));
        Ok(self.read(level, row, name, position))
    }

    /// What a function of a table's rows makes of one, where it is written as if it was a column.
    fn computed_column(
        &mut self,
        level: usize,
        item: usize,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let query = self.levels.iter().rev().nth(level);
        let table = query.and_then(|query| query.scope.items.get(item)?.table.as_ref());
        let Some(rows) = table.map(|table| system::row_type(table)) else { return Ok(None) };
        if !self.is_computed(rows, name)? {
            return Ok(None);
        }
        let row = self.row_of(level, item, position)?;
        self.computed(row, name, position).map(Some)
    }

    /// A column of a named table.
    pub(crate) fn qualified_column(
        &mut self,
        schema: Option<&str>,
        table: &str,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut found = None;
        for (level, query) in self.levels.iter().rev().enumerate() {
            let Some(item) = query.scope.item(schema, table).filter(|_| !query.closed) else {
                continue;
            };
            let mut entries =
                query.scope.named().filter(|e| e.table == Some(item) && e.name == name);
            match (entries.next(), entries.next()) {
                (Some(_), Some(_)) => return Err(ambiguous(name).at_if(position)),
                (Some(entry), None) => found = Some((level, entry.expr.clone(), entry.source)),
                (None, _) if name == TABLE_OID && query.scope.has_oid(item) => {
                    found = Some((level, oid_of(&query.scope, item), None));
                }
                (None, _) => {
                    let is_stored = query.scope.has_oid(item);
                    if let Some(computed) = self.computed_column(level, item, name, position)? {
                        return Ok(computed);
                    }
                    if is_stored {
                        check_no_system_column(name, position)?;
                    }
                    let text = format!("column {table}.{name} does not exist");
                    let error = SqlError::new(SqlState::UNDEFINED_COLUMN, text).at_if(position);
                    return Err(match self.similar_column(Some(table), name) {
                        Some(hint) => error.hint(hint),
                        None => error,
                    });
                }
            }
            break;
        }
        match found {
            Some((level, expr, source)) => {
                self.need_column(source);
                Ok(self.read(level, expr, format!("{table}.{name}"), position))
            }
            None => {
                if let Some(argument) = self.argument(Some(table), name, position)? {
                    return Ok(argument);
                }
                self.missing = Some(Missing::Table(table.to_owned()));
                Err(self.missing_table(table).at_if(position))
            }
        }
    }

    /// A column of a query some levels out, as seen from here.
    fn read(&mut self, level: usize, mut expr: Expr, name: String, position: Option<u32>) -> Expr {
        let index = self.levels.len() - 1 - level;
        let query = &mut self.levels[index];
        let shown = match (&expr, name.contains('.')) {
            (Expr::Slot(slot, _), false) => query
                .scope
                .entries
                .iter()
                .find(|e| e.expr == expr)
                .and_then(|e| e.table)
                .map(|table| format!("{}.{name}", query.scope.items[table].name))
                .map_or((*slot, name.clone()), |shown| (*slot, shown)),
            (Expr::Slot(slot, _), true) => (*slot, name.clone()),
            _ => (usize::MAX, name.clone()),
        };
        if !query.in_aggregate && query.clause.aggregates() {
            query.reads.push((shown.0, shown.1, position));
        }
        expr.lift(level);
        expr
    }

    /// What `missing FROM-clause entry` says, with PostgreSQL's hint for a table that goes by another name.
    pub(crate) fn missing_table(&self, table: &str) -> SqlError {
        for query in self.levels.iter().rev() {
            for item in &query.scope.items {
                if item.real.as_deref() == Some(table) {
                    let text =
                        format!("invalid reference to FROM-clause entry for table \"{table}\"");
                    let error = SqlError::new(SqlState::UNDEFINED_TABLE, text);
                    if item.name.is_empty() {
                        return error.hint(format!(
                            "There is an entry for table \"{table}\", but it cannot be referenced from this part of the query."
                        ));
                    }
                    return error.hint(format!(
                        "Perhaps you meant to reference the table alias \"{}\".",
                        item.name
                    ));
                }
            }
        }
        SqlError::new(
            SqlState::UNDEFINED_TABLE,
            format!("missing FROM-clause entry for table \"{table}\""),
        )
    }
}

/// The system column that says which table a row is of.
const TABLE_OID: &str = "tableoid";

/// 0A000 for PostgreSQL's other columns of that kind, which tell how it stores rows.
fn check_no_system_column(name: &str, position: Option<u32>) -> SqlResult<()> {
    match name {
        "ctid" | "xmin" | "xmax" | "cmin" | "cmax" => {
            Err(SqlError::unsupported(format!("the system column {name}")).at_if(position))
        }
        _ => Ok(()),
    }
}

/// The oid of an item's table; NULL where an outer join has no row of it.
fn oid_of(scope: &Scope, item: usize) -> Expr {
    let table = scope.items.get(item).and_then(|item| item.table.as_ref());
    let oid = match scope.items.get(item).and_then(|item| item.oid) {
        Some(slot) => Expr::Slot(slot, SqlType::Oid),
        None => Expr::Const(Datum::Oid(table.map_or(0, |table| table.id.0)), SqlType::Oid),
    };
    unless_absent(scope, item, oid)
}

/// All columns of an item as a row; NULL where an outer join has none.
fn whole_row(scope: &Scope, item: usize) -> Expr {
    let entries = || scope.entries.iter().filter(|e| e.table == Some(item));
    let names = entries().map(|e| e.name.as_str().into()).collect();
    unless_absent(scope, item, Expr::Row(entries().map(|e| e.expr.clone()).collect(), Some(names)))
}

/// NULL where an outer join has no row of an item, and else the value. Then all its columns are NULL, and its witness.
fn unless_absent(scope: &Scope, item: usize, value: Expr) -> Expr {
    let Some(called) = scope.items.get(item).filter(|item| item.nullable) else { return value };
    let columns = scope.entries.iter().filter(|e| e.table == Some(item)).map(|e| e.expr.clone());
    let witness = called.witness.map(|slot| Expr::Slot(slot, SqlType::Bool));
    let absent = columns.chain(witness).map(|part| Expr::IsNull(Box::new(part))).collect();
    let ty = value.ty();
    let branches = vec![(Expr::And(absent), Expr::Const(Datum::Null, ty))];
    Expr::Case { branches, otherwise: Some(Box::new(value)), ty }
}

fn ambiguous(name: &str) -> SqlError {
    SqlError::new(SqlState::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
}
