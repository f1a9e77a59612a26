//! Exemptions of the statements that Meridian generates.
//!
//! Such a statement may need no privilege on the tables that it names. It is never exempt for the
//! functions that it calls, or for the tables that those read.

use sql_catalog::descriptor::TableId;
use sql_plan::RequiredPrivilege;

use crate::context::StatementContext;

/// The tables on which a generated statement needs no privilege.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    /// No table.
    None,
    /// The tables that its text names, as in a constraint check. It also sees all their rows.
    NamedTables,
    /// The table that a user's query fills.
    Target(TableId),
    /// The tables that a superuser's statement names, when it runs as their owner.
    Delegated,
}

impl Exemption {
    pub(in crate::context) fn covers(self, need: &RequiredPrivilege) -> bool {
        let is_direct = !need.is_inlined && need.view.is_none();
        match self {
            Exemption::None => false,
            Exemption::NamedTables | Exemption::Delegated => is_direct,
            Exemption::Target(table) => is_direct && need.table == table,
        }
    }
}

/// Borrows `cx` to plan or run a generated statement.
pub fn exempt<'w>(cx: &'w mut StatementContext<'_>, exemption: Exemption) -> StatementContext<'w> {
    StatementContext { exemption, ..cx.with_settings(cx.session.settings) }
}
