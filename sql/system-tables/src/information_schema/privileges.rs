//! Privilege views. Each `role_…_grants` view is `…_privileges` without those held only through
//! PUBLIC.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::{
    BOOTSTRAP_ROLE, EVERYBODY, Grant, Privileges, Rights, Securable,
};
use sql_catalog::descriptor::roles::PREDEFINED;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::UserType;

use super::{Values, named, named_relations, relations, routines, yes};
use crate::relations::visible;
use crate::{Builder, all_tables, all_types, text};

pub(super) fn enabled_roles(rows: &mut Builder<'_>, _: &EvalContext<'_>) -> SqlResult<()> {
    let made = rows.known.roles.roles.iter().map(|role| role.oid);
    let mut all: Vec<u32> =
        [BOOTSTRAP_ROLE].into_iter().chain(PREDEFINED.map(|(oid, _)| oid)).chain(made).collect();
    all.retain(|oid| rows.known.own.has_role(*oid));
    for oid in all {
        rows.add(&[("role_name", text(rows.known.name(oid)))]);
    }
    Ok(())
}

pub(super) fn memberships(rows: &mut Builder<'_>, _: &EvalContext<'_>) -> SqlResult<()> {
    for known in rows.known.roles.members.clone() {
        if rows.known.own.has_role(known.member)
            && (known.admin || rows.table.name == "applicable_roles")
        {
            rows.add(&[
                ("grantee", text(rows.known.name(known.member))),
                ("role_name", text(rows.known.name(known.role))),
                ("is_grantable", yes(known.admin)),
            ]);
        }
    }
    Ok(())
}

/// Adds a row per privilege granted to or by the current role.
fn add(rows: &mut Builder<'_>, thing: &Values, owner: u32, grants: &[Grant], shown: Privileges) {
    for grant in grants {
        let is_public = grant.grantee == EVERYBODY;
        let is_own = rows.known.own.has_role(grant.grantor)
            || !is_public && rows.known.own.has_role(grant.grantee);
        if !is_own && (!is_public || rows.table.name.starts_with("role_")) {
            continue;
        }
        let grantee = if is_public { "PUBLIC".to_owned() } else { rows.known.name(grant.grantee) };
        for (one, _, word) in grant.privileges.among(shown).each() {
            let own = [
                ("grantor", text(rows.known.name(grant.grantor))),
                ("grantee", text(grantee.as_str())),
                ("privilege_type", text(word)),
                ("is_grantable", yes(grant.options.has(one) || grant.grantee == owner)),
                ("with_hierarchy", yes(one == Privileges::SELECT)),
            ];
            rows.add(&[&thing[..], &own].concat());
        }
    }
}

fn add_all(rows: &mut Builder<'_>, thing: &Values, rights: &Rights, kind: Securable) {
    add(rows, thing, rights.owner, &rights.present(kind), kind.all());
}

/// Adds implicit USAGE grants.
fn add_usage(rows: &mut Builder<'_>, thing: &Values, owner: u32, grantees: &[u32]) {
    let privileges = Privileges::USAGE;
    let options = Privileges::NONE;
    let grant = |grantee: &u32| Grant { grantee: *grantee, grantor: owner, privileges, options };
    add(rows, thing, owner, &grantees.iter().map(grant).collect::<Vec<_>>(), privileges);
}

pub(super) fn on_tables(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in named_relations(rows, ctx)? {
        add_all(
            rows,
            &named!("table", ctx, table.schema, table.name),
            &table.rights.own,
            Securable::Table,
        );
    }
    Ok(())
}

/// Adds column privileges, including those granted on the table.
pub(super) fn on_columns(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in named_relations(rows, ctx)? {
        for column in visible(&table) {
            let mut rights = table.rights.own.clone();
            let part = table.rights.parts.get(&column.id.0.into());
            for grant in part.iter().flat_map(|part| part.present(Securable::Column)) {
                for (privileges, option) in [(grant.privileges, false), (grant.options, true)] {
                    rights.grant(
                        Securable::Table,
                        grant.grantee,
                        grant.grantor,
                        privileges,
                        option,
                    );
                }
            }
            let mut thing = named!("table", ctx, table.schema, table.name);
            thing.push(("column_name", text(column.name.as_str())));
            add(
                rows,
                &thing,
                rights.owner,
                &rights.present(Securable::Table),
                Securable::Column.all(),
            );
        }
    }
    Ok(())
}

pub(super) fn on_routines(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for routine in routines::all(rows, ctx)? {
        add_all(rows, &routine.named(ctx), &routine.rights, Securable::Routine);
    }
    Ok(())
}

fn rights_of(ctx: &EvalContext<'_>, ty: UserType) -> SqlResult<Rights> {
    let found = ctx.catalog.descriptor_by_id(TableId(ty.oid()))?;
    Ok(found.map(|found| found.rights.own.clone()).unwrap_or_default())
}

/// USAGE, of collations, domains and sequences.
pub(super) fn to_use(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let thing = |kind: &str, schema: &str, name: &str| {
        [named!("object", ctx, schema, name), vec![("object_type", text(kind))]].concat()
    };
    for (def, owner) in ctx.catalog.collations()? {
        add_usage(rows, &thing("COLLATION", &def.schema, &def.name), owner, &[EVERYBODY]);
    }
    for ty in all_types(ctx)?.into_iter().filter(|ty| matches!(ty, UserType::Domain(_))) {
        let thing = thing("DOMAIN", &ty.schema(), &ty.name());
        add_all(rows, &thing, &rights_of(ctx, ty)?, Securable::Type);
    }
    for table in all_tables(ctx)?.iter().filter(|table| table.sequence().is_some()) {
        let rights = &table.rights.own;
        let thing = thing("SEQUENCE", &table.schema, &table.name);
        add(rows, &thing, rights.owner, &rights.present(Securable::Sequence), Privileges::USAGE);
    }
    Ok(())
}

/// Adds USAGE privileges on row types.
pub(super) fn on_types(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut all = Vec::new();
    for table in relations(rows, ctx)? {
        let rights = Rights { owner: table.rights.own.owner, grants: None };
        all.push((named!("udt", ctx, table.schema, table.name), rights));
    }
    for ty in all_types(ctx)?.into_iter().filter(|ty| matches!(ty, UserType::Composite(_))) {
        all.push((named!("udt", ctx, ty.schema(), ty.name()), rights_of(ctx, ty)?));
    }
    for (mut thing, rights) in all {
        thing.push(("privilege_type", text("TYPE USAGE")));
        add_all(rows, &thing, &rights, Securable::Type);
    }
    Ok(())
}
