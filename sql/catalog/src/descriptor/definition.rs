//! Stored definitions: the expressions, view queries and SQL-standard bodies in a descriptor.
//!
//! A definition is stored as *bound SQL*, which has the same meaning in every session:
//!
//! | Written | Stored |
//! |---|---|
//! | a type or collation `mood` | `pg_oid_16390.mood` |
//! | a function `f(x)` | `pg_oid_16400_16401.f(x)`: its descriptor's ID and its own OID |
//! | a member of an extension, `akeys(x)` | `pg_ext_hstore.akeys(x)` |
//! | `nextval('s')` | `nextval('16410'::regclass)` |
//! | `at >= '01/02/2024'` | `at >= '2024-01-02 05:00:00+00'` |
//!
//! Only the IDs select an object. The name after them is a label, which names output columns and
//! appears in error messages. No schema collides with an ID, because the prefix `pg_` is reserved.
//! Bound SQL has no comments, and every string in it has the plain `'...'` form.

use std::borrow::Cow;

use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{SqlType, UserType};

use super::extension::{self, Provider};
use super::family::KeySource;
use super::policy::PolicyClause;
use super::{
    ColumnDescriptor, ColumnId, Descriptor, IndexDescriptor, ObjectDefinition, TableDescriptor,
    TableId,
};

const ID_PREFIX: &str = "pg_oid_";

/// The lowest OID of a user-defined object.
pub const FIRST_USER_OID: u32 = 16_384;

/// A reference to a user-defined type, row type, collation or function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectRef {
    /// The descriptor that holds the object.
    pub descriptor: TableId,
    /// Selects one overload of a function.
    pub routine: Option<u32>,
}

impl ObjectRef {
    /// Refers to a type, row type or collation.
    pub fn to(descriptor: TableId) -> Self {
        ObjectRef { descriptor, routine: None }
    }

    /// Parses the qualifier of a name. Returns `None` for an ordinary schema.
    pub fn parse(qualifier: &str) -> Option<Self> {
        let ids = qualifier.strip_prefix(ID_PREFIX)?;
        let (descriptor, routine) = match ids.split_once('_') {
            Some((descriptor, routine)) => (descriptor, Some(routine.parse().ok()?)),
            None => (ids, None),
        };
        let descriptor = descriptor.parse().ok().filter(|id| *id >= FIRST_USER_OID)?;
        Some(ObjectRef { descriptor: TableId(descriptor), routine })
    }

    /// Returns the qualifier that stands in place of the object's schema.
    pub fn qualifier(self) -> String {
        match self.routine {
            Some(routine) => format!("{ID_PREFIX}{}_{routine}", self.descriptor.0),
            None => format!("{ID_PREFIX}{}", self.descriptor.0),
        }
    }

    /// Returns the reference as bound SQL.
    pub fn labelled(self, label: &str) -> String {
        format!("{}.{}", self.qualifier(), quoted_identifier(label))
    }
}

/// Returns the bound SQL for a type, without its modifier.
pub fn type_reference(ty: SqlType) -> String {
    match ty.base() {
        SqlType::Array(element) => match UserType::of(element.scalar()) {
            Some(element) => format!("{}[]", user_type_reference(element)),
            None => format!("{}[]", type_reference(element.scalar())),
        },
        // `character` and `bit` would mean a length of one.
        SqlType::Char(_) => "bpchar".to_owned(),
        SqlType::Bit(_) => "\"bit\"".to_owned(),
        ty if ty.is_geometric() => format!("{}.{}", Provider::Core.qualifier(), ty.name()),
        ty if let Some(extension) = ty.extension() => {
            format!("{}.{}", Provider::Extension(extension).qualifier(), ty.name())
        }
        ty => UserType::of(ty).map_or_else(|| ty.name(), user_type_reference),
    }
}

fn user_type_reference(ty: UserType) -> String {
    let table = super::table_of_row_type(ty.oid());
    ObjectRef::to(TableId(table.map_or(ty.oid(), |(id, _)| id))).labelled(&ty.name())
}

/// Returns the length of the word, string, quoted name or single character that starts `text`.
fn token_len(text: &str) -> usize {
    let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii();
    match text.chars().next() {
        None => 0,
        Some(quote @ ('\'' | '"')) => {
            let mut end = 0;
            while text[end..].starts_with(quote) {
                end = text[end + 1..].find(quote).map_or(text.len(), |at| end + at + 2);
            }
            end
        }
        Some(first) if is_word(first) => text.find(|c| !is_word(c)).unwrap_or(text.len()),
        Some(_) => 1,
    }
}

