//! Generates primary keys whose entries lie in the slot of their rows (`ids = per_tenant`).
//!
//! A slot reserves a run of the sequence's values, and keeps the one block of them that hashes to it as a
//! stock at its leaseholder. A UUID has some of its random bits set instead.
//!
//! - PER-TENANT-1. The values are ordinary ones, and no check is skipped. Any other value is merely slower.
//! - PER-TENANT-2. A slot has one stock, so its values rise on whichever node they are drawn.
//! - PER-TENANT-3. A stock has the sequence's version as its label, so ALTER SEQUENCE voids it. `setval`
//!   voids all stocks after it has set the position. A refill holds its slot's lock from before its
//!   reservation, so it either is voided too or starts from the new position.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use sql_catalog::descriptor::distribution::{ID_BLOCK, Shards, Slot};
use sql_catalog::descriptor::sequence::Block;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::{SequenceRequest, TenantId};
use sql_exec::Sequences;
use sql_rows::beside::{self, Record};
use sql_rows::{OrSql, from_txn, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::api::{Draw, Restock};
use txn::db::{Access, TxnError, TxnHandle, TxnOptions, stock};

use super::{MAX_TRIES, StatementSequences};
use crate::sequence_steps::{Known, Request};

/// A shorter sequence cannot afford the gaps.
const MIN_LIMIT: i64 = 1 << 52;

/// Returns a UUID whose entry lies in a slot.
fn placed_uuid(uuid: [u8; 16], shards: &Shards, slot: Slot) -> [u8; 16] {
    let bits = u128::from_be_bytes(uuid);
    let period = shards.period();
    let base = u64::from(bits as u32) / period % ((1 << 32) / period) * period;
    (bits >> 32 << 32 | u128::from(base + shards.number_of(slot))).to_be_bytes()
}

/// Returns the first whole block of a run whose entries lie in a slot.
fn block_within(run: Block, shards: &Shards, slot: Slot) -> Option<i64> {
    let (first, _, count) = run.into_parts();
    let blocks = (first + ID_BLOCK - 1).div_euclid(ID_BLOCK)
        ..first.saturating_add_unsigned(count).div_euclid(ID_BLOCK);
    let lies_there = |start: &i64| {
        row::number_of_id(&Datum::Int8(*start)).map(|it| shards.of_number(it)) == Some(slot)
    };
    blocks.map(|block| block * ID_BLOCK).find(lies_there)
}

/// Draws from a slot's stock. The stored value is the end of its block.
async fn draw(txn: &mut TxnHandle, draw: Draw) -> SqlResult<Option<Block>> {
    let count = draw.count;
    let drawn = stock::draw(txn, draw).await.or_sql()?.filter(|drawn| drawn.stock > 0);
    Ok(drawn.and_then(|drawn| {
        let end = i64::from_be_bytes(drawn.value[..].try_into().ok()?);
        Some(Block::from_parts(end - drawn.stock.cast_signed(), 1, count.min(drawn.stock)))
    }))
}

impl StatementSequences<'_> {
    pub(super) async fn generate(
        &self,
        txn: &mut TxnHandle,
        TenantId { source, tenant, table }: TenantId,
    ) -> SqlResult<Datum> {
        let table = self.catalog.known_by_id(TableId(table)).and_then(|it| it.relation());
        // The write reports a tenant that is not valid.
        let slot = table.and_then(|table| row::slot_of_tenant(table, &tenant).ok()?);
        let place = table.and_then(|table| Some((table, &**table.shards()?, slot?)));
        let id = match (source, place) {
            (Datum::Uuid(uuid), Some((_, shards, slot))) => {
                return Ok(Datum::Uuid(placed_uuid(uuid, shards, slot)));
            }
            (Datum::Oid(id), _) => id,
            (other, _) => return Ok(other),
        };
        let request = self.request(TableId(id));
        let found =
            request.known.zip(place).filter(|(known, (table, ..))| self.serves(known, table));
        let Some((known, place)) = found else {
            return self.ask(txn, SequenceRequest::Next(id)).await;
        };
        self.check_may(txn, &SequenceRequest::Next(id)).await?;
        self.check_may_write(request.id, "nextval")?;
        let value = match self.session.next_ahead(&request) {
            Some(value) => value,
            None => self.next_in_slot(txn, (request, known.version), place).await?,
        };
        self.session.took(request.id, value, None)?;
        self.session.record(request.id, || known.version, value);
        Ok(Datum::Int8(value))
    }

    /// True if a table's slots can keep a sequence's values. `setval` finds them through its owner.
    fn serves(&self, Known { definition, .. }: &Known, table: &TableDescriptor) -> bool {
        definition.owner.is_some_and(|owner| owner.table == table.id)
            && definition.increment == 1
            && definition.max >= MIN_LIMIT
            && !definition.cycle
            && !self.is_changed(table.id)
    }

    async fn next_in_slot(
        &self,
        txn: &mut TxnHandle,
        (request, label): (Request, u64),
        (table, shards, slot): (&Arc<TableDescriptor>, &Shards, Slot),
    ) -> SqlResult<i64> {
        let in_slots = || self.in_slots.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut values, drawn) =
            in_slots().remove(&(request.id, slot)).unwrap_or((Block::EMPTY, 0));
        if values.is_empty() {
            let key = beside::prefix(table, slot, Record::Ids);
            let key = Bytes::from(key.ok_or_else(|| SqlError::internal("no locator"))?);
            // As in CONTEXT-SEQUENCES-2, but unused values are lost.
            let wanted = Draw { key, count: drawn.clamp(1, ID_BLOCK as u64), label: Some(label) };
            values = match draw(txn, wanted.clone()).await? {
                Some(values) => values,
                None => Box::pin(self.refill(txn, request, wanted, (shards, slot))).await?,
            };
        }
        let value = values.next().ok_or_else(|| SqlError::internal("a block without values"))?;
        in_slots().insert((request.id, slot), (values, drawn + 1));
        Ok(value)
    }

    /// Gives a slot its next block, and returns the `wanted` values of it.
    async fn refill(
        &self,
        txn: &mut TxnHandle,
        request: Request,
        wanted: Draw,
        (shards, slot): (&Shards, Slot),
    ) -> SqlResult<Block> {
        let mut tries = 0;
        loop {
            let mut own =
                Box::new(self.db.begin(TxnOptions::waiting_at_most(request.lock_timeout)));
            own.read(wanted.key.clone(), Access::FOR_UPDATE).await.or_sql()?;
            // Another call may have filled the stock while this one waited.
            if let Some(values) = draw(txn, wanted.clone()).await? {
                own.rollback();
                return Ok(values);
            }
            let first = self.reserve_block(txn, request, (shards, slot)).await?;
            own.put(wanted.key.clone(), (first + ID_BLOCK).to_be_bytes().to_vec().into())
                .or_sql()?;
            let count = ID_BLOCK as u64 - wanted.count;
            let label = wanted.label.unwrap_or_default();
            let restock = Restock { key: wanted.key.clone(), count, label, inherits: false };
            stock::restock_at_commit(&mut own, restock);
            match own.commit().await {
                Ok(_) => return Ok(Block::from_parts(first, 1, wanted.count)),
                // The block is abandoned (CONTEXT-SEQUENCES-1).
                Err(_) if tries < MAX_TRIES => tries += 1,
                Err(TxnError::Ambiguous) => return Err(from_txn(TxnError::Unavailable)),
                Err(error) => return Err(from_txn(error)),
            }
        }
    }

    /// Advances the sequence past a block whose entries lie in a slot, and returns its first value.
    async fn reserve_block(
        &self,
        txn: &mut TxnHandle,
        request: Request,
        (shards, slot): (&Shards, Slot),
    ) -> SqlResult<i64> {
        let is_first = slot == Slot::first_of(slot.shard());
        let distance = if is_first { shards.count.into() } else { shards.period() };
        let request =
            Request { size: (distance + 1) * ID_BLOCK as u64, is_for_node: true, ..request };
        // The shard's block in a run may belong to an isolated tenant. An exhausted sequence ends the loop.
        loop {
            if let Some(first) = block_within(self.reserve(txn, request).await?.block, shards, slot)
            {
                return Ok(first);
            }
        }
    }

    /// Voids the stocks of a sequence that has been set (PER-TENANT-3).
    pub(super) async fn void_slots(&self, txn: &mut TxnHandle, request: Request) -> SqlResult<()> {
        self.in_slots
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|it, _| it.0 != request.id);
        let definition = match request.known {
            Some(known) => Some(known.definition),
            None if self.is_changed(request.id) => None,
            None => self.descriptor(txn, request.id).await?.sequence().copied(),
        };
        let Some(owner) = definition.and_then(|it| it.owner) else { return Ok(()) };
        let table = match self.catalog.known_by_id(owner.table) {
            None if !self.is_changed(owner.table) => {
                self.catalog.committed_descriptor(txn, owner.table).await?
            }
            known => known.cloned(),
        };
        let Some(table) = table.as_ref().and_then(|it| it.relation()) else { return Ok(()) };
        let slots = table.shards().map(|shards| shards.slots()).unwrap_or_default();
        let keys = slots.into_iter().filter_map(|slot| beside::prefix(table, slot, Record::Ids));
        let keys: Arc<[Bytes]> = keys.map(Bytes::from).collect();
        if keys.is_empty() {
            return Ok(());
        }
        let options = TxnOptions::waiting_at_most(request.lock_timeout);
        let done = self.db.run(options, move |own| {
            let keys = keys.clone();
            Box::pin(async move {
                let found = own.read_many(&keys, Access::FOR_UPDATE).await?;
                let mut used = keys.iter().zip(found).filter(|(_, value)| value.is_some());
                used.try_for_each(|(key, _)| own.delete(key.clone()))
            })
        });
        done.await.or_sql()
    }
}
