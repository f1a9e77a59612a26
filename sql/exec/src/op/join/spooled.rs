//! A nested loop whose build input exceeds its memory. It reads the build rows from a temporary
//! file once per probe row, so its output still streams.

use sql_values::error::SqlResult;
use sql_values::memory::Reservation;

use super::BuildRows;
use super::probe::Probe;
use super::sides::{Alone, Sides};
use super::table::{Table, TableBuilder};
use crate::batch::Batch;
use crate::context::Run;
use crate::op::Input;
use crate::spill::Spool;

pub(super) struct SpooledLoop {
    spool: Spool,
    /// By block, the build rows that have found a match, if the join needs them.
    matched: Vec<Vec<bool>>,
    /// The current probe row and whether it has found a match. `None` during a final pass for the
    /// build rows that are emitted alone.
    row: Option<(Batch, bool)>,
    has_input_ended: bool,
    /// The current block's number and rows.
    block: usize,
    current: Option<(Table, Option<Probe>)>,
    _held: Reservation,
}

impl SpooledLoop {
    pub(super) async fn new(
        mut rows: BuildRows,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Box<Self>> {
        let mut spool = Spool::on_disk(&sides.build.types(), &run.shared.pool);
        while let Some(batch) = rows.next(sides, run).await? {
            spool.push(batch)?;
        }
        spool.flush()?;
        let mut matched = Vec::new();
        let mut held = run.shared.pool.reserve();
        if sides.build_alone != Alone::Never {
            held.grow(spool.len())?;
            matched.resize(spool.blocks(), Vec::new());
        }
        Ok(Box::new(SpooledLoop {
            block: spool.blocks(),
            spool,
            matched,
            row: None,
            has_input_ended: false,
            current: None,
            _held: held,
        }))
    }

    pub(super) async fn next(
        &mut self,
        input: &mut Input,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        loop {
            let batch = match &mut self.current {
                Some((table, Some(probe))) => probe.next(table, sides, run).await?,
                Some((table, None)) => table.remainder(sides, &run.shared.pool)?,
                None => None,
            };
            if batch.is_some() {
                return Ok(batch);
            }
            self.leave_block(sides);
            if let Some(rows) = self.spool.read(self.block)? {
                self.enter_block(rows, sides, run).await?;
            } else if self.has_input_ended {
                return Ok(None);
            } else {
                self.row = input.next_batch(sides.probe, true, run).await?.map(|row| (row, false));
                self.has_input_ended = self.row.is_none();
                if self.row.is_some() || sides.build_alone != Alone::Never {
                    self.block = 0;
                }
            }
        }
    }

    async fn enter_block(
        &mut self,
        rows: Batch,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let mut builder = TableBuilder::new(self.spool.types(), sides, &run.shared.pool)?;
        builder.push(rows, sides, run).await?;
        let mut table = builder.finish(false)?;
        if let Some(matched) = self.matched.get_mut(self.block).filter(|rows| !rows.is_empty()) {
            table.matched = std::mem::take(matched);
        }
        let mut probe = None;
        if let Some((row, is_found)) = &self.row {
            let probe = probe.insert(Probe::new(row.clone(), &mut table, sides, run).await?);
            (probe.found[0], probe.is_last) = (*is_found, self.block + 1 == self.spool.blocks());
        }
        self.current = Some((table, probe));
        Ok(())
    }

    fn leave_block(&mut self, sides: &Sides<'_>) {
        let Some((table, probe)) = self.current.take() else { return };
        if let Some(matched) = self.matched.get_mut(self.block) {
            *matched = table.matched;
        }
        self.block += 1;
        if let (Some((_, is_found)), Some(probe)) = (&mut self.row, probe) {
            *is_found = probe.found[0];
            // One match decides a semi or anti join, which emits the row with the last block.
            if *is_found && !sides.emits_pairs {
                self.block = self.block.max(self.spool.blocks() - 1);
            }
        }
    }
}