/// Splits bound SQL into words, strings, quoted names and single characters, which include blanks.
pub fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let token;
        (token, text) = text.split_at(token_len(text));
        (!token.is_empty()).then_some(token)
    })
}

/// Replaces the references in bound SQL. `replace` receives each one with its label, as SQL.
pub fn map_references(
    text: &str,
    replace: impl FnMut(ObjectRef, &str) -> Option<String>,
) -> Cow<'_, str> {
    map_qualified(text, ID_PREFIX, ObjectRef::parse, replace)
}

/// Like [`map_references`], for the names that a [`Provider`] qualifies.
pub fn map_provided(
    text: &str,
    replace: impl FnMut(Provider, &str) -> Option<String>,
) -> Cow<'_, str> {
    map_qualified(text, extension::PREFIX, Provider::parse, replace)
}

/// Lists the providers that bound SQL refers to.
pub fn providers(text: &str) -> Vec<Provider> {
    let mut found = Vec::new();
    map_provided(text, |provider, _| {
        found.push(provider);
        None
    });
    found
}

fn map_qualified<'t, Q>(
    text: &'t str,
    prefix: &str,
    parse: fn(&str) -> Option<Q>,
    mut replace: impl FnMut(Q, &str) -> Option<String>,
) -> Cow<'t, str> {
    if !text.contains(prefix) {
        return Cow::Borrowed(text);
    }
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        rest = after;
        if let (Some(object), Some(after)) = (parse(token), after.strip_prefix('.'))
            && let (label, after) = after.split_at(token_len(after))
            && let Some(new) = replace(object, label)
        {
            result.push_str(&new);
            rest = after;
        } else {
            result.push_str(token);
        }
    }
    Cow::Owned(result)
}

/// Replaces the OIDs in the text of an array. Returns `None` if it has names.
fn map_oid_array(array: &str, name: &mut dyn FnMut(u32) -> Option<String>) -> Option<String> {
    let (bounds, elements) = array.split_at(array.find('{')?);
    let is_sign = |c: char| matches!(c, '{' | '}' | ',');
    if !elements.split(is_sign).all(|it| it.is_empty() || it == "NULL" || it.parse::<u32>().is_ok())
    {
        return None;
    }
    let mut result = bounds.to_owned();
    for part in elements.split_inclusive(is_sign) {
        let (element, sign) = part.split_at(part.trim_end_matches(is_sign).len());
        let needs_quotes = |c: char| is_sign(c) || matches!(c, '"' | '\\') || c.is_whitespace();
        match element.parse().ok().and_then(&mut *name) {
            Some(new) if new.contains(needs_quotes) || new.eq_ignore_ascii_case("null") => {
                result += &format!("\"{}\"", new.replace('\\', "\\\\").replace('"', "\\\""));
            }
            Some(new) => result += &new,
            None => result += element,
        }
        result += sign;
    }
    Some(result)
}

/// Replaces the OIDs in constants such as `'16410'::regclass` and `'{16410}'::regclass[]` with the
/// names that `name` returns.
pub fn map_oid_constants(
    text: &str,
    mut name: impl FnMut(SqlType, u32) -> Option<String>,
) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        rest = after;
        let mut named = || {
            let value = token.strip_prefix('\'')?.strip_suffix('\'')?;
            let cast = after.strip_prefix("::")?;
            let (ty, brackets) = cast.split_at(token_len(cast));
            let ty = SqlType::from_name(ty).filter(|ty| ty.is_named() || ty.is_search_object())?;
            match brackets.starts_with("[]") {
                true => map_oid_array(value, &mut |oid| name(ty, oid)),
                false => name(ty, value.parse().ok()?),
            }
        };
        match named() {
            Some(name) => result.push_str(&format!("'{}'", name.replace('\'', "''"))),
            None => result.push_str(token),
        }
    }
    result
}

/// Lists the objects that bound SQL refers to.
pub fn references(text: &str) -> Vec<ObjectRef> {
    let mut found = Vec::new();
    map_references(text, |object, _| {
        found.extend((!found.contains(&object)).then_some(object));
        None
    });
    found
}

/// Removes the IDs from bound SQL, for error messages.
pub fn without_ids(text: &str) -> Cow<'_, str> {
    let text = map_references(text, |_, label| Some(label.to_owned()));
    if !text.contains(extension::PREFIX) {
        return text;
    }
    Cow::Owned(map_provided(&text, |_, label| Some(label.to_owned())).into_owned())
}

