//! Turns a definition into bound SQL ([`sql_catalog::descriptor::definition`]).
//!
//! The ordinary binder runs over the text while a [`Recorder`] notes each decision that depends on
//! the session or on the current names of objects. The decisions are then written into the text.

mod joins;
mod row_constant;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use sql_catalog::descriptor::definition::{
    FIRST_USER_OID, ObjectRef, map_oid_constants, type_reference,
};
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::descriptor::{ColumnId, Header, TableDescriptor, TableId, table_of_row_type};
use sql_catalog::function::{Body, CastContext, Function, newer};
use sql_catalog::{CatalogView, resolve};
use sql_parse::source_map::SourceMap;
use sql_parse::syntax;
use sql_parse::walk;
use sql_parse::{FunctionAlias, Resolution, VALUE};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, Names, SqlType, TextFormat, TypeId, UserType, geometry};

use super::coerce::CLOCK_PROBE;
use super::extension;
use super::home::home_of_function;
use super::level::{Clause, Level};
use super::scope::{Item, Scope, WholeRows};
use super::udf::Callee;
use super::{Binder, Environment, Origin, Resolver, fold, table};

/// The role of a definition, which determines the names in its scope and its type.
#[derive(Clone, Copy)]
pub enum Usage<'a> {
    /// The default of a column, domain or argument of this type.
    Default(SqlType),
    /// A check constraint.
    Check(&'a Arc<TableDescriptor>),
    /// A generated column of this type, or a USING expression.
    Generated(&'a Arc<TableDescriptor>, SqlType),
    /// An index expression, index predicate or partition key.
    Index(&'a Arc<TableDescriptor>),
    /// A trigger's WHEN condition.
    Trigger(&'a Arc<TableDescriptor>),
    /// A check of a domain over this type.
    Domain(SqlType),
    /// The query of this view, whose table names are already resolved.
    View(&'a Arc<TableDescriptor>),
}

/// Selects how constants are read.
#[derive(Clone)]
pub enum ConstantMode {
    /// A new definition, read with its author's settings.
    Session(TextFormat),
    /// A stored definition, read with the default settings. Constants such as `'now'`, which only
    /// unbound definitions contain, continue to be evaluated on use. If a type is about to be
    /// replaced by the given version, constants, field names and column aliases are converted to
    /// it. A column that is being dropped from a row type has an empty name there.
    Stored(Option<UserType>),
}

/// A bound definition.
#[derive(Clone, Default)]
pub struct BoundDefinition {
    /// The bound SQL.
    pub text: String,
    /// True if the original text had a constant whose value depended on the session.
    pub depended_on_session: bool,
    /// True if a constant, such as `'today'`, was read from the clock.
    pub read_clock: bool,
    /// The columns that the definition uses.
    pub columns: BTreeSet<(TableId, ColumnId)>,
    /// Those that it needs other than as parts of a table's whole row.
    pub named_columns: BTreeSet<(TableId, ColumnId)>,
    /// The fields that it takes from composite values, by the type's OID and their position.
    pub fields: BTreeSet<(u32, usize)>,
    /// The fields that its row constructors fill by position, in the same form.
    pub constructed: BTreeSet<(u32, usize)>,
    /// The tables whose primary key a GROUP BY relies on.
    pub primary_keys: BTreeSet<TableId>,
    /// The user-defined casts without which it would have another meaning, or none.
    pub casts: BTreeSet<TableId>,
    /// The extensions whose operators it applies to operands of other types. Bound SQL does not
    /// qualify operators.
    pub operators_of: Vec<Extension>,
    /// The types that its string constants received, other than text.
    pub constant_types: Vec<SqlType>,
    /// The privileges that evaluating the definition requires.
    pub required_privileges: Vec<sql_plan::RequiredPrivilege>,
}

/// Marks the source of a function's column while a definition is bound. The rest of such a source is
/// an entry of [`BoundDefinition::fields`].
const FIELD_SOURCE: u32 = 1 << 31;

/// Returns whether a column comes from a function's composite result, and not from a relation.
pub(super) fn is_field(source: Option<(TableId, ColumnId)>) -> bool {
    source.is_some_and(|(table, _)| table.0 & FIELD_SOURCE != 0)
}

/// Collects the binder's decisions about one text.
#[derive(Clone)]
pub(crate) struct Recorder {
    /// Tells the text from the views, defaults and domain checks that are bound along with it.
    source_map: Arc<SourceMap>,
    reading: ConstantMode,
    /// The position of each string constant, by the address of its text. The binder passes an
    /// untyped constant around before it picks a type. The `Arc` keeps the address in use.
    strings: BTreeMap<usize, (Arc<str>, u32)>,
    /// The types that each string constant received; BETWEEN and IN may give it several.
    constants: BTreeMap<u32, (Arc<str>, Vec<SqlType>)>,
    resolutions: BTreeMap<u32, Resolution>,
    aliases: Vec<FunctionAlias>,
    /// The names and sources of the columns of functions in FROM.
    function_columns: BTreeSet<(String, TableId, ColumnId)>,
    /// The sources of the columns that whole-row references cover.
    in_whole_rows: BTreeSet<(TableId, ColumnId)>,
    /// The names and sources of the columns in the whole rows of tables.
    row_columns: BTreeSet<(String, TableId, ColumnId)>,
    joins: joins::EnclosingJoins,
    result: BoundDefinition,
}

impl Binder<'_> {
    /// True in a view or stored expression, unless it is being bound for the first time.
    pub(crate) fn is_in_stored_definition(&mut self) -> bool {
        match self.origin.recorder() {
            Some(recorder) => matches!(recorder.reading, ConstantMode::Stored(_)),
            None => self.origin.view.is_some() || self.levels.is_in_stored_clause(),
        }
    }

    /// Records the overload that a call resolved to. Most built-in functions need no qualifier,
    /// because a bare name in bound SQL means them.
    pub(crate) fn record_call(&mut self, position: Option<u32>, name: &str, function: &Function) {
        let group = match function.body {
            Body::UserFunction(ref written) => written.group,
            Body::UserAggregate(ref folded) => folded.group,
            _ if self.origin.recorder.is_none() => return,
            _ if self.mode.shows_homes
                && let Ok(Some(home)) = home_of_function(&mut self.resolver, function) =>
            {
                let qualifier = quoted_identifier(&home);
                self.origin.record(position, || Resolution::Function(qualifier, name.to_owned()));
                return;
            }
            // The constructor of a user's range type, which `record_syntax` qualifies.
            _ if function.oid >= FIRST_USER_OID && geometry::has_name(name) => return,
            _ => {
                let provider = Provider::of_oid(function.oid);
                let core = self.resolver.functions.functions(name);
                if provider != Provider::Core || newer::is_qualified(function, core) {
                    self.origin.record(position, || {
                        Resolution::Function(provider.qualifier(), name.to_owned())
                    });
                }
                return;
            }
        };
        let object = ObjectRef { descriptor: TableId(group), routine: Some(function.oid) };
        self.origin.record(position, || Resolution::Function(object.qualifier(), name.to_owned()));
    }

    /// Keeps the column names of a FROM item on their columns when the row type of one of its
    /// functions changes. `rows` has each function's result type and first column.
    pub(crate) fn record_alias(
        &mut self,
        mut alias: FunctionAlias,
        rows: &[(SqlType, usize)],
        scope: &mut Scope,
    ) {
        let depth = self.budget.queries;
        let Some(recorder) = self.origin.recorder() else { return };
        for (row, start) in rows {
            let SqlType::Composite(ty) = row.underlying() else { continue };
            let source = TableId(FIELD_SOURCE | ty.oid());
            let ty = ty.get();
            let entries = scope.entries.iter_mut().skip(*start).zip(ty.fields.iter());
            for ((entry, field), at) in entries.zip(0..) {
                entry.source.get_or_insert((source, ColumnId(at)));
                let names = [entry.name.clone(), field.name.to_string()];
                recorder.function_columns.extend(names.map(|name| (name, source, ColumnId(at))));
            }
        }
        let joins = recorder.joins.at(depth);
        let ConstantMode::Stored(Some(UserType::Composite(new))) = recorder.reading else { return };
        let mut is_needed = false;
        for (row, start) in rows.iter().rev() {
            let SqlType::Composite(old) = row.underlying() else { continue };
            let old = old.get();
            let new = new.get();
            let end = start + old.fields.len();
            if old.identity.oid != new.identity.oid || end > alias.columns.len() {
                continue;
            }
            for (at, field) in new.fields.iter().enumerate().skip(old.fields.len()).rev() {
                let mut name = field.name.to_string();
                // The new column must neither join by its name nor make another one ambiguous.
                if joins.is_natural || joins.has_alias {
                    name = format!("added_{}_{}", alias.position, start + at);
                }
                for count in 1..=alias.columns.len() {
                    if alias.columns.contains(&name) {
                        name = format!("column_{count}");
                    }
                }
                is_needed |= end < alias.columns.len() || name != field.name;
                if joins.has_alias {
                    joins::add_column(scope, end, &name);
                }
                alias.columns.insert(end, name);
            }
            for (at, (old, new)) in old.fields.iter().zip(new.fields.iter()).enumerate().rev() {
                is_needed |= old.name != new.name;
                if new.name.is_empty() {
                    alias.columns.remove(start + at);
                    if joins.has_alias {
                        joins::drop_column(scope, start + at);
                    }
                }
            }
        }
        if is_needed && !alias.columns.is_empty() {
            recorder.aliases.push(alias);
        }
    }

    /// Records the decisions that need no context: collations, interval constants, and calls that
    /// name a type. In an expression over one table, also drops the table's name from its columns.
    fn record_syntax(&mut self, expr: &syntax::Expr, is_one_table: bool) -> SqlResult<()> {
        match expr {
            syntax::Expr::Collate { collation: name, .. } => {
                if let Some((_, Some(found))) = self.named_collation(name)? {
                    self.origin.record_object(name.position, &found);
                }
            }
            syntax::Expr::Interval { ty, text, position } => {
                if let Expr::Const(Datum::Text(text), _) = self.origin.string(text, *position) {
                    self.origin.record_constant(&text, *ty);
                }
            }
            syntax::Expr::Call(call) => {
                let name = &call.name;
                let is_built_in = !self.resolver.functions.functions(&name.name).is_empty()
                    || SqlType::from_name(&name.name).is_some()
                    || SPECIAL_FORMS.contains(&name.name.as_str());
                let is_geometric = geometry::has_name(&name.name);
                if (!is_built_in || is_geometric)
                    && let Some(ty) =
                        self.resolver.catalog.type_descriptor(name.schema.as_deref(), &name.name)?
                {
                    self.origin.record_object(name.position, &ty);
                }
                if is_geometric {
                    self.origin.record_provider(name.position, Provider::Core);
                }
                let callee = Callee { schema: name.schema.clone(), ..Callee::bare(&name.name) };
                if let Some(ty) = extension::type_called(&mut self.resolver, &callee)? {
                    self.origin.record_provider(name.position, Provider::of_oid(ty.oid()));
                }
            }
            syntax::Expr::Qualified(_) if is_one_table => {
                self.origin.record(expr.position(), || Resolution::Column);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the session-independent form of a constant, or `None` to leave it as written.
    fn resolve_constant(
        &mut self,
        text: &str,
        types: &[SqlType],
        reading: &ConstantMode,
        result: &mut BoundDefinition,
    ) -> SqlResult<Option<Resolution>> {
        let (format, new_type) = match reading {
            ConstantMode::Session(format) => (format.clone(), None),
            ConstantMode::Stored(new_type) => (TextFormat::UTC, *new_type),
        };
        let mut longest: Option<String> = None;
        let may_hide =
            matches!(reading, ConstantMode::Session(_)) && self.origin.source_map.is_written;
        for &ty in types {
            if ty.is_search_object()
                && let Datum::Oid(oid @ FIRST_USER_OID..) =
                    super::search_object::constant(&mut self.resolver, text, ty, may_hide)?
            {
                return Ok(Some(Resolution::Oid(oid, ty.base().name())));
            }
            if ty.is_named() {
                let oid = fold::constant_cast(
                    Datum::text(text),
                    ty,
                    self.resolver.functions,
                    self.resolver.catalog,
                );
                // CREATE TABLE may name the table that it is creating; it binds such names later.
                return Ok(match oid {
                    Ok(Datum::Oid(oid @ FIRST_USER_OID..)) => Some(Resolution::Oid(oid, ty.name())),
                    _ => None,
                });
            }
            if ty.holds_names() {
                // A stored constant has the fields of the type as it was, which may be changing.
                if matches!(reading, ConstantMode::Session(_))
                    && let Some(row) = row_constant::bound(&self.resolver, text, ty)
                {
                    return Ok(Some(Resolution::Expression(row)));
                }
                return Ok(self.resolver.resolve_names(text, ty));
            }
            let ty = if matches!(ty, SqlType::Interval(_)) { ty } else { ty.base() };
            let value = Datum::parse_text(ty, text, &format)?;
            if !matches!(self.literal(text, ty, true)?, Expr::Const(..)) {
                let later = TextFormat { now: format.now + CLOCK_PROBE, ..format.clone() };
                if Datum::parse_text(ty, text, &later)? != value {
                    if matches!(reading, ConstantMode::Stored(_)) {
                        return Ok(None);
                    }
                    result.read_clock = true;
                }
                result.depended_on_session = true;
            }
            let (ty, value) = match new_type {
                Some(new) => ty.with_type(new).map(|ty| (ty, ty.renewed(value)))?,
                None => (ty, value),
            };
            // Local time with an offset also yields the right date and the right local timestamp.
            let output = match types.iter().all(|other| other.base() == types[0].base()) {
                true => TextFormat::UTC,
                false => format.clone().with_style(TextFormat::UTC.style),
            };
            longest =
                longest.into_iter().chain([value.to_text(ty, &output)]).max_by_key(String::len);
        }
        Ok(longest.map(Resolution::Constant))
    }

    pub(super) fn finish_definition(
        mut self,
        text: &str,
        tree: &impl walk::Tree,
        is_one_table: bool,
    ) -> SqlResult<BoundDefinition> {
        let visited = walk::expressions(tree, |expr| {
            self.record_syntax(expr, is_one_table)
                .map_or_else(ControlFlow::Break, ControlFlow::Continue)
        });
        if let ControlFlow::Break(error) = visited {
            return Err(error);
        }
        let recorder =
            self.origin.recorder.take().ok_or_else(|| SqlError::internal("missing recorder"))?;
        let Recorder { reading, constants, mut resolutions, aliases, mut result, .. } = *recorder;
        for (position, (text, types)) in constants {
            let resolution = self.resolve_constant(&text, &types, &reading, &mut result)?;
            resolutions.extend(resolution.map(|resolution| (position, resolution)));
        }
        result.required_privileges = std::mem::take(&mut self.access.required_privileges);
        result.text = sql_parse::with_resolutions(text, &resolutions, &aliases)?;
        Ok(result)
    }
}

impl Origin {
    fn recorder(&mut self) -> Option<&mut Recorder> {
        self.recorder
            .as_deref_mut()
            .filter(|recorder| Arc::ptr_eq(&recorder.source_map, &self.source_map))
    }

    /// True if the current text is bound SQL or an internal query.
    pub(crate) fn is_in_bound_sql(&self) -> bool {
        !self.source_map.is_written
            || self.recorder.as_deref().is_some_and(|it| {
                Arc::ptr_eq(&it.source_map, &self.source_map)
                    && matches!(it.reading, ConstantMode::Stored(_))
            })
    }

    fn record(&mut self, position: Option<u32>, resolution: impl FnOnce() -> Resolution) {
        if let (Some(recorder), Some(position)) = (self.recorder(), position) {
            recorder.resolutions.entry(position).or_insert_with(resolution);
        }
    }

    /// Binds a string constant, whose type is still unknown.
    pub(crate) fn string(&mut self, text: &str, position: Option<u32>) -> Expr {
        let text: Arc<str> = text.into();
        if let (Some(recorder), Some(position)) = (self.recorder(), position) {
            recorder.strings.insert(text.as_ptr().addr(), (text.clone(), position));
        }
        Expr::Const(Datum::Text(text), SqlType::Unknown)
    }

    /// Records the type of a constant that [`Self::string`] returned.
    pub(crate) fn record_constant(&mut self, text: &Arc<str>, ty: SqlType) {
        if let Some(recorder) = &mut self.recorder
            && let Some((_, position)) = recorder.strings.get(&text.as_ptr().addr())
            && !(ty.is_text() || ty == SqlType::Unknown)
        {
            recorder.constants.entry(*position).or_insert((text.clone(), Vec::new())).1.push(ty);
            recorder.result.constant_types.push(ty);
        }
    }

    /// Gives the string constant at `position` a cast to the type that it has received.
    pub(crate) fn record_typed_constant(&mut self, position: Option<u32>, ty: SqlType) {
        if let (Some(recorder), Some(position)) = (self.recorder(), position)
            && let Some((text, _)) = recorder.strings.values().find(|it| it.1 == position)
        {
            let cast = format!("'{}'::{}", text.replace('\'', "''"), type_reference(ty));
            recorder.constants.remove(&position);
            recorder.resolutions.insert(position, Resolution::Expression(cast));
        }
    }

    /// Records the type, collation or relation that a name resolved to.
    pub(crate) fn record_object(&mut self, position: Option<u32>, found: &Header) {
        self.record(position, || match found.id.0 >= FIRST_USER_OID {
            true => Resolution::Object(ObjectRef::to(found.id).qualifier()),
            false => Resolution::Object(found.schema.clone()),
        });
    }

    /// Records the schema with which a name is shown.
    pub(crate) fn record_schema(&mut self, position: Option<u32>, schema: &str) {
        self.record(position, || Resolution::Object(quoted_identifier(schema)));
    }

    /// Records the provider of the built-in type that a name resolved to.
    pub(crate) fn record_provider(&mut self, position: Option<u32>, provider: Provider) {
        self.record(position, || Resolution::Object(provider.qualifier()));
    }

    /// Records that a call is built-in syntax, which a user's function could hide.
    pub(crate) fn record_core_call(&mut self, position: Option<u32>, name: &str) {
        self.record(position, || Resolution::Function(Provider::Core.qualifier(), name.to_owned()));
    }

    /// Records that the columns with these sources form a whole row.
    pub(crate) fn record_whole_row(&mut self, sources: &[Option<(TableId, ColumnId)>]) {
        if let Some(recorder) = self.recorder() {
            recorder.in_whole_rows.extend(sources.iter().flatten().copied());
        }
    }

    /// Records the whole row of a table, which is the item `at` of `scope`.
    pub(crate) fn record_table_row(&mut self, table: &TableDescriptor, scope: &Scope, at: usize) {
        let Some(recorder) = self.recorder() else { return };
        let entries = scope.entries.iter().filter(|entry| entry.table == Some(at));
        let aliased = entries.filter_map(|entry| Some((&entry.name, entry.source?.1)));
        let visible = table.columns.iter().filter(|column| !column.hidden);
        for (name, id) in visible.map(|column| (&column.name, column.id)).chain(aliased) {
            recorder.result.columns.insert((table.id, id));
            recorder.row_columns.insert((name.clone(), table.id, id));
        }
    }

    /// Records that a row of `count` values is cast to the composite type `ty`. A whole row has `names`.
    pub(crate) fn record_constructor(&mut self, ty: u32, count: usize, names: Option<&Names>) {
        let Some(recorder) = self.recorder() else { return };
        let table = table_of_row_type(ty).map(|(table, _)| TableId(table));
        let is_column =
            |name: &str| recorder.row_columns.iter().any(|it| it.0 == name && Some(it.1) == table);
        // A table's whole row changes together with its row type.
        if names.is_some_and(|names| names.iter().all(|name| is_column(name))) {
            return;
        }
        recorder.result.constructed.extend((0..count).map(|at| (ty, at)));
        for name in names.into_iter().flat_map(|names| names.iter()) {
            self.record_read_field(SqlType::Record, name);
        }
    }

    /// Records that the definition reads a field of a composite value.
    pub(crate) fn record_read_field(&mut self, row: SqlType, name: &str) {
        let Some(recorder) = self.recorder() else { return };
        if let SqlType::Composite(ty) = row.underlying() {
            let at = ty.get().fields.iter().position(|field| field.name == name);
            recorder.result.fields.extend(at.map(|at| (ty.oid(), at)));
            let own = table_of_row_type(ty.oid()).map(|(table, _)| TableId(table));
            let columns =
                recorder.row_columns.iter().filter(|it| it.0 == name && Some(it.1) == own);
            recorder.result.named_columns.extend(columns.map(|(_, table, id)| (*table, *id)));
            return;
        }
        // A whole row is only a `record`, so any such row with this field may be meant.
        let columns = recorder.row_columns.iter().filter(|(known, ..)| known == name);
        recorder.result.named_columns.extend(columns.map(|(_, table, id)| (*table, *id)));
        for (known, ty, at) in &recorder.function_columns {
            if known == name && recorder.in_whole_rows.contains(&(*ty, *at)) {
                recorder.result.fields.insert((ty.0 & !FIELD_SOURCE, usize::from(at.0)));
            }
        }
    }

    /// Records the use of a field, and its new name if it is about to be renamed.
    pub(crate) fn record_field(&mut self, position: Option<u32>, row: &Expr, name: &str) {
        self.record_read_field(row.ty(), name);
        if let Some(Recorder {
            reading: ConstantMode::Stored(Some(UserType::Composite(new))), ..
        }) = self.recorder.as_deref()
            && let SqlType::Composite(old) = row.ty().underlying()
            && old == *new
            && let (old, new) = (old.get(), new.get())
            && let Some(at) = old.fields.iter().position(|field| field.name == name)
            && let Some(field) = new.fields.get(at).filter(|field| field.name != name)
            && !field.name.is_empty()
        {
            let name = field.name.to_string();
            self.record(position, || Resolution::Field(name));
        }
    }

    /// Records the fields that `(row).*` selects, since the row's type may gain more.
    pub(crate) fn record_star(&mut self, item: &syntax::Fields, row: SqlType) {
        use syntax::Expr::{Identifier, Nested, Qualified};
        if !item.is_enclosed
            && matches!(item.root, Nested(_) | Identifier(_) | Qualified(_))
            && let SqlType::Composite(old) = row.underlying()
            && !old.get().fields.is_empty()
        {
            let named = match self.recorder.as_ref().map(|recorder| &recorder.reading) {
                Some(ConstantMode::Stored(Some(UserType::Composite(new)))) if *new == old => *new,
                _ => old,
            };
            let named = named.get();
            let old = old.get();
            let names = named.fields.iter().take(old.fields.len()).map(|it| it.name.to_string());
            self.record(item.position, || Resolution::Fields(names.collect()));
        }
    }

    /// Records the user-defined operator that a symbol resolved to.
    pub(crate) fn record_user_operator(
        &mut self,
        position: Option<u32>,
        symbol: &str,
        prefixed: Option<&syntax::Expr>,
        operator: ObjectRef,
    ) -> SqlResult<()> {
        let Some(recorder) = self.recorder() else { return Ok(()) };
        let entry = position.map(|position| recorder.resolutions.entry(position));
        let entry = entry.map(|entry| entry.or_insert(Resolution::Operators(Vec::new())));
        let Some(Resolution::Operators(all)) = entry else {
            let what = format!("operator {symbol} at this place in a stored definition");
            return Err(SqlError::unsupported(what));
        };
        let skipped = prefixed.map(|it| it.leading_operators(symbol));
        let new = (symbol.to_owned(), operator.qualifier(), skipped);
        // The binder may bind one expression several times.
        if !all.contains(&new) {
            all.push(new);
        }
        Ok(())
    }

    /// Records that the definition applies a user-defined cast.
    pub(crate) fn record_cast(&mut self, cast: TableId) {
        if let Some(recorder) = self.recorder() {
            recorder.result.casts.insert(cast);
        }
    }

    /// Records an operator of an extension that the types of its operands do not reveal.
    pub(crate) fn record_operator(&mut self, oid: u32, operands: &[SqlType]) {
        if let Some(recorder) = self.recorder()
            && let Some(extension) = Extension::of_oid(oid)
            && operands.iter().all(|ty| ty.base().extension() != Some(extension))
        {
            recorder.result.operators_of.push(extension);
        }
    }

    /// Records that the definition names a column.
    pub(crate) fn record_column(&mut self, source: Option<(TableId, ColumnId)>) {
        if let Some(recorder) = self.recorder() {
            match source.filter(|_| is_field(source)) {
                Some((ty, at)) => {
                    recorder.result.fields.insert((ty.0 & !FIELD_SOURCE, at.0.into()));
                }
                None => {
                    recorder.result.columns.extend(source);
                    recorder.result.named_columns.extend(source);
                }
            }
        }
    }

    /// Records the columns that GROUP BY accepted because it covers their table's primary key.
    pub(crate) fn record_determined(&mut self, columns: &[Expr], scope: &Scope) {
        let Some(recorder) = self.recorder() else { return };
        let slots: Vec<usize> = columns.iter().flat_map(Expr::slots).collect();
        for entry in &scope.entries {
            if matches!(entry.expr, Expr::Slot(slot, _) if slots.contains(&slot)) {
                recorder.result.primary_keys.extend(entry.source.map(|(table, _)| table));
            }
        }
    }
}

impl Resolver<'_> {
    /// Resolves a constant array of a `reg` type, if it names an object of a user.
    fn resolve_names(&self, text: &str, ty: SqlType) -> Option<Resolution> {
        let element = ty.base().element()?.base();
        let ty = element.array().filter(|_| element.is_named())?;
        let value =
            fold::constant_cast(Datum::text(text), ty, self.functions, self.catalog).ok()?;
        let Datum::Array(oids) = &value else { return None };
        oids.iter().any(|oid| matches!(oid, Datum::Oid(FIRST_USER_OID..))).then(|| {
            Resolution::Oids(value.to_text(TypeId::Oid.array(), &TextFormat::UTC), element.name())
        })
    }
}

/// Syntax that looks like a function call.
pub(super) const SPECIAL_FORMS: [&str; 6] =
    ["coalesce", "greatest", "grouping", "least", "nullif", "row"];

pub(super) fn recording<'a>(
    environment: &Environment<'a>,
    source_map: &Arc<SourceMap>,
    reading: &ConstantMode,
) -> Binder<'a> {
    let mut binder =
        Binder::new(&Environment { arguments: None, ..*environment }, source_map.clone());
    binder.mode.keeps_calls = true;
    if let ConstantMode::Stored(Some(changed)) = reading
        && table_of_row_type(changed.oid()).is_some()
    {
        // Only a typed row shows whose field a name such as `(t).a` means.
        binder.hidden_columns.whole_rows = WholeRows::Typed;
    }
    binder.origin.recorder = Some(Box::new(Recorder {
        source_map: source_map.clone(),
        reading: reading.clone(),
        strings: BTreeMap::new(),
        constants: BTreeMap::new(),
        resolutions: BTreeMap::new(),
        aliases: Vec::new(),
        function_columns: BTreeSet::new(),
        in_whole_rows: BTreeSet::new(),
        row_columns: BTreeSet::new(),
        joins: joins::EnclosingJoins::default(),
        result: BoundDefinition::default(),
    }));
    binder
}

/// Returns the bound SQL of a definition. Binding bound SQL again leaves it unchanged. The caller
/// checks the rules of the definition's kind, such as its result type. An error's position is in `text`.
pub fn bind_definition(
    text: &str,
    usage: Usage<'_>,
    reading: &ConstantMode,
    environment: &Environment<'_>,
) -> SqlResult<BoundDefinition> {
    bind_placed(
        &with_placed_types(text, reading, environment.catalog)?,
        usage,
        reading,
        environment,
    )
}

/// Prepares the text of a new definition, so that the recorder can qualify each type that hides a basic
/// one.
pub(super) fn with_placed_types<'t>(
    text: &'t str,
    reading: &ConstantMode,
    catalog: &dyn CatalogView,
) -> SqlResult<Cow<'t, str>> {
    if matches!(reading, ConstantMode::Stored(_))
        || !resolve::has_schema_before_core(catalog.configured_path())
    {
        return Ok(text.into());
    }
    let is_hidden = |name: &str| Ok(resolve::type_owner(catalog, None, name)?.is_some());
    sql_parse::with_names_quoted(text, is_hidden).map(Cow::Owned)
}

fn bind_placed(
    text: &str,
    usage: Usage<'_>,
    reading: &ConstantMode,
    environment: &Environment<'_>,
) -> SqlResult<BoundDefinition> {
    let mut scope = Scope::default();
    let (clause, table, ty) = match usage {
        Usage::View(view) => {
            let query = sql_parse::parse_written_query(text)?;
            let mut binder = recording(environment, &query.source_map, reading);
            binder.origin.view = Some(view.clone());
            binder.statement(&query)?;
            return binder.finish_definition(text, &*query.ast, false);
        }
        Usage::Default(ty) => (Clause::Default, None, ty),
        Usage::Check(table) => (Clause::Check, Some(table), SqlType::Bool),
        Usage::Generated(table, ty) => (Clause::Generated, Some(table), ty),
        Usage::Index(table) => (Clause::Index, Some(table), SqlType::Unknown),
        Usage::Trigger(table) => {
            for side in ["old", "new"] {
                scope.add(Item::derived(side.to_owned()), table::columns(table));
            }
            (Clause::Trigger, None, SqlType::Bool)
        }
        Usage::Domain(over) => {
            scope.add(Item::derived(String::new()), [(VALUE.to_owned(), over, None, false)]);
            (Clause::Check, None, SqlType::Bool)
        }
    };
    if let Some(table) = table {
        scope.add(Item::of(table), table::columns(table));
    }
    let expression = sql_parse::parse_placed_expression(text)?;
    if matches!(reading, ConstantMode::Session(_)) {
        super::standalone::check_no_subquery(&expression, clause)?;
    }
    let mut binder = recording(environment, &expression.source_map, reading);
    binder.within(Level::new(scope, clause), |binder| {
        let expr = binder.expr(&expression.ast)?;
        if ty != SqlType::Unknown {
            binder.try_coerce(expr, ty, CastContext::Assignment, None)?;
        }
        Ok(())
    })?;
    binder.finish_definition(text, &*expression.ast, table.is_some())
}

/// Replaces the OIDs in constants of the `reg` types with the objects' current names.
pub fn with_object_names(text: &str, environment: &Environment<'_>) -> String {
    map_oid_constants(text, |ty, oid| {
        fold::object_name(ty, oid, environment.functions, environment.catalog).ok()
    })
}
