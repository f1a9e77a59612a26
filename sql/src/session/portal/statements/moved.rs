//! Moves prepared statements between nodes. The recipient keeps only a statement's definition until
//! the first use, because its tables may not exist yet, and most statements run on one node only.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_parse::{Parsed, Script, Statement};
use sql_plan::OutputColumn;
use sql_settings::session_objects::PreparedInfo;
use sql_statement::context::StatementContext;
use sql_statement::context::forwarding::{Changes, MovedStatement};
use sql_statement::context::prepared::type_with_oid;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::{SqlType, TextStyle};
use xxhash_rust::xxh3::Xxh3;

use super::super::{LiteralContext, Prepared, changed_result_type, parameters, signature};
use super::{Entry, Form, Statements};
use crate::session::Session;

/// The definition of a statement that this node has not prepared yet.
pub(super) struct Unprepared {
    definition: MovedStatement,
    _held: Reservation,
}

/// The statements that another node has, by their [`Entry::serial`].
#[derive(Default)]
pub(in crate::session) struct KnownStatements {
    named: BTreeMap<String, u64>,
    /// [`super::Kept::named_serial`] when `named` was current.
    named_serial: u64,
    unnamed: Option<u64>,
}

/// Hashes what the client knows of a result. The hash is the same on all nodes.
fn hash_of(columns: Option<&[OutputColumn]>) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(&[columns.is_some().into()]);
    for column in columns.unwrap_or_default() {
        hasher.update(&(column.name.len() as u64).to_le_bytes());
        hasher.update(column.name.as_bytes());
        hasher.update(&column.ty.oid().to_le_bytes());
        hasher.update(&column.ty.typmod().to_le_bytes());
    }
    hasher.digest()
}

impl Unprepared {
    pub(super) fn text(&self) -> &str {
        &self.definition.text
    }

    /// A user-defined type is listed as unknown until the statement's first use on this node.
    pub(super) fn info(&self) -> PreparedInfo {
        let MovedStatement { name, text, types, written, since, .. } = self.definition.clone();
        let ty = |oid| SqlType::from_oid(oid).unwrap_or(SqlType::Unknown);
        let types = types.into_iter().map(ty).collect();
        let from_sql = written.is_some();
        PreparedInfo { name, text: written.unwrap_or(text), since, types, from_sql }
    }

    /// Gives a statement that has been prepared again the properties of the first preparation.
    fn restore(&self, mut prepared: Prepared) -> SqlResult<Prepared> {
        let definition = &self.definition;
        if hash_of(prepared.columns.as_deref()) != definition.columns {
            return Err(changed_result_type());
        }
        if let Some(Parsed { statement: Statement::Query(query), .. }) = &mut prepared.parsed {
            let map = Arc::make_mut(&mut query.source_map);
            let style = TextStyle::of_code(definition.literal_style);
            map.literal_format = definition.literal_zone.as_deref().map(|it| (it.into(), style));
            map.literal_time = definition.literal_time;
        }
        prepared.written = definition.written.clone();
        prepared.since = definition.since;
        Ok(prepared)
    }
}

impl Entry {
    fn definition(&self, name: &str) -> MovedStatement {
        let prepared = match &self.form {
            Form::Prepared(prepared) => prepared,
            Form::Unprepared(unprepared) => return unprepared.definition.clone(),
        };
        let (format, time) = match (&prepared.dropped_tree, prepared.statement()) {
            (Some(dropped), _) => (dropped.literal_format.as_ref(), dropped.literal_time),
            (None, Some(Statement::Query(query))) => {
                (query.source_map.literal_format.as_ref(), query.source_map.literal_time)
            }
            (None, _) => (None, None),
        };
        MovedStatement {
            name: name.to_owned(),
            text: self.text().to_owned(),
            types: prepared.types.iter().map(|ty| ty.oid()).collect(),
            columns: hash_of(prepared.columns.as_deref()),
            written: prepared.written.clone(),
            since: prepared.since,
            literal_time: time.or(prepared.clock),
            literal_zone: format.map(|(zone, _)| zone.to_string()),
            literal_style: format.map_or(0, |(_, style)| style.code()),
        }
    }
}

impl Statements {
    /// Adds the differences from `known` to `changes`.
    pub(in crate::session) fn export(&self, known: &KnownStatements, changes: &mut Changes) {
        let kept = self.lock();
        let mut compare = |name: &str, entry: Option<&Entry>, serial: Option<u64>| match entry {
            _ if entry.map(|it| it.serial) == serial => {}
            Some(entry) => changes.statements.push(entry.definition(name)),
            None => changes.closed.push(name.to_owned()),
        };
        compare("", kept.current.get(""), known.unnamed);
        if kept.named_serial == known.named_serial {
            return;
        }
        for (name, entry) in kept.current.iter().filter(|(name, _)| !name.is_empty()) {
            compare(name, Some(entry), known.named.get(name).copied());
        }
        for (name, serial) in known.named.iter().filter(|it| !kept.current.contains_key(it.0)) {
            compare(name, None, Some(*serial));
        }
    }

