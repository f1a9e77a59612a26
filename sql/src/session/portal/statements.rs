//! A session's prepared statements, which its functions may use and change too.
//!
//! Prepared statements are not transactional. The session still undoes the changes of a statement's
//! functions before it retries that statement, or their PREPARE would find its own name taken.
//!
//! When the pool for syntax trees is full, a statement keeps only its text, and each use parses that
//! again until there is room (MEMORY-10).

mod moved;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use sql_parse::{Parsed, Prepare, Query, Script, Statement};
use sql_plan::Plan;
use sql_settings::session_objects::PreparedInfo;
use sql_statement::clock_literals;
use sql_statement::context::StatementContext;
use sql_statement::context::prepared::{PreparedStatement, SessionStatements, type_with_oid};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sql_values::shares::Holding;
use sql_values::types::{SqlType, TextStyle};

use super::{LiteralContext, Prepared, check_same, parameters, plan_of, signature};
use crate::session::Session;
use crate::session::reply::unknown_statement;
pub(in crate::session) use moved::KnownStatements;
use moved::Unprepared;

/// Maximum prepared statements per session.
const MAX_STATEMENTS: usize = 10_000;

/// A tree exceeds its charge by up to about this multiple of it.
const UNCHARGED_TREES: usize = 2;

/// What a statement keeps in place of its syntax tree.
pub(super) struct DroppedTree {
    text: String,
    literal_format: Option<(Arc<str>, TextStyle)>,
    literal_time: Option<i64>,
}

impl DroppedTree {
    fn of(parsed: &Parsed) -> DroppedTree {
        let (literal_format, literal_time) = match &parsed.statement {
            Statement::Query(query) => {
                (query.source_map.literal_format.clone(), query.source_map.literal_time)
            }
            _ => (None, None),
        };
        DroppedTree { text: parsed.text.clone(), literal_format, literal_time }
    }

    fn parse(&self, pool: &Pool) -> SqlResult<Parsed> {
        let first = Script::read(&self.text, pool)?.next();
        let mut parsed = first.ok_or_else(|| SqlError::internal("the text has no statement"))??;
        if let Statement::Query(query) = &mut parsed.statement {
            let map = Arc::make_mut(&mut query.source_map);
            map.literal_format = self.literal_format.clone();
            map.literal_time = self.literal_time;
        }
        Ok(parsed)
    }
}

#[derive(Clone)]
enum Form {
    Prepared(Arc<Prepared>),
    Unprepared(Arc<Unprepared>),
}

#[derive(Clone)]
struct Entry {
    /// Tells the statement from all others that the session has had on this node.
    serial: u64,
    form: Form,
}

impl Entry {
    fn text(&self) -> &str {
        match &self.form {
            Form::Prepared(it) => it.dropped_tree.as_ref().map_or(it.text(), |tree| &tree.text),
            Form::Unprepared(it) => it.text(),
        }
    }
}

type ByName = BTreeMap<String, Entry>;

pub(in crate::session) struct Statements {
    memory: Pool,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    current: ByName,
    /// The statements before the running statement's functions first changed them.
    before: Option<ByName>,
    /// The number of changes so far.
    serial: u64,
    /// That number at the last change of a named statement.
    named_serial: u64,
}

impl Kept {
    /// Counts a change, and returns its number.
    fn note_change(&mut self, is_named: bool) -> u64 {
        self.serial += 1;
        if is_named {
            self.named_serial = self.serial;
        }
        self.serial
    }

    fn insert(&mut self, name: &str, form: Form) {
        let serial = self.note_change(!name.is_empty());
        self.current.insert(name.to_owned(), Entry { serial, form });
    }
}

