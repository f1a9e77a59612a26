import { explain, get } from '../api.js';
import { Details } from '../details.js';
import { el, patch } from '../dom.js';
import { compact, count, dateTime, latency } from '../format.js';
import { LatencyBars } from '../latency-bars.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, meter, notice, omissions } from '../widgets.js';

/** @param {Statement} row */
const keyOf = ({ id, user, database }) => JSON.stringify([id, user, database]);

/** @type {DetailsOptions<Statement>} */
const DETAILS = {
  key: keyOf,
  gone: 'This statement is no longer listed, for example after a reset of the statistics.',
  create() {
    const [about, notices, earlier] = [el('div', 'parts'), el('div'), el('div', 'parts')];
    const minutes = new LatencyBars('Mean time by minute', { seconds: 60, count: 60 });
    const hours = new LatencyBars('Mean time by hour', { seconds: 3600, count: 24 });

    /** @param {Statement} row */
    async function showHistory(row) {
      const { histories, missing } = await get('statement', `?id=${row.id}`);
      const own = histories.find(
        ({ user, database }) => user === row.user && database === row.database,
      );
      patch(notices, omissions({ missing, total: 1 }, 1));
      if (!own) return;
      const plans = own.plans.toSorted((a, b) => a.first - b.first);
      const changes = plans.slice(1).map(({ first }) => first);
      minutes.update(own.minutes, changes);
      hours.update(own.hours, changes);
      patch(
        earlier,
        plans.length > 1 &&
          plans
            .reverse()
            .map(({ plan, first, last }) =>
              codeBlock(`Plan seen from ${dateTime(first)} to ${dateTime(last)}`, plan),
            ),
      );
    }

    return {
      content: [about, notices, el('div', 'pair', minutes.element, hours.element), earlier],
      show(row, isGone) {
        patch(
          about,
          facts({
            Calls: count(row.calls),
            'Mean time': latency(row.time / row.calls),
            'Longest time': latency(row.max),
            User: row.user,
            Database: row.database,
            'Query ID': row.id,
          }),
          el('h3', '', 'Statement'),
          el('pre', { class: 'short', tabindex: 0 }, row.query),
          codeBlock('Sampled plan', row.plan || 'No plan was recorded for this statement.'),
        );
        if (!isGone)
          showHistory(row).catch((error) => patch(notices, notice('warning', explain(error))));
      },
    };
  },
};

/**
 * @param {Details<Statement>} details
 * @returns {TableOptions<Statement & {share: number}>}
 */
const statementsTable = (details) => ({
  title: 'Statements',
  empty: 'No statements have been recorded.',
  key: keyOf,
  filter: true,
  columns: [
    {
      title: 'Statement',
      kind: 'main',
      value: (row) => `${row.query} ${row.user} ${row.database}`,
      cell: (row) => [el('code', '', row.query), el('small', '', `${row.user} · ${row.database}`)],
      open: (row) => details.open(row),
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
});

/** @returns {View} */
export function statements() {
  const details = new Details(DETAILS);
  const [notices, summary, table] = [
    el('div', 'stack'),
    el('div', 'card summary'),
    new Table(statementsTable(details)),
  ];
  return {
    content: [notices, summary, table.element, details.element],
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
          'Distinct statements': count(data.total),
          Calls: count(sum('calls')),
          'Mean time': latency(time / sum('calls')),
          Retries: count(sum('retries')),
        }),
      );
      table.update(data.statements.map((row) => ({ ...row, share: row.time / time })));
      details.update(data.statements);
    },
  };
}
