import { get, now } from '../api.js';
import { el, patch } from '../dom.js';
import { dateTime, latency } from '../format.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, notice, status } from '../widgets.js';

/** @type {TableOptions<Job>} */
const JOBS = {
  title: 'Other jobs',
  empty: 'No other jobs have run.',
  filter: true,
  columns: [
    { title: 'Job', value: (job) => job.id },
    {
      title: 'Description',
      kind: 'main',
      value: (job) => `${job.description} ${job.user}`,
      cell: (job) => [el('code', '', job.description), el('small', '', job.error ?? job.phase)],
    },
    { title: 'Status', value: (job) => job.status, cell: (job) => status(job.status) },
    numeric('Rows', (job) => job.rows),
    numeric('Duration', (job) => Math.max(0, (job.finished ?? now()) - job.created), latency),
    numeric('Started', (job) => job.created, dateTime),
  ],
  details: (job) => [
    job.error && notice('critical', job.error),
    facts({
      Job: job.id,
      Type: job.kind,
      Status: status(job.status),
      User: job.user,
      Started: dateTime(job.created),
      Finished: dateTime(job.finished),
    }),
    codeBlock('Description', job.description),
    job.finished === null && codeBlock('To cancel it', `CANCEL JOB ${job.id};`),
  ],
};

const BACKUPS = {
  ...JOBS,
  title: 'Backups and restores',
  empty: "No backups. Take one with BACKUP INTO 'location'.",
};

/** @type {TableOptions<Schedule>} */
const SCHEDULES = {
  title: 'Schedules',
  empty: 'No schedules. CREATE SCHEDULE runs a backup or another statement regularly.',
  columns: [
    { title: 'Name', value: (row) => row.name },
    {
      title: 'Statement',
      kind: 'main',
      value: (row) => row.description,
      cell: (row) => el('code', '', row.description),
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
const isBackupOrRestore = ({ kind }) => kind === 'BACKUP' || kind === 'RESTORE';

/** @returns {View} */
export function jobs() {
  const notices = el('div');
  const [backups, schedules, others] = [new Table(BACKUPS), new Table(SCHEDULES), new Table(JOBS)];
  return {
    content: [notices, backups.element, schedules.element, others.element],
    interval: 2000,
    async refresh() {
      const data = await get('jobs');
      patch(
        notices,
        data.problem && notice('warning', `Jobs may be missing or out of date: ${data.problem}`),
      );
      backups.update(data.jobs && data.jobs.filter(isBackupOrRestore));
      others.update(data.jobs && data.jobs.filter((job) => !isBackupOrRestore(job)));
      schedules.update(data.schedules);
    },
  };
}
