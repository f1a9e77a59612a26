//! Settings that functions change while a statement runs: by `set_config`, SET or a SET clause.
//!
//! The running statement borrows the session's settings, so the changes are kept in a list. Nested
//! statements run with the list applied to a copy; the session applies it when the statement ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::function::SettingChange;
use sql_values::error::SqlResult;
use sql_values::shares::Limit;

use super::{Change, Settings};

/// The setting that switches off foreign keys and ordinary triggers.
pub const REPLICATION_ROLE: &str = "session_replication_role";

/// True if only superusers may change the setting.
pub fn is_for_superusers(name: &str) -> bool {
    [REPLICATION_ROLE, "log_min_duration_statement", "pg_stat_statements.track", "run_as_owner"]
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known))
        || Limit::named(name).is_some()
}

/// A validated change of one setting.
#[derive(Clone)]
pub struct Assignment {
    /// Shared, because each savepoint and each function with SET clauses copies the list.
    change: Arc<SettingChange>,
    /// For a change of role: whether a schema has the new role's name.
    has_user_schema: Option<bool>,
    /// For a change of role: the OID that its name has had.
    role: Option<u32>,
    /// Increases with each assignment of the transaction.
    number: u64,
}

impl Assignment {
    /// Creates an assignment. For a role change, `has_user_schema` says if `$user` then exists.
    pub fn new(change: SettingChange, has_user_schema: Option<bool>) -> Self {
        Assignment { change: Arc::new(change), has_user_schema, role: None, number: 0 }
    }

    /// Sets the OID of the role that the assignment names.
    pub fn with_role(self, role: Option<u32>) -> Self {
        Assignment { role, ..self }
    }

    /// Returns the argument of [`Assignment::with_role`].
    pub fn role(&self) -> Option<u32> {
        self.role
    }

    /// Returns the arguments of [`Assignment::new`].
    pub fn parts(&self) -> (&SettingChange, Option<bool>) {
        (&*self.change, self.has_user_schema)
    }

    /// Applies the change and returns the parameter status to report to the client.
    pub fn apply(&self, settings: &mut Settings) -> SqlResult<Option<Change>> {
        let SettingChange { name, value, local } = &*self.change;
        if !Settings::is_role(name) {
            return settings.set(name, value.as_deref(), *local);
        }
        settings.set_role(name, value.as_deref(), *local);
        if let Some(role) = self.role {
            settings.present.role_ids.keep(name, role);
        }
        settings.set_schema_of_user(self.has_user_schema);
        Ok(None)
    }
}

#[derive(Default)]
struct State {
    list: Vec<Assignment>,
    /// The session's settings. Meaningful only while `is_changed` holds.
    base: Settings,
    /// The number of the statement's last schema change, which no rollback resets.
    schema_change: Option<u64>,
    /// `base` with `list` applied, if that has been computed.
    current: Option<Arc<Settings>>,
    count: u64,
}

impl State {
    fn is_changed(&self) -> bool {
        !self.list.is_empty() || self.schema_change.is_some()
    }

    fn current(&mut self) -> SqlResult<&mut Arc<Settings>> {
        Ok(match &mut self.current {
            Some(current) => current,
            none => {
                let mut settings = self.base.clone();
                for assignment in &self.list {
                    assignment.apply(&mut settings)?;
                }
                none.insert(Arc::new(settings))
            }
        })
    }
}

/// The assignments of a statement and the functions that it calls. Clones share one list.
#[derive(Clone, Default)]
pub struct Assignments(Arc<Mutex<Option<Box<State>>>>);

impl Assignments {
    fn state(&self) -> MutexGuard<'_, Option<Box<State>>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the list as a new transaction needs it, unless it has another owner.
    pub fn emptied(mut self) -> Option<Self> {
        *Arc::get_mut(&mut self.0)? = Mutex::default();
        Some(self)
    }

    /// Adds an assignment and returns the value as SHOW displays it. `settings` are the caller's.
    pub fn add(&self, settings: &Settings, new: Assignment) -> SqlResult<String> {
        let mut state = self.state();
        let state = state.get_or_insert_default();
        if !state.is_changed() {
            state.base = settings.clone();
            state.current = None;
        }
        let current = Arc::make_mut(state.current()?);
        new.apply(current)?;
        let SettingChange { name, local, .. } = &*new.change;
        let shown = current.get(name).unwrap_or_default();
        // One call for each of many rows leaves only one entry.
        state.list.retain(|old| old.change.local != *local || old.change.name != *name);
        state.count += 1;
        state.list.push(Assignment { number: state.count, ..new });
        Ok(shown)
    }

    /// Records a function's schema change. `update` applies its effect on name resolution.
    pub fn note_schema_change(&self, settings: &Settings, update: impl FnOnce(&mut Settings)) {
        let mut state = self.state();
        let state = state.get_or_insert_default();
        if !state.is_changed() {
            state.base = settings.clone();
        }
        update(&mut state.base);
        state.count += 1;
        state.current = None;
        state.schema_change = Some(state.count);
    }

