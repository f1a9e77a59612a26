// Finds the node that does more than its share of the work, and the likely causes.

import { compact, count, nodeName, percent, plural } from './format.js';

/** A node is out of balance above this multiple of the mean. */
export const TOLERANCE = 1.25;
/** Below these values on the busiest node, differences are noise. */
const LEAST = { requests: 50, statements: 50, cpu: 0.25 };
/** A range that takes this share of a node's requests is a hot spot. */
const HOT_SHARE = 0.5;

/** @typedef {'requests' | 'statements' | 'cpu' | 'leases'} LoadMeasure */

/**
 * Returns the load of the nodes that are meant to share it.
 * @param {Overview} overview
 */
const members = ({ nodes }) =>
  nodes.flatMap(({ id, leaving, summary }) =>
    summary?.load && !leaving && !summary.draining ? [{ id, summary, load: summary.load }] : [],
  );

/**
 * Returns a measure's mean over the nodes.
 * @param {Overview} overview
 * @param {LoadMeasure} measure
 */
export function meanOf(overview, measure) {
  const all = members(overview);
  return all.reduce((sum, { load }) => sum + (load[measure] ?? 0), 0) / all.length;
}

/**
 * Explains why a node has more than its share. Returns null if it does not.
 * @param {Overview} overview
 * @param {number} id
 * @returns {Imbalance | null}
 */
export function imbalanceOf(overview, id) {
  const all = members(overview);
  const node = all.find((member) => member.id === id);
  if (!node) return null;
  const { load, summary } = node;
  /** @param {LoadMeasure} measure */
  const ratio = (measure) => (load[measure] ?? 0) / meanOf(overview, measure) || 0;
  /** @param {keyof typeof LEAST} measure */
  const isHigh = (measure) => ratio(measure) > TOLERANCE && (load[measure] ?? 0) >= LEAST[measure];
  const high = /** @type {const} */ (['requests', 'statements', 'cpu']).filter(isHigh);
  if (!high.length) return null;

  const causes = [];
  if (isHigh('statements')) {
    const share = percent(ratio('statements') / all.length);
    causes.push(
      `Its clients send ${share} of all statements, over ${plural(load.sessions ?? 0, 'session')}. ` +
        'Spread the connections over all nodes.',
    );
  }
  if (isHigh('requests')) {
    const ranges = all.reduce((sum, member) => sum + member.summary.ranges, 0);
    const { hottest } = summary;
    if (hottest && hottest.share >= HOT_SHARE) {
      causes.push(
        `Range r${hottest.range} takes ${percent(hottest.share)} of its requests. A busy range ` +
          'splits by itself, unless the requests go to one key or to ascending keys. The ' +
          'Databases page names the busy tables.',
      );
    } else if (ranges < all.length) {
      causes.push(`The cluster has only ${plural(ranges, 'range')} for ${all.length} nodes.`);
    } else if (ratio('leases') > TOLERANCE) {
      causes.push(
        `It holds ${count(load.leases)} leases, against a mean of ` +
          `${compact(meanOf(overview, 'leases'))}. That passes after a restart or a join. If it ` +
          'lasts, check the zone constraints and lease preferences.',
      );
    } else {
      causes.push(
        "Its ranges are busier than other nodes'. Leases move by themselves, but stay near " +
          'their clients and follow lease preferences.',
      );
    }
  }
  if (!causes.length) {
    causes.push(
      'It has no more requests or statements than other nodes, so its work costs more: look ' +
        'for large scans on the Statements page, and for running jobs.',
    );
  }
  const [worst] = high.sort((a, b) => ratio(b) - ratio(a));
  const what = worst === 'cpu' ? 'CPU time' : worst;
  const title = `${nodeName(id)} has ${ratio(worst).toFixed(1)} times the mean ${what}`;
  return { node: id, ratio: ratio(worst), title, causes };
}

/**
 * Lists the nodes that have more than their share, worst first.
 * @param {Overview} overview
 */
export const imbalances = (overview) =>
  overview.nodes
    .flatMap(({ id }) => imbalanceOf(overview, id) ?? [])
    .sort((a, b) => b.ratio - a.ratio);
