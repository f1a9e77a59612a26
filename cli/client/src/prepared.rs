//! Prepared statements with text parameters, over the extended query protocol.

use std::fmt::{Display, Write};

use anyhow::anyhow;
use bytes::BytesMut;
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;

use crate::{Client, Column, Event, Failure};

/// A value that is sent in its text form.
pub type Parameter<'a> = &'a (dyn Display + Sync);

impl Client {
    /// Prepares a named statement. The server infers the parameter types.
    pub async fn prepare(&mut self, name: &str, text: &str) -> Result<(), Failure> {
        let mut out = BytesMut::new();
        frontend::parse(name, text, [], &mut out)?;
        frontend::sync(&mut out);
        self.exchange(out, |_| Ok(()), || Ok(None)).await
    }

    /// Returns the columns of a statement without running it.
    pub async fn describe(&mut self, text: &str) -> Result<Vec<Column>, Failure> {
        let mut out = BytesMut::new();
        let mut columns = Vec::new();
        frontend::parse("", text, [], &mut out)?;
        frontend::describe(b'S', "", &mut out)?;
        frontend::sync(&mut out);
        let on_event = |event| {
            if let Event::Columns(found) = event {
                columns = found;
            }
            Ok(())
        };
        self.exchange(out, on_event, || Ok(None)).await?;
        Ok(columns)
    }

    /// Runs a prepared statement.
    pub async fn execute(
        &mut self,
        name: &str,
        parameters: &[Parameter<'_>],
        on_event: impl FnMut(Event) -> anyhow::Result<()>,
    ) -> Result<(), Failure> {
        self.exchange(encode(name, parameters)?, on_event, || Ok(None)).await
    }
}

fn encode(name: &str, parameters: &[Parameter<'_>]) -> anyhow::Result<BytesMut> {
    let mut out = BytesMut::with_capacity(256);
    let write = |value: &Parameter<'_>, out: &mut BytesMut| {
        write!(out, "{value}").map(|()| IsNull::No).map_err(Into::into)
    };
    frontend::bind("", name, [], parameters, write, [], &mut out)
        .map_err(|_| anyhow!("cannot encode the parameters of statement {name}"))?;
    frontend::execute("", 0, &mut out)?;
    frontend::sync(&mut out);
    Ok(out)
}
