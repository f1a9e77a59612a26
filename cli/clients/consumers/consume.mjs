// Reads a transaction with pg-logical-replication, reconnects, and expects only the next one.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import pg from 'pg';
import { LogicalReplicationService, PgoutputPlugin } from 'pg-logical-replication';

const config = { ssl: { ca: readFileSync(process.env.PGSSLROOTCERT) } };
const client = new pg.Client(config);
await client.connect();
await client.query("SELECT pg_create_logical_replication_slot('node', 'pgoutput')");

/** Runs `text`, and returns the messages up to the next commit once the slot has confirmed it. */
async function stream(text) {
  const service = new LogicalReplicationService(config);
  const messages = [];
  const committed = new Promise((resolve, reject) => {
    service.on('data', (lsn, message) => {
      if (message.tag !== 'relation') messages.push([message.tag, message.new ?? message.key]);
      if (message.tag === 'commit') resolve(lsn);
    });
    const plugin = new PgoutputPlugin({ protoVersion: 1, publicationNames: ['everything'] });
    service.on('error', reject).subscribe(plugin, 'node').catch(reject);
  });
  await client.query(text);
  const lsn = await committed;
  const confirmed =
    "SELECT FROM pg_replication_slots WHERE slot_name = 'node' AND confirmed_flush_lsn >= $1";
  while (!(await client.query(confirmed, [lsn])).rowCount) {
    await client.query('SELECT pg_sleep(0.2)');
  }
  await service.stop();
  return messages;
}

const within = (...changes) => [['begin', undefined], ...changes, ['commit', undefined]];
assert.deepEqual(
  JSON.stringify(await stream('INSERT INTO accounts VALUES (101, 5), (102, 6)')),
  JSON.stringify(within(['insert', { id: 101, amount: 5 }], ['insert', { id: 102, amount: 6 }])),
);
assert.deepEqual(
  JSON.stringify(await stream('UPDATE accounts SET amount = 7 WHERE id = 102')),
  JSON.stringify(within(['update', { id: 102, amount: 7 }])),
);
await client.query("SELECT pg_drop_replication_slot('node')");
await client.end();
