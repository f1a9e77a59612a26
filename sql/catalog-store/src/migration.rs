//! Brings the catalog of an earlier release to the current format.
//!
//! Decoding does what needs only the descriptor (`codec::earlier`). This module finds the [`Step`]s
//! that need other descriptors, the binder or the rows. `sql_ddl::migration` takes them, in a task
//! that each node runs when it starts, when the cluster version rises, and after its restores.
//!
//! - MIGRATION-1. A descriptor is valid before and after each step. Queries, historical reads and
//!   backups therefore need not wait for the migration, and a step that cannot succeed is left out
//!   and reported. A statement that meets a query in one of the `forms` before its step respells that
//!   query for itself (`sql_statement::respelling`).
//! - MIGRATION-2. Each step has its own transaction and may be repeated. A last transaction raises
//!   the descriptor's [`Format`], so several nodes may migrate at once, and any may stop.
//! - MIGRATION-3. A step stores only what every node of the cluster reads.
//! - MIGRATION-4. A schema change finds the users of an object by its ID, which unbound text lacks.
//!   Until a node has seen all definitions bound, each of its schema changes binds them first.

mod forms;
mod names;
mod records;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use sql_catalog::descriptor::colocation::block_of;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::definition::{Site, references};
use sql_catalog::descriptor::extension::types_in;
use sql_catalog::descriptor::policy::Policy;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::subobject::{Subobject, with_shared_oids};
use sql_catalog::descriptor::{Descriptor, Format, IndexDescriptor, TableDescriptor, TableId};
use sql_catalog::function::Registry;
use sql_catalog::system::is_temporary_schema;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, UserType};
use txn::db::TxnHandle;
use txn::version::{Gate, NodeVersion};

use crate::codec::earlier::Words;
use crate::{ALL_ROWS, codec, links};
pub use forms::respellings;
pub use names::Names;
pub use records::{cancel_builds, move_comments};

/// One change that a descriptor needs.
#[derive(Clone)]
pub enum Step {
    /// Binds its definitions.
    Bind(Arc<Names>),
    /// Replaces the forms of queries that only earlier releases accepted.
    Respell,
    /// Computes its index expressions again, which depended on their writers' settings.
    Recompute,
    /// Forgets these children, which were temporary and have ended with their session.
    ForgetChildren(Vec<TableId>),
    /// Rebuilds the unique indexes for which [`IndexDescriptor::lacks_canonical_keys`] holds.
    RebuildKeys,
    /// Rebuilds the indexes for which [`lacks_included_columns`] holds.
    StoreIncludedColumns,
    /// Allocates OIDs for checks, whose derived ones change with their position, and for subobjects
    /// that share theirs (SUBOBJECT-1).
    Number(Vec<Subobject>),
    /// Links a type to the tables whose row types it contains.
    LinkRowTypes,
    /// Gives a table's zone configuration to its partitions.
    PassOnZones,
    /// Makes permanent range boundaries around the IDs of a table's colocation group.
    KeepGroupApart(Range<u32>),
    /// Makes a domain over an array count as one element in an ARRAY constructor.
    MakeElement,
    /// Moves rows to the partitions that the operators of their key select (FAMILY-3).
    PlaceRows,
    /// Tells the operator what only a user can change.
    Report(String),
}

impl Step {
    /// Says what remains if the step fails, and what the object's owner can do.
    pub fn remedy(&self) -> &'static str {
        match self {
            Step::Recompute => "create its indexes with date or time constants again",
            Step::RebuildKeys => {
                "a unique index has tsquery values that differ only in weights or prefix marks, so \
                 the table takes no new keys: delete the duplicates, and create the index again"
            }
            Step::StoreIncludedColumns => {
                "run REINDEX, so that its indexes store their INCLUDE columns"
            }
            Step::PlaceRows => {
                "its partition bounds are out of order, so it takes no new rows: create the table \
                 again, and copy its rows"
            }
            Step::KeepGroupApart(_) => "its colocation group may merge with others: use SPLIT AT",
            _ => "create it again",
        }
    }
}

