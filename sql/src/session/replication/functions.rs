//! The SQL functions that create, read, move and drop slots.

use sql_catalog::function::{LogicalMessage, PendingRows, SetRows, SlotCall, SlotFunction};
use sql_records::slots::Slot;
use sql_replication::{Decoder, Event, Lsn, Options, Plugin, Position, Request, Until};
use sql_rows::OrSql;
use sql_rows::notes::MessageNote;
use sql_statement::context::SessionContext;
use sql_statement::context::callback::Effect;
use sql_statement::context::slots::{SlotCaller, SlotFunctions, wants_messages};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, TextFormat};
use txn::db::{Condition, TxnOptions};

use super::holdings::{self, Held, SessionSlots, check_right, limits, position_of, stored};
use super::syntax::{self, OptionList};

impl SlotFunctions for SessionSlots {
    fn call<'f>(&'f self, caller: SlotCaller<'f>, call: SlotCall) -> PendingRows<'f> {
        Box::pin(async move {
            if call.function == SlotFunction::CurrentLsn {
                return Ok(one_row(vec![Datum::lsn(Lsn::current(caller.session.engine).await?.0)]));
            }
            if call.function == SlotFunction::Emit {
                let lsn = emit(self, caller.session, LogicalMessage::of(&call.args)?).await?;
                return Ok(one_row(vec![Datum::lsn(lsn.0)]));
            }
            let Some(Datum::Text(name)) = call.args.first() else {
                let text = "slot name must not be null";
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
            };
            let audited = self.audit(caller.session, name, name_of(call.function))?;
            audited.end(run(self, caller, name, &call).await)
        })
    }
}

fn name_of(function: SlotFunction) -> &'static str {
    match function {
        SlotFunction::CurrentLsn => "pg_current_wal_lsn",
        SlotFunction::Emit => LogicalMessage::FUNCTION,
        SlotFunction::Create => "pg_create_logical_replication_slot",
        SlotFunction::Drop => "pg_drop_replication_slot",
        SlotFunction::Advance => "pg_replication_slot_advance",
        SlotFunction::Changes { consumes, is_binary } => match (consumes, is_binary) {
            (true, false) => "pg_logical_slot_get_changes",
            (true, true) => "pg_logical_slot_get_binary_changes",
            (false, false) => "pg_logical_slot_peek_changes",
            (false, true) => "pg_logical_slot_peek_binary_changes",
        },
    }
}

fn one_row(row: Vec<Datum>) -> SetRows {
    Box::new(std::iter::once(Ok(row)))
}

/// Commits a logical message by itself, and returns its position.
async fn emit(
    slots: &SessionSlots,
    cx: &SessionContext<'_>,
    message: LogicalMessage,
) -> SqlResult<Lsn> {
    let engine = cx.engine;
    if !wants_messages(engine).await? {
        return Ok(Lsn::boundary_of(engine.env.clock.now()));
    }
    // A retry of the statement would send the message twice (SESSION-REPLICATION-2).
    slots.note_change();
    cx.resources.announce_effect(Effect::PreventsReplay).await?;
    let mut txn = engine.db.begin(TxnOptions::default());
    MessageNote::put(&mut txn, engine.database, message, false)?;
    // The message must follow the commits that the session has seen, and precede its next one.
    txn.require(Condition::After(engine.env.clock.now()));
    let ts = txn.commit().await.or_sql()?;
    engine.env.clock.reach(ts).await;
    Ok(Lsn::waypoint_of(ts))
}

async fn run(
    slots: &SessionSlots,
    caller: SlotCaller<'_>,
    name: &str,
    SlotCall { function, args }: &SlotCall,
) -> SqlResult<SetRows> {
    let cx = caller.session;
    if let Some(role) = caller.role {
        check_right(cx.engine, role, "use replication slots").await?;
    }
    if !matches!(function, SlotFunction::Changes { consumes: false, .. }) {
        slots.note_change();
        // A temporary slot ends with the session, so its node must be the client's (CALLBACK-1).
        let effect = match (function, &args[1..]) {
            (SlotFunction::Create, [_, Datum::Bool(true), _]) => Effect::NeedsGateway,
            _ => Effect::PreventsReplay,
        };
        cx.resources.announce_effect(effect).await?;
    }
    let with_name = |lsn: Lsn| one_row(vec![Datum::text(name), Datum::lsn(lsn.0)]);
    match (*function, &args[1..]) {
        (SlotFunction::Create, [_, _, Datum::Bool(true)]) => Err(syntax::two_phase()),
        (SlotFunction::Create, [Datum::Text(plugin), Datum::Bool(is_temporary), _]) => {
            let owned = slots.create(cx, name, plugin, *is_temporary).await?;
            let start = position_of(owned.slot()).start;
            slots.keep(owned).await;
            Ok(with_name(start))
        }
        (SlotFunction::Drop, []) => {
            slots.remove(cx, name, false).await?;
            Ok(one_row(vec![Datum::text("")]))
        }
        (SlotFunction::Advance, [target]) => {
            advance(slots, cx, name, Lsn(target.as_lsn().unwrap_or(0))).await.map(with_name)
        }
        (SlotFunction::Changes { consumes, is_binary }, [upto, count, options @ ..]) => {
            let wanted = Wanted {
                upto: upto.as_lsn().filter(|lsn| *lsn != 0).map(Lsn),
                count: count.as_i64().and_then(|count| usize::try_from(count).ok()).unwrap_or(0),
                options: pairs(options.first())?,
                consumes,
                is_binary,
            };
            let (held, slot) = slots.open(cx, name).await?;
            let rows = changes(caller, &held, &slot, wanted).await;
            // Consumed changes must reach the caller, and an unreleased claim expires.
            let _ = holdings::release(held).await;
            rows
        }
        _ => Err(SqlError::internal("unexpected arguments of a slot function")),
    }
}

