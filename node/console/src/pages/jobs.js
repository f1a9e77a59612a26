import { get, now } from '../api.js';
import { Details } from '../details.js';
import { el, patch } from '../dom.js';
import { bytes, count, dateTime, latency, percent, plural } from '../format.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, meter, notice, status } from '../widgets.js';

/** @param {Job} job */
const keyOf = (job) => job.id;

/** @param {Job} job */
const durationOf = (job) => Math.max(0, (job.finished ?? now()) - job.created);

/** @param {Job} job */
function progress({ finished, status, rows, done, total, unit, fraction }) {
  // The server counts the work of a scheduled statement only at its end.
  if (finished !== null || (total === null && (status !== 'running' || !rows)))
    return rows ? plural(rows, 'row') : '–';
  const [format, suffix] = unit === 'bytes' ? [bytes, ''] : [count, ' rows'];
  const whole = total === null ? '' : ` of ≈ ${format(total)}`;
  return [
    meter(fraction === null ? '' : percent(fraction), fraction),
    el('small', '', format(done), whole, suffix),
  ];
}

/** @type {DetailsOptions<Job>} */
const DETAILS = {
  key: keyOf,
  gone: 'The history no longer has this job.',
  create() {
    const content = el('div', 'parts');
    /** @param {Job} job */
    const show = (job) =>
      patch(
        content,
        job.error && notice(job.status === 'canceled' ? 'neutral' : 'critical', job.error),
        facts({
          Job: job.id,
          Type: job.kind,
          User: job.user,
          Status: [status(job.status), el('small', '', job.phase)],
          Progress: progress(job),
          Duration: latency(durationOf(job)),
          Started: dateTime(job.created),
          Finished: dateTime(job.finished),
        }),
        codeBlock('Description', job.description),
        ['running', 'paused'].includes(job.status) &&
          codeBlock('To cancel it', `CANCEL JOB ${job.id};`),
      );
    return { content, show };
  },
};

/**
 * @param {Details<Job>} details
 * @returns {Column<Job>[]}
 */
const columnsOf = (details) => [
  { title: 'Job', value: (job) => job.id },
  {
    title: 'Description',
    kind: 'main',
    value: (job) => `${job.description} ${job.user}`,
    cell: (job) => [el('code', '', job.description), el('small', '', job.error ?? job.phase)],
    open: (job) => details.open(job),
  },
  { title: 'Status', value: (job) => job.status, cell: (job) => status(job.status) },
  { title: 'Progress', kind: 'number', value: (job) => job.rows, cell: progress },
  numeric('Duration', durationOf, latency),
  numeric('Started', (job) => job.created, dateTime),
];

/** @type {TableOptions<Schedule>} */
const SCHEDULES = {
  title: 'Schedules',
  empty: 'No schedules. CREATE SCHEDULE runs a backup or another statement regularly.',
  key: (row) => row.name,
  columns: [
    { title: 'Name', value: (row) => row.name },
    {
      title: 'Statement',
      kind: 'main',
      value: (row) => row.description,
      cell: (row) => [el('code', '', row.description), el('small', '', row.error)],
    },
    { title: 'Recurrence', value: (row) => row.cron, cell: (row) => el('code', '', row.cron) },
    {
      title: 'Last run',
      value: (row) => row.status,
      cell: (row) => row.status && status(row.status),
    },
    numeric(
      'Next run',
      (row) => row.next,
      (time) => (time == null ? 'paused' : dateTime(time)),
    ),
  ],
};

/** @param {Job} job */
const isBackupOrRestore = ({ backup, kind }) => backup || kind === 'RESTORE';

/** @returns {View} */
export function jobs() {
  const [notices, details, schedules] = [el('div'), new Details(DETAILS), new Table(SCHEDULES)];
  const common = { key: keyOf, filter: true, columns: columnsOf(details) };
  const active = new Table({ ...common, title: 'Unfinished jobs', empty: 'No job is running.' });
  const backups = new Table({
    ...common,
    title: 'Backups and restores',
    empty: "No backup has ended. Take one with BACKUP INTO 'location'.",
  });
  const others = new Table({ ...common, title: 'Other jobs', empty: 'No other job has ended.' });
  return {
    content: [
      notices,
      active.element,
      backups.element,
      schedules.element,
      others.element,
      details.element,
    ],
    interval: 1000,
    async refresh() {
      const data = await get('jobs');
      patch(
        notices,
        data.problem && notice('warning', `Jobs may be missing or out of date: ${data.problem}`),
      );
      active.update(data.jobs && data.jobs.filter((job) => job.finished === null), data.problem);
      const ended = data.jobs && data.jobs.filter((job) => job.finished !== null);
      backups.update(ended && ended.filter(isBackupOrRestore), data.problem);
      others.update(ended && ended.filter((job) => !isBackupOrRestore(job)), data.problem);
      schedules.update(data.schedules, data.problem);
      if (data.jobs) details.update(data.jobs);
    },
  };
}
