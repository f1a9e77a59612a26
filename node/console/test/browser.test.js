// Drives the console of a loaded three-node cluster in headless Chromium.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checks } from '../src/checks.js';
import { Cluster } from './cluster.js';
import { clusterOf, point } from './fixtures.js';
import { openConsole } from './visitor.js';

const DESKTOP = { width: 1400, height: 860 };
const PHONE = { width: 390, height: 844 };

/** What each page must show: a selector and text within it. */
const EXPECTED = {
  Overview: ['.check.good', 'Every database has a recent backup'],
  Nodes: ['[aria-label="Statements per second"]:has(.line.color-2)', 'n3'],
  Latency: ['th', 'From n3'],
  Databases: ['td', 'defaultdb.<script>'],
  Ranges: ['.heat', 'defaultdb.<script>'],
  Statements: ['td', 'FROM "<script>"'],
  Sessions: ['td[data-label="Blocked by"]', '<img src=x>'],
  Jobs: ['td', 'BACKUP CLUSTER'],
  Settings: ['tr:has(.badge.info)', 'statement_timeout'],
  Events: ['td', '<script>'],
};

/**
 * Creates tables and keeps all nodes busy.
 * @param {Cluster} cluster
 */
async function startWorkload(cluster) {
  const statements = [
    'CREATE TABLE accounts (id int PRIMARY KEY, balance int)',
    'INSERT INTO accounts SELECT i, 100 FROM generate_series(0, 499) i',
    'CREATE TABLE orders (id int PRIMARY KEY, account int)',
    'CREATE TABLE "<script>" (id int PRIMARY KEY, note text)',
    'INSERT INTO "<script>" VALUES (1), (2)',
    "CREATE USER app PASSWORD 'secret'",
    "SET CLUSTER SETTING statement_timeout = '1h'",
    `CREATE SCHEDULE yearly RECURRING '30 2 1 1 *' AS BACKUP INTO '${cluster.directory}/backup'`,
  ];
  for (const statement of statements) await cluster.sql(0, statement);
  const account = () => Math.floor(500 * Math.random() ** 3);
  let order = 0;
  cluster.load(0, () => `SELECT balance FROM accounts WHERE id = ${account()}`);
  cluster.load(1, () => `INSERT INTO orders VALUES (${order++}, ${account()})`);
  cluster.load(
    2,
    () => `SELECT id FROM ${Math.random() < 0.2 ? '"<script>"' : 'accounts'} WHERE id = 2`,
  );
}

/**
 * Leaves a session of the second node waiting for one of the first.
 * @param {Cluster} cluster
 */
async function startLockWait(cluster) {
  const holder = cluster.connect(0);
  await holder('BEGIN');
  await holder(`UPDATE "<script>" SET note = '<img src=x>' WHERE id = 1`);
  cluster.connect(1)('DELETE FROM "<script>" WHERE id = 1');
}

/**
 * Makes a page show 100 nodes, of which n42 has a hot range and a slow link.
 * @param {import('playwright-core').Page} page
 */
async function showLargeCluster(page) {
  /** @param {number} id */
  const requests = (id) => (id === 42 ? 5000 : 900 + 2 * id);
  const overview = clusterOf(100);
  for (const { id, summary } of overview.nodes) {
    const hottest = { range: id, share: id === 42 ? 0.8 : 0.1 };
    Object.assign(summary ?? {}, { load: point(0, { requests: requests(id) }), hottest });
  }
  const { nodes, now } = overview;
  const times = Array.from({ length: 150 }, (_, index) => 2 * (Math.floor(now / 2) - 149 + index));
  const to = Object.fromEntries(nodes.map(({ id }) => [id, id === 42 ? 0.05 : 0.001]));
  const responses = {
    overview,
    series: {
      nodes: nodes.map(({ id }) => ({
        id,
        points: times.map((time) => point(time, { requests: requests(id) })),
      })),
    },
    latency: { nodes, probes: nodes.slice(0, 8).map(({ id }) => ({ id, to })) },
  };
  for (const [path, json] of Object.entries(responses))
    await page.route(`**/api/${path}*`, (route) => route.fulfill({ json: { ...json, now } }));
}

