//! Replication connections: sessions that accept the replication commands besides SQL.

use std::time::Duration;

use sql_exec::sink::ResultSink;
use sql_monitoring::SQL_ADDRESS_REPORT;
use sql_monitoring::activity::SenderInfo;
use sql_plan::OutputColumn;
use sql_records::keys;
use sql_replication::{Lsn, Options, Plugin, Position, Request, Until};
use sql_rows::OrSql;
use sql_statement::context::transaction::State;
use sql_statement::snapshot;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use txn::db::{Condition, Isolation, SessionLocks, shared_snapshot};

use super::holdings::{adopt_publications, check_right, position_of, release};
use super::sender::{Sender, StandbyStatus, StreamMessage};
use super::syntax::{self, Command, OptionList, SnapshotAction};
use crate::session::context::session_context;
use crate::session::reply::text_column;
use crate::session::{Session, Step};

/// The longest wait for the end of an exported snapshot, and for the cluster's ID.
const BRIEFLY: Duration = Duration::from_secs(1);

/// The state of a replication connection.
#[derive(Default)]
pub(in crate::session) struct Connection {
    /// Keeps the snapshot of the slot that the last command created valid.
    exported: Option<SessionLocks>,
    sender: Option<Sender>,
}

impl Session {
    /// Makes this a replication connection. Fails with 42501 unless the login role may replicate.
    #[txn::boxed]
    pub async fn for_replication(mut self) -> SqlResult<Session> {
        check_right(&self.engine, self.client.login.role(), "start walsender").await?;
        self.replication = Some(Box::default());
        self.show_sender();
        Ok(self)
    }

    fn sender(&mut self) -> Option<&mut Sender> {
        self.replication.as_mut()?.sender.as_mut()
    }

    /// Updates the session's row of `pg_stat_replication`.
    fn show_sender(&mut self) {
        let idle = || SenderInfo { state: "startup".to_owned(), ..SenderInfo::default() };
        let info = self.sender().map_or_else(idle, |sender| sender.info());
        if let Some(entry) = &self.client.activity {
            entry.set_sender(info);
        }
    }

    /// Runs a simple query of a replication connection, unless it is SQL.
    pub(in crate::session) async fn replication_command(
        &mut self,
        text: &str,
        sink: &mut dyn ResultSink,
    ) -> Option<SqlResult<Step>> {
        // As in PostgreSQL, an exported snapshot lasts until the next query.
        if let Some(released) = self.replication.as_mut()?.exported.take().and_then(|it| it.end()) {
            self.engine.env.clock.timeout(BRIEFLY, released).await;
        }
        let command = syntax::parse(text)?;
        self.running.started = self.engine.now();
        self.query.is_block = false;
        self.show_active(text, None);
        self.configure(sink);
        let step = match command {
            Ok(command) => self.run_audited(command, text, sink).await,
            Err(error) => Err(error),
        };
        Some(step.map_err(|error| self.failed(error)))
    }

    async fn run_audited(
        &mut self,
        command: Command,
        text: &str,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let audited = match &command {
            Command::IdentifySystem => return self.run_command(command, sink).await,
            Command::CreateSlot { name, .. }
            | Command::DropSlot { name, .. }
            | Command::Start { name, .. } => {
                self.slots.audit(&session_context!(self), name, text)?
            }
        };
        audited.end(self.run_command(command, sink).await)
    }