    /// Records that another node has all the statements.
    pub(in crate::session) fn note_known(&self, known: &mut KnownStatements) {
        let kept = self.lock();
        known.unnamed = kept.current.get("").map(|entry| entry.serial);
        if std::mem::replace(&mut known.named_serial, kept.named_serial) != kept.named_serial {
            let named = kept.current.iter().filter(|(name, _)| !name.is_empty());
            known.named = named.map(|(name, entry)| (name.clone(), entry.serial)).collect();
        }
    }

    /// Applies the changes of another node, which has enforced the limit on their number.
    pub(in crate::session) fn import(
        &self,
        statements: Vec<MovedStatement>,
        closed: &[String],
    ) -> SqlResult<()> {
        closed.iter().for_each(|name| _ = self.remove(name));
        for definition in statements {
            let name = definition.name.clone();
            let mut held = self.memory.reserve();
            // As with Parse, the one unnamed statement is free.
            if !name.is_empty() {
                held.grow(name.len() + definition.text.len())?;
            }
            let form = Form::Unprepared(Arc::new(Unprepared { definition, _held: held }));
            self.lock().insert(&name, form);
        }
        Ok(())
    }

    fn unprepared(&self, name: &str) -> Option<Arc<Unprepared>> {
        match &self.lock().current.get(name)?.form {
            Form::Unprepared(unprepared) => Some(unprepared.clone()),
            Form::Prepared(_) => None,
        }
    }

    /// Like [`Session::adopt_statement`], for a function's EXECUTE.
    pub(super) async fn adopt(&self, cx: &mut StatementContext<'_>, name: &str) -> SqlResult<()> {
        let Some(unprepared) = self.unprepared(name) else { return Ok(()) };
        let pool = cx.session.engine.memory.statement(usize::MAX);
        let parsed = Script::read(unprepared.text(), &pool)?.next().transpose()?;
        let Some(Parsed { statement: Statement::Query(query), text, .. }) = &parsed else {
            return Err(SqlError::unsupported("EXECUTE of this statement"));
        };
        let mut types = Vec::new();
        for &oid in &unprepared.definition.types {
            let ty = match SqlType::from_oid(oid) {
                None => type_with_oid(cx, oid).await?,
                built_in => built_in,
            };
            types.push(ty.unwrap_or(SqlType::Unknown));
        }
        let plan = cx.plan_ahead(query, text, &types).await?;
        let (types, columns) = signature(query, &plan);
        let prepared = Prepared::new(parsed, types, columns);
        *prepared.read_under() = LiteralContext::of(&plan, cx.session.settings.present());
        self.keep(name, unprepared.restore(prepared)?).map(drop)
    }
}

impl Session {
    /// True if a statement needs [`Session::adopt_statement`] before its use.
    pub fn must_adopt(&self, name: &str) -> bool {
        self.statements.unprepared(name).is_some()
    }

    /// Prepares a statement that another node has prepared first. Does nothing for any other name.
    #[txn::boxed]
    pub async fn adopt_statement(&mut self, name: &str) -> SqlResult<()> {
        self.interrupt.set_timeout(self.settings.present().statement_timeout);
        let result = self.payer().charge(std::pin::pin!(self.try_adopt(name))).await;
        self.interrupt.set_timeout(None);
        result.map_err(|error| self.failed(error))
    }

    /// Adopts the statement that an EXECUTE names.
    pub(in crate::session) async fn adopt_executed(&mut self, parsed: &Parsed) -> SqlResult<()> {
        let statement = match &parsed.statement {
            Statement::Explain { statement, .. } => &**statement,
            other => other,
        };
        match statement {
            Statement::Execute { name, .. } if self.must_adopt(name) => self.try_adopt(name).await,
            _ => Ok(()),
        }
    }

    #[txn::boxed]
    async fn try_adopt(&mut self, name: &str) -> SqlResult<()> {
        let Some(unprepared) = self.statements.unprepared(name) else { return Ok(()) };
        let parsed = self.script(unprepared.text())?.next().transpose()?;
        if let Some(Parsed { statement: Statement::Execute { name: other, .. }, .. }) = &parsed {
            // Without the entry, statements that execute each other cannot recurse.
            let entry = self.statements.lock().current.remove(name);
            let adopted = self.try_adopt(other).await;
            self.statements.lock().current.extend(entry.map(|it| (name.to_owned(), it)));
            adopted?;
        }
        let oids = &unprepared.definition.types;
        let types = parameters::declared_types(self, parsed.as_ref(), oids).await?;
        let prepared = unprepared.restore(self.prepare(parsed, types).await?)?;
        self.statements.keep(name, prepared).map(drop)
    }

    /// Calls `read` with the text of a prepared statement, if there is one of this name.
    pub fn with_statement_text<T>(&self, name: &str, read: impl FnOnce(&str) -> T) -> Option<T> {
        self.statements.lock().current.get(name).map(|entry| read(entry.text()))
    }
}
