//! The messages that travel inside CopyData during START_REPLICATION.

use bytes::{Buf, BufMut, BytesMut};
use sql::error::{SqlError, SqlResult, SqlState};
use sql::session::{StandbyStatus, StreamMessage};

use super::backend::message;

/// Writes CopyBothResponse.
pub fn copy_both_response(out: &mut BytesMut) {
    message(out, b'W', |out| {
        out.put_u8(0);
        out.put_u16(0);
    });
}

/// Writes XLogData or a keepalive.
pub fn stream_message(out: &mut BytesMut, sent: &StreamMessage) {
    message(out, b'd', |out| match sent {
        StreamMessage::Data { lsn, time, data } => {
            out.put_u8(b'w');
            // As in PostgreSQL, logical replication gives the start as the end too.
            out.put_u64(*lsn);
            out.put_u64(*lsn);
            out.put_i64(*time);
            out.put_slice(data);
        }
        StreamMessage::Keepalive { lsn, time, wants_reply } => {
            out.put_u8(b'k');
            out.put_u64(*lsn);
            out.put_i64(*time);
            out.put_u8(u8::from(*wants_reply));
        }
    });
}

/// Reads a standby status update. Returns `None` for hot standby feedback, which has no use here.
pub fn standby_status(data: &[u8]) -> SqlResult<Option<StandbyStatus>> {
    let fault = match data {
        [b'r', fields @ ..] if fields.len() >= 33 => {
            let mut positions = fields;
            let wants_reply = fields[32] != 0;
            let [write_lsn, flush_lsn, replay_lsn] = [(); 3].map(|()| positions.get_u64());
            return Ok(Some(StandbyStatus { write_lsn, flush_lsn, replay_lsn, wants_reply }));
        }
        [b'h', ..] => return Ok(None),
        [] | [b'r', ..] => "insufficient data left in message".to_owned(),
        [kind, ..] => format!("unexpected standby message type 0x{kind:02X}"),
    };
    Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, fault))
}
