// Creates, lists and alters objects with postgres-meta, the library behind Supabase Studio.
import assert from 'node:assert/strict';
import process from 'node:process';
import { PostgresMeta } from '@supabase/postgres-meta';

assert.ok(process.env.DATABASE_URL, 'DATABASE_URL is not set');
const meta = new PostgresMeta({ connectionString: process.env.DATABASE_URL, max: 1 });

async function ok(call) {
  const { data, error } = await call;
  assert.equal(error, null);
  return data;
}
const names = (objects) => objects.map(({ name }) => name).sort();
const shop = { includedSchemas: ['shop'] };

await ok(meta.schemas.create({ name: 'shop', owner: process.env.PGUSER }));
const maker = await ok(meta.tables.create({ schema: 'shop', name: 'maker' }));
const item = await ok(meta.tables.create({ schema: 'shop', name: 'thing', comment: 'For sale' }));
for (const table of [maker, item]) {
  const key = { name: 'id', type: 'int8', is_identity: true, is_primary_key: true };
  await ok(meta.columns.create({ table_id: table.id, ...key }));
}
const column = (fields) => ok(meta.columns.create({ table_id: item.id, ...fields }));
const price = await column({ name: 'cost', type: 'int4', default_value: 5, check: 'cost > 0' });
const spare = await column({ name: 'spare', type: 'text', is_unique: true });
await column({ name: 'maker', type: 'int8' });
await ok(meta.query(`ALTER TABLE shop.thing ADD FOREIGN KEY (maker) REFERENCES shop.maker;
  INSERT INTO shop.thing (cost) VALUES (1), (2), (DEFAULT);
  CREATE VIEW shop.makers AS SELECT id FROM shop.maker`));
await ok(meta.query('ANALYZE shop.thing'));

await ok(meta.tables.update(item.id, { name: 'item', rls_enabled: true, replica_identity: 'FULL' }));
const change = { name: 'price', type: 'numeric', is_nullable: false, comment: 'In euros' };
const changed = await ok(meta.columns.update(price.id, { ...change, check: 'cost >= 1' }));
assert.deepEqual(
  [changed.name, changed.format, changed.is_nullable, changed.comment, changed.check],
  ['price', 'numeric', false, 'In euros', 'price >= 1::numeric'],
);
await ok(meta.columns.remove(spare.id));

const tables = await ok(meta.tables.list(shop));
assert.deepEqual(names(tables), ['item', 'maker']);
const listed = tables.find(({ id }) => id === item.id);
assert.deepEqual(
  [listed.comment, listed.rls_enabled, listed.replica_identity, names(listed.primary_keys)],
  ['For sale', true, 'FULL', ['id']],
);
assert.ok(listed.live_rows_estimate >= 3);
assert.deepEqual(names(listed.columns), ['id', 'maker', 'price']);
assert.deepEqual(listed.relationships.map((it) => it.target_table_name), ['maker']);

await ok(meta.policies.create({ schema: 'shop', table: 'item', name: 'all', definition: 'true' }));
const body = { language: 'plpgsql', return_type: 'trigger', definition: 'BEGIN RETURN NEW; END' };
await ok(meta.functions.create({ schema: 'shop', name: 'keep', ...body }));
const firing = { activation: 'BEFORE', events: ['INSERT'], orientation: 'ROW' };
const calling = { function_schema: 'shop', function_name: 'keep' };
await ok(meta.triggers.create({ schema: 'shop', table: 'item', name: 'keep', ...firing, ...calling }));
assert.deepEqual(names(await ok(meta.policies.list(shop))), ['all']);
assert.deepEqual(names(await ok(meta.functions.list(shop))), ['keep']);
assert.deepEqual(names(await ok(meta.triggers.list(shop))), ['keep']);
assert.deepEqual(names(await ok(meta.views.list(shop))), ['makers']);
assert.equal((await ok(meta.indexes.list(shop))).length, 2);
// As in PostgreSQL 15, a plain role cannot list privileges: that needs MAINTAIN or pg_authid.
for (const kind of ['config', 'roles', 'extensions']) {
  assert.ok((await ok(meta[kind].list())).length > 0, kind);
}

await ok(meta.tables.remove(maker.id, { cascade: true }));
assert.deepEqual(names(await ok(meta.tables.list(shop))), ['item']);
await meta.end();
