//! Continues a session whose host has failed, or has not answered.
//!
//! The gateway first settles the lost exchange's ticket. If that has committed, its ending answers the
//! client. Otherwise the gateway replays the open block, and then runs the exchange itself.

use std::hash::{DefaultHasher, Hasher};

use prost::Message;
use sql::error::{SqlError, SqlState};
use sql::session::ResultSink;
use tokio::io::{AsyncRead, AsyncWrite};
use txn::db::{Replay, Settled, Trace};

use super::forward::sql_of;
use super::{Connection, End, Role};
use crate::pg::codec::tags;
use crate::pg::forwarding::away::{Away, Exchange, Log, Logged};
use crate::pg::forwarding::batch::Verb;
use crate::pg::forwarding::messages::{Action, Ending};
use crate::pg::forwarding::seal;
use crate::pg::session::PgSession;
use crate::pg::sink::WireSink;

fn unknown_outcome() -> SqlError {
    let text =
        "the node that ran the transaction has failed during its commit: its outcome is unknown";
    SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text)
}

fn lost_transaction() -> SqlError {
    let text = "could not serialize access due to the failure of the node that ran the transaction";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
        .hint("The transaction might succeed if retried.")
}

fn lost_session() -> SqlError {
    let text = "terminating connection due to the failure of the node that ran its transaction";
    SqlError::new(SqlState::ADMIN_SHUTDOWN, text).detail(
        "That node had the session's advisory locks, temporary tables, channels or cursors.",
    )
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Brings the session back after an exchange without its last reply.
    pub(super) async fn lose_host(
        &mut self,
        mut away: Away,
        exchange: Exchange,
    ) -> Result<(), End> {
        away.mirror.farewell = Action::TakeOver;
        away.mirror.tell(Action::TakeOver);
        let db = sql_of(&mut self.session).engine().db.clone();
        // TICKET-1, TICKET-4.
        let mut settled = Settled::Prevented;
        for ticket in exchange.ticket.iter().chain(&exchange.earlier) {
            match db.tickets().settle(ticket).await {
                Settled::Prevented => {}
                Settled::Unknown => settled = Settled::Unknown,
                committed => {
                    settled = committed;
                    break;
                }
            }
        }
        let is_cut = exchange.is_cut;
        let result = self.continue_here(&mut away, exchange, settled).await;
        // An error message must not begin within another message.
        result.map_err(|end| if is_cut { End::Gone } else { end })
    }

    /// Frees the locks of a block that has no successor. They would otherwise have to expire.
    fn abort_lost_block(&mut self, away: &mut Away) {
        let engine = sql_of(&mut self.session).engine();
        if let Some(name) = away.trace.name.take() {
            let db = engine.db.clone();
            let abort = async move { drop(db.tickets().settle(&name).await) };
            engine.env.tasks.spawn("abort-lost-block", Box::pin(abort));
        }
    }

    async fn continue_here(
        &mut self,
        away: &mut Away,
        mut exchange: Exchange,
        settled: Settled,
    ) -> Result<(), End> {
        if exchange.follows_commit || away.is_anchored && settled != Settled::Prevented {
            return Err(End::Fatal(unknown_outcome()));
        }
        if away.is_anchored {
            return Err(End::Fatal(lost_session()));
        }
        let error = match settled {
            Settled::Committed(stored) => {
                let ending = if stored.is_empty() {
                    Some(exchange.ending.clone()).filter(|it| !it.is_empty())
                } else {
                    seal::open(&away.mirror.key, &stored)
                };
                let ending = ending.and_then(|it| Ending::decode(it).ok());
                let ending = ending.ok_or_else(|| End::Fatal(unknown_outcome()))?;
                return self.finish_committed(away, &exchange, ending).await;
            }
            // The client would take the error for that of an earlier batch.
            Settled::Unknown if exchange.batches > 1 => return Err(End::Fatal(unknown_outcome())),
            Settled::Unknown => unknown_outcome(),
            Settled::Prevented
                if self.registration.signals.cancel.is_raised() && exchange.batches > 0 =>
            {
                SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to user request")
            }
            Settled::Prevented => loop {
                if self.resume(away, &exchange).await? {
                    return Ok(());
                }
                if !exchange.input.is_empty() {
                    break lost_transaction();
                }
                // The client is idle, and hears of the failure when it sends its next batch.
                away.is_lost = true;
                self.abort_lost_block(away);
                exchange = self.next_exchange(away).await?;
            },
        };
        self.abort_lost_block(away);
        self.fail_exchange(away, &exchange, error).await
    }

    /// Brings the state of the last report to this node.
    fn import_reported(&mut self, away: &mut Away) -> Result<(), End> {
        for changes in std::mem::take(&mut away.changes) {
            self.import(changes, away)?;
        }
        sql_of(&mut self.session).forget_lost_host();
        Ok(())
    }

    fn end_lost_transaction(&mut self, committed: bool) -> Result<(), End> {
        let changed = sql_of(&mut self.session).end_lost_transaction(committed);
        let mut sink = WireSink::simple(&mut self.wire.writer, &mut self.values);
        changed.iter().try_for_each(|(name, value)| sink.parameter(name, value)).map_err(End::Fatal)
    }

    /// Answers an exchange whose last statement has committed.
    async fn finish_committed(
        &mut self,
        away: &mut Away,
        exchange: &Exchange,
        Ending { offset, output, changes }: Ending,
    ) -> Result<(), End> {
        let seen = exchange.delivered.checked_sub(offset).and_then(|it| usize::try_from(it).ok());
        let rest = seen.and_then(|seen| output.get(seen..));
        self.wire.writer.out.extend_from_slice(rest.ok_or_else(|| End::Fatal(unknown_outcome()))?);
        away.changes.push(changes);
        self.import_reported(away)?;
        self.end_lost_transaction(true)?;
        self.come_back("");
        self.ready_for_query().await;
        Ok(())
    }

    /// Makes the exchange the next input of this node's session, in the same block. Returns false if the
    /// block or the exchange cannot be repeated (FORWARDING-2, FORWARDING-3, FORWARDING-5).
    async fn resume(&mut self, away: &mut Away, exchange: &Exchange) -> Result<bool, End> {
        let is_rollback = exchange.first == Verb::Rollback && away.is_in_block && away.is_ready;
        if exchange.delivered > 0 || exchange.has_effect || away.log.is_none() && !is_rollback {
            return Ok(false);
        }
        self.wire.reader.unread(&exchange.input);
        self.come_back("");
        match away.log.take().filter(|_| !is_rollback) {
            Some(log) => {
                // A host that has never had the session cannot have used its cached values.
                if away.has_run || exchange.may_have_run {
                    sql_of(&mut self.session).forget_lost_host();
                }
                if !log.exchanges.is_empty() && !self.replay(log, &away.trace).await? {
                    self.wire.reader.take(exchange.input.len());
                    return Ok(false);
                }
            }
            None => {
                self.abort_lost_block(away);
                self.import_reported(away)?;
                sql_of(&mut self.session).fail_lost_block();
            }
        }
        if let Role::Gateway(forwarding) = &mut self.role {
            forwarding.stays = self.ready;
        }
        Ok(true)
    }

    /// Runs a block's messages again. Returns whether they have given the same output.
    async fn replay(&mut self, log: Log, last: &Trace) -> Result<bool, End> {
        let mut is_same = sql_of(&mut self.session).begin_replay(log.started, last).await;
        for Logged { input, digest, draws, read_ts } in log.exchanges {
            let session = sql_of(&mut self.session);
            is_same = is_same && session.step_replay(Replay::Exchange(read_ts)).await;
            if !is_same {
                break;
            }
            let own = session.repeat_draws(draws);
            self.wire.reader.unread(&input);
            self.wire.writer.digest = Some(DefaultHasher::new());
            let ran = self.run(Some(tags(&input).count())).await;
            is_same = self.wire.writer.digest.take().is_some_and(|it| it.finish() == digest);
            sql_of(&mut self.session).end_draws(own);
            ran.inspect_err(|_| self.wire.writer.drop_output())?;
        }
        let session = sql_of(&mut self.session);
        if is_same && session.step_replay(Replay::End(last)).await {
            return Ok(true);
        }
        session.undo_replay();
        self.wire.writer.drop_output();
        self.skipping = false;
        self.pipeline.end();
        Ok(false)
    }

    /// Answers the exchange's first batch with an error that ends or fails the transaction.
    async fn fail_exchange(
        &mut self,
        away: &mut Away,
        exchange: &Exchange,
        error: SqlError,
    ) -> Result<(), End> {
        // The state of the session is known only at ReadyForQuery.
        let is_within_batch = !away.is_ready || exchange.batches > 1 && exchange.delivered > 0;
        if is_within_batch || exchange.is_cut || exchange.batches == 0 {
            return Err(End::Fatal(error));
        }
        self.import_reported(away)?;
        // A failed COMMIT ends its block, as an unknown outcome does.
        let is_over =
            exchange.first == Verb::Commit || error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN;
        if away.is_in_block && !is_over {
            sql_of(&mut self.session).fail_lost_block();
        } else {
            self.end_lost_transaction(false)?;
        }
        self.come_back("");
        self.wire.reader.unread(&exchange.input);
        self.ready = false;
        if matches!(exchange.input.first(), Some(b'Q' | b'F')) {
            self.wire.reader.buffered_frame()?;
            return self.refuse(error).await;
        }
        self.batch_failed(&error).await
    }
}
