// PGlite's part of `cargo xtask bench start`. Prints the milliseconds from the process's start to the
// first answer, and the resident MiB. Then creates the schema or, without one, times three clones.

import assert from 'node:assert/strict';
import { performance } from 'node:perf_hooks';
import process from 'node:process';
import { PGlite } from '@electric-sql/pglite';

const [directory, query, answer, schema] = process.argv.slice(2);
const print = (figure) => process.stdout.write(`${figure}\n`);

async function check(db) {
  const { rows } = await db.query(query, [], { rowMode: 'array' });
  assert.equal(String(rows), answer);
}

const db = await PGlite.create(directory);
await check(db);
print(performance.now());
print(process.memoryUsage.rss() / 2 ** 20);
if (schema) {
  await db.exec(schema);
} else {
  for (let round = 0; round < 3; round++) {
    const began = performance.now();
    const copy = await db.clone();
    await check(copy);
    print(performance.now() - began);
    await copy.close();
  }
}
await db.close();
process.exit(0);
