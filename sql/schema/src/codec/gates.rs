//! Descriptor versions that need a cluster version.
//!
//! A descriptor is stored with the lowest version that can express it. During an upgrade, the
//! previous binary can therefore read the result of every schema change that succeeds.

use sql_catalog::descriptor::definition::providers;
use sql_catalog::descriptor::extension::{installed_by, is_recent, records_home, types_in};
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::policy::RowSecurity;
use sql_catalog::descriptor::{ColumnTuning, Descriptor, IndexDescriptor};
use sql_catalog::system::PostgresVersion;
use sql_parse::earlier::is_newer_syntax;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CollationDef, SqlType};
use txn::version::{Gate, GateError, NodeVersion};

use super::index::FIRST_COLLATION_VERSION;

mod newer_expressions;
mod version_4;

/// A version byte, its gate, and the test for descriptors that need it.
struct GatedVersion {
    byte: u8,
    gate: Gate,
    is_needed: fn(&Descriptor) -> bool,
}

/// Newest first.
const GATED_VERSIONS: &[GatedVersion] = &[
    GatedVersion { byte: 23, gate: Gate::Definitions4, is_needed: records_home },
    GatedVersion { byte: 23, gate: Gate::Definitions4, is_needed: version_4::are_in },
    GatedVersion {
        byte: 23,
        gate: Gate::ChangeOrder,
        is_needed: |table| table.relation().is_some_and(|it| it.layout.is_recorded),
    },
    GatedVersion {
        byte: 23,
        gate: Gate::Definitions4,
        is_needed: |table| {
            maintained(table).any(|index| index.canonical_keys || index.stores_include)
        },
    },
    GatedVersion {
        byte: 23,
        gate: Gate::Definitions4,
        is_needed: |table| {
            table.relation().is_some_and(|it| {
                it.layout.next_hidden.is_some() || it.checks.iter().any(|check| check.oid.is_some())
            })
        },
    },
    GatedVersion {
        byte: 23,
        gate: Gate::Definitions4,
        is_needed: |table| types_in(table).any(has_newer_domain),
    },
    GatedVersion {
        byte: 23,
        gate: Gate::Definitions4,
        is_needed: |table| !table.subobject_oids.is_empty(),
    },
    GatedVersion {
        byte: 23,
        gate: Gate::Definitions4,
        is_needed: |table| {
            table.relation().is_some_and(|it| it.locale.is_set())
                || maintained(table).any(|it| it.collation_version != FIRST_COLLATION_VERSION)
        },
    },
    GatedVersion {
        byte: 22,
        gate: Gate::LogicalReplication,
        is_needed: super::publication::is_used,
    },
    GatedVersion {
        byte: 22,
        gate: Gate::Regions,
        is_needed: |table| table.relation().is_some_and(|it| it.has_global_keys()),
    },
    GatedVersion { byte: 22, gate: Gate::NewerSql, is_needed: super::xml::is_used },
    GatedVersion {
        byte: 22,
        gate: Gate::ObjectGrants,
        is_needed: super::rights::has_object_grants,
    },
    GatedVersion { byte: 22, gate: Gate::NewerSql, is_needed: super::newer_objects::are_needed },
    GatedVersion { byte: 22, gate: Gate::NewerSql, is_needed: newer_expressions::are_in },
    GatedVersion {
        byte: 22,
        gate: Gate::StatisticsObjects,
        is_needed: |table| table.statistics_object().is_some(),
    },
    GatedVersion {
        byte: 22,
        gate: Gate::SystemSplits,
        is_needed: |table| table.sequence().is_some_and(|sequence| sequence.is_with_data),
    },
    GatedVersion {
        byte: 22,
        gate: Gate::ScopedLocks,
        is_needed: |table| table.relation().is_some_and(|it| it.family.departures > 0),
    },
    GatedVersion { byte: 22, gate: Gate::NewerSql, is_needed: has_newer_settings },
    GatedVersion {
        byte: 22,
        gate: Gate::NewerSql,
        is_needed: |table| {
            let mut collations = types_in(table).filter_map(|ty| ty.collation());
            collations.any(|it| CollationDef::is_newer(it.def.oid))
        },
    },
    GatedVersion { byte: 22, gate: Gate::NewerSql, is_needed: reads_newer_catalog },
    GatedVersion {
        byte: 22,
        gate: Gate::NewerSql,
        is_needed: |table| {
            table.columns().iter().any(|it| it.is_virtual || it.not_null_name.is_some())
        },
    },
    GatedVersion {
        byte: 22,
        gate: Gate::NewerSql,
        is_needed: |table| table.columns().iter().any(|it| it.tuning != ColumnTuning::default()),
    },
    GatedVersion {
        byte: 21,
        gate: Gate::PredicateBuckets,
        is_needed: |table| maintained(table).any(|index| index.predicate_buckets),
    },
    GatedVersion {
        byte: 20,
        gate: Gate::SearchIndexes,
        is_needed: |table| {
            maintained(table).any(|it| !it.is_ordered() || it.method == IndexMethod::Brin)
        },
    },
    GatedVersion { byte: 19, gate: Gate::Extensions, is_needed: uses_extensions },
    GatedVersion {
        byte: 18,
        gate: Gate::Authentication,
        is_needed: |table| table.roles().is_some_and(|roles| roles.logins != Logins::default()),
    },
    GatedVersion {
        byte: 18,
        gate: Gate::RowSecurity,
        is_needed: |table| {
            table.relation().is_some_and(|it| it.row_security != RowSecurity::default())
        },
    },
];

