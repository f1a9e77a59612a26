//! CREATE, ALTER and DROP SEQUENCE; and the sequences that columns have.

use sql_catalog::descriptor::sequence::{
    SequenceDescriptor, SequenceOwner, SequenceState, bounds_of, columns,
};
use sql_catalog::descriptor::{OnCommit, Persistence, RelationKind, TableDescriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::sequence::{self, Place, Stored, not_a_sequence};
use sql_parse::{
    AlterSequence, AlterSequenceAction, CreateSequence, Name, OwnedBy, SequenceOption,
};
use sql_rows::OrSql;
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::temporary;
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::errors::{invalid_value, not_supported, notice, syntax_error, taken, wrong_type};
use crate::{bodies, names, relocate};

impl Run for CreateSequence {
    const NAME: &str = "CREATE SEQUENCE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let (schema, persistence) = names::place_of(cx, &self.name, self.persistence).await?;
        let name = &self.name.name;
        if Catalog::of(cx).is_named(&schema, name).await? {
            if !self.if_not_exists {
                return Err(taken(name));
            }
            let text = format!("relation \"{name}\" already exists, skipping");
            return Ok((Self::NAME.into(), vec![SqlError::new(SqlState::DUPLICATE_TABLE, text)]));
        }
        let (mut sequence, state) = described(&self.options, None, SqlType::Int8)?;
        sequence.owner = owner_in(cx, &self.options, &schema).await?.flatten();
        make_sequence(cx, (&schema, name), persistence, sequence, state).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for AlterSequence {
    const NAME: &str = "ALTER SEQUENCE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let Some(found) = sequence_named(cx, &self.name).await? else {
            if self.if_exists {
                let name = &self.name.name;
                let text = format!("relation \"{name}\" does not exist, skipping");
                return Ok((Self::NAME.into(), vec![notice(text)]));
            }
            return Err(undefined(&self.name));
        };
        match &self.action {
            AlterSequenceAction::Options(options) => {
                change_sequence(cx, found.id, options).await?;
            }
            AlterSequenceAction::Rename(name) => {
                let actions = [sql_parse::AlterAction::Rename(name.clone())];
                let renamed = bodies::before_rename(cx, &found, &actions).await?;
                rename_sequence(cx, found.id, name).await?;
                bodies::follow_rename(cx, renamed, &found, &actions).await?;
            }
            AlterSequenceAction::SetSchema(schema) => {
                if let Some(SequenceOwner { table, .. }) =
                    found.sequence().and_then(|sequence| sequence.owner)
                {
                    let table = Catalog::of(cx).table_by_id(table).await?;
                    let table = table.map_or(String::new(), |table| table.name.clone());
                    let text = "cannot move an owned sequence into another schema";
                    return Err(not_supported(text).detail(format!(
                        "Sequence \"{}\" is linked to table \"{table}\".",
                        found.name
                    )));
                }
                relocate::set_schema(cx, &found.into(), schema).await?;
            }
            AlterSequenceAction::SetLogged(logged) => {
                let old = cx.begin_change(found.id).await?;
                temporary::set_logged(cx, &old, *logged).await?;
            }
            AlterSequenceAction::Owner(to) => owner::give_to(cx, found.id, to).await?,
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Writes a new sequence.
pub(super) async fn make_sequence(
    cx: &mut CatalogEditor<'_>,
    (schema, name): (&str, &str),
    persistence: Persistence,
    sequence: SequenceDescriptor,
    state: SequenceState,
) -> SqlResult<TableId> {
    let id = TableId(Catalog::of(cx).allocate(1).await?);
    // The sequence of a column belongs to the table's owner, whoever adds the column.
    let role = cx.current_role.role;
    let roles = cx.roles().await?;
    let owning = sequence.owner.and_then(|owner| cx.open.catalog.known_by_id(owner.table));
    let owner = owning.map_or(role, |table| table.rights.own.owner);
    let kind = RelationKind::Sequence(SequenceDescriptor { is_with_data: true, ..sequence });
    let mut table = TableDescriptor::new(id, schema, name, kind).with_columns(columns());
    table.persistence = match persistence {
        _ if system::is_temporary_schema(schema) => Persistence::Temporary(OnCommit::PreserveRows),
        persistence => persistence,
    };
    cx.open.catalog.set_creator(owner, roles.clone());
    let created = Catalog::of(cx).create(table);
    cx.open.catalog.set_creator(role, roles);
    created?;
    let place = Place { id: cx.session.engine.database.place(id), is_with_data: true };
    sequence::put_new(&mut cx.open.txn, place, state).or_sql()?;
    cx.open.call_state.lock().sequences.note_reset(place, state);
    Ok(id)
}

/// Resolves OWNED BY: `None` if absent, `Some(None)` for NONE.
async fn owner_in(
    cx: &mut CatalogEditor<'_>,
    options: &[SequenceOption],
    schema: &str,
) -> SqlResult<Option<Option<SequenceOwner>>> {
    let owned_by = options.iter().find_map(|option| match option {
        SequenceOption::Owned(owned) => Some(owned),
        _ => None,
    });
    let (name, column) = match owned_by {
        None => return Ok(None),
        Some(OwnedBy::None) => return Ok(Some(None)),
        Some(OwnedBy::Unclear) => {
            let error = syntax_error("invalid OWNED BY option");
            return Err(error.hint("Specify OWNED BY table.column or OWNED BY NONE."));
        }
        Some(OwnedBy::Column { table, column }) => (table, column),
    };
    let Some(table) = cx.find_table(name).await? else {
        return Err(SqlError { position: None, ..undefined(name) });
    };
    if !table.is_stored() {
        let text = format!("sequence cannot be owned by relation \"{}\"", table.name);
        let error = wrong_type(text);
        return Err(match table.sequence() {
            Some(_) => error.detail("This operation is not supported for sequences."),
            None => error,
        });
    }
    if cx.current_role.check_owns(&table).is_err() {
        let text = "sequence must have same owner as table it is linked to";
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
    }
    if table.schema != schema {
        let text = "sequence must be in same schema as table it is linked to";
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
    }
    let column = crate::columns::column(&table, column)?.id;
    Ok(Some(Some(SequenceOwner { table: table.id, column, identity: false })))
}

/// Looks up a sequence by name.
async fn sequence_named(cx: &mut CatalogEditor<'_>, name: &Name) -> SqlResult<Option<Table>> {
    match cx.find_table(name).await? {
        Some(table) if table.sequence().is_some() => Ok(Some(table)),
        Some(table) => Err(not_a_sequence(&table)),
        None => match cx.find_object(name).await? {
            Some(_) => Err(wrong_type(format!("\"{}\" is not a sequence", name.name))),
            None => Ok(None),
        },
    }
}

/// RENAME TO.
pub(super) async fn rename_sequence(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    name: &str,
) -> SqlResult<()> {
    let old = cx.begin_change(id).await?;
    Catalog::of(cx).check_free(&old.schema, name).await?;
    let mut table = (*old).clone();
    name.clone_into(&mut table.name);
    Catalog::of(cx).update(&old, table)
}

/// Acquires a sequence's schema lock and locks its state.
async fn begin_change_of_sequence(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
) -> SqlResult<(Table, Stored)> {
    let old = cx.begin_change(id).await?;
    let stored =
        sequence::lock(&mut cx.open.txn, cx.session.engine.database.place(id)).await.or_sql()??;
    let stored = stored.ok_or_else(|| SqlError::internal("sequence not found"))?;
    Ok((old, stored))
}

/// Alters a sequence's definition and, with RESTART, its state.
pub(super) async fn change_sequence(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    options: &[SequenceOption],
) -> SqlResult<()> {
    let (old, stored) = begin_change_of_sequence(cx, id).await?;
    let Some(before) = old.sequence().copied() else { return Err(not_a_sequence(&old)) };
    let state = stored.state.unwrap_or_else(|| before.beginning());
    let (mut sequence, next) = described(options, Some((before, state)), before.ty)?;
    if let Some(owner) = owner_in(cx, options, &old.schema).await? {
        if let Some(SequenceOwner { table, identity: true, .. }) = before.owner {
            let table = Catalog::of(cx).table_by_id(table).await?;
            let text = "cannot change ownership of identity sequence";
            let linked = table.map_or(String::new(), |table| table.name.clone());
            let detail = format!("Sequence \"{}\" is linked to table \"{linked}\".", old.name);
            return Err(not_supported(text).detail(detail));
        }
        sequence.owner = owner;
    }
    let place = Place::new(cx.session.engine.database.place(id), &before);
    // Even an unchanged state must lose its mark (SEQUENCE-2). A lost one stays lost until it is
    // restarted (SEQUENCE-3).
    if stored.state.is_some() || next != state {
        sequence::put(&mut cx.open.txn, place, next).or_sql()?;
    }
    if next != state {
        cx.open.call_state.lock().sequences.note_reset(place, next);
    }
    let table = TableDescriptor { kind: RelationKind::Sequence(sequence), ..(*old).clone() };
    Catalog::of(cx).update(&old, table)
}

/// Runs TRUNCATE … RESTART IDENTITY. The new descriptor version invalidates cached values.
pub(super) async fn restart_sequence(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    change_sequence(cx, id, &[SequenceOption::Restart(None)]).await
}

/// Applies options to a new or existing sequence. Returns its definition and state.
pub(super) fn described(
    options: &[SequenceOption],
    old: Option<(SequenceDescriptor, SequenceState)>,
    ty: SqlType,
) -> SqlResult<(SequenceDescriptor, SequenceState)> {
    let before = old.map(|(sequence, _)| sequence);
    let mut reset_min = old.is_none();
    let mut reset_max = old.is_none();
    // Bounds at the old type's limits move to the new type's, in either direction.
    let mut type_min = false;
    let mut type_max = false;
    let mut sequence = before.unwrap_or(SequenceDescriptor {
        ty,
        start: 0,
        increment: 1,
        min: 0,
        max: 0,
        cache: 1,
        cycle: false,
        owner: None,
        is_with_data: false,
    });
    for option in options {
        match option {
            SequenceOption::As(ty) => {
                let bounds = bounds_of(sequence.ty);
                if before.is_some() && *ty != sequence.ty {
                    type_min = bounds.is_some_and(|(min, _)| sequence.min == min);
                    type_max = bounds.is_some_and(|(_, max)| sequence.max == max);
                }
                sequence.ty = *ty;
            }
            SequenceOption::Increment(0) => {
                return Err(invalid_value("INCREMENT must not be zero"));
            }
            SequenceOption::Increment(increment) => sequence.increment = *increment,
            SequenceOption::Cycle(cycle) => sequence.cycle = *cycle,
            SequenceOption::Max(max) => reset_max |= max.is_none(),
            SequenceOption::Min(min) => reset_min |= min.is_none(),
            _ => {}
        }
    }
    let Some((least, greatest)) = bounds_of(sequence.ty) else {
        return Err(invalid_value("sequence type must be smallint, integer, or bigint"));
    };
    let ascends = sequence.increment > 0;
    if reset_max || type_max {
        sequence.max = if ascends || type_max { greatest } else { -1 };
    }
    if reset_min || type_min {
        sequence.min = if ascends && !type_min { 1 } else { least };
    }
    for option in options {
        match option {
            SequenceOption::Max(Some(max)) => sequence.max = *max,
            SequenceOption::Min(Some(min)) => sequence.min = *min,
            _ => {}
        }
    }
    let SequenceDescriptor { min, max, .. } = sequence;
    for (word, bound) in [("MAXVALUE", max), ("MINVALUE", min)] {
        if !(least..=greatest).contains(&bound) {
            let ty = sequence.ty.name();
            let text = format!("{word} ({bound}) is out of range for sequence data type {ty}");
            return Err(invalid_value(text));
        }
    }
    if min >= max {
        return Err(invalid_value(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
    }
    if before.is_none() {
        sequence.start = if ascends { min } else { max };
    }
    let within = |word: &str, value: i64| match value {
        value if value < min => Err(invalid_value(format!(
            "{word} value ({value}) cannot be less than MINVALUE ({min})"
        ))),
        value if value > max => Err(invalid_value(format!(
            "{word} value ({value}) cannot be greater than MAXVALUE ({max})"
        ))),
        _ => Ok(()),
    };
    if let Some(SequenceOption::Start(start)) =
        options.iter().find(|option| matches!(option, SequenceOption::Start(_)))
    {
        sequence.start = *start;
    }
    within("START", sequence.start)?;
    let mut state = old.map_or(sequence.beginning(), |(_, state)| state);
    for option in options {
        match option {
            SequenceOption::Restart(value) => {
                let last_value = value.unwrap_or(sequence.start);
                let stamp = state.stamp + 1;
                state = SequenceState { last_value, is_called: false, stamp };
            }
            SequenceOption::Cache(cache) => sequence.cache = *cache,
            _ => {}
        }
    }
    within("RESTART", state.last_value)?;
    match sequence.cache {
        1.. => Ok((sequence, state)),
        cache => Err(invalid_value(format!("CACHE ({cache}) must be greater than zero"))),
    }
}
