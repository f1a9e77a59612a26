//! Row-level security: a table's policies, and the choice of those that apply to a role.

use std::sync::Arc;

use super::rights::EVERYBODY;
use super::roles::Authority;
use super::view::{ViewDescriptor, ViewName};
use super::{TableDescriptor, TableId};

/// The OID of `pg_policy`.
pub const PG_POLICY: u32 = 3_256;

/// A table's row security settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowSecurity {
    /// ENABLE ROW LEVEL SECURITY. Policies have no effect without it.
    pub is_enabled: bool,
    /// FORCE ROW LEVEL SECURITY: the policies also apply to the owner.
    pub is_forced: bool,
    /// The policies in name order.
    pub policies: Vec<Policy>,
}

/// The statements that a policy covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the keyword after FOR")]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

impl PolicyCommand {
    /// All commands, in the order of their stored codes.
    pub const ALL: [Self; 5] = [Self::All, Self::Select, Self::Insert, Self::Update, Self::Delete];

    /// Returns the SQL keyword.
    pub fn keyword(self) -> &'static str {
        ["ALL", "SELECT", "INSERT", "UPDATE", "DELETE"][self as usize]
    }

    /// Returns the value of `polcmd`.
    pub fn letter(self) -> char {
        ['*', 'r', 'a', 'w', 'd'][self as usize]
    }
}

/// Selects one of a policy's two conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyClause {
    /// USING, which existing rows must satisfy.
    Using,
    /// WITH CHECK, which new rows must satisfy.
    Check,
}

/// A policy. Each condition is stored as the query `SELECT FROM ONLY table WHERE condition`, so
/// that it follows renamed tables and columns as a view does. The first name is the table's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The OID in `pg_policy`.
    pub oid: u32,
    /// The name, which is unique within the table.
    pub name: String,
    /// The statements that it covers.
    pub command: PolicyCommand,
    /// A row must satisfy one permissive policy and all restrictive ones.
    pub is_permissive: bool,
    /// The roles that it applies to, or [`EVERYBODY`].
    pub roles: Vec<u32>,
    /// The conditions, indexed by [`PolicyClause`].
    pub conditions: [Option<ViewDescriptor>; 2],
}

impl Policy {
    /// Returns one condition.
    pub fn condition(&self, clause: PolicyClause) -> Option<&ViewDescriptor> {
        self.conditions[clause as usize].as_ref()
    }

    /// Returns the conditions that the policy has.
    pub fn clauses(&self) -> impl Iterator<Item = (PolicyClause, &ViewDescriptor)> {
        let clauses = [PolicyClause::Using, PolicyClause::Check].into_iter();
        clauses.filter_map(|clause| Some((clause, self.condition(clause)?)))
    }

    /// Returns the relations that the conditions read, including the policy's own table.
    pub fn relations(&self) -> impl Iterator<Item = &ViewName> {
        self.conditions.iter().flatten().flat_map(|condition| &condition.names)
    }

    /// Returns the `pg_node_tree` value by which `pg_get_expr` finds a condition.
    pub fn node_tree(&self, clause: PolicyClause) -> Option<String> {
        self.condition(clause).map(|condition| format!("/* {} */ {}", self.oid, condition.query))
    }

    /// True if the policy names PUBLIC or a role whose privileges `role` has.
    pub fn applies_to(&self, role: &Authority) -> bool {
        self.roles.iter().any(|named| *named == EVERYBODY || role.has_role(*named))
    }
}

impl RowSecurity {
    /// Returns the position of the policy with this name.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.policies.iter().position(|policy| policy.name == name)
    }

    /// Returns the policy with this OID.
    pub fn policy(&self, oid: u32) -> Option<&Policy> {
        self.policies.iter().find(|policy| policy.oid == oid)
    }

    /// The inverse of [`Policy::node_tree`].
    pub fn condition_of(&self, node_tree: &str) -> Option<&ViewDescriptor> {
        let (oid, query) = node_tree.strip_prefix("/* ")?.split_once(" */ ")?;
        let mut conditions = self.policy(oid.parse().ok()?)?.conditions.iter().flatten();
        conditions.find(|condition| condition.query == query)
    }

    /// Returns the policies that list `role`.
    pub fn naming(&self, role: u32) -> impl Iterator<Item = &Policy> {
        self.policies.iter().filter(move |policy| policy.roles.contains(&role))
    }
}

/// True if row security restricts the role's access to the table.
pub fn restricts(table: &TableDescriptor, role: &Authority) -> bool {
    let security = &table.row_security;
    security.is_enabled
        && !role.bypasses_policies
        && (security.is_forced || !role.owns(&table.rights.own))
}

/// A statement's reference to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableAccess {
    /// The table.
    pub table: TableId,
    /// The view whose owner accesses the table. `None` means the current role.
    pub view: Option<TableId>,
    /// The reference is in the statement's own text, not in a definition or an inlined function.
    pub is_direct: bool,
}

/// The policies that govern one [`TableAccess`].
#[derive(Clone, Debug)]
pub struct AppliedPolicies {
    /// The access.
    pub access: TableAccess,
    /// The descriptor that supplies the policies.
    pub source: Arc<TableDescriptor>,
    /// Positions among the source's policies, or `None` if the access is exempt.
    pub positions: Option<Vec<usize>>,
    /// For a historical read, the policies of its time, which rows must also satisfy.
    pub earlier: Option<Box<AppliedPolicies>>,
}

impl PartialEq for AppliedPolicies {
    fn eq(&self, other: &Self) -> bool {
        (self.access, self.source.version) == (other.access, other.source.version)
            && (&self.positions, &self.earlier) == (&other.positions, &other.earlier)
    }
}

impl AppliedPolicies {
    /// Hides all rows of a table with row security, for a caller that does not know the role.
    pub fn undecided(table: &Arc<TableDescriptor>, access: TableAccess) -> Option<Self> {
        let positions = Some(Vec::new());
        table.row_security.is_enabled.then(|| AppliedPolicies {
            access,
            source: table.clone(),
            positions,
            earlier: None,
        })
    }

    /// Returns the applied policies that cover a command.
    pub fn covering(&self, command: PolicyCommand) -> impl Iterator<Item = &Policy> {
        let all = self.positions.iter().flatten().map(|at| &self.source.row_security.policies[*at]);
        all.filter(move |policy| [PolicyCommand::All, command].contains(&policy.command))
    }
}
