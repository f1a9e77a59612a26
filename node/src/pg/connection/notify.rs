//! Sends notifications before ReadyForQuery and while the client is idle outside a transaction.

use sql::session::TxnStatus;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, End, MAX_OUTPUT_BYTES};
use crate::pg::codec::recode::recoded;
use crate::pg::codec::{Frame, backend};
use crate::pg::session::PgSession;
use crate::pg::values::CLIENT_ENCODING;

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Sends pending notifications and ReadyForQuery.
    pub(super) async fn ready_for_query(&mut self) {
        if self.session.notification_signal().is_some() {
            Box::pin(self.write_all_notifications()).await;
        }
        self.session.set_idle();
        // The rollback after an error may have restored an earlier encoding.
        let encoding = self.session.encoding();
        if std::mem::replace(&mut self.values.encoding, encoding) != encoding {
            backend::parameter_status(&mut self.wire.writer.out, CLIENT_ENCODING, encoding.name());
        }
        let status = self.session.status();
        if status == TxnStatus::Idle {
            self.formats.clear();
        }
        backend::ready_for_query(&mut self.wire.writer.out, status);
        self.ready = true;
        self.learn_destination();
        self.report_to_gateway();
        self.flush().await;
    }

    /// Writes pending notifications, including those of the session's last commit (NOTIFY-4).
    pub(super) async fn write_all_notifications(&mut self) {
        self.session.wait_for_own_notifications().await;
        self.write_notifications().await;
    }

    /// Writes pending notifications.
    async fn write_notifications(&mut self) {
        while let Some(notification) = self.session.next_notification() {
            recoded(&mut self.wire.writer.out, self.values.encoding, |out| {
                backend::notification_response(out, &notification)
            });
            if self.wire.writer.out.len() > MAX_OUTPUT_BYTES {
                self.flush().await;
            }
        }
    }

    /// Reads the next frame, delivering notifications while waiting.
    pub(super) async fn read_or_notify(&mut self) -> Result<Option<Frame>, End> {
        while self.ready
            && self.session.status() == TxnStatus::Idle
            && let Some(signal) = self.session.notification_signal()
        {
            tokio::select! {
                biased;
                frame = self.read_in_time() => return frame,
                () = signal.notified() => {}
            }
            if let Some(error) = self.session.fatal_error() {
                return Err(End::Fatal(error));
            }
            self.write_notifications().await;
            self.flush().await;
        }
        self.read_in_time().await
    }
}
