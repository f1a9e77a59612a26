//! CREATE and ALTER TYPE, of enums.

use std::borrow::Cow;

use sql_catalog_store::level::Level;
use sql_exec::sink::Notice;
use sql_parse::{AlterType, AlterTypeAction, CreateType, Name, NewType};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{EnumType, Label, UserType, place_between, places};

use super::{composite, range, types};
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{duplicate_object, invalid_value, notice, undefined_type, wrong_type};
use crate::{definition, level, lookup, relocate};

/// Longest label, in bytes.
const MAX_LABEL: usize = 63;
/// Maximum labels per enum. Every copy of the type holds them all.
const MAX_LABELS: usize = 10_000;

impl Run for CreateType {
    const NAME: &str = "CREATE TYPE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        match &self.new {
            NewType::Enum(labels) => create_enum(cx, &self.name, labels).await?,
            NewType::Composite(fields) => {
                composite::create_composite(cx, &self.name, fields).await?
            }
            NewType::Range(range) => range::create_range(cx, &self.name, range).await?,
        }
        Ok(("CREATE TYPE".into(), Vec::new()))
    }
}

impl Run<WithRows> for AlterType {
    const NAME: &str = "ALTER TYPE";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        // As in PostgreSQL, the drops come first.
        let mut actions: Vec<_> = self.actions.iter().collect();
        actions.sort_by_key(|action| !matches!(action, AlterTypeAction::DropField { .. }));
        for action in actions {
            notices.extend(alter_type(cx, self, action).await?);
        }
        Ok((Self::NAME.into(), notices))
    }
}

fn check_label(label: &str) -> SqlResult<()> {
    if label.len() > MAX_LABEL {
        let text = format!("invalid enum label \"{label}\"");
        return Err(SqlError::new(SqlState::INVALID_NAME, text)
            .detail(format!("Labels must be {MAX_LABEL} bytes or less.")));
    }
    Ok(())
}

async fn create_enum(cx: &mut CatalogEditor<'_>, name: &Name, labels: &[String]) -> SqlResult<()> {
    if labels.len() > MAX_LABELS {
        let text = format!("an enum may have {MAX_LABELS} labels at most");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    for (at, label) in labels.iter().enumerate() {
        check_label(label)?;
        if labels[..at].contains(label) {
            let text =
                "duplicate key value violates unique constraint \"pg_enum_typid_label_index\"";
            return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, text));
        }
    }
    // Label OIDs follow those of the type and its array type.
    let make = |oid: u32, schema: &str| {
        let labels = labels.iter().zip(places(labels.len())).zip(oid + 2..);
        let labels = labels.map(|((text, place), oid)| Label {
            oid,
            place: Cow::Owned(place),
            text: Cow::Owned(text.clone()),
        });
        let ty = EnumType {
            oid,
            array_oid: oid + 1,
            schema: Cow::Owned(schema.to_owned()),
            name: Cow::Owned(name.name.clone()),
            labels: labels.collect(),
        };
        ty.kept().map(UserType::Enum)
    };
    types::create_type(cx, name, labels.len() as u32, make).await
}

async fn alter_type(
    cx: &mut DataEditor<'_>,
    alter: &AlterType,
    action: &AlterTypeAction,
) -> SqlResult<Vec<Notice>> {
    let found = lookup::resolve(cx, |it| it.find_type(&alter.name)).await?;
    let found = found.ok_or_else(|| undefined_type(&alter.name))?;
    if let AlterTypeAction::Owner(to) = action {
        cx.open.catalog.set_change_level(Level::Privileges);
        owner::give_to(cx, found.id, to).await?;
        return Ok(Vec::new());
    }
    cx.current_role.check_owns(&found)?;
    let is_passive = match action {
        AlterTypeAction::Rename(_) | AlterTypeAction::SetSchema(_) => true,
        AlterTypeAction::Add { .. } | AlterTypeAction::RenameValue { .. } => {
            matches!(found.user_type(), Some(UserType::Enum(_)))
        }
        // `alter_composite` goes on to exclude the users, if the change needs that.
        AlterTypeAction::AddField(_)
        | AlterTypeAction::RenameField { .. }
        | AlterTypeAction::RetypeField(_)
        | AlterTypeAction::DropField { .. } => {
            matches!(found.user_type(), Some(UserType::Composite(_)))
        }
        _ => false,
    };
    let old = if is_passive {
        level::begin_passive_change_of_type(cx, found.id).await?
    } else {
        cx.open.catalog.set_change_level(Level::Structure);
        cx.begin_object_change(found.id).await?
    };
    match action {
        AlterTypeAction::Rename(name) => {
            composite::rename_type(cx, &old, name).await?;
            return Ok(Vec::new());
        }
        AlterTypeAction::SetSchema(schema) => {
            relocate::set_schema(cx, &old, schema).await?;
            return Ok(Vec::new());
        }
        _ => {}
    }
    if let Some(UserType::Composite(ty)) = old.user_type() {
        return composite::alter_composite(cx, &old, ty, action).await;
    }
    let Some(UserType::Enum(before)) = old.user_type() else {
        return Err(wrong_type(format!("\"{}\" is not an enum", alter.name.name)));
    };
    let mut ty = before.cloned();
    let before = before.get();
    let missing = |label: &str| invalid_value(format!("\"{label}\" is not an existing enum label"));
    let place_of = |label: &str| before.labels.iter().position(|known| known.text == label);
    match action {
        AlterTypeAction::Add { label, if_not_exists, beside } => {
            check_label(label)?;
            if place_of(label).is_some() {
                let text = format!("enum label \"{label}\" already exists");
                if !if_not_exists {
                    return Err(duplicate_object(text));
                }
                return Ok(vec![notice(format!("{text}, skipping"))]);
            }
            if before.labels.len() >= MAX_LABELS {
                let text = format!("an enum may have {MAX_LABELS} labels at most");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
            }
            let at = match beside {
                None => before.labels.len(),
                Some((behind, other)) => {
                    place_of(other).ok_or_else(|| missing(other))? + usize::from(*behind)
                }
            };
            let place = |at: usize| before.labels.get(at).map(|label| &*label.place);
            let low = at.checked_sub(1).and_then(place).unwrap_or_default();
            let label = Label {
                oid: Catalog::of(cx).allocate(1).await?,
                place: Cow::Owned(place_between(low, place(at))),
                text: Cow::Owned(label.clone()),
            };
            ty.labels.to_mut().insert(at, label);
        }
        AlterTypeAction::RenameValue { from, to } => {
            check_label(to)?;
            let at = place_of(from).ok_or_else(|| missing(from))?;
            if place_of(to).is_some() {
                return Err(duplicate_object(format!("enum label \"{to}\" already exists")));
            }
            ty.labels.to_mut()[at].text = Cow::Owned(to.clone());
        }
        _ => {
            return Err(wrong_type(format!("\"{}\" is not a composite type", alter.name.name)));
        }
    }
    let ty = UserType::Enum(ty.kept()?);
    if let AlterTypeAction::RenameValue { from, .. } = action {
        Box::pin(types::respell(cx, old.id, ty, from)).await?;
    }
    definition::put_type(cx, &old, ty).await?;
    Ok(Vec::new())
}