/// The highest version byte that this build reads.
pub(super) const NEWEST_BYTE: u8 = GATED_VERSIONS[0].byte;

fn maintained(table: &Descriptor) -> impl Iterator<Item = &IndexDescriptor> {
    table.relation().into_iter().flat_map(|table| table.maintained())
}

fn uses_extensions(table: &Descriptor) -> bool {
    installed_by(table).is_some()
        || types_in(table).any(is_recent)
        || table.definitions().iter().any(|(_, text)| !providers(text).is_empty())
}

/// An earlier binary would drop a domain's newer fields, and would take an array of a domain over an
/// array for the domain itself.
fn has_newer_domain(ty: SqlType) -> bool {
    match ty.uncollated() {
        SqlType::Array(element) => {
            matches!(element.scalar().underlying(), SqlType::Array(_))
                || has_newer_domain(element.scalar())
        }
        SqlType::Domain(domain) => {
            let domain = domain.get();
            domain.not_null_name.is_some() || domain.is_element || has_newer_domain(domain.over)
        }
        SqlType::Composite(ty) => ty.get().fields.iter().any(|field| has_newer_domain(field.ty)),
        SqlType::Range(ty) | SqlType::Multirange(ty) => has_newer_domain(ty.get().subtype),
        _ => false,
    }
}

/// An earlier binary cannot call a function whose SET clause names a setting that it lacks.
fn has_newer_settings(table: &Descriptor) -> bool {
    const NEWER: [&str; 3] = ["default_row_id", "postgres_version", "sequence_node_cache"];
    let mut settings = table.routines().iter().flat_map(|routine| &routine.settings);
    settings.any(|(name, _)| NEWER.iter().any(|newer| name.eq_ignore_ascii_case(newer)))
}

/// An earlier binary would take the column numbers for those of PostgreSQL 15's system tables.
fn reads_newer_catalog(table: &Descriptor) -> bool {
    let of_view = table.view().into_iter().flat_map(|view| &view.names);
    let policies = table.relation().into_iter().flat_map(|it| &it.row_security.policies);
    let of_policies = policies.flat_map(|policy| policy.relations());
    of_view
        .chain(of_policies)
        .any(|name| PostgresVersion::of_reference(name) > PostgresVersion::V15)
}

fn needed_by(table: &Descriptor) -> Option<&'static GatedVersion> {
    GATED_VERSIONS.iter().find(|version| (version.is_needed)(table))
}

/// The version byte of a descriptor that uses a gated feature.
pub(super) fn gated_byte(table: &Descriptor) -> Option<u8> {
    needed_by(table).map(|version| version.byte)
}

/// Fails if replacing `old` by `new` needs a closed gate. A stored descriptor proves that its own
/// gate is open, even if this node has not learned that yet.
pub fn check_writable(
    old: Option<&Descriptor>,
    new: &Descriptor,
    node: &NodeVersion,
) -> SqlResult<()> {
    let needed = needed_by(new).filter(|needed| old.and_then(gated_byte) < Some(needed.byte));
    needed.map_or(Ok(()), |needed| node.require(needed.gate).map_err(refusal))?;
    let Err(closed) = node.require(Gate::NewerSql) else { return Ok(()) };
    // Such a text gets no version byte: an earlier binary fails only when it uses the definition.
    let stored = old.map(Descriptor::definitions).unwrap_or_default();
    let is_new = |text: &str| stored.iter().all(|(_, known)| *known != text);
    match new.definitions().iter().any(|(_, text)| is_new(text) && is_newer_syntax(text)) {
        true => Err(refusal(closed)),
        false => Ok(()),
    }
}

/// Fails if the node acts as a binary that does not know the stored version.
pub(super) fn check_readable(stored: &[u8], node: &NodeVersion) -> SqlResult<()> {
    let found = GATED_VERSIONS.iter().find(|version| stored.first() == Some(&version.byte));
    found.map_or(Ok(()), |found| node.check_readable(found.gate).map_err(refusal))
}

fn refusal(error: GateError) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string())
}
