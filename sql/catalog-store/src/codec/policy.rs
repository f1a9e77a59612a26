//! The stored form of a table's row security settings.

use prost::Message;
use sql_catalog::descriptor::policy::{Policy, PolicyClause, PolicyCommand, RowSecurity};
use sql_values::error::SqlResult;

use super::view::{View, decode_view, encode_view};
use super::{number_of, numbered};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredRowSecurity {
    #[prost(bool, tag = "1")]
    is_enabled: bool,
    #[prost(bool, tag = "2")]
    is_forced: bool,
    #[prost(message, repeated, tag = "3")]
    policies: Vec<StoredPolicy>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredPolicy {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    /// Index into [`PolicyCommand::ALL`].
    #[prost(uint32, tag = "3")]
    command: u32,
    #[prost(bool, tag = "4")]
    is_permissive: bool,
    #[prost(uint32, repeated, tag = "5")]
    roles: Vec<u32>,
    #[prost(message, optional, tag = "6")]
    using: Option<View>,
    #[prost(message, optional, tag = "7")]
    check: Option<View>,
}

/// Returns `None` for the defaults.
pub(super) fn encode(security: &RowSecurity) -> Option<StoredRowSecurity> {
    let policy = |policy: &Policy| StoredPolicy {
        oid: policy.oid,
        name: policy.name.clone(),
        command: number_of(&PolicyCommand::ALL, &policy.command),
        is_permissive: policy.is_permissive,
        roles: policy.roles.clone(),
        using: policy.condition(PolicyClause::Using).map(|query| encode_view(query, false)),
        check: policy.condition(PolicyClause::Check).map(|query| encode_view(query, false)),
    };
    (*security != RowSecurity::default()).then(|| StoredRowSecurity {
        is_enabled: security.is_enabled,
        is_forced: security.is_forced,
        policies: security.policies.iter().map(policy).collect(),
    })
}

pub(super) fn decode(stored: Option<StoredRowSecurity>) -> SqlResult<RowSecurity> {
    let StoredRowSecurity { is_enabled, is_forced, policies } = stored.unwrap_or_default();
    let policies = policies.into_iter().map(|policy| {
        let StoredPolicy { oid, name, command, is_permissive, roles, using, check } = policy;
        let command = numbered(&PolicyCommand::ALL, command)?;
        let conditions = [using.map(decode_view).transpose()?, check.map(decode_view).transpose()?];
        Ok(Policy { oid, name, command, is_permissive, roles, conditions })
    });
    Ok(RowSecurity { is_enabled, is_forced, policies: policies.collect::<SqlResult<_>>()? })
}