/// The steps of one descriptor.
pub struct Plan {
    /// The descriptor as it was found.
    pub descriptor: Descriptor,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// Its format afterwards.
    pub format: Format,
}

/// Reads a database's descriptors. The commit does not depend on them.
#[txn::boxed]
pub async fn read(txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<Vec<Descriptor>> {
    let rows = txn.peek_span(keys::descriptors(database), ALL_ROWS).await.or_sql()?;
    rows.iter().map(|(_, value)| codec::read_table(value, txn.gateway().version())).collect()
}

/// Returns the plans that bind a database's definitions. They precede all others.
pub fn plan_binding(all: &[Descriptor], built_ins: &'static Registry) -> Vec<Plan> {
    let mut unbound =
        all.iter().filter(|it| it.format == Format::Unbound && is_lasting(it)).peekable();
    if unbound.peek().is_none() {
        return Vec::new();
    }
    let steps = vec![Step::Bind(Arc::new(Names::of(all, built_ins)))];
    let plan = |it: &Descriptor| Plan {
        descriptor: it.clone(),
        steps: steps.clone(),
        format: Format::Rebound,
    };
    unbound.map(plan).collect()
}

/// Returns the plans of a database's bound descriptors. Most need none, and keep their format.
pub fn plan(all: &[Descriptor], built_ins: &'static Registry, version: &NodeVersion) -> Vec<Plan> {
    let formats = Format::Rebound..Format::Current;
    let due =
        Vec::from_iter(all.iter().filter(|it| formats.contains(&it.format) && is_lasting(it)));
    if due.is_empty() {
        return Vec::new();
    }
    let names = Names::of(all, built_ins);
    let mut shared = with_shared_oids(all);
    let ids: BTreeSet<TableId> = all.iter().map(|it| it.id).collect();
    let mut plans = Vec::new();
    for descriptor in due {
        let mut steps = Vec::new();
        let mut format = Format::Current;
        if descriptor.format < Format::Compatible {
            let mut numbered = Subobject::derived(descriptor);
            let shared = shared.remove(&descriptor.id).unwrap_or_default();
            numbered.retain(|it| matches!(it, Subobject::Check(_)) || shared.contains(it));
            let has_query = |(_, text): &(Site, &str)| may_need_respelling(descriptor, text);
            steps.extend(descriptor.definitions().iter().any(has_query).then_some(Step::Respell));
            steps.extend(descriptor.relation().into_iter().flat_map(|it| of_table(it, &ids)));
            steps.extend((!numbered.is_empty()).then_some(Step::Number(numbered)));
            steps.extend(links::has_row_type(descriptor).then_some(Step::LinkRowTypes));
            steps.extend(of_domain(descriptor, all));
            steps.extend(subqueries(descriptor).map(Step::Report));
            steps.extend(names.changed_bodies(descriptor).into_iter().map(Step::Report));
        }
        let by = descriptor.relation().and_then(|table| table.family.partitioning.as_ref());
        if by.is_some_and(|by| by.has_key_order) {
            // MIGRATION-3.
            match version.is_active(Gate::Definitions5) {
                true => steps.push(Step::PlaceRows),
                false => format = Format::Compatible,
            }
        }
        if !steps.is_empty() {
            plans.push(Plan { descriptor: descriptor.clone(), steps, format });
        }
    }
    // Other steps read a table's children.
    plans.sort_by_key(|plan| !plan.steps.iter().any(|it| matches!(it, Step::ForgetChildren(_))));
    plans
}

/// Returns whether a definition of this descriptor may still be in one of the earlier forms.
pub fn may_need_respelling(descriptor: &Descriptor, text: &str) -> bool {
    descriptor.format < Format::Compatible
        && ["select", "from", "using"].iter().any(|keyword| has_keyword(text, keyword))
}

/// The roles have no definitions, and a temporary object ends with its session.
fn is_lasting(descriptor: &Descriptor) -> bool {
    descriptor.id != ROLES && !is_temporary_schema(&descriptor.schema)
}

fn of_table(table: &TableDescriptor, existing: &BTreeSet<TableId>) -> Vec<Step> {
    let children = table.family.children.iter().map(|child| child.table);
    let missing = Vec::from_iter(children.filter(|id| !existing.contains(id)));
    let has_rows = table.is_stored() && !table.is_partitioned();
    let lacks_copies = table.indexes.iter().any(|index| lacks_included_columns(table, index));
    let lacks_keys = table.indexes.iter().any(|index| index.lacks_canonical_keys(table));
    let steps = [
        (!missing.is_empty()).then_some(Step::ForgetChildren(missing)),
        (has_rows && table.format == Format::Rebound).then_some(Step::Recompute),
        lacks_keys.then_some(Step::RebuildKeys),
        (has_rows && lacks_copies).then_some(Step::StoreIncludedColumns),
        table.is_partitioned().then_some(Step::PassOnZones),
        block_of(table.id.0).map(Step::KeepGroupApart),
    ];
    steps.into_iter().flatten().collect()
}

/// Returns whether queries must fetch an index's INCLUDE columns from the table.
pub fn lacks_included_columns(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    !index.include.is_empty()
        && index.is_ordered()
        && !index.stores_include
        && !table.holds_rows(index)
}

/// A domain over an array added a dimension in an ARRAY constructor. That must stay so while a
/// definition may rely on it.
fn of_domain(descriptor: &Descriptor, all: &[Descriptor]) -> Option<Step> {
    let Some(UserType::Domain(domain)) = descriptor.user_type() else { return None };
    let ty = UserType::Domain(domain).ty();
    if !matches!(ty.underlying(), SqlType::Array(_)) || domain.get().is_element {
        return None;
    }
    let holds = |it: &&Descriptor| types_in(it).any(|own| own.holds(ty.oid()));
    let holders: BTreeSet<TableId> = all.iter().filter(holds).map(|it| it.id).collect();
    let may_rely = |user: &&Descriptor| {
        let policies = user.relation().into_iter().flat_map(|it| &it.row_security.policies);
        let read = user.view().into_iter().flat_map(|view| &view.names);
        let mut read = read.chain(policies.flat_map(Policy::relations)).map(|name| name.table);
        let has_values = holders.contains(&user.id) || read.any(|id| holders.contains(&id));
        user.definitions().into_iter().any(|(site, text)| {
            // The constructor in a default or in a check of the domain itself makes the array.
            !matches!(site, Site::Default(_) | Site::DomainDefault)
                && has_keyword(text, "array")
                && (has_values
                    || references(text).iter().any(|it| holders.contains(&it.descriptor)))
        })
    };
    Some(match all.iter().find(may_rely) {
        None => Step::MakeElement,
        Some(user) => Step::Report(format!(
            "ARRAY[x] is refused for this domain, because {} may rely on its earlier meaning: create \
             both again",
            name_of(user)
        )),
    })
}

/// A subquery outside a view, a policy or a body still runs, but no dump of it can be restored.
fn subqueries(descriptor: &Descriptor) -> Option<String> {
    let has_one = |(site, text): &(Site, &str)| {
        !matches!(site, Site::View | Site::Policy(..) | Site::Body(_))
            && has_keyword(text, "select")
    };
    let text = "an expression has a subquery, so its dump cannot be restored: use a trigger";
    descriptor.definitions().iter().any(has_one).then(|| text.to_owned())
}

fn has_keyword(text: &str, keyword: &str) -> bool {
    let words = Words::of(text);
    words.positions().any(|at| words.has(at, 0, &[keyword]) && !words.has(at, -1, &["."]))
}

/// Returns the qualified name of an object, for a report.
pub fn name_of(descriptor: &Descriptor) -> String {
    let name = descriptor.name.split('\0').next().unwrap_or_default();
    format!("{:?}.{name:?}", descriptor.schema)
}
