// Compares the pages of one node with SQL's answers, while their subjects change.

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { Cluster } from './cluster.js';
import { openConsole } from './visitor.js';

/**
 * Reads a figure such as `≈ 13.7 MiB` or `20K`.
 * @param {string} text
 */
function figure(text) {
  /** @type {Record<string, number>} */
  const units = { '': 1, B: 1, KiB: 2 ** 10, MiB: 2 ** 20, K: 1000 };
  const [, number, unit] = /([\d.]+) ?(\w*)/.exec(text) ?? [];
  return Number(number) * units[unit];
}

test('the console of one node', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  t.after(() => cluster.stop());
  await cluster.addNode();
  const url = `https://${cluster.nodes[0].http}/`;
  const visitor = await openConsole(t, url, { width: 1280, height: 800 });
  const { page, faults, see, press, capture, visit, logIn } = visitor;
  /** @param {string} statements */
  const sql = async (statements) => (await cluster.sql(0, statements)).stdout.trim();
  /** @param {string} hasText */
  const row = (hasText) => page.locator('tbody tr', { hasText });
  const focused = () => page.evaluate(() => document.activeElement?.textContent);
  await logIn('root', cluster.password);
  await sql('CREATE TABLE locked (id int PRIMARY KEY, n int); INSERT INTO locked VALUES (1), (2)');

  await t.test('reports a failed backup, however it was started', async () => {
    const [good, broken] = ['good', 'broken'].map((name) => `${cluster.directory}/${name}`);
    writeFileSync(broken, '');
    await assert.rejects(sql(`BACKUP INTO '${broken}'`));
    await see('.check.warning', 'Backup failed');
    await sql(`BACKUP INTO '${good}'`);
    await see('.check.good', 'Every database has a recent backup');

    await sql(`CREATE SCHEDULE often FOR BACKUP INTO '${broken}' RECURRING '*/5 * * * * *'`);
    await see('.check.warning', 'Backup failed');
    await capture('backup-failed');
    await visit('Jobs');
    await see('[aria-label="Backups and restores"] tr:has(.critical)', 'often: BACKUP');
    await see('[aria-label="Backups and restores"] tr:has(.critical)', 'BACKUP CLUSTER');
    await see('[aria-label="Other jobs"]', 'No other job');
    await capture('backup-jobs');
    rmSync(broken);
    await visit('Overview');
    await see('.check.good', 'Every database has a recent backup');
    await sql('DROP SCHEDULE often');
  });

  await t.test('shows the sizes of SQL for tables that share a range', async () => {
    const text = (/** @type {number} */ parts) =>
      `(SELECT string_agg(md5((g * 10000 + i)::text), '') FROM generate_series(1, ${parts}) i)`;
    await sql(`CREATE TABLE wide (id int PRIMARY KEY, body text);
      CREATE TABLE long (id int PRIMARY KEY, a text, b text)`);
    await sql(`INSERT INTO wide SELECT g, ${text(1500)} FROM generate_series(1, 30) g`);
    for (let part = 0; part < 4; part++)
      await sql(`INSERT INTO long SELECT g, md5(g::text), md5((-g)::text)
        FROM generate_series(${5000 * part + 1}, ${5000 * part + 5000}) g`);
    await visit('Databases');
    /**
     * @param {string} name
     * @param {string} column
     * @param {string} query
     */
    async function agrees(name, column, query) {
      const cell = page.locator(`tr:has(code:text-is("${name}")) [data-label="${column}"]`);
      const [expected, deadline] = [Number(await sql(query)), Date.now() + 60_000];
      while (!(Math.abs(figure(await cell.innerText()) / expected - 1) <= 0.25)) {
        assert.ok(Date.now() < deadline, `${name}: ${await cell.innerText()}, not ${expected}`);
        await page.waitForTimeout(500);
      }
      return cell.innerText();
    }
    await agrees('defaultdb.wide', 'Size', "SELECT pg_total_relation_size('wide')");
    await agrees('defaultdb.long', 'Size', "SELECT pg_total_relation_size('long')");
    assert.match(await agrees('defaultdb.long', 'Rows', 'SELECT count(*) FROM long'), /^≈/);
    await sql('CREATE INDEX ON long (a)');
    await sql('CREATE INDEX ON long (b)');
    await agrees('defaultdb.long', 'Size', "SELECT pg_total_relation_size('long')");
    await agrees('defaultdb', 'Size', "SELECT pg_database_size('defaultdb')");
    await capture('sizes');
  });

  await t.test("shows a job's progress, and its end in the open dialog", async () => {
    await sql(`CREATE FUNCTION slow(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
      'BEGIN IF x % 500 = 0 THEN PERFORM pg_sleep(0.25); END IF; RETURN x; END'`);
    await visit('Jobs');
    const build = sql('CREATE INDEX slowly ON long (slow(id))');
    await see(
      '[aria-label="Unfinished jobs"] tr:has(progress[value])',
      /slowly.*[1-7]\d%.* of ≈ 20,000 rows/,
    );
    await capture('job-running');
    await press('slowly');
    await see('dialog .badge', 'running');
    await capture('job-dialog');
    await build;
    await see('dialog .badge', 'succeeded');
    assert.doesNotMatch(await page.locator('dialog').innerText(), /CANCEL JOB|running/);
    await press('Close');
  });

  await t.test('keeps the focus on its row while others come and go', async () => {
    // One after the other, because the page lists sessions in the order of their connections.
    const sessions = [];
    for (const index of [0, 1, 2]) {
      sessions.push(cluster.connect(0));
      await sessions[index](`SELECT 1 AS session_${index}`);
    }
    /** @param {number} index */
    const disconnect = (index) =>
      sql(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE query LIKE 'SELECT 1 AS session_${index}%'`);
    await visit('Sessions');
    await page.getByRole('button', { name: 'AS session_0' }).focus();
    while (!(await focused())?.includes('session_1')) await page.keyboard.press('Tab');
    await disconnect(0);
    await row('1 AS session_0').waitFor({ state: 'detached' });
    await page.keyboard.press('Enter');
    await see('dialog pre', 'session_1');

    await sessions[1]('BEGIN');
    await see('dialog .badge', 'idle in transaction');
    await sessions[1]('SELECT 1 AS session_1');
    await disconnect(1);
    await see('dialog .notice', 'This session has ended');
    assert.equal(await page.getByRole('button', { name: 'End session' }).count(), 0);
    await capture('session-ended');
    await press('Close');
    await disconnect(2);
  });

  await t.test('keeps the focus on a row that changes its place', async () => {
    await sql('SELECT pg_stat_statements_reset()');
    await sql('SELECT pg_sleep(0.2) AS first_one; SELECT pg_sleep(0.1) AS second_one');
    await visit('Statements');
    await page.getByLabel('Filter').fill('_one');
    for (const [name, seconds] of Object.entries({ second_one: 0.5, first_one: 1 })) {
      await page.getByRole('button', { name: 'second_one' }).focus();
      await sql(`SELECT pg_sleep(${seconds}) AS ${name}`);
      await see('tbody tr:first-child', name);
      assert.match((await focused()) ?? '', /^SELECT pg_sleep\(\$1\) AS second_one/);
    }
  });

  await t.test("shows a long statement's plan without scrolling", async () => {
    const columns = Array.from({ length: 90 }, (_, index) => `n + ${index} AS column_${index}`);
    await sql(`SELECT ${columns.join(', ')} FROM locked`);
    await page.getByLabel('Filter').fill('column_1');
    await press('column_1');
    await page.locator('dialog .period').first().waitFor();
    const plan = await page.locator('dialog pre', { hasText: 'Scan' }).boundingBox();
    const dialog = await page.locator('dialog').boundingBox();
    assert.ok(plan && dialog && plan.y + plan.height <= Math.min(800, dialog.y + dialog.height));
    await page.getByRole('slider', { name: 'by minute' }).focus();
    await see('dialog header small', '1 call');
    await capture('long-plan');
    await press('Close');
  });

  await t.test('opens both sessions of a lock wait', async () => {
    const [holder, waiter] = [cluster.connect(0), cluster.connect(0)];
    await holder('BEGIN');
    await holder('UPDATE locked SET n = 1 WHERE id = 1');
    const waiting = waiter('DELETE FROM locked WHERE id = 1');
    await visit('Sessions');
    await page.locator('[data-label="Blocked by"]').click();
    await see('dialog pre', 'UPDATE locked');
    await press('Close');
    await page.locator('[data-label="Statement age"]').click();
    await see('dialog pre', 'DELETE FROM locked');
    await see('dialog dd', 'Blocked by: Session');
    await capture('lock-wait');
    await Promise.all([holder('ROLLBACK'), waiting]);
    await see('dialog .badge', /^idle$/);
    await press('Close');
  });

  await t.test('finds a range by its name and by each of its tables', async () => {
    const names = Array.from({ length: 8 }, (_, index) => `table_${index}`);
    await sql(names.map((name) => `CREATE TABLE ${name} (id int PRIMARY KEY)`).join(';'));
    await visit('Ranges');
    await see('td', /and \d+ more/);
    await page.getByLabel('Filter').fill('table_7');
    await see('td', 'defaultdb.table_7');
    assert.equal(await page.locator('tbody tr').count(), 1);
    const name = await page.locator('[data-label="Range"]').innerText();
    await page.getByLabel('Filter').fill(name);
    assert.deepEqual(await page.locator('[data-label="Range"]').allInnerTexts(), [name]);
  });

  await t.test('lets the keyboard read the heat map and the charts', async () => {
    /**
     * Asserts that each key changes what `read` returns.
     * @param {() => Promise<string | null>} read
     * @param {string[]} keys
     */
    async function eachKeyMoves(read, keys) {
      for (const key of keys) {
        const before = await read();
        await page.keyboard.press(key);
        assert.notEqual(await read(), before, key);
        assert.match((await read()) ?? '', /^\d\d:\d\d:\d\d/);
      }
    }
    await visit('Ranges');
    await page.locator('.heat [data-row="1"][data-age="1"]').waitFor();
    await page.getByLabel('Filter').focus();
    const readout = () => page.locator('.readout').textContent();
    await eachKeyMoves(readout, ['Shift+Tab', 'ArrowLeft', 'ArrowDown', 'Home', 'End']);
    assert.equal(await page.locator('.heat .selected').count(), 1);
    await capture('heat-keyboard');

    await visit('Overview');
    await see('.legend', 'n1');
    await page.locator('.check').last().focus();
    const chart = page.getByRole('region', { name: 'Statements per second' });
    await eachKeyMoves(() => chart.locator('small').textContent(), ['Tab', 'ArrowLeft', 'Home']);
    assert.match((await chart.getByRole('slider').getAttribute('aria-valuetext')) ?? '', /: n1 /);
  });

  await t.test('keeps the filter when going back', async () => {
    await visit('Databases');
    await page.getByLabel('Filter').fill('table_7');
    await page.getByRole('link', { name: 'table_7' }).click();
    await see('td', 'table_7_pkey');
    await page.goBack();
    await see('td', 'table_7');
    assert.equal(await page.getByLabel('Filter').inputValue(), 'table_7');
    assert.equal(await row('table_').count(), 1);
  });

  await t.test('shows nothing of a dropped table or an unknown node', async () => {
    await page.goForward();
    await see('td', 'table_7_pkey');
    await sql('DROP TABLE table_7');
    for (const [hash, text] of [
      [null, 'This table does not exist.'],
      ['databases/00', 'This table does not exist.'],
      ['nodes/9', 'The cluster has no such node.'],
      ['nodes/x', 'The cluster has no such node.'],
    ]) {
      if (hash) await page.goto(`${url}#${hash}`).then(() => page.reload());
      await see('.notice', text ?? '');
      assert.equal((await page.locator('main > :not(header)').allInnerTexts()).join(''), text);
    }
  });

  await t.test('ends a session on the server when the visitor logs out', async () => {
    const cookies = await page.context().cookies();
    await press('Log out');
    await see('h1', 'Log in');
    await page.context().addCookies(cookies);
    await page.goto(`${url}#sessions`);
    await page.reload();
    await see('h1', 'Log in');
  });

  await t.test("shows a monitor all activity, but no keys, events or others' jobs", async () => {
    await sql("CREATE USER watcher PASSWORD 'secret' IN ROLE pg_monitor");
    await assert.rejects(sql("BACKUP DATABASE payroll INTO '/unused'"));
    await logIn('watcher', 'secret');
    await see('td', 'DELETE FROM locked');
    assert.deepEqual(await page.locator('nav a').allTextContents(), [
      ...['Overview', 'Nodes', 'Latency', 'Databases'],
      ...['Statements', 'Sessions', 'Jobs'],
    ]);
    await visit('Jobs');
    await see('.empty', 'No backup');
    await page.goto(`${url}#events`);
    await see('.check.warning', /Backup failedJob \d+ has the error/);
    assert.doesNotMatch(await page.locator('main').innerText(), /payroll/);
  });

  await t.test('asks for a login once its password has expired', async () => {
    const soon = new Date(Date.now() + 3000).toISOString();
    await sql(`ALTER ROLE watcher VALID UNTIL '${soon}'`);
    await see('h1', 'Log in');
    assert.equal(await page.locator('.check, table').count(), 0);
  });
  assert.deepEqual(faults, []);
});
