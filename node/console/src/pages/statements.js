import { explain, get } from '../api.js';
import { latencyBars } from '../chart.js';
import { el, patch } from '../dom.js';
import { compact, count, dateTime, latency } from '../format.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, meter, notice, omissions } from '../widgets.js';

/**
 * Shows the sampled plan, and replaces it with the statement's history once that has loaded.
 * @param {Statement} row
 */
function history(row) {
  const sample = () =>
    codeBlock('Sampled plan', row.plan || 'No plan was recorded for this statement.');
  const element = el('div', 'stack', sample());
  get('statement', `?id=${row.id}`).then(
    ({ histories, missing }) => {
      const own = histories.find(
        ({ user, database }) => user === row.user && database === row.database,
      );
      if (!own) return;
      const changes = own.plans
        .map(({ first }) => first)
        .sort((a, b) => a - b)
        .slice(1);
      const both = { changes, room: element.clientWidth };
      patch(
        element,
        omissions({ missing, total: 1 }, 1),
        latencyBars(own.minutes, { title: 'Mean time by minute', seconds: 60, count: 60, ...both }),
        latencyBars(own.hours, { title: 'Mean time by hour', seconds: 3600, count: 24, ...both }),
        own.plans.map(({ plan, first, last }) =>
          codeBlock(`Plan seen from ${dateTime(first)} to ${dateTime(last)}`, plan),
        ),
      );
    },
    (error) => patch(element, notice('warning', explain(error)), sample()),
  );
  return element;
}

/** @type {TableOptions<Statement & {share: number}>} */
const STATEMENTS = {
  title: 'Statements',
  empty: 'No statements have been recorded.',
  filter: true,
  columns: [
    {
      title: 'Statement',
      kind: 'main',
      value: (row) => `${row.query} ${row.user} ${row.database}`,
      cell: (row) => [el('code', '', row.query), el('small', '', `${row.user} · ${row.database}`)],
    },
    {
      title: 'Total time',
      kind: 'number',
      value: (row) => row.time,
      cell: (row) => meter(latency(row.time), row.share),
    },
    numeric('Calls', (row) => row.calls),
    numeric('Mean', (row) => row.time / row.calls, latency),
    numeric('Max', (row) => row.max, latency),
    numeric('Rows/call', (row) => row.rows / row.calls, compact),
    numeric('Retries', (row) => row.retries),
    numeric('New plan', (row) => row.planChanged, dateTime),
  ],
  details: (row) => [
    facts({
      Calls: count(row.calls),
      'Mean time': latency(row.time / row.calls),
      'Longest time': latency(row.max),
      User: row.user,
      Database: row.database,
      'Query ID': row.id,
    }),
    codeBlock('Statement', row.query),
    history(row),
  ],
};

/** @returns {View} */
export function statements() {
  const [notices, summary, table] = [
    el('div', 'stack'),
    el('div', 'card summary'),
    new Table(STATEMENTS),
  ];
  return {
    content: [notices, summary, table.element],
    interval: 5000,
    async refresh() {
      const data = await get('statements');
      /** @param {'time' | 'calls' | 'retries'} field */
      const sum = (field) => data.statements.reduce((total, row) => total + row[field], 0);
      const time = sum('time');
      patch(notices, omissions(data, data.statements.length));
      patch(
        summary,
        facts({
          'Distinct statements': count(data.statements.length),
          Calls: count(sum('calls')),
          'Mean time': latency(time / sum('calls')),
          Retries: count(sum('retries')),
        }),
      );
      table.update(data.statements.map((row) => ({ ...row, share: row.time / time })));
    },
  };
}
