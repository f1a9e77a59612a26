//! `pg_policy` and `pg_policies`.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::policy::PolicyClause;
use sql_catalog::descriptor::rights::EVERYBODY;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter, lookup, text};

/// Adds a table's rows of `pg_policy`.
pub(super) fn catalog(rows: &mut Builder<'_>, table: &TableDescriptor) {
    for policy in &table.row_security.policies {
        let tree = |clause| policy.node_tree(clause).map_or(Datum::Null, text);
        rows.add(&[
            ("oid", Datum::Oid(policy.oid)),
            ("polname", text(policy.name.as_str())),
            ("polrelid", Datum::Oid(table.id.0)),
            ("polcmd", letter(policy.command.letter())),
            ("polpermissive", Datum::Bool(policy.is_permissive)),
            ("polroles", Datum::Array(policy.roles.iter().copied().map(Datum::Oid).collect())),
            ("polqual", tree(PolicyClause::Using)),
            ("polwithcheck", tree(PolicyClause::Check)),
        ]);
    }
}

/// Adds the rows of `pg_policies`.
pub(super) fn view(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in lookup::relations(rows, ctx)? {
        for policy in &table.row_security.policies {
            let printed = |clause| {
                let tree = policy.node_tree(clause);
                let printed =
                    tree.and_then(|tree| ctx.catalog.printed(&(&table).into(), &tree, false));
                printed.map_or(Datum::Null, text)
            };
            let name = |role: &u32| match *role {
                EVERYBODY => "public".to_owned(),
                role => rows.known.name(role),
            };
            let roles: BTreeSet<String> = policy.roles.iter().map(name).collect();
            let kind = if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" };
            rows.add(&[
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("policyname", text(policy.name.as_str())),
                ("permissive", text(kind)),
                ("roles", Datum::Array(roles.into_iter().map(text).collect())),
                ("cmd", text(policy.command.keyword())),
                ("qual", printed(PolicyClause::Using)),
                ("with_check", printed(PolicyClause::Check)),
            ]);
        }
    }
    Ok(())
}
