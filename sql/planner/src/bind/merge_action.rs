//! `merge_action()`, which names the action in the RETURNING list of a MERGE.

use sql_plan::Expr;
use sqlparser::ast;

use super::Binder;

impl Binder<'_> {
    /// Binds a call with this name. Returns `None` if it is an ordinary call: elsewhere, the name
    /// may be that of a user's function.
    pub(super) fn bind_merge_action_call(
        &self,
        call: &ast::Function,
        list: &ast::FunctionArgumentList,
    ) -> Option<Expr> {
        let is_keyword = matches!(call.name.0.as_slice(),
            [ast::ObjectNamePart::Identifier(word)] if word.quote_style.is_none());
        let is_plain = list.args.is_empty() && call.over.is_none() && call.filter.is_none();
        if !is_keyword || !is_plain || !self.origin.is_in_own_text() {
            return None;
        }
        let mut levels = self.levels.iter().rev().enumerate();
        let (level, mut action) =
            levels.find_map(|(at, level)| Some((at, level.scope.merge_action.clone()?)))?;
        action.lift(level);
        Some(action)
    }
}
