import { get } from '../api.js';
import { dateTime, nodeName } from '../format.js';
import { Table } from '../table.js';
import { badge, nodeLabel } from '../widgets.js';

/** @type {Record<string, Tone>} */
const TONES = {
  node_down: 'critical',
  quorum_lost: 'critical',
  disk_full: 'critical',
  node_slow: 'warning',
  node_up: 'good',
  node_fast: 'good',
  quorum_restored: 'good',
  disk_ok: 'good',
};

/** @param {ClusterEvent} event */
const kindOf = (event) => event.kind.replaceAll('_', ' ');

/** @type {TableOptions<ClusterEvent>} */
const EVENTS = {
  title: 'Events',
  empty: 'No events have been recorded.',
  key: (event) => `${event.time} ${event.node} ${event.kind}`,
  filter: true,
  columns: [
    { title: 'Time', value: (event) => dateTime(event.time) },
    {
      title: 'Kind',
      value: kindOf,
      cell: (event) => badge(TONES[event.kind] ?? (event.user ? 'info' : 'neutral'), kindOf(event)),
    },
    { title: 'Event', kind: 'main', value: (event) => event.message },
    { title: 'User', value: (event) => event.user || null },
    {
      title: 'Node',
      value: (event) => nodeName(event.node),
      cell: (event) => nodeLabel(event.node),
    },
  ],
};

/** @returns {View} */
export function events() {
  const table = new Table(EVENTS);
  return {
    content: table.element,
    interval: 3000,
    refresh: async () => table.update((await get('events')).events),
  };
}
