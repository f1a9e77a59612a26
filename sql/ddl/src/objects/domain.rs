//! Domains.

use std::borrow::Cow;

use sql_catalog::system::{PostgresVersion, not_null_name};
use sql_exec::sink::Notice;
use sql_parse::{AlterDomain, AlterDomainAction, CreateDomain};
use sql_planner::bind::{self, Environment};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{DomainCheck, DomainType, SqlType, UserType};

use super::{composite, types};
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::columns::{column_name, is_pseudo};
use crate::errors::{
    about, duplicate_object, not_supported, skipping, type_mismatch, undefined_object,
    undefined_type, wrong_type,
};
use crate::{definition, level, lookup, names, object_locks, relocate, type_users};

impl Run for CreateDomain {
    const NAME: &str = "CREATE DOMAIN";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        create_domain(cx, self).await?;
        Ok(("CREATE DOMAIN".into(), Vec::new()))
    }
}

impl Run<WithRows> for AlterDomain {
    const NAME: &str = "ALTER DOMAIN";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        Ok(("ALTER DOMAIN".into(), alter_domain(cx, self).await?))
    }
}

fn exists(domain: &DomainType, name: &str) -> SqlError {
    let text =
        format!("constraint \"{name}\" for domain \"{}\" already exists", domain.identity.name);
    duplicate_object(text)
}

fn missing(domain: &DomainType, name: &str) -> SqlError {
    undefined_object(format!(
        "constraint \"{name}\" of domain \"{}\" does not exist",
        domain.identity.name
    ))
}

async fn create_domain(cx: &mut CatalogEditor<'_>, create: &CreateDomain) -> SqlResult<()> {
    let value = lookup::typed(cx, &create.value).await?;
    if is_pseudo(value.ty) {
        let text = format!("\"{}\" is not a valid base type for a domain", value.ty.name());
        return Err(type_mismatch(text));
    }
    let default = domain_default(cx, value.default.as_deref(), value.ty).await?;
    let count = create.checks.len() as u32;
    let mut taken = Vec::new();
    let mut exprs = Vec::new();
    for (name, expr) in &create.checks {
        exprs.push(
            definition::expression(cx, expr, bind::Usage::Domain(value.ty.underlying())).await?,
        );
        let name = match name {
            Some(name) => name.clone(),
            None => {
                let owner = (&*names::target_schema(cx, &create.name).await?, &*create.name.name);
                names::free_name_in(&mut Catalog::of(cx), owner, &[], "check", &taken).await?
            }
        };
        taken.push(name);
    }
    let make = |oid: u32, schema: &str| {
        let identity = types::identity(oid, schema, &create.name.name);
        let mut ty = DomainType {
            identity,
            over: value.ty,
            not_null: value.not_null,
            not_null_name: value.not_null_name.clone(),
            is_element: matches!(value.ty.underlying(), SqlType::Array(_)),
            default,
            checks: Cow::Owned(Vec::new()),
        };
        for ((name, expr), oid) in taken.iter().zip(&exprs).zip(oid + 2..) {
            add_check(&mut ty, oid, name, expr, true)?;
        }
        ty.kept().map(UserType::Domain)
    };
    types::create_type(cx, &create.name, count, make).await?;
    // CREATE on the schema is enough; the lookup must not ask for USAGE.
    let bound = cx.current_role.bound.take();
    let found = lookup::resolve(cx, |it| it.find_type(&create.name)).await;
    cx.current_role.bound = bound;
    let found = found?;
    match found.and_then(|found| found.user_type()) {
        Some(ty) => check_domain(cx, ty).await,
        None => Err(SqlError::internal("domain not found")),
    }
}

/// Verifies that the domain's checks bind.
async fn check_domain(cx: &mut CatalogEditor<'_>, ty: UserType) -> SqlResult<()> {
    let name = format!("{}.{}", quote(&ty.schema()), quote(&ty.name()));
    cx.bind_text(&format!("select null::{name}")).await.map(|_| ())
}