async fn advance(
    slots: &SessionSlots,
    cx: &SessionContext<'_>,
    name: &str,
    target: Lsn,
) -> SqlResult<Lsn> {
    if target == Lsn(0) {
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid target WAL LSN"));
    }
    let present = Lsn::current(cx.engine).await?;
    let (held, slot) = slots.open(cx, name).await?;
    let position = position_of(&slot);
    let confirmed = target.min(present).max(position.confirmed);
    let moved = match target < position.confirmed {
        true => Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("cannot advance replication slot to {target}, minimum is {confirmed}"),
        )),
        false => move_to(cx, &held, Position { confirmed, ..position }).await,
    };
    // An unreleased claim expires.
    let _ = holdings::release(held).await;
    moved.map(|()| confirmed)
}

async fn move_to(cx: &SessionContext<'_>, held: &Held, position: Position) -> SqlResult<()> {
    held.lock().await.move_to(stored(position), limits(cx.engine).retention).await
}

/// Reads the variadic options, which alternate between names and values.
fn pairs(options: Option<&Datum>) -> SqlResult<OptionList> {
    let invalid = |text| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text);
    let values = match options {
        None => return Ok(Vec::new()),
        Some(Datum::Array(values)) => values.to_vec(),
        Some(_) => {
            let text = "options array must not be null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
        }
    };
    let pair = |pair: &[Datum]| match pair {
        [Datum::Text(name), Datum::Text(value)] => Ok((name.to_string(), Some(value.to_string()))),
        [_] => Err(invalid("array must have even number of elements")),
        _ => Err(invalid("array must not contain nulls")),
    };
    values.chunks(2).map(pair).collect()
}

/// The arguments of the functions that read changes.
struct Wanted {
    upto: Option<Lsn>,
    /// Reading stops at the first commit after this many rows. Zero is no limit.
    count: usize,
    options: OptionList,
    consumes: bool,
    is_binary: bool,
}

/// Decodes all wanted changes before it moves the slot, so that an error consumes nothing.
async fn changes(
    caller: SlotCaller<'_>,
    held: &Held,
    slot: &Slot,
    wanted: Wanted,
) -> SqlResult<SetRows> {
    let cx = caller.session;
    let position = position_of(slot);
    let options = Options::parse(Plugin::named(&slot.plugin)?, &wanted.options)?;
    if options.is_binary() && !wanted.is_binary {
        let text = format!(
            "logical decoding output plugin \"{}\" produces binary output, but the function expects textual data",
            slot.plugin
        );
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    // Reading later timestamps would push the caller's own writes, or wait for them.
    let own_writes = caller.writes_since.map(Lsn::boundary_of);
    let until = wanted.upto.into_iter().chain(own_writes).min().map_or(Until::Present, Until::Lsn);
    let present = cx.settings.present();
    let format = TextFormat::new(&present.time_zone, cx.statement_time).with_style(present.style);
    let mut request = Request { options, position, until, format, work_mem: present.work_mem };
    let position = holdings::adopt_publications(cx.engine, held, &mut request).await?;
    let mut memory = caller.memory.reserve();
    let (rows, confirmed) = match read(cx, request, &wanted, &mut memory).await {
        Err(error) if holdings::is_loss(&error) => return Err(held.lock().await.lose().await),
        read => read?,
    };
    if wanted.consumes && confirmed > position.confirmed {
        move_to(cx, held, Position { confirmed, ..position }).await?;
    }
    Ok(Box::new(rows.into_iter().map(move |row| {
        memory.shrink(sql_values::memory::row_bytes(&row).min(memory.bytes()));
        Ok(row)
    })))
}

/// Returns the rows, and the position that follows them.
async fn read(
    cx: &SessionContext<'_>,
    request: Request,
    wanted: &Wanted,
    memory: &mut Reservation,
) -> SqlResult<(Vec<Vec<Datum>>, Lsn)> {
    let mut decoder = Decoder::open(cx.engine, request);
    let mut rows = Vec::new();
    loop {
        cx.interrupt.check()?;
        let messages = match decoder.next().await? {
            Event::Messages(messages) => messages,
            Event::Progress(_) => continue,
            Event::End(end) => return Ok((rows, end)),
        };
        for message in messages {
            let data = match wanted.is_binary {
                true => Datum::Bytea(message.data),
                false => Datum::text(String::from_utf8_lossy(&message.data).into_owned()),
            };
            let row = vec![Datum::lsn(message.lsn.0), Datum::xid(message.xid), data];
            memory.grow_row(&row).map_err(|error| {
                error.hint("Pass upto_nchanges, raise work_mem, or use a replication connection.")
            })?;
            rows.push(row);
            if message.kind.is_last() && (1..=rows.len()).contains(&wanted.count) {
                return Ok((rows, message.lsn));
            }
        }
    }
}
