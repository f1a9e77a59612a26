import { explain, get, now, post } from '../api.js';
import { Details } from '../details.js';
import { el, patch } from '../dom.js';
import { dateTime, duration, nodeName } from '../format.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, nodeLabel, notice, omissions, status } from '../widgets.js';

/** @param {Session} session */
const stateOf = (session) => (session.waits ? 'blocked' : session.state);

/** @param {Session} session */
const keyOf = ({ pid, key }) => `${pid} ${key}`;

/**
 * Names a blocker without its session, which the role may be unable to see.
 * @param {number | undefined} pid
 */
const blockerName = (pid) => (pid ? `Session ${pid}` : 'Internal work, such as a job');

/** @param {Session} session */
const brief = (session) => [
  el('code', '', session.query),
  el(
    'small',
    '',
    `${session.pid} · ${session.user} on ${nodeName(session.node)} · ${stateOf(session)}`,
  ),
];

/**
 * Returns the buttons that cancel a session's statement and end the session, and their result.
 * Ending it loses its open transaction, so that needs a second press.
 * @param {Session} session
 */
function actions({ pid, key }) {
  const cancel = el('button', 'button', 'Cancel statement');
  const end = el('button', 'button', 'End session');
  const confirm = el('button', 'button critical', 'End it and roll back its transaction');
  const result = el('div', { role: 'status' });
  /**
   * @param {boolean} terminate
   * @param {string} done
   */
  const send = (terminate, done) =>
    post('signal', { pid, key, terminate }).then(
      () => patch(result, notice('good', done)),
      (error) => patch(result, notice('critical', explain(error))),
    );
  cancel.addEventListener('click', () =>
    send(false, 'The running statement, if any, was cancelled.'),
  );
  end.addEventListener('click', () => {
    end.replaceWith(confirm);
    confirm.focus();
  });
  confirm.addEventListener('click', ({ detail }) => {
    // The second half of a double click is no confirmation.
    if (detail < 2) send(true, 'The session was told to end.');
  });
  return { buttons: el('div', 'actions', cancel, end), result };
}

/** @type {DetailsOptions<Session>} */
const DETAILS = {
  key: keyOf,
  gone: 'This session has ended, or its node does not answer.',
  create(first) {
    const [about, { buttons, result }] = [el('div', 'parts'), actions(first)];
    return {
      content: [about, buttons, result],
      show(session, isGone) {
        buttons.hidden = isGone;
        const blockers = session.blockers.map(blockerName).join(', ') || blockerName(0);
        patch(
          about,
          facts({
            PID: session.pid,
            State: [
              status(isGone ? 'gone' : stateOf(session)),
              !isGone && session.waits && el('small', '', `Blocked by: ${blockers}`),
            ],
            Node: nodeLabel(session.node),
            User: session.user,
            Database: session.database,
            Application: session.application || '–',
            Client: session.client || '–',
            Connected: dateTime(session.connected),
            'Transaction began': dateTime(isGone ? null : session.transaction),
          }),
          codeBlock('Latest statement', session.query),
        );
      },
    };
  },
};

/**
 * @param {Details<Session>} details
 * @returns {TableOptions<{waiter: Session, pid: number, blocker?: Session}>}
 */
const waitsTable = (details) => ({
  title: 'Lock waits',
  empty: 'No session is waiting for a lock.',
  key: ({ waiter, pid }) => `${keyOf(waiter)} ${pid}`,
  columns: [
    {
      title: 'Waiting',
      kind: 'main',
      value: ({ waiter }) => waiter.pid,
      cell: ({ waiter }) => brief(waiter),
      open: ({ waiter }) => details.open(waiter),
    },
    {
      title: 'Blocked by',
      kind: 'main',
      value: ({ pid }) => pid,
      cell: ({ pid, blocker }) => (blocker ? brief(blocker) : blockerName(pid)),
      open: ({ blocker }) => blocker && details.open(blocker),
      opens: ({ blocker }) => blocker !== undefined,
    },
    numeric('Statement age', ({ waiter }) => now() - waiter.since, duration),
  ],
});

/**
 * @param {Details<Session>} details
 * @returns {TableOptions<Session>}
 */
const sessionsTable = (details) => ({
  title: 'Sessions',
  empty: 'No client is connected.',
  key: keyOf,
  filter: true,
  columns: [
    { title: 'PID', value: (row) => row.pid },
    {
      title: 'Latest statement',
      kind: 'main',
      value: (row) => `${row.query} ${row.user} ${row.database} ${row.application}`,
      cell: ({ query, user, database, application }) => [
        el('code', '', query),
        el('small', '', [user, database, application].filter(Boolean).join(' · ')),
      ],
      open: (row) => details.open(row),
    },
    { title: 'Node', value: (row) => nodeName(row.node), cell: (row) => nodeLabel(row.node) },
    { title: 'State', value: stateOf, cell: (row) => status(stateOf(row)) },
    numeric('In state', (row) => now() - row.since, duration),
    numeric('Transaction', (row) => row.transaction && now() - row.transaction, duration),
  ],
});

/** @returns {View} */
export function sessions() {
  const [notices, summary] = [el('div', 'stack'), el('div', 'card summary')];
  const details = new Details(DETAILS);
  const [waits, table] = [new Table(waitsTable(details)), new Table(sessionsTable(details))];
  return {
    content: [notices, summary, waits.element, table.element, details.element],
    interval: 2000,
    async refresh() {
      const data = await get('sessions');
      const all = data.sessions.sort((a, b) => a.connected - b.connected);
      const byPid = new Map(all.map((session) => [session.pid, session]));
      /** @param {string} state */
      const inState = (state) => all.filter((session) => stateOf(session).startsWith(state)).length;
      patch(notices, omissions(data, all.length));
      patch(
        summary,
        facts({
          Sessions: data.total,
          Active: inState('active'),
          'Idle in transaction': inState('idle in'),
          Blocked: inState('blocked'),
        }),
      );
      waits.update(
        all
          .filter((session) => session.waits)
          .flatMap((waiter) =>
            (waiter.blockers.length ? waiter.blockers : [0]).map((pid) => ({
              waiter,
              pid,
              blocker: byPid.get(pid),
            })),
          ),
      );
      table.update(all);
      details.update(all);
    },
  };
}
