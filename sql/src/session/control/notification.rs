//! LISTEN, UNLISTEN and NOTIFY, which take effect at commit.

use sql_exec::sink::ResultSink;
use sql_parse::{Listen, Notify, Unlisten};
use sql_values::error::SqlResult;

use super::{Run, Tag};
use crate::session::Session;

impl Run for Listen {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let (notes, memory) = session.notes()?;
        notes.listen(memory, self.0.clone())?;
        Ok("LISTEN".into())
    }
}

impl Run for Unlisten {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let (notes, memory) = session.notes()?;
        notes.unlisten(memory, self.0.clone())?;
        Ok("UNLISTEN".into())
    }
}

impl Run for Notify {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let (notes, memory) = session.notes()?;
        notes.notify(memory, self.channel.clone(), self.payload.clone())?;
        Ok("NOTIFY".into())
    }
}
