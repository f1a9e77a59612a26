//! The proof that a plan's privileges have been checked.
//!
//! Every public function that runs a plan takes an [`Authorized`], which other crates can get only
//! by presenting each required privilege to a [`PrivilegeCheck`].

use std::ops::Deref;

use sql_plan::{Plan, RequiredPrivilege};
use sql_values::error::SqlResult;

/// Decides whether the executing role has a privilege.
pub trait PrivilegeCheck {
    /// Fails with 42501 unless the requirement is met.
    fn check(&mut self, need: &RequiredPrivilege) -> impl Future<Output = SqlResult<()>> + Send;
}

/// A plan whose required privileges have been checked.
#[derive(Clone, Copy)]
pub struct Authorized<'p>(pub(crate) &'p Plan);

impl<'p> Authorized<'p> {
    /// Checks all requirements of a plan.
    pub async fn check(plan: &'p Plan, role: &mut impl PrivilegeCheck) -> SqlResult<Self> {
        for need in plan.required_privileges() {
            role.check(need).await?;
        }
        Ok(Authorized(plan))
    }
}

impl Deref for Authorized<'_> {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        self.0
    }
}