/// Returns an expression that yields `value` where `predicate` holds, and NULL elsewhere.
pub fn guarded(predicate: &str, value: &str) -> String {
    format!("CASE WHEN {predicate} THEN {value} END")
}

/// The position of a definition in its descriptor. Numbers index the descriptor's lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    /// A column's default.
    Default(usize),
    /// A generated column, or the hidden column of an index expression or predicate.
    Generated(usize),
    /// A check constraint.
    Check(usize),
    /// A trigger's WHEN condition.
    Trigger(usize),
    /// An expression in the partition key.
    PartitionKey(usize),
    /// A view's query.
    View,
    /// A domain's default.
    DomainDefault,
    /// A domain's check constraint.
    DomainCheck(usize),
    /// An argument default: the routine, then its parameter.
    Argument(usize, usize),
    /// A routine's RETURN or BEGIN ATOMIC body.
    Body(usize),
    /// A condition of a row security policy.
    Policy(usize, PolicyClause),
    /// An expression of a statistics object.
    Statistics(usize),
    /// The row filter of a publication.
    RowFilter(usize),
}

impl Descriptor {
    /// Lists the object's definitions.
    pub fn definitions(&self) -> Vec<(Site, &str)> {
        if let Some(table) = self.relation() {
            return table.definitions();
        }
        let mut all = Vec::new();
        if let Some(UserType::Domain(domain)) = self.user_type() {
            let domain = self.types.lend(domain);
            all.push((Site::DomainDefault, domain.default.as_deref()));
            for (at, check) in domain.checks.iter().enumerate() {
                all.push((Site::DomainCheck(at), Some(&check.expr)));
            }
        }
        for (at, routine) in self.routines().iter().enumerate() {
            all.push((Site::Body(at), routine.is_bound.then_some(routine.text.as_str())));
            for (nth, parameter) in routine.parameters.iter().enumerate() {
                all.push((Site::Argument(at, nth), parameter.default.as_deref()));
            }
        }
        if let Some((_, object)) = self.statistics_object() {
            let texts = object.expressions.iter().enumerate();
            all.extend(texts.map(|(at, text)| (Site::Statistics(at), Some(text.as_str()))));
        }
        all.into_iter().filter_map(|(site, text)| Some((site, text?))).collect()
    }

    /// Replaces a definition that [`Self::definitions`] listed.
    pub fn set_definition(&mut self, site: Site, text: String) -> SqlResult<()> {
        if let Some(table) = self.relation_mut() {
            return table.set_definition(site, text);
        }
        match site {
            Site::Argument(at, nth) => self.routines_mut()[at].parameters[nth].default = Some(text),
            Site::Body(at) => self.routines_mut()[at].text = text,
            Site::Statistics(at) => {
                if let Some(ObjectDefinition::Statistics(object)) = self.definition_mut() {
                    object.expressions[at] = text;
                }
            }
            Site::DomainDefault | Site::DomainCheck(_) => {
                let Some(UserType::Domain(domain)) = self.user_type() else { return Ok(()) };
                let mut domain = domain.cloned();
                match site {
                    Site::DomainCheck(at) => domain.checks.to_mut()[at].expr = text.into(),
                    _ => domain.default = Some(text.into()),
                }
                let ty = UserType::Domain(domain.kept()?);
                *self = self.with_definition(ObjectDefinition::Type(ty));
            }
            _ => return Err(SqlError::internal("only a relation has such a definition")),
        }
        Ok(())
    }
}

impl TableDescriptor {
    /// Lists the relation's definitions.
    pub fn definitions(&self) -> Vec<(Site, &str)> {
        let mut all = vec![(Site::View, self.view().map(|view| view.query.as_str()))];
        for (at, column) in self.columns.iter().enumerate() {
            all.push((Site::Default(at), column.default.as_deref()));
            all.push((Site::Generated(at), column.generated.as_deref()));
        }
        for (at, check) in self.checks.iter().enumerate() {
            all.push((Site::Check(at), Some(&check.expr)));
        }
        for (at, trigger) in self.triggers.iter().enumerate() {
            all.push((Site::Trigger(at), trigger.condition.as_deref()));
        }
        for (at, part) in self.family.partitioning.iter().flat_map(|by| &by.key).enumerate() {
            if let KeySource::Expression(text) = &part.of {
                all.push((Site::PartitionKey(at), Some(text)));
            }
        }
        for (at, policy) in self.row_security.policies.iter().enumerate() {
            for (clause, condition) in policy.clauses() {
                all.push((Site::Policy(at, clause), Some(&condition.query)));
            }
        }
        for (at, entry) in self.publications.iter().enumerate() {
            all.push((Site::RowFilter(at), entry.filter.as_deref()));
        }
        all.into_iter().filter_map(|(site, text)| Some((site, text?))).collect()
    }