test('the console of a three-node cluster', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  t.after(() => cluster.stop());
  while (cluster.nodes.length < 3) await cluster.addNode();
  const visitor = await openConsole(t, `https://${cluster.nodes[0].http}/`, DESKTOP);
  const { page, faults, see, press, capture, visit, logIn } = visitor;

  await t.test('needs the right password', async () => {
    await logIn('root', 'wrong');
    await see('[role=alert]', 'Password authentication failed');
    await capture('login');
    await logIn('root', cluster.password);
    await see('.check', 'Fully replicated');
  });

  await t.test('names a database without a backup', async () => {
    await startWorkload(cluster);
    await see('.check.neutral', 'No backup of defaultdb');
    await cluster.sql(0, `BACKUP INTO '${cluster.directory}/backup'`);
  });

  await startLockWait(cluster);
  for (const [device, viewport] of Object.entries({ phone: PHONE, desktop: DESKTOP })) {
    await t.test(`shows every page on a ${device}, with names and queries as text`, async () => {
      await page.setViewportSize(viewport);
      for (const [name, [selector, text]] of Object.entries(EXPECTED)) {
        await visit(name);
        await see(selector, text);
        await capture(`${device}-${name.toLowerCase()}`);
        assert.equal(await page.locator('main script, main img, .stale').count(), 0, name);
        assert.equal(
          await page.evaluate(() => document.documentElement.scrollWidth),
          viewport.width,
          name,
        );
      }
    });
  }

  await t.test('filters statements and shows a plan', async () => {
    await visit('Statements');
    await page.getByLabel('Filter').fill('select balance');
    await press('SELECT balance');
    assert.equal(await page.locator('tbody tr').count(), 1);
    await page.locator('dialog .period').first().waitFor();
    await see('dialog pre', /Scan.*accounts/);
    await capture('plan');
    await press('Close');
    await page.locator('td.number').first().click();
    await press('Close');
  });

  await t.test('has pages for a table and for a node', async () => {
    await visit('Databases');
    await page.getByRole('link', { name: 'defaultdb.<script>' }).click();
    await see('td', '<script>_pkey (id)');
    await capture('table');
    await page.getByRole('link', { name: 'n2' }).click();
    await see('h1', 'Node n2');
    await see('.facts', 'zone=b');
    await see('[aria-label="Round trips"] td', 'n3');
    await capture('node');
    assert.equal(await page.locator('main script, main img, .stale').count(), 0);
  });

  await t.test('ends a session that blocks another', async () => {
    await visit('Sessions');
    await press('UPDATE "<script>"');
    await press('End session');
    await capture('end-session');
    await press('End it');
    await see('[role=status]', 'told to end');
    await press('Close');
    await see('.empty', 'No session is waiting');
  });

  await t.test('explains an imbalance among 100 nodes', async () => {
    await showLargeCluster(page);
    await visit('Nodes');
    await see('.notice', 'Range r42 takes 80% of its requests');
    await see('[aria-label="Requests served per second"] .legend', 'Median');
    assert.equal(await page.locator('.plot').first().locator('.line').count(), 6);
    await capture('large-nodes');
    /** @param {string} selector */
    const colorOf = (selector) =>
      page
        .locator(selector, { hasText: /^n42$/ })
        .first()
        .evaluate((label) => getComputedStyle(label, '::before').backgroundColor);
    const legend = '[aria-label="Requests served per second"] .legend .node';
    assert.equal(await colorOf(legend), await colorOf('td .node'));
    for (const width of [1200, 1300, 1520]) {
      await page.setViewportSize({ ...DESKTOP, width });
      const hidden = await page.locator('.table').evaluate((it) => it.scrollWidth - it.clientWidth);
      assert.equal(hidden, 0, `the last column is cut off at ${width} pixels`);
    }
    await page.setViewportSize(DESKTOP);
    await visit('Latency');
    await see('tbody tr:first-child .badge.warning', '50 ms');
    await capture('large-latency');
    for (const path of ['overview', 'series', 'latency']) await page.unroute(`**/api/${path}*`);
    await page.reload();
  });

  await t.test('offers an ordinary role only its own work', async () => {
    await press('Log out');
    await logIn('app', 'secret');
    await visit('Sessions');
    await see('.empty', 'No client is connected');
    await see('.notice', 'only its own sessions');
    assert.deepEqual(await page.locator('nav a').allTextContents(), [
      'Statements',
      'Sessions',
      'Jobs',
    ]);
    await press('Log out');
    await logIn('root', cluster.password);
  });

  await t.test('counts each range once while a node restarts', async () => {
    await visit('Overview');
    await see('.check', 'Fully replicated');
    const counts = new Set();
    /** @param {import('playwright-core').Response} response */
    const note = async (response) => {
      if (!response.url().endsWith('/api/overview')) return;
      const { value, detail } = checks(await response.json())[1];
      if (value !== 'Unknown') counts.add(detail);
    };
    page.on('response', note);
    await cluster.restart(1);
    // A quick restart can fall between two polls.
    while (counts.size === 0) await page.waitForResponse('**/api/overview');
    await see('.check', 'Fully replicated');
    page.off('response', note);
    await visit('Ranges');
    await see('td', 'defaultdb.accounts');
    const ranges = await page.locator('tbody tr').count();
    assert.deepEqual([...counts], [`${ranges} ranges have a majority of their replicas`]);
  });

  await t.test('shows a killed node within five seconds', async (t) => {
    await visit('Overview');
    await see('.check', '3 of 3 live');
    const killed = Date.now();
    cluster.nodes[2].process.kill('SIGKILL');
    await page.getByText('Cannot reach n3').waitFor({ timeout: 5000 });
    t.diagnostic(`shown after ${Date.now() - killed} ms`);
    await see('.check.warning', 'under-replicated');
    await capture('node-down');
  });

  await t.test('marks a dead node among the replicas of a table and of a range', async () => {
    await visit('Databases');
    await page.getByRole('link', { name: 'defaultdb.accounts' }).click();
    await see('[aria-label="Placement"] tr:has(.critical)', /^n3unreachable/);
    await capture('dead-placement');
    await visit('Ranges');
    await see('[data-label="Replicas"] .critical', 'n3 down');
    await capture('dead-ranges');
  });

  await t.test("shows a dead node's charts in a new tab", async () => {
    await page.goto(`https://${cluster.nodes[0].http}/#nodes/3`);
    await page.reload();
    await see('.badge.critical', 'unreachable');
    await page.locator('.line.color-2').first().waitFor({ state: 'attached' });
    await capture('dead-node');
    await visit('Overview');
  });

  await t.test('logs in and shows every page without a majority', async () => {
    // The workload's shells exit when their statements fail, which would leave no session to show.
    await cluster.connect(0)('SELECT 1');
    cluster.nodes[1].process.kill('SIGKILL');
    await press('Log out');
    await logIn('root', cluster.password);
    await see('.check.critical', 'ranges unavailable');
    await page.emulateMedia({ colorScheme: 'dark' });
    for (const name of Object.keys(EXPECTED)) {
      await visit(name);
      await see('td', '');
      await capture(`outage-${name.toLowerCase()}`);
    }
    await visit('Events');
    await see('.badge.critical', 'quorum lost');
  });

  await t.test('marks its data as out of date when its own node stops', async () => {
    cluster.nodes[0].process.kill('SIGKILL');
    await see('[role=alert]', 'out of date');
  });
  assert.deepEqual(faults, []);
});
