//! What `set_config` asks for while a statement runs. The session's settings change when that is done.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_values::error::SqlResult;

use super::Settings;

/// A change of a setting that waits for the end of its statement.
#[derive(Clone)]
pub(crate) struct Assignment {
    pub(crate) name: String,
    /// None is back to what the session began with.
    pub(crate) value: Option<String>,
    /// For the transaction alone.
    pub(crate) local: bool,
    /// What SHOW will say.
    shown: String,
}

impl Assignment {
    fn is_among(&self, settings: &[(String, String)]) -> bool {
        settings.iter().any(|(name, _)| name.eq_ignore_ascii_case(&self.name))
    }
}

/// Those of a statement, and of all that it calls: clones are the same list, so each sees what another has asked for.
#[derive(Clone, Default)]
pub(crate) struct Assignments(Arc<Mutex<Vec<Assignment>>>);

impl Assignments {
    fn list(&self) -> MutexGuard<'_, Vec<Assignment>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One more, if the setting takes the value. Gives that as SHOW will say it.
    pub(crate) fn add(
        &self,
        settings: &Settings,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> SqlResult<String> {
        let shown = settings.assignable(name, value)?;
        let mut list = self.list();
        // A call for each of many rows leaves no more behind than one.
        list.retain(|asked| asked.local != local || !asked.name.eq_ignore_ascii_case(name));
        Settings::check_room(list.len())?;
        let (name, value) = (name.to_owned(), value.map(str::to_owned));
        list.push(Assignment { name, value, local, shown: shown.clone() });
        Ok(shown)
    }

    /// What SHOW will say of a setting, if it has been assigned to.
    pub(crate) fn shown(&self, name: &str) -> Option<String> {
        let list = self.list();
        let last = list.iter().rfind(|asked| asked.name.eq_ignore_ascii_case(name));
        last.map(|last| last.shown.clone())
    }

    /// A function begins that has values of its own for some settings: takes out what has been assigned to these.
    pub(crate) fn set_aside(&self, own: &[(String, String)]) -> Vec<Assignment> {
        self.list().extract_if(.., |asked| asked.is_among(own)).collect()
    }

    /// It has ended: what was set aside holds again, and what it has assigned to the same settings for the transaction alone is over.
    pub(crate) fn put_back(&self, own: &[(String, String)], aside: Vec<Assignment>) {
        let mut list = self.list();
        list.retain(|asked| !(asked.local && asked.is_among(own)));
        list.splice(..0, aside);
    }

    /// All so far, in their order.
    pub(crate) fn so_far(&self) -> Vec<Assignment> {
        self.list().clone()
    }

    /// Puts others in their place, and gives them.
    pub(crate) fn replace(&self, others: Vec<Assignment>) -> Vec<Assignment> {
        std::mem::replace(&mut self.list(), others)
    }
}
