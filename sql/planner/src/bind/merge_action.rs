//! `merge_action()`, which names the action in the RETURNING list of a MERGE.

use sql_parse::syntax;
use sql_plan::Expr;

use super::Binder;

impl Binder<'_> {
    /// Binds a call with this name. Returns `None` if it is an ordinary call: elsewhere, the name
    /// may be that of a user's function.
    pub(super) fn bind_merge_action_call(&self, call: &syntax::Call) -> Option<Expr> {
        let is_plain = call.args.is_empty() && call.over.is_none() && call.filter.is_none();
        if !call.is_bare || !is_plain || !self.origin.is_in_own_text() {
            return None;
        }
        let mut levels = self.levels.iter().rev().enumerate();
        let (level, mut action) =
            levels.find_map(|(at, level)| Some((at, level.scope.merge_action.clone()?)))?;
        action.lift(level);
        Some(action)
    }
}
