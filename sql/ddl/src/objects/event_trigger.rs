//! CREATE, ALTER and DROP EVENT TRIGGER. Only superusers may run them, because a trigger's function
//! runs with the privileges of whoever changes the schema.

use sql_catalog::descriptor::event_trigger::{EventTrigger, TriggerEvent, descriptor_name};
use sql_catalog::descriptor::trigger::Enabled;
use sql_catalog::descriptor::unscoped::{FeatureFlag, NO_SCHEMA};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog::function::{Callable, ParamType};
use sql_parse::{
    AlterEventTrigger, AlterEventTriggerAction, CreateEventTrigger, DropEventTrigger, Name,
    RoutineKind, RoutineName,
};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::roles::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::unscoped;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::names::Resolver;
use crate::errors::{duplicate_object, invalid_object, skipping, syntax_error, undefined_object};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{command_tag, lookup, object_locks, rights};

/// Each DDL statement reads all triggers of its database.
const MAX_TRIGGERS: usize = 100;

/// Looks up a trigger that the current role may change. Fails with 42704 if it is missing.
pub(super) fn find_own(resolver: &Resolver<'_>, name: &str) -> SqlResult<Descriptor> {
    let found = resolver.descriptor(NO_SCHEMA, &descriptor_name(name))?;
    let missing = || undefined_object(format!("event trigger \"{name}\" does not exist"));
    let found = found.ok_or_else(missing)?;
    match resolver.role.bound {
        Some(_) => Err(denied(format!("must be owner of event trigger {name}"))),
        None => Ok(found),
    }
}

async fn check_free(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<()> {
    match Catalog::of(cx).is_named(NO_SCHEMA, &descriptor_name(name)).await? {
        true => Err(duplicate_object(format!("event trigger \"{name}\" already exists"))),
        false => Ok(()),
    }
}

fn event_named(name: &str) -> SqlResult<TriggerEvent> {
    TriggerEvent::ALL.into_iter().find(|event| event.name() == name).ok_or_else(|| match name {
        "table_rewrite" | "login" => SqlError::unsupported(format!("an event trigger on {name}")),
        _ => syntax_error(format!("unrecognized event name \"{name}\"")),
    })
}

fn find_function(resolver: &Resolver<'_>, name: &Name) -> SqlResult<Callable> {
    let wanted = RoutineName { name: name.clone(), parameters: Some(Vec::new()) };
    let (group, oid) = resolver.routine_named(RoutineKind::Function, &wanted)?;
    if group.routine(oid).is_none_or(|it| it.result != ParamType::Exact(SqlType::EventTrigger)) {
        return Err(invalid_object(format!(
            "function {} must return type event_trigger",
            name.name
        )));
    }
    Ok(Callable { group: group.id.0, oid })
}

impl Run for CreateEventTrigger {
    const NAME: &str = "CREATE EVENT TRIGGER";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let name = &self.name;
        if cx.current_role.bound.is_some() {
            return Err(denied(format!("permission denied to create event trigger \"{name}\""))
                .hint("Must be superuser to create an event trigger."));
        }
        let event = event_named(&self.event)?;
        let tags =
            self.tags.iter().map(|tag| command_tag::checked(tag)).collect::<SqlResult<_>>()?;
        check_free(cx, name).await?;
        let function = lookup::resolve(cx, |it| find_function(it, &self.function)).await?;
        if cx.open.catalog.event_triggers(&mut cx.open.txn).await?.len() >= MAX_TRIGGERS {
            let text = format!("a database may have at most {MAX_TRIGGERS} event triggers");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        unscoped::mark(cx, FeatureFlag::EventTriggers).await?;
        let trigger = EventTrigger { event, tags, function, enabled: Enabled::Origin };
        let id = TableId(Catalog::of(cx).allocate(1).await?);
        let kind = ObjectDefinition::EventTrigger(trigger);
        Catalog::of(cx).create(Descriptor::object(id, NO_SCHEMA, &descriptor_name(name), kind))?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for AlterEventTrigger {
    const NAME: &str = "ALTER EVENT TRIGGER";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let found = lookup::resolve(cx, |it| find_own(it, &self.name)).await?;
        let old = cx.begin_object_change(found.id).await?;
        let mut new = old.clone();
        match &self.action {
            AlterEventTriggerAction::Enable(letter) => {
                let states = [Enabled::Disabled, Enabled::Replica, Enabled::Always];
                let state = states.into_iter().find(|state| state.letter() == *letter);
                if let Some(ObjectDefinition::EventTrigger(trigger)) = new.definition_mut() {
                    trigger.enabled = state.unwrap_or(Enabled::Origin);
                }
            }
            AlterEventTriggerAction::Rename(name) => {
                check_free(cx, name).await?;
                new.name = descriptor_name(name);
            }
            AlterEventTriggerAction::Owner(to) => {
                let role = rights::role_of(cx, to).await?;
                let table = cx.roles().await?;
                let roles = table.as_ref().and_then(|table| table.roles());
                if roles.is_some_and(|roles| !roles.authority(role).is_superuser) {
                    let name = &self.name;
                    let text =
                        format!("permission denied to change owner of event trigger \"{name}\"");
                    return Err(
                        denied(text).hint("The owner of an event trigger must be a superuser.")
                    );
                }
                new.rights.own.give_to(role);
            }
        }
        Catalog::of(cx).update(&old, new)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run<WithRows> for DropEventTrigger {
    const NAME: &str = "DROP EVENT TRIGGER";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for (at, name) in self.names.iter().enumerate() {
            match lookup::resolve(cx, |it| find_own(it, name)).await {
                Err(error) if self.if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                    notices.push(skipping(&error));
                }
                Ok(_) if self.names[..at].contains(name) => {}
                found => dropped
                    .push(ObjectAddress::Object(object_locks::lock_for_drop(cx, &found?).await?)),
            }
        }
        notices.extend(cx.drop_all(dropped, false).await?);
        Ok((Self::NAME.into(), notices))
    }
}
