// Judges the cluster's state. The thresholds match cli/packaging/monitoring/alerts.yml.

import { imbalances } from './balance.js';
import { bytes, duration, latency, list, nodeName, percent, plural } from './format.js';

export const DISK_WARNING = 0.85;
const BACKUP_WARNING = 25 * 3600;
const EXPIRY_WARNING = 30 * 86_400;
const RENEWAL_WARNING = 600;
const CONFLICT_NOTICE = 600;
const LAG_WARNING = 900;

/** @typedef {[tone: Tone, value: string, detail: string]} Result */

/**
 * Returns the summaries of the nodes that answered.
 * @param {Overview} overview
 */
const reports = ({ nodes }) =>
  nodes.flatMap(({ id, summary }) => (summary ? [{ id, ...summary }] : []));

/**
 * @param {Overview} overview
 * @param {(summary: Summary) => number | null | undefined} of
 */
const total = (overview, of) =>
  reports(overview).reduce((sum, report) => sum + (of(report) ?? 0), 0);

/** @param {Summary | null} summary */
export const diskUsed = (summary) => summary?.disk && 1 - summary.disk.free / summary.disk.total;

/** @param {Summary} summary */
export const troubleOf = ({ slow, trouble }) =>
  slow ? `its ${slow} is slow, so other nodes take its leases` : trouble;

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function liveness(overview) {
  const { nodes } = overview;
  const down = nodes.filter((node) => !node.reachable).map((node) => nodeName(node.id));
  const value = `${nodes.length - down.length} of ${nodes.length} live`;
  if (down.length) return ['critical', value, `Cannot reach ${list(down)}`];
  for (const { id, summary, error } of nodes) {
    const trouble = summary ? troubleOf(summary) : `no report (${error})`;
    if (trouble) return ['warning', value, `${nodeName(id)}: ${trouble}`];
  }
  const skewed = reports(overview).find((report) => report.clockOffset > report.maxOffset / 2);
  if (skewed) return ['warning', value, `Clocks differ by ${latency(skewed.clockOffset)}`];
  return ['good', value, 'All nodes are ready for clients'];
}

/**
 * Returns `result`, unless a live node has not reported.
 * @param {Overview} overview
 * @param {Result} result
 */
function ifComplete({ nodes }, result) {
  const isComplete = nodes.every((node) => node.summary || !node.reachable);
  return isComplete
    ? result
    : /** @type {Result} */ (['neutral', 'Unknown', 'Not all nodes have reported']);
}

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function availability(overview) {
  const lost = total(overview, (report) => report.unavailable);
  if (lost)
    return [
      'critical',
      `${plural(lost, 'range')} unavailable`,
      'Restore nodes to regain a majority',
    ];
  // The sum is the last resort, because two nodes may count a range while its leader changes.
  const count =
    reports(overview).find((report) => report.clusterRanges)?.clusterRanges ??
    total(overview, (report) => report.ranges);
  return ifComplete(overview, [
    'good',
    'All ranges available',
    count === 1
      ? '1 range has a majority of its replicas'
      : `${plural(count, 'range')} have a majority of their replicas`,
  ]);
}

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function replication(overview) {
  const short = total(overview, (report) => report.underReplicated + report.unavailable);
  if (short)
    return ['warning', `${short} under-replicated`, 'Restore or add a node, and stop no other'];
  if (overview.nodes.length < 3)
    return ['neutral', 'Not replicated', 'Replication needs three nodes'];
  const replicas = plural(
    total(overview, (report) => report.replicas),
    'replica',
  );
  return ifComplete(overview, ['good', 'Fully replicated', `${replicas}, none missing`]);
}

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function capacity(overview) {
  const all = reports(overview).sort((a, b) => (diskUsed(b) ?? 0) - (diskUsed(a) ?? 0));
  const full = all.filter((report) => report.full).map((report) => nodeName(report.id));
  if (full.length) return ['critical', 'Disk full', `Free space on ${list(full)}`];
  const used = diskUsed(all[0]);
  if (used == null) return ['neutral', 'Unknown', 'No node reports the size of its disk'];
  const detail = `${bytes(all[0].disk?.free)} free on ${nodeName(all[0].id)}, the fullest disk`;
  return [used > DISK_WARNING ? 'warning' : 'good', `${percent(used)} used`, detail];
}

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function certificates(overview) {
  const [first] = reports(overview)
    .flatMap(({ id, certificates }) =>
      certificates.map((one) => ({ ...one, id, left: one.expires - overview.now })),
    )
    .filter((one) => !one.renewed || one.left < RENEWAL_WARNING)
    .sort((a, b) => a.left - b.left);
  if (!first)
    return ifComplete(overview, ['neutral', 'No TLS', 'The cluster runs in insecure mode']);
  const name =
    first.name === 'ca' ? 'the CA certificate' : `the certificate of ${nodeName(first.id)}`;
  if (first.left <= 0) return ['critical', 'Expired', `Replace ${name}`];
  if (first.left < EXPIRY_WARNING)
    return ['warning', `Expires in ${duration(first.left)}`, `Replace ${name}`];
  return ['good', `Valid for ${duration(first.left)}`, `Next to replace: ${name}`];
}

