import { explain, get, now, post } from '../api.js';
import { el, patch } from '../dom.js';
import { dateTime, duration, nodeName } from '../format.js';
import { Table, numeric } from '../table.js';
import { codeBlock, facts, nodeLabel, notice, omissions, status } from '../widgets.js';

/** @param {Session} session */
const stateOf = (session) => (session.blockers.length ? 'blocked' : session.state);

/** @param {Session} session */
const brief = ({ query, pid, user, node, state }) => [
  el('code', '', query),
  el('small', '', `${pid} · ${user} on ${nodeName(node)} · ${state}`),
];

/**
 * Returns the buttons that cancel a session's statement and end the session. Ending it loses its
 * open transaction, so that needs a second press.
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
  return [el('div', 'actions', cancel, end), result];
}

/** @param {Session} session */
const details = (session) => [
  facts({
    PID: session.pid,
    State: status(stateOf(session)),
    Node: nodeLabel(session.node),
    User: session.user,
    Database: session.database,
    Application: session.application || '–',
    Client: session.client || '–',
    Connected: dateTime(session.connected),
    'Transaction began': dateTime(session.transaction),
  }),
  codeBlock('Latest statement', session.query),
  actions(session),
];

/** @type {TableOptions<{waiter: Session, pid: number, blocker?: Session}>} */
const WAITS = {
  title: 'Lock waits',
  empty: 'No session is waiting for a lock.',
  columns: [
    {
      title: 'Waiting',
      kind: 'main',
      value: ({ waiter }) => waiter.pid,
      cell: ({ waiter }) => brief(waiter),
    },
    {
      title: 'Blocked by',
      kind: 'main',
      value: ({ pid }) => pid,
      cell: ({ pid, blocker }) => (blocker ? brief(blocker) : `Session ${pid}`),
    },
    numeric('Statement age', ({ waiter }) => now() - waiter.since, duration),
  ],
};

/** @type {TableOptions<Session>} */
const SESSIONS = {
  title: 'Sessions',
  empty: 'No client is connected.',
  filter: true,
  details,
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
    },
    { title: 'Node', value: (row) => nodeName(row.node), cell: (row) => nodeLabel(row.node) },
    { title: 'State', value: stateOf, cell: (row) => status(stateOf(row)) },
    numeric('In state', (row) => now() - row.since, duration),
    numeric('Transaction', (row) => row.transaction && now() - row.transaction, duration),
  ],
};

/** @returns {View} */
export function sessions() {
  const [notices, summary] = [el('div', 'stack'), el('div', 'card summary')];
  const [waits, table] = [new Table(WAITS), new Table(SESSIONS)];
  return {
    content: [notices, summary, waits.element, table.element],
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
        all.flatMap((waiter) =>
          waiter.blockers.map((pid) => ({ waiter, pid, blocker: byPid.get(pid) })),
        ),
      );
      table.update(all);
    },
  };
}
