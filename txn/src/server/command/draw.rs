//! Draws from the stock of a counter, and refills it (`server::stock`).

use kv::clock::Timestamp;
use kv::version::Gate;

use super::{BatchContext, Command};
use crate::api::{Draw, ErrorKind, Response, Restock};
use crate::server::evaluation::{Effect, Evaluation, Stop, error};
use crate::server::plan::Plan;
use crate::server::stock::Stock;

impl Command for Draw {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory(&self.key)?;
        plan.key(&self.key, false)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let (server, eval) = (evaluation.server, &evaluation.eval);
        let readable = server.env.version.check_readable(Gate::OneRoundCommits);
        readable.map_err(|why| error(ErrorKind::Invalid, Timestamp::ZERO, &why.to_string()))?;
        let drawn = server.stocks.serve(self, &eval.snapshot, eval.has_intents, &[])?.map(Box::new);
        Ok(Response { drawn, ..Response::default() })
    }
}

impl Command for Restock {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory(&self.key)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let Some(written) = evaluation.versions.get(&self.key) else {
            return Err(error(ErrorKind::Invalid, Timestamp::ZERO, "a stock without a write"));
        };
        // The write's latch excludes draws until the new version has replaced this one.
        let replaced = written.newest.as_ref().filter(|_| self.inherits);
        let stocks = &evaluation.server.stocks;
        let inherited = replaced.and_then(|it| stocks.draw(&self.key, it.ts, Some(self.label), 0));
        evaluation.effects.push(Effect::Restock(Stock {
            key: self.key.clone(),
            version: evaluation.write_ts.raw(),
            units: self.count.saturating_add(inherited.unwrap_or(0)),
            label: self.label,
        }));
        Ok(Response::default())
    }
}