/**
 * @param {Overview} overview
 * @returns {Result}
 */
function backup(overview) {
  const { backups, now } = overview;
  if (!backups) return ['neutral', 'Unknown', 'The job records have not been read'];
  if (backups.failed) {
    const { job, error } = backups.failed;
    return [
      'warning',
      'Backup failed',
      error ? `Job ${job}: ${error}` : `Job ${job} has the error`,
    ];
  }
  if (!backups.databases.length) return ['neutral', 'Nothing to back up', 'No database has tables'];
  const ages = backups.databases.map(({ last }) => now - (last ?? 0));
  const due = backups.databases
    .filter((_, index) => ages[index] > BACKUP_WARNING)
    .map(({ name }) => name);
  // A cluster that started today has not missed a daily backup.
  const isNew =
    backups.databases.every(({ last }) => last === null) &&
    reports(overview).every(({ started }) => now - started < BACKUP_WARNING);
  if (isNew) return ['neutral', 'No backup yet', `No backup of ${list(due)} exists`];
  if (due.length) return ['warning', 'Not backed up', `No backup of ${list(due)} in 25 hours`];
  return ['good', `${duration(Math.max(...ages))} ago`, 'Every database has a recent backup'];
}

/**
 * Names the roles that last received 40001. That is no fault if their applications retry.
 * @param {Overview} overview
 * @returns {[title: string, page: string, Result][]}
 */
function isolation(overview) {
  const recent = reports(overview)
    .flatMap(({ conflicts }) => conflicts ?? [])
    .filter(({ last }) => overview.now - last < CONFLICT_NOTICE)
    .sort((a, b) => b.last - a.last);
  if (!recent.length) return [];
  const roles = [...new Set(recent.map(({ role }) => role))];
  const remedies = [...new Set(recent.map(({ remedy }) => remedy))].slice(0, 3);
  const detail = `If the application does not retry, run: ${remedies.join('; ')}`;
  return [
    ['Serialization failures', 'statements', ['neutral', `40001 for ${list(roles)}`, detail]],
  ];
}

/**
 * Names the replication slot that is lost or furthest behind, if there are slots.
 * @param {Overview} overview
 * @returns {[title: string, page: string, Result][]}
 */
function slots(overview) {
  // Each node reads the slots by itself, so the lowest lag is the most recent.
  const [slot] = reports(overview)
    .flatMap(({ worstSlot }) => worstSlot ?? [])
    .sort((a, b) => a.lag - b.lag);
  if (!slot) return [];
  const { name, state, lag, left, total } = slot;
  const behind = `${duration(lag)} behind`;
  /** @type {Result} */
  let result = ['good', behind, `${plural(total, 'slot')}; ${name} is the furthest behind`];
  if (state === 'lost') result = ['critical', 'Slot lost', `Drop ${name} and copy its data again`];
  else if (lag > LAG_WARNING)
    result = ['warning', behind, `${name} is ${state}, and is lost in ${duration(left)}`];
  return [['Change streams', 'sessions', result]];
}

/**
 * Names the nodes with damaged replicas, if there are any.
 * @param {Overview} overview
 * @returns {[title: string, page: string, Result][]}
 */
function damage(overview) {
  const nodes = reports(overview).filter(({ damaged }) => damaged);
  if (!nodes.length) return [];
  const replicas = plural(
    total(overview, (report) => report.damaged),
    'damaged replica',
  );
  const detail = `On ${list(nodes.map(({ id }) => nodeName(id)))}; a repair needs an intact replica`;
  return [['Stored data', 'nodes', ['critical', replicas, detail]]];
}

/**
 * Names the busiest node. That is no fault while it has capacity to spare.
 * @param {Overview} overview
 * @returns {[title: string, page: string, Result][]}
 */
const balance = (overview) =>
  imbalances(overview)
    .slice(0, 1)
    .map(({ title }) => ['Load', 'nodes', ['neutral', 'Uneven', title]]);

/**
 * @param {Overview} overview
 * @returns {Check[]}
 */
export function checks(overview) {
  /** @type {[title: string, page: string, Result][]} */
  const all = [
    ['Nodes', 'nodes', liveness(overview)],
    ['Availability', 'ranges', availability(overview)],
    ['Replication', 'ranges', replication(overview)],
    ['Disk space', 'nodes', capacity(overview)],
    ['Certificates', 'nodes', certificates(overview)],
    ['Backups', 'jobs', backup(overview)],
    ...damage(overview),
    ...slots(overview),
    ...balance(overview),
    ...isolation(overview),
  ];
  return all.map(([title, page, [tone, value, detail]]) => ({ title, page, tone, value, detail }));
}

/**
 * Sums up all checks.
 * @param {Overview} overview
 * @returns {[Tone, string]}
 */
export function verdict(overview) {
  const problems = checks(overview).filter(({ tone }) => tone === 'warning' || tone === 'critical');
  if (problems.some(({ tone }) => tone === 'critical'))
    return ['critical', plural(problems.length, 'problem')];
  return problems.length
    ? ['warning', plural(problems.length, 'warning')]
    : ['good', 'Cluster healthy'];
}
