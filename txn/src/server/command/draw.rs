//! Draws from the stock of a counter, and refills it (`server::stock`).

use super::{BatchContext, Command};
use crate::api::{Draw, Response, Restock};
use crate::mvcc::Version;
use crate::server::evaluation::{Effect, Evaluation, Stop};
use crate::server::plan::Plan;
use crate::server::stock::Stock;

impl Command for Draw {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory(&self.key)?;
        plan.key(&self.key, false)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let server = evaluation.server;
        let eval = evaluation.eval;
        let drawn = server.serve_draw(self, eval, &[])?.map(Box::new);
        Ok(Response { drawn, ..Response::default() })
    }
}

impl Command for Restock {
    fn declare(&self, _: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        Err("a stock outside of a one-phase commit".into())
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Response, Stop> {
        unreachable!("its declaration fails")
    }
}

impl Evaluation<'_> {
    /// Gives a stock to the version that a commit writes over `replaced`.
    pub(in crate::server) fn restock(&mut self, restock: &Restock, replaced: Option<&Version>) {
        let Restock { key, count, label, inherits } = restock.clone();
        let replaced = replaced.filter(|_| inherits);
        let refill = replaced.and_then(|it| self.server.stocks.begin_refill(&key, it, label));
        let stock = Stock { key, version: self.write_ts.raw(), units: count, label };
        self.effects.push(Effect::Restock(stock, refill));
    }
}