/// Type-checks a default and returns its stored form.
async fn domain_default(
    cx: &mut CatalogEditor<'_>,
    default: Option<&str>,
    ty: SqlType,
) -> SqlResult<Option<Cow<'static, str>>> {
    let Some(default) = default else { return Ok(None) };
    let default = definition::default(cx, default, ty).await?;
    let expression = sql_parse::parse_expression(&default)?;
    let bind =
        |environment: &Environment<'_>| bind::bind_expression(&expression, None, ty, environment);
    cx.bind_with(&[], bind).await?;
    Ok(Some(Cow::Owned(default)))
}

async fn alter_domain(cx: &mut DataEditor<'_>, alter: &AlterDomain) -> SqlResult<Vec<Notice>> {
    let Some(found) = lookup::resolve(cx, |it| it.find_type(&alter.name)).await? else {
        return Err(match cx.find_table(&alter.name).await? {
            Some(table) => wrong_type(format!("{} is not a domain", table.name)),
            None => undefined_type(&alter.name),
        });
    };
    let Some(UserType::Domain(before)) = found.user_type() else {
        return Err(wrong_type(format!("\"{}\" is not a domain", alter.name.name)));
    };
    // A statement that still uses the previous version after these changes stores no invalid value.
    let is_passive = matches!(
        alter.action,
        AlterDomainAction::Rename(_)
            | AlterDomainAction::SetSchema(_)
            | AlterDomainAction::Owner(_)
            | AlterDomainAction::Default(_)
            | AlterDomainAction::Drop { .. }
            | AlterDomainAction::RenameConstraint(..)
    );
    let old = match is_passive {
        true => level::begin_passive_change_of_type(cx, found.id).await?,
        false => {
            // A new constraint concerns only DDL, and the writers of the tables that store the domain.
            object_locks::admit_queries(cx);
            cx.begin_object_change(found.id).await?
        }
    };
    let mut ty = before.cloned();
    let loaded = before.get();
    let before: &DomainType = &loaded;
    let place = |name: &str| before.checks.iter().position(|check| *check.name == *name);
    // Only version 18 knows the name of a NOT NULL constraint that was given none.
    let has_name = before.not_null_name.is_some()
        || cx.session.settings.present().version > PostgresVersion::V15;
    let required = (before.not_null && has_name).then(|| not_null_name(&old, ""));
    let is_not_null = |name: &str| required.as_deref() == Some(name);
    // The check that existing values must satisfy.
    let mut demanded: Option<DomainCheck> = None;
    match &alter.action {
        AlterDomainAction::Owner(to) => {
            owner::give_to(cx, found.id, to).await?;
            return Ok(Vec::new());
        }
        AlterDomainAction::Rename(name) => {
            composite::rename_type(cx, &old, name).await?;
            return Ok(Vec::new());
        }
        AlterDomainAction::SetSchema(schema) => {
            relocate::set_schema(cx, &old, schema).await?;
            return Ok(Vec::new());
        }
        AlterDomainAction::Default(default) => {
            ty.default = domain_default(cx, default.as_deref(), ty.over).await?;
        }
        AlterDomainAction::NotNull(not_null, _) if *not_null == ty.not_null => {}
        AlterDomainAction::NotNull(not_null, name) => {
            ty.not_null = *not_null;
            ty.not_null_name = name.clone();
        }
        AlterDomainAction::Add(name, expr, validate) => {
            let oid = Catalog::of(cx).allocate(1).await?;
            let expr = &definition::expression(cx, expr, bind::Usage::Domain(ty.over.underlying()))
                .await?;
            let name = match name {
                Some(name) => name.clone(),
                None => {
                    let owner = (&*old.schema, &*old.name);
                    names::free_name_in(&mut Catalog::of(cx), owner, &[], "check", &[]).await?
                }
            };
            add_check(&mut ty, oid, &name, expr, *validate)?;
            demanded = ty.checks.last().filter(|check| check.validated).cloned();
        }
        AlterDomainAction::Drop { name, if_exists } => match place(name) {
            Some(at) => {
                let dropped = ty.checks.to_mut().remove(at);
                Catalog::of(cx).forget_comment(dropped.oid).await?;
            }
            None if is_not_null(name) => (ty.not_null, ty.not_null_name) = (false, None),
            None if *if_exists => {
                return Ok(vec![skipping(&missing(before, name))]);
            }
            None => return Err(missing(before, name)),
        },
        AlterDomainAction::RenameConstraint(from, to) => {
            match place(from) {
                Some(at) => ty.checks.to_mut()[at].name = Cow::Owned(to.clone()),
                None if is_not_null(from) => ty.not_null_name = Some(to.clone()),
                None => return Err(missing(before, from)),
            }
            if place(to).is_some() {
                return Err(exists(before, to));
            }
        }
        AlterDomainAction::Validate(name) => {
            let at = place(name).ok_or_else(|| missing(before, name))?;
            ty.checks.to_mut()[at].validated = true;
            demanded = Some(ty.checks[at].clone());
        }
    }
    let wants_values = ty.not_null && !before.not_null;
    let ty = UserType::Domain(ty.kept()?);
    definition::put_type(cx, &old, ty).await?;
    check_domain(cx, ty).await?;
    if wants_values || demanded.is_some() {
        check_values(cx, ty, wants_values, demanded.as_ref()).await?;
    }
    Ok(Vec::new())
}

