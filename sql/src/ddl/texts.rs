//! Expressions and the queries of views are kept as texts, and bound wherever they are used.
//!
//! - K1. A text means the same to every session: the types, collations and functions that users made stand in it with their schemas, and
//!   the relations that its strings name (`'t'::regclass`, `nextval('s')`) by their oids.
//! - K2. When one of these gets another name or schema, so do the texts, in the same transaction.
//!
//! NOT DONE: a call stays without its schema if its name is also that of a function which is built in, or if several schemas of the
//! search path have different functions of it. Which one is meant then depends on the types of its arguments.

use std::borrow::Cow;
use std::collections::BTreeMap;

use sql_catalog::descriptor::family::KeyOf;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::{TableDescriptor, TableKind};
use sql_parse::{Name, Numbering, Renaming};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::UserType;

use super::Table;
use crate::work::{FIRST_USER_ID, Work};

/// What gives a text with other names, of expressions or of queries.
type Rewrite = fn(&str, Renaming<'_>) -> SqlResult<String>;

fn in_full(schema: &str, name: &str) -> String {
    [schema, name].map(quoted_identifier).join(".")
}

/// A descriptor with all its texts rewritten: its expressions by the first, a view's query by the second.
fn rewritten(
    table: &TableDescriptor,
    [expression, query]: [Rewrite; 2],
    new: Renaming<'_>,
) -> SqlResult<TableDescriptor> {
    let mut table = table.clone();
    let columns =
        table.columns.iter_mut().flat_map(|own| own.default.iter_mut().chain(&mut own.generated));
    let checks = table.checks.iter_mut().map(|check| &mut check.expr);
    let conditions = table.triggers.iter_mut().filter_map(|trigger| trigger.condition.as_mut());
    let key = table.family.partitioning.iter_mut().flat_map(|by| &mut by.key);
    let key = key.filter_map(|part| match &mut part.of {
        KeyOf::Expression(text) => Some(text),
        KeyOf::Column(_) => None,
    });
    for text in columns.chain(checks).chain(conditions).chain(key) {
        *text = expression(text, new)?;
    }
    if let Some(view) = &mut table.view {
        view.query = query(&view.query, new)?;
    }
    Ok(table)
}

/// The same of a domain; none if it stays as it is.
fn rewritten_domain(
    table: &TableDescriptor,
    expression: Rewrite,
    new: Renaming<'_>,
) -> SqlResult<Option<UserType>> {
    let TableKind::Type(UserType::Domain(before)) = table.kind else { return Ok(None) };
    let (mut domain, mut is_another) = (before.clone(), false);
    let checks = domain.checks.to_mut().iter_mut().map(|check| &mut check.expr);
    for text in checks.chain(&mut domain.default) {
        let now = expression(text, new)?;
        is_another |= now != *text;
        *text = Cow::Owned(now);
    }
    is_another.then(|| domain.kept().map(UserType::Domain)).transpose()
}

impl Work<'_> {
    /// An expression as it is kept.
    pub(super) async fn kept_expression(&mut self, text: &str) -> SqlResult<String> {
        let text = sql_parse::with_type_names(sql_parse::without_parentheses(text))?;
        self.with_schemas(&text).await
    }

    /// An expression with the schemas of what users made (K1).
    pub(super) async fn with_schemas(&mut self, text: &str) -> SqlResult<String> {
        let text = self.with_collations(text).await?;
        let text = self.with_oids(&text, sql_parse::with_relations).await?;
        let text = &self.with_schemas_of_calls(&text, sql_parse::with_calls).await?;
        let mut names = Vec::new();
        let plain = |name: &Name| name.schema.is_none();
        sql_parse::with_types(text, &mut |name| {
            names.extend(plain(name).then(|| name.clone()));
            None
        })?;
        let mut known = BTreeMap::new();
        for name in names {
            if let Some(found) = self.find_type(&name).await? {
                let parts = [&found.schema, &found.name].map(|part| quoted_identifier(part));
                known.insert(name.name, parts.join("."));
            }
        }
        match known.is_empty() {
            true => Ok(text.to_owned()),
            false => sql_parse::with_types(text, &mut |name| {
                known.get(&name.name).filter(|_| plain(name)).cloned()
            }),
        }
    }

    /// A text with the oids of the relations that its strings name (K1). Those of the system keep their names, which never change.
    pub(super) async fn with_oids(
        &mut self,
        text: &str,
        rewrite: fn(&str, Numbering<'_>) -> SqlResult<String>,
    ) -> SqlResult<String> {
        let mut known = BTreeMap::new();
        rewrite(text, &mut |name| known.insert(name.to_owned(), None).flatten())?;
        for (text, oid) in &mut known {
            let Some(name) = sql_parse::relation_name(text) else { continue };
            let found = self.find_table(&Name { position: None, ..name }).await?;
            *oid = found.map(|table| table.id.0).filter(|oid| *oid >= FIRST_USER_ID);
        }
        rewrite(text, &mut |name| *known.get(name)?)
    }

    /// A text with the schemas of the functions that users wrote (K1).
    pub(super) async fn with_schemas_of_calls(
        &mut self,
        text: &str,
        rewrite: Rewrite,
    ) -> SqlResult<String> {
        let mut known = BTreeMap::new();
        rewrite(text, &mut |name| {
            if name.schema.is_none() && sql_functions::registry().functions(&name.name).is_empty() {
                known.insert(name.name.clone(), None);
            }
            None
        })?;
        for (name, full) in &mut known {
            let groups = self.bind_with(&[], |around| around.catalog.routines(None, name)).await?;
            let Some(first) = groups.first() else { continue };
            let takes =
                |own: &RoutineDescriptor| own.inputs().map(|input| input.ty).collect::<Vec<_>>();
            let is_hidden = |other| first.routines.iter().any(|own| takes(own) == takes(other));
            if groups.iter().flat_map(|group| &group.routines).all(is_hidden) {
                *full = Some(in_full(&first.schema, name));
            }
        }
        rewrite(text, &mut |name| known.get(&name.name).filter(|_| name.schema.is_none())?.clone())
    }

    /// Texts call a type what it is called from now on (K2).
    pub(super) async fn rename_in_texts(&mut self, before: &Table, ty: UserType) -> SqlResult<()> {
        let new = |name: &Name| {
            let is_it = name.name == before.name
                && name.schema.as_ref().is_none_or(|schema| *schema == before.schema);
            is_it.then(|| in_full(ty.schema(), ty.name()))
        };
        self.rewrite_texts([sql_parse::with_types, sql_parse::query_with_types], new).await
    }

    /// The same of the functions of a schema: those of one name, if it is said with their new one, or all.
    pub(super) async fn rename_calls(
        &mut self,
        [from, to]: [&str; 2],
        only: Option<[&str; 2]>,
    ) -> SqlResult<()> {
        let new = |name: &Name| {
            let [old, new] = only.unwrap_or([&name.name; 2]);
            (name.schema.as_deref() == Some(from) && name.name == old).then(|| in_full(to, new))
        };
        self.rewrite_texts([sql_parse::with_calls, sql_parse::query_with_calls], new).await
    }

    async fn rewrite_texts(
        &mut self,
        how: [Rewrite; 2],
        mut new: impl FnMut(&Name) -> Option<String> + Send,
    ) -> SqlResult<()> {
        self.open.catalog.load_whole(&mut self.open.txn).await?;
        let all: Vec<Table> = self.open.catalog.known().cloned().collect();
        for table in all {
            if rewritten_domain(&table, how[0], &mut new)?.is_some() {
                let old = self.follow_change(table.id).await?;
                if let Some(domain) = rewritten_domain(&old, how[0], &mut new)? {
                    self.put_type_and_users(&old, domain, None).await?;
                }
            } else if rewritten(&table, how, &mut new)? != *table {
                let old = self.follow_change(table.id).await?;
                self.put_table(&old, rewritten(&old, how, &mut new)?)?;
            }
        }
        Ok(())
    }
}
