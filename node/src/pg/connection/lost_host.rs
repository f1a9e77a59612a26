//! Continues a session whose host has failed, or has not answered.
//!
//! The gateway first settles the lost exchange's warrant. If that has committed, its ending answers the
//! client. Otherwise the gateway replays the open block, and then runs the exchange itself.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use prost::Message;
use sql::error::{SqlError, SqlState};
use sql::session::ResultSink;
use tokio::io::{AsyncRead, AsyncWrite};
use txn::db::{Checkpoint, Replay, Settled};

use super::route::sql_of;
use super::{Connection, End, Role};
use crate::pg::codec::tags;
use crate::pg::forwarding::away::{Away, Delivered, Exchange, Log, Logged};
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

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Brings the session back after an exchange without its last reply.
    pub(super) async fn lose_host(
        &mut self,
        mut away: Away,
        mut exchange: Exchange,
    ) -> Result<(), End> {
        away.mirror.farewell = Action::TakeOver;
        away.mirror.tell(Action::TakeOver);
        let db = sql_of(&mut self.session).engine().db.clone();
        // WARRANT-1, WARRANT-4.
        exchange.earlier.extend(exchange.warrant.take());
        let settled = db.warrants().settle(&exchange.earlier).await;
        let is_cut = exchange.is_cut;
        let result = self.continue_here(&mut away, exchange, settled).await;
        // An error message must not begin within another message.
        result.map_err(|end| if is_cut { End::Gone } else { end })
    }

    /// Frees the locks of a block that has no successor. They would otherwise have to expire.
    fn abort_lost_block(&mut self, away: &mut Away) {
        let engine = sql_of(&mut self.session).engine();
        if let Some(name) = away.checkpoint.name.take() {
            let db = engine.db.clone();
            let abort = async move { drop(db.warrants().settle(&[name]).await) };
            engine.env.tasks.spawn("abort-lost-block", Box::pin(abort));
        }
    }

    async fn continue_here(
        &mut self,
        away: &mut Away,
        mut exchange: Exchange,
        settled: Settled,
    ) -> Result<(), End> {
        if exchange.follows_commit {
            return Err(End::Fatal(unknown_outcome()));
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
        sql_of(&mut self.session).release_uncounted().await;
        self.come_back("");
        self.ready_for_query().await;
        Ok(())
    }

    /// Makes the exchange the next input of this node's session, in the same block. Returns false if the
    /// block or the exchange cannot be repeated (FORWARDING-2, FORWARDING-3, FORWARDING-5).
    async fn resume(&mut self, away: &mut Away, exchange: &Exchange) -> Result<bool, End> {
        let is_rollback = exchange.first == Verb::Rollback && away.is_in_block && away.is_ready;
        if exchange.has_effect || away.log.is_none() && !is_rollback {
            return Ok(false);
        }
        self.come_back("");
        let mut unreported = Vec::new();
        let mut time = Duration::ZERO;
        match away.log.take().filter(|_| !is_rollback) {
            Some(mut log) => {
                // A host that has never had the session cannot have used its cached values.
                if away.has_run || exchange.may_have_run {
                    sql_of(&mut self.session).forget_lost_host();
                }
                unreported = std::mem::take(&mut log.unreported);
                if !log.exchanges.is_empty() && !self.replay(log, &away.checkpoint).await? {
                    return Ok(false);
                }
                if exchange.last.statements > 0 {
                    time = self.clock.monotonic().saturating_sub(exchange.begun);
                }
            }
            None => {
                self.abort_lost_block(away);
                self.import_reported(away)?;
                sql_of(&mut self.session).fail_lost_block();
            }
        }
        self.wire.reader.unread(&exchange.input);
        self.wire.reader.unread(&unreported);
        let Delivered { bytes, digest } = &away.delivered;
        let is_unverified = (*bytes > 0).then(|| self.wire.writer.skip(*bytes, digest.finish()));
        sql_of(&mut self.session).repeat_batch(time, is_unverified);
        if let Role::Gateway(forwarding) = &mut self.role {
            forwarding.stays = true;
            forwarding.is_cut = exchange.is_cut;
        }
        Ok(true)
    }

    /// Call before waiting for input. Ends the connection if a repeated exchange has given other output
    /// than the client has received, or less (FORWARDING-2).
    pub(super) async fn verify_repeated(&mut self) -> Result<(), End> {
        let has_input = tags(self.wire.reader.buffered()).next().is_some();
        if !has_input {
            self.flush().await;
        }
        if self.wire.writer.unverified().is_none_or(|left| left > 0 && has_input) {
            return Ok(());
        }
        self.wire.writer.end_skip();
        Err(match &self.role {
            Role::Gateway(forwarding) if forwarding.is_cut => End::Gone,
            _ => End::Fatal(lost_transaction()),
        })
    }

    /// Runs a block's messages again. Returns whether they have given the same output.
    async fn replay(&mut self, log: Log, last: &Checkpoint) -> Result<bool, End> {
        let mut is_same = sql_of(&mut self.session).begin_replay(log.started, last).await;
        for Logged { input, digest, draws, read_ts } in log.exchanges {
            let session = sql_of(&mut self.session);
            is_same = is_same && session.step_replay(Replay::Exchange(read_ts)).await;
            if !is_same {
                break;
            }
            let own = session.repeat_draws(draws);
            let set_aside = self.wire.reader.begin_replay(input);
            self.wire.writer.digest = Some(DefaultHasher::new());
            let ran = self.run().await;
            self.wire.reader.end_replay(set_aside);
            is_same = self.wire.writer.digest.take().is_some_and(|it| it.finish() == digest);
            is_same &= sql_of(&mut self.session).end_draws(own);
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
        sql_of(&mut self.session).release_uncounted().await;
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
