import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checks, verdict } from '../src/checks.js';

const DAY = 86_400;
const NOW = 1000 * DAY;

/** @type {Summary} */
const HEALTHY = {
  started: 0,
  trouble: null,
  draining: false,
  replicas: 3,
  leases: 1,
  bytes: 0,
  ranges: 1,
  unavailable: 0,
  underReplicated: 0,
  disk: { free: 50, total: 100 },
  full: false,
  clockOffset: 0,
  maxOffset: 0.5,
  certificates: [
    { name: 'ca', expires: NOW + 31 * DAY, renewed: false },
    { name: 'node', expires: NOW + DAY, renewed: true },
  ],
  latest: null,
};

/**
 * Returns three nodes, of which the last differs.
 * @param {Partial<Summary> | null} last
 * @returns {Overview}
 */
function cluster(last) {
  const common = {
    address: '',
    locality: '',
    build: '',
    leaving: false,
    reachable: true,
    error: null,
  };
  const summaries = [HEALTHY, HEALTHY, last && { ...HEALTHY, ...last }];
  const nodes = summaries.map((summary, index) => ({ ...common, id: index + 1, summary }));
  return {
    now: NOW,
    nodes,
    backups: { databases: [{ name: 'shop', last: NOW - DAY }], failed: null },
  };
}

/** @param {Overview} overview */
const findings = (overview) =>
  checks(overview)
    .filter(({ tone }) => tone !== 'good')
    .map(({ title, tone }) => `${title} ${tone}`)
    .join(', ');

test('a problem on one node shows in the matching check', () => {
  const slot = { name: 'feed', state: 'active', lag: 1, left: DAY, total: 1 };
  /** @type {[Partial<Summary> | null, string][]} */
  const cases = [
    [{}, ''],
    [{ unavailable: 1 }, 'Availability critical, Replication warning'],
    [{ underReplicated: 1 }, 'Replication warning'],
    [{ disk: { free: 14, total: 100 } }, 'Disk space warning'],
    [{ full: true }, 'Disk space critical'],
    [{ damaged: 1 }, 'Stored data critical'],
    [{ slow: 'CPU' }, 'Nodes warning'],
    [{ clockOffset: 0.3 }, 'Nodes warning'],
    [{ worstSlot: { ...slot, lag: 899 } }, ''],
    [{ worstSlot: { ...slot, lag: 901 } }, 'Change streams warning'],
    [{ worstSlot: { ...slot, state: 'lost' } }, 'Change streams critical'],
    [
      { certificates: [{ name: 'node', expires: NOW + 29 * DAY, renewed: false }] },
      'Certificates warning',
    ],
    [{ certificates: [{ name: 'node', expires: NOW, renewed: true }] }, 'Certificates critical'],
    [null, 'Nodes warning, Availability neutral, Replication neutral'],
  ];
  for (const [last, expected] of cases) assert.equal(findings(cluster(last)), expected);
});

test('every database needs a recent backup', () => {
  for (const last of [null, NOW - 2 * DAY]) {
    const overview = cluster({});
    overview.backups?.databases.push({ name: 'other', last });
    assert.equal(findings(overview), 'Backups warning');
    assert.deepEqual(verdict(overview), ['warning', '1 warning']);
  }
});

test('a new cluster has not missed a backup', () => {
  const overview = cluster({});
  overview.backups = { databases: [{ name: 'shop', last: null }], failed: null };
  assert.equal(findings(overview), 'Backups warning');
  for (const node of overview.nodes) node.summary = { ...HEALTHY, started: NOW - 60 };
  assert.equal(findings(overview), 'Backups neutral');
});

test('a role with recent serialization failures is named with its remedy', () => {
  const conflicts = [
    { role: 'old', last: NOW - DAY, remedy: 'ALTER ROLE old' },
    { role: 'app', last: NOW - 5, remedy: 'ALTER ROLE app' },
  ];
  const check = checks(cluster({ conflicts })).at(-1);
  assert.equal(check?.value, '40001 for app');
  assert.match(check?.detail ?? '', /ALTER ROLE app$/);
  conflicts.push({ role: 'jobs', last: NOW - 9, remedy: 'ALTER ROLE jobs' });
  const both = checks(cluster({ conflicts })).at(-1);
  assert.match(both?.detail ?? '', /: ALTER ROLE app; ALTER ROLE jobs$/);
});

test('a failed backup is a warning, although every database has a recent one', () => {
  const overview = cluster({});
  Object.assign(overview.backups ?? {}, { failed: { job: 7, error: 'not a directory' } });
  assert.equal(findings(overview), 'Backups warning');
  assert.equal(checks(overview)[5].detail, 'Job 7: not a directory');
});

test('ranges that two nodes count are not counted twice', () => {
  const { detail } = checks(cluster({ ranges: 3, clusterRanges: 3 }))[1];
  assert.equal(detail, '3 ranges have a majority of their replicas');
});