    async fn run_command(
        &mut self,
        command: Command,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        if matches!(self.state, State::Failed(_)) {
            return Err(SqlError::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            ));
        }
        self.load_defaults().await?;
        check_right(&self.engine, self.client.login.role(), "use replication slots").await?;
        self.slots.note_change();
        match command {
            Command::IdentifySystem => self.identify_system(sink).await?,
            Command::CreateSlot { name, plugin, is_temporary, snapshot } => {
                self.create_slot(&name, &plugin, is_temporary, snapshot, sink).await?;
            }
            Command::DropSlot { name, waits } => {
                self.slots.remove(&session_context!(self), &name, waits).await?;
                sink.complete("DROP_REPLICATION_SLOT")?;
            }
            Command::Start { name, from, options } => {
                self.start_stream(&name, from, &options, sink).await?;
                return Ok(Step::CopyBoth);
            }
        }
        Ok(Step::Done)
    }

    async fn identify_system(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        let engine = &self.engine;
        let reports = engine.db.reports();
        let node = engine.env.node_id;
        let report = reports.ask(node, SQL_ADDRESS_REPORT, Default::default(), BRIEFLY).await;
        // A node without a SQL listener, as in a simulation, has no such report.
        let cluster = report.ok().and_then(|report| {
            u64::from_str_radix(std::str::from_utf8(&report).ok()?.split_once(' ')?.0, 16).ok()
        });
        let present = Lsn::current(engine).await?;
        let [system, position, database] = ["systemid", "xlogpos", "dbname"].map(text_column);
        sink.columns(&[system, OutputColumn::new("timeline", SqlType::Int4), position, database])?;
        sink.row(&[
            Datum::text(cluster.unwrap_or(0).to_string()),
            Datum::Int4(1),
            Datum::text(present.to_string()),
            Datum::text(self.client.database.as_str()),
        ])?;
        sink.complete("IDENTIFY_SYSTEM")
    }

    /// Fails unless the transaction is in the state that `action` needs.
    fn check_snapshot_action(&self, action: SnapshotAction) -> SqlResult<()> {
        let block = match &self.state {
            State::Open(open) if open.explicit => Some(open),
            _ => None,
        };
        let fault = match (action, block) {
            (SnapshotAction::Nothing, _) | (SnapshotAction::Export, None) => return Ok(()),
            (SnapshotAction::Export, Some(_)) => {
                "'export') must not be called inside a transaction"
            }
            (SnapshotAction::Use, None) => "'use') must be called inside a transaction",
            (SnapshotAction::Use, Some(open)) => match open.txn.isolation() {
                Isolation::ReadCommitted => {
                    "'use') must be called in REPEATABLE READ isolation mode transaction"
                }
                _ if open.depth() > 0 => "'use') must not be called in a subtransaction",
                _ if open.statements > 0 || open.txn.reads().has_read || open.past().is_some() => {
                    "'use') must be called before any query"
                }
                _ => return Ok(()),
            },
        };
        let text = format!("CREATE_REPLICATION_SLOT ... (SNAPSHOT {fault}");
        Err(SqlError::new(SqlState::new("25000"), text))
    }

    async fn create_slot(
        &mut self,
        name: &str,
        plugin: &str,
        is_temporary: bool,
        action: SnapshotAction,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        self.check_snapshot_action(action)?;
        let owned = self.slots.create(&session_context!(self), name, plugin, is_temporary).await?;
        let start = position_of(owned.slot()).start;
        let mut identifier = Datum::Null;
        match action {
            SnapshotAction::Export => {
                let engine = &self.engine;
                let pid = self.client.connection_id;
                let (locks, text) =
                    snapshot::export_at(&engine.db, engine.database, pid, start.snapshot()).await?;
                identifier = Datum::text(text);
                self.replication.get_or_insert_default().exported = Some(locks);
            }
            SnapshotAction::Use => {
                let open = self.statement_context()?.open;
                shared_snapshot::import(&mut open.txn, start.snapshot()).await.or_sql()?;
                open.txn.require(Condition::Unchanged(&keys::never_written()));
                open.catalog.release_all_leases();
                open.catalog.forget_read();
                // A restart would lose the snapshot.
                open.statements += 1;
            }
            SnapshotAction::Nothing => {}
        }
        self.slots.keep(owned).await;
        let names = ["slot_name", "consistent_point", "snapshot_name", "output_plugin"];
        sink.columns(&names.map(text_column))?;
        let start = Datum::text(start.to_string());
        sink.row(&[Datum::text(name), start, identifier, Datum::text(plugin)])?;
        sink.complete("CREATE_REPLICATION_SLOT")
    }

    async fn start_stream(
        &mut self,
        name: &str,
        from: Lsn,
        options: &OptionList,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        self.forbid_transaction("START_REPLICATION")?;
        let clock = &self.engine.env.clock;
        let latest = Lsn::boundary_of(clock.uncertainty_limit(clock.now()).saturating_add(BRIEFLY));
        if from > latest {
            let text = format!("requested starting point {from} is ahead of this cluster");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        let (held, slot) = self.slots.open(&session_context!(self), name).await?;
        let plugin = Plugin::named(&slot.plugin)?;
        let encoding = self.encoding();
        if plugin != Plugin::PgOutput && !encoding.is_native() {
            release(held).await?;
            let what = format!("{} with client_encoding {}", plugin.name(), encoding.name());
            return Err(SqlError::unsupported(what));
        }
        let position = position_of(&slot);
        let present = self.settings.present();
        let mut request = Request {
            options: Options::parse(plugin, options)?,
            position: Position { confirmed: position.confirmed.max(from), ..position },
            until: Until::Forever,
            format: self.text_format(),
            work_mem: present.work_mem,
        };
        // Consumers that work with PostgreSQL pass a position from just before they made the slot,
        // so this cannot be an error.
        if from != Lsn(0) && from < position.start {
            let text =
                format!("replication slot \"{name}\" has no changes before {}", position.start);
            self.notify(SqlError::new(SqlState::WARNING, text), sink)?;
        }
        let timeout = present.wal_sender_timeout;
        let position = adopt_publications(&self.engine, &held, &mut request).await?;
        let role = self.client.login.role();
        let sender =
            Sender::start(&self.engine, (held, position), request, role, timeout, encoding);
        self.replication.get_or_insert_default().sender = Some(sender);
        self.show_sender();
        Ok(())
    }

    /// After [`Step::CopyBoth`], waits for messages to the consumer. Cancel-safe. Call it without
    /// `has_room` too, because it also stores confirmations and applies `wal_sender_timeout` (08006).
    #[txn::boxed]
    pub async fn stream_next(&mut self, has_room: bool) -> SqlResult<Vec<StreamMessage>> {
        let sender = self.sender().ok_or_else(|| SqlError::internal("no stream is running"))?;
        let messages = sender.next(has_room).await;
        self.show_sender();
        messages
    }

    /// Takes the consumer's status update, or with `None` another of its messages.
    pub fn stream_reply(&mut self, status: Option<StandbyStatus>) {
        if let Some(sender) = self.sender() {
            sender.hear(status);
            self.show_sender();
        }
    }

    /// Ends the stream: stores the last confirmation and releases the slot. If the future is dropped
    /// after its first poll, that goes on in the background.
    #[txn::boxed]
    pub async fn stream_end(&mut self) -> SqlResult<()> {
        let Some(sender) = self.replication.as_mut().and_then(|it| it.sender.take()) else {
            return Ok(());
        };
        self.show_sender();
        sender.end().await
    }
}
