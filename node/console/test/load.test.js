import assert from 'node:assert/strict';
import { test } from 'node:test';
import { imbalances } from '../src/balance.js';
import { regionTitle } from '../src/format.js';
import { linesOf, merge } from '../src/series.js';
import { clusterOf, point } from './fixtures.js';

/**
 * Returns what the console says about 100 nodes, of which the last differs.
 * @param {Partial<Point>} load
 * @param {Partial<Summary>} summary
 */
function findings(load, summary = {}) {
  const overview = clusterOf(100);
  Object.assign(overview.nodes[99].summary ?? {}, { load: point(0, load), ...summary });
  return imbalances(overview).map(({ title, causes }) => `${title}: ${causes.join(' ')}`);
}

test('each cause of an imbalance is named', () => {
  /** @type {[Partial<Point>, Partial<Summary>, RegExp][]} */
  const cases = [
    [
      { statements: 9900 },
      {},
      /^n100 has 50.0 times the mean statements: .* 50% of all statements/,
    ],
    [{ requests: 3000 }, { hottest: { range: 7, share: 0.8 } }, /Range r7 takes 80%/],
    [{ requests: 3000, leases: 109 }, {}, /holds 109 leases, against a mean of 11/],
    [{ requests: 3000 }, {}, /ranges are busier/],
    [{ cpu: 1.5 }, {}, /mean CPU time: .*large scans/],
  ];
  for (const [load, summary, expected] of cases) {
    const found = findings(load, summary);
    assert.equal(found.length, 1);
    assert.match(found[0], expected);
  }
});

test('even, idle and draining nodes are not out of balance', () => {
  assert.deepEqual(findings({ requests: 1200 }), []);
  assert.deepEqual(findings({ requests: 9000 }, { draining: true }), []);
  assert.deepEqual(findings({ requests: 9000 }, { load: undefined }), []);
  const idle = clusterOf(3, { requests: 0, statements: 0, cpu: 0 });
  Object.assign(idle.nodes[0].summary ?? {}, {
    load: point(0, { requests: 9, statements: 3, cpu: 0.02 }),
  });
  assert.deepEqual(imbalances(idle), []);
});

test('a silent node keeps its points until they leave the period', () => {
  /** @param {number[]} times */
  const at = (times) => [{ id: 1, points: times.map((time) => point(time)) }];
  /** @param {import('../src/series.js').Series} series */
  const times = (series) => series.get(1)?.map(({ time }) => time);
  let series = merge(new Map(), at([6000, 6006]), 900, 6006);
  series = merge(series, at([6006, 6008, 6010, 6012, 6014]), 900, 6014);
  assert.deepEqual(times(series), [6000, 6006, 6012, 6014]);
  assert.deepEqual(times(merge(series, at([]), 900, 6910)), [6012, 6014]);
});

test('a chart of 100 nodes shows the highest and the median', () => {
  const ids = Array.from({ length: 100 }, (_, index) => index + 1);
  const series = new Map(
    ids.map((id) => [id, [point(2, { cpu: id }), point(4, { cpu: id === 3 ? 500 : null })]]),
  );
  const lines = linesOf(series, 'cpu');
  assert.deepEqual(
    lines.map(({ id }) => id),
    [3, 97, 98, 99, 100, null],
  );
  assert.deepEqual(lines[5].values[0], { time: 2, value: 50 });
});

test('only the region tier of a locality names a group of nodes', () => {
  const localities = ['region=eu,zone=a', 'cloud=x,region=us', 'subregion=eu', ''];
  assert.deepEqual(localities.map(regionTitle), ['Region eu', 'Region us', undefined, undefined]);
});