    /// Replaces a definition that [`TableDescriptor::definitions`] listed.
    pub fn set_definition(&mut self, site: Site, text: String) -> SqlResult<()> {
        match site {
            Site::Default(at) => self.columns[at].default = Some(text),
            Site::Generated(at) => self.columns[at].generated = Some(text),
            Site::Check(at) => self.checks[at].expr = text,
            Site::RowFilter(at) => self.publications[at].filter = Some(text),
            Site::Trigger(at) => self.triggers[at].condition = Some(text),
            Site::Policy(at, clause) => {
                if let Some(condition) =
                    &mut self.row_security.policies[at].conditions[clause as usize]
                {
                    condition.query = text;
                }
            }
            Site::PartitionKey(at) => {
                if let Some(by) = &mut self.family.partitioning {
                    by.key[at].of = KeySource::Expression(text);
                }
            }
            Site::View => {
                if let Some(view) = self.view_mut() {
                    view.query = text;
                }
            }
            Site::Argument(..)
            | Site::Body(_)
            | Site::Statistics(_)
            | Site::DomainDefault
            | Site::DomainCheck(_) => {
                return Err(SqlError::internal("a relation has no such definition"));
            }
        }
        Ok(())
    }

    /// Returns the index whose expression or predicate a hidden column stores.
    pub fn index_computing(&self, id: ColumnId) -> Option<&IndexDescriptor> {
        let column = &self.columns[self.position(id)?];
        if !column.hidden || column.generated.is_none() || self.layout.shadow_column(id).is_some() {
            return None;
        }
        self.maintained().find(|index| index.key.iter().any(|(key, _)| *key == id))
    }

    /// Returns the predicate of a partial index.
    pub fn predicate(&self, index: &IndexDescriptor) -> Option<&str> {
        let (id, _) = index.key.last().filter(|_| index.partial)?;
        let text = self.columns[self.position(*id)?].generated.as_deref()?;
        text.strip_prefix("CASE WHEN ")?.strip_suffix(" THEN true END")
    }

    /// Returns the partial index that has a hidden column as one of its key expressions.
    pub fn partial_index_of(&self, id: ColumnId) -> Option<&IndexDescriptor> {
        let index = self.index_computing(id)?;
        (index.partial && index.key.last()?.0 != id).then_some(index)
    }

    /// Returns the expression that writers evaluate for a generated column. A partial index
    /// evaluates its expressions only where its predicate holds, as they may fail on other rows.
    pub fn generation<'t>(&'t self, column: &'t ColumnDescriptor) -> Option<Cow<'t, str>> {
        let text = column.generated.as_deref()?;
        if column.is_computed_on_read {
            // This also discards a value that a trigger has assigned.
            return Some(Cow::Borrowed("NULL"));
        }
        let predicate = self.partial_index_of(column.id).and_then(|index| self.predicate(index));
        Some(predicate.map_or(Cow::Borrowed(text), |predicate| guarded(predicate, text).into()))
    }
}

/// Returns whether a printed expression is one function call, which a key need not parenthesize.
pub fn is_call(text: &str) -> bool {
    let mut quote = None;
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '"') => quote = Some(c),
            (None, '\'') if depth > 0 => quote = Some(c),
            (None, '(') if at > 0 => depth += 1,
            (None, ')') if depth == 1 => return at + 1 == text.len(),
            (None, ')') => depth -= 1,
            (None, _) if depth > 0 || c.is_alphanumeric() || matches!(c, '_' | '.') => {}
            (None, _) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_quoted_names_hold_no_references() {
        let text = r#"pg_oid_16400_16401."a""b"('it''s pg_oid_16500.x', "pg_oid_16501.y", é)"#;
        let function = ObjectRef { descriptor: TableId(16_400), routine: Some(16_401) };
        assert_eq!(references(text), [function]);
        assert_eq!(without_ids(text), r#""a""b"('it''s pg_oid_16500.x', "pg_oid_16501.y", é)"#);
    }
}