    /// Returns and clears whether a function has changed the schema.
    pub fn take_schema_change(&self) -> bool {
        self.state().as_mut().is_some_and(|state| state.schema_change.take().is_some())
    }

    /// Returns the settings now in effect, or none if they are the session's.
    pub fn current(&self) -> SqlResult<Option<Arc<Settings>>> {
        let mut state = self.state();
        let changed = state.as_mut().filter(|state| state.is_changed());
        changed.map(|state| state.current().cloned()).transpose()
    }

    /// Returns the value of a setting, or none if the session's settings are in effect.
    pub fn shown(&self, name: &str) -> Option<String> {
        self.current().ok()??.get(name)
    }

    /// Identifies the latest schema change or assignment that is still in effect.
    pub fn latest(&self) -> Option<u64> {
        let state = self.state();
        let state = state.as_ref()?;
        state.list.last().map(|assignment| assignment.number).max(state.schema_change)
    }

    /// Ends a function with SET clauses. The settings that they name return to their state in
    /// `before`, unless the function changed them for the session.
    pub fn end_clauses(&self, clauses: &[(String, String)], before: Vec<Assignment>) {
        let is_scoped = |Assignment { change, .. }: &Assignment| {
            change.local && clauses.iter().any(|(name, _)| name.eq_ignore_ascii_case(&change.name))
        };
        let mut list = self.so_far();
        list.retain(|assignment| !is_scoped(assignment));
        list.extend(before.into_iter().filter(is_scoped));
        list.sort_by_key(|assignment| assignment.number);
        self.replace(list);
    }

    /// Returns a copy of the list.
    pub fn so_far(&self) -> Vec<Assignment> {
        self.state().as_ref().map_or_else(Vec::new, |state| state.list.clone())
    }

    /// Replaces the list with an earlier copy, and returns it.
    pub fn replace(&self, earlier: Vec<Assignment>) -> Vec<Assignment> {
        let Some(state) = &mut *self.state() else { return Vec::new() };
        state.current = None;
        std::mem::replace(&mut state.list, earlier)
    }

    /// Puts `settings` in effect instead of the present ones, until the result is dropped.
    pub fn substitute(&self, settings: &Settings) -> Substitution {
        let mut state = self.state();
        let number = state.as_ref().map_or(0, |state| state.count) + 1;
        // Counts as a schema change, so that nothing planned under other settings is reused.
        let own = State {
            base: settings.clone(),
            schema_change: Some(number),
            count: number,
            ..State::default()
        };
        let outer = state.replace(Box::new(own));
        Substitution { assignments: self.clone(), outer, number }
    }
}

/// See [`Assignments::substitute`].
pub struct Substitution {
    assignments: Assignments,
    outer: Option<Box<State>>,
    number: u64,
}

impl Substitution {
    /// Restores the outer settings, with the changes made meanwhile. `settings` are the caller's.
    pub fn end(self, settings: &Settings) -> SqlResult<()> {
        let assignments = self.assignments.clone();
        let list = assignments.so_far();
        let schema_change = assignments.state().as_ref().and_then(|state| state.schema_change);
        let has_changed_schema = schema_change != Some(self.number);
        drop(self);
        if has_changed_schema {
            assignments.note_schema_change(settings, |_| ());
        }
        list.into_iter().try_for_each(|new| assignments.add(settings, new).map(drop))
    }
}

impl Drop for Substitution {
    fn drop(&mut self) {
        let mut state = self.assignments.state();
        let mut outer = self.outer.take().unwrap_or_default();
        outer.count = state.as_ref().map_or(self.number, |own| own.count);
        *state = Some(outer);
    }
}

impl Settings {
    /// True if `session_replication_role` is `replica`.
    pub fn is_replica(&self) -> bool {
        self.present.is_replica
    }

    pub(super) fn has_replica_role(&self) -> bool {
        let role = self.assigned(REPLICATION_ROLE).or_else(|| self.start.get(REPLICATION_ROLE));
        role.is_some_and(|role| role == "replica")
    }

    /// Returns the value of a setting unless it has its built-in default. `name` is in lower case.
    pub fn configured(&self, name: &str) -> Option<&str> {
        self.assigned(name).or_else(|| self.reset_value(name)).map(String::as_str)
    }

    /// Returns a copy in whose search path `$user` means `user`.
    pub fn with_path_of(&self, user: &str, has_schema: bool) -> Settings {
        let mut settings = self.clone();
        settings.present.role = Some(user.into());
        settings.has_schema = Some(has_schema);
        settings.present.search_path = settings.search_path().into();
        settings.present.role = self.present.role.clone();
        settings.has_schema = self.has_schema;
        settings.has_foreign_path = true;
        settings
    }
}