impl Statements {
    pub(in crate::session) fn new(memory: &Pool) -> Statements {
        Statements { memory: memory.clone(), kept: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Statements::named`], for a caller that leaves the error to the statement's execution.
    pub(in crate::session) fn get(&self, name: &str) -> Option<Arc<Prepared>> {
        self.named(name).ok()
    }

    /// Returns a statement with its syntax tree. Fails with 26000 if there is none.
    pub(in crate::session) fn named(&self, name: &str) -> SqlResult<Arc<Prepared>> {
        let kept = match self.lock().current.get(name).map(|entry| &entry.form) {
            Some(Form::Prepared(kept)) => kept.clone(),
            Some(Form::Unprepared(_)) => {
                return Err(SqlError::internal("a statement is not adopted"));
            }
            None => return Err(unknown_statement(name)),
        };
        let (Some(dropped), Some(node)) = (&kept.dropped_tree, self.memory.node()) else {
            return Ok(kept);
        };
        let parsed = Some(dropped.parse(&node.statement(usize::MAX))?);
        let held = kept.held.clone();
        let tree_held = self.hold_tree(&dropped.text);
        let whole = Arc::new(Prepared { parsed, held, tree_held, ..kept.with_types(&[]) });
        if whole.tree_held.is_some()
            && let Some(entry) = self.lock().current.get_mut(name)
        {
            entry.form = Form::Prepared(whole.clone());
        }
        Ok(whole)
    }

    /// Takes the part of a tree's memory that its statement is not charged for, if there is room.
    fn hold_tree(&self, text: &str) -> Option<Holding> {
        let mut holding = self.memory.node()?.trees().holding();
        holding.set((UNCHARGED_TREES * Script::tree_bytes(text)) as u64).ok()?;
        Some(holding)
    }

    /// Fails with 42P05 if the name is taken. The unnamed statement may be replaced.
    pub(in crate::session) fn check_free(&self, name: &str) -> SqlResult<()> {
        if name.is_empty() || !self.lock().current.contains_key(name) {
            return Ok(());
        }
        let text = format!("prepared statement \"{name}\" already exists");
        Err(SqlError::new(SqlState::DUPLICATE_PREPARED_STATEMENT, text))
    }

    pub(in crate::session) fn keep(
        &self,
        name: &str,
        mut prepared: Prepared,
    ) -> SqlResult<Arc<Prepared>> {
        let mut all = self.lock();
        if all.current.len() >= MAX_STATEMENTS && !all.current.contains_key(name) {
            let text = "too many prepared statements";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // A session has only one unnamed statement, and a large tree has its own reservation.
        if !name.is_empty() {
            let mut held = self.memory.reserve();
            held.grow(name.len() + prepared.bytes())?;
            prepared.held = Some(Arc::new(held));
            prepared.tree_held = self.hold_tree(prepared.text());
        }
        let prepared = Arc::new(prepared);
        let lacks_room =
            !name.is_empty() && prepared.tree_held.is_none() && self.memory.node().is_some();
        let kept = match prepared.parsed.as_ref().filter(|_| lacks_room) {
            Some(parsed) => Arc::new(Prepared {
                parsed: None,
                dropped_tree: Some(Box::new(DroppedTree::of(parsed))),
                held: prepared.held.clone(),
                ..prepared.with_types(&[])
            }),
            None => prepared.clone(),
        };
        match all.current.get_mut(name) {
            // An adopted statement is the same as before. Only the unnamed one can be replaced.
            Some(Entry { form: form @ Form::Unprepared(_), .. }) if !name.is_empty() => {
                *form = Form::Prepared(kept);
            }
            _ => all.insert(name, Form::Prepared(kept)),
        }
        Ok(prepared)
    }

    /// Returns `None` if there is no statement of this name.
    pub(in crate::session) fn remove(&self, name: &str) -> Option<()> {
        let mut kept = self.lock();
        kept.current.remove(name)?;
        kept.note_change(!name.is_empty());
        Some(())
    }

    pub(in crate::session) fn clear(&self) {
        let mut kept = self.lock();
        kept.current.clear();
        kept.note_change(true);
    }

    fn before_change(&self) {
        let Kept { current, before, .. } = &mut *self.lock();
        before.get_or_insert_with(|| current.clone());
    }

    /// Undoes the changes of functions since [`Statements::settle`].
    pub(in crate::session) fn undo(&self) {
        let mut kept = self.lock();
        if let Some(before) = kept.before.take() {
            kept.current = before;
            kept.note_change(true);
        }
    }

    /// Makes the changes of functions final. Returns true if there were any.
    pub(in crate::session) fn settle(&self) -> bool {
        self.lock().before.take().is_some()
    }
}

impl Session {
    /// Resolves the parameter types that a client's PREPARE declares.
    pub(in crate::session) async fn declared_types(
        &mut self,
        prepare: &Prepare,
    ) -> SqlResult<Vec<SqlType>> {
        if prepare.types.is_empty() {
            return Ok(Vec::new());
        }
        declared_types(&mut self.statement_context()?, prepare).await
    }
}

async fn declared_types(
    cx: &mut StatementContext<'_>,
    prepare: &Prepare,
) -> SqlResult<Vec<SqlType>> {
    let mut types = Vec::with_capacity(prepare.types.len());
    let before = cx.open.catalog.looked_up();
    for (ty, named) in &prepare.types {
        types.push(match named {
            Some(named) => sql_ddl::type_named(&mut cx.editor(), named).await?,
            None => *ty,
        });
    }
    // Naming a row type needs no privilege, and so must block nobody.
    cx.open.catalog.release_looked_up_since(&before);
    Ok(types)
}

impl SessionStatements for Statements {
    fn prepare<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        prepare: &'f Prepare,
    ) -> BoxFuture<'f, SqlResult<()>> {
        Box::pin(async move {
            self.check_free(&prepare.name)?;
            let types = declared_types(cx, prepare).await?;
            let parsed = &*prepare.statement;
            let Statement::Query(query) = &parsed.statement else {
                return Err(SqlError::internal("PREPARE without a query"));
            };
            let plan = Box::pin(cx.plan_ahead(query, &parsed.text, &types)).await?;
            let (types, columns) = signature(query, &plan);
            let mut parsed = parsed.clone();
            let present = cx.session.settings.present();
            clock_literals::fix(&mut parsed, cx.open.started);
            parameters::fix_format(&mut parsed, present);
            let mut prepared = Prepared::new(Some(parsed), types, columns);
            *prepared.read_under() = LiteralContext::of(&plan, present);
            prepared.written = Some(prepare.text.clone());
            prepared.since = cx.session.statement_time;
            self.before_change();
            self.keep(&prepare.name, prepared).map(drop)
        })
    }

    fn deallocate(&self, name: Option<&str>) -> SqlResult<()> {
        self.before_change();
        match name {
            Some(name) => self.remove(name).ok_or_else(|| unknown_statement(name))?,
            // The unnamed statement is private to the protocol.
            None => {
                let mut kept = self.lock();
                kept.current.retain(|name, _| name.is_empty());
                kept.note_change(true);
            }
        }
        Ok(())
    }

    fn find<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        name: &'f str,
    ) -> BoxFuture<'f, SqlResult<Arc<dyn PreparedStatement>>> {
        Box::pin(async move {
            Box::pin(self.adopt(cx, name)).await?;
            let mut prepared = self.named(name)?;
            if let Some(current) = parameters::reread_literals(cx, &prepared).await? {
                prepared = self.keep(name, current)?;
            }
            let mut changed = Vec::new();
            for ty in prepared.user_types() {
                let current = type_with_oid(cx, ty.oid()).await?;
                changed.extend(current.filter(|current| current.is_other_version_of(ty)));
            }
            if !changed.is_empty() {
                prepared = Arc::new(prepared.with_types(&changed));
            }
            Ok(prepared as Arc<dyn PreparedStatement>)
        })
    }

    fn list(&self) -> Vec<PreparedInfo> {
        let kept = self.lock();
        // The unnamed statement is private to the protocol.
        let named = kept.current.iter().filter(|(name, _)| !name.is_empty());
        let info = named.map(|(name, entry)| match &entry.form {
            Form::Unprepared(unprepared) => unprepared.info(),
            Form::Prepared(prepared) => PreparedInfo {
                name: name.clone(),
                text: prepared.written.as_deref().unwrap_or(entry.text()).to_owned(),
                since: prepared.since,
                types: prepared.types.clone(),
                from_sql: prepared.written.is_some(),
            },
        });
        info.collect()
    }
}

impl PreparedStatement for Prepared {
    fn parsed(&self) -> Option<&Parsed> {
        self.parsed.as_ref()
    }

    fn types(&self) -> &[SqlType] {
        &self.types
    }

    fn plan<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        query: &'f Query,
    ) -> BoxFuture<'f, SqlResult<Arc<Plan>>> {
        Box::pin(async move {
            let plan = plan_of(cx, self, query).await?;
            check_same(self, query, &plan).map(|()| plan)
        })
    }
}
