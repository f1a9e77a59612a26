//! The proof that a plan's privileges have been checked.
//!
//! Every public function that runs a plan takes an [`Authorized`], which other crates can get only
//! by presenting each required privilege to a [`PrivilegeCheck`], now or for an earlier execution.

use std::any::Any;
use std::ops::Deref;
use std::sync::{Arc, Weak};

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

    /// Keeps the proof for later executions of a plan that has been compiled.
    pub fn approval(self) -> Option<Approval> {
        self.0.compiled.identity().map(|program| Approval(Arc::downgrade(program)))
    }
}

/// The proof that one plan has passed a check.
#[derive(Clone)]
pub struct Approval(Weak<dyn Any + Send + Sync>);

impl Approval {
    /// Authorizes the same plan again. The caller must know that the check would still pass.
    pub fn renew<'p>(&self, plan: &'p Plan) -> Option<Authorized<'p>> {
        let program = Arc::as_ptr(plan.compiled.identity()?);
        std::ptr::addr_eq(program, self.0.as_ptr()).then_some(Authorized(plan))
    }
}

impl Deref for Authorized<'_> {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        self.0
    }
}