/// Fails with 23514 or 23502 if a stored value violates the domain. Dependents' schema locks must
/// be shut for writers.
async fn check_values(
    cx: &mut DataEditor<'_>,
    ty: UserType,
    not_null: bool,
    check: Option<&DomainCheck>,
) -> SqlResult<()> {
    for (table, columns) in type_users::relations_using(&mut Catalog::of(cx), ty).await? {
        for id in columns.into_iter().filter(|_| table.view().is_none()) {
            let Some(column) = table.position(id).map(|at| &table.columns[at]) else {
                continue;
            };
            if !is_over(column.ty, ty.oid()) {
                let text = format!(
                    "cannot alter type \"{}\" because column \"{}.{}\" uses it",
                    ty.name(),
                    table.name,
                    column.name
                );
                return Err(not_supported(text));
            }
            let target = quoted(&table);
            let name = quote(&column.name);
            let (condition, state, what) = match check {
                _ if not_null => ("value is null", SqlState::NOT_NULL_VIOLATION, "null values"),
                Some(check) => (
                    &*format!("not ({})", check.expr),
                    SqlState::CHECK_VIOLATION,
                    "values that violate the new constraint",
                ),
                None => continue,
            };
            let text = format!("(select {name} as value from {target}) t where {condition}");
            if cx.first_row("1", &text).await?.is_some() {
                let name = column_name(&table, id);
                let text = format!("column \"{name}\" of table \"{}\" contains {what}", table.name);
                return Err(SqlError::new(state, text).about(about(&table, Some(name), None)));
            }
        }
    }
    Ok(())
}

/// Returns whether `ty` is the domain `oid` or is based on it.
fn is_over(ty: SqlType, oid: u32) -> bool {
    match ty {
        _ if ty.oid() == oid => true,
        SqlType::Domain(domain) => is_over(domain.get().over, oid),
        _ => false,
    }
}

fn add_check(
    ty: &mut DomainType,
    oid: u32,
    name: &str,
    expr: &str,
    validated: bool,
) -> SqlResult<()> {
    if ty.checks.iter().any(|check| check.name == name) {
        return Err(exists(ty, name));
    }
    let name = Cow::Owned(name.to_owned());
    let expr = Cow::Owned(expr.to_owned());
    ty.checks.to_mut().push(DomainCheck { oid, name, expr, validated });
    Ok(())
}
