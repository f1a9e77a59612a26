// Runs the sync engine Zero, and checks that rows and schema changes reach its SQLite replica.
// Zero listens on the two ports in the arguments. It needs a superuser for its event triggers.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { setTimeout } from 'node:timers/promises';
import Sqlite from '@rocicorp/zero-sqlite3';

const [port, streamerPort] = process.argv.slice(2);
assert.ok(process.env.DATABASE_URL && streamerPort, 'needs DATABASE_URL and two ports');
const sql = (text) => execFileSync('psql', ['-XqAt', '-c', text, process.env.DATABASE_URL]);

sql(`CREATE TABLE issue (id int PRIMARY KEY, title text NOT NULL);
  INSERT INTO issue VALUES (1, 'copied'), (2, 'deleted')`);

const program = 'node_modules/@rocicorp/zero/out/zero/src/cli.js';
const zero = spawn(process.execPath, [program], {
  stdio: ['ignore', 'inherit', 'inherit'],
  env: {
    ...process.env,
    NODE_OPTIONS: '--import ./loopback.mjs',
    NODE_ENV: 'development',
    DO_NOT_TRACK: '1',
    ZERO_ENABLE_TELEMETRY: 'false',
    ZERO_UPSTREAM_DB: process.env.DATABASE_URL,
    ZERO_REPLICA_FILE: 'replica.db',
    ZERO_TASK_ID: 'check',
    ZERO_NUM_SYNC_WORKERS: '1',
    ZERO_PORT: port,
    ZERO_CHANGE_STREAMER_PORT: streamerPort,
  },
});
const exited = once(zero, 'exit');

/** Waits until a query of the replica returns these rows. */
async function expectRows(query, expected) {
  for (let tries = 240; ; tries--) {
    assert.equal(zero.exitCode, null, 'Zero has exited');
    let replica;
    try {
      replica = new Sqlite('replica.db', { readonly: true });
      return assert.deepEqual(replica.prepare(query).raw().all(), expected);
    } catch (error) {
      if (tries === 0) throw error;
    } finally {
      replica?.close();
    }
    await setTimeout(250);
  }
}

try {
  // Opening the replica earlier could take a lock that Zero needs to set it up.
  for (let tries = 240; ; tries--) {
    assert.ok(zero.exitCode === null && tries > 0, 'Zero has not started');
    const signal = globalThis.AbortSignal.timeout(1000);
    const reply = await globalThis.fetch(`http://127.0.0.1:${port}/`, { signal }).catch(() => null);
    if (reply?.ok) break;
    await setTimeout(500);
  }
  await expectRows('SELECT id, title FROM issue ORDER BY id', [[1, 'copied'], [2, 'deleted']]);
  sql(`INSERT INTO issue VALUES (3, 'new'); DELETE FROM issue WHERE id = 2;
    UPDATE issue SET title = 'updated' WHERE id = 1`);
  await expectRows('SELECT id, title FROM issue ORDER BY id', [[1, 'updated'], [3, 'new']]);

  sql('ALTER TABLE issue ADD votes int DEFAULT 7');
  sql('ALTER TABLE issue RENAME title TO subject');
  sql("INSERT INTO issue VALUES (4, 'wider', 1)");
  const wider = [['updated', 7], ['new', 7], ['wider', 1]];
  await expectRows('SELECT subject, votes FROM issue ORDER BY id', wider);

  sql("CREATE TABLE label (name text PRIMARY KEY); INSERT INTO label VALUES ('bug')");
  await expectRows('SELECT name FROM label', [['bug']]);
  sql('CREATE INDEX by_votes ON issue (votes)');
  sql('DROP TABLE label');
  const objects = "SELECT name FROM sqlite_schema WHERE name IN ('by_votes', 'label')";
  await expectRows(objects, [['by_votes']]);
} finally {
  zero.kill('SIGTERM');
  await exited;
}
