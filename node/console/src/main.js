// The frame around the pages: navigation, the cluster's status and polling.

import { explain, get, needsLogin, poll, post } from './api.js';
import { verdict } from './checks.js';
import { el, patch } from './dom.js';
import { nodeName } from './format.js';
import { logIn } from './login.js';
import { databases } from './pages/databases.js';
import { events } from './pages/events.js';
import { jobs } from './pages/jobs.js';
import { roundTrips } from './pages/latency.js';
import { node } from './pages/node.js';
import { nodes } from './pages/nodes.js';
import { overview } from './pages/overview.js';
import { ranges } from './pages/ranges.js';
import { sessions } from './pages/sessions.js';
import { settings } from './pages/settings.js';
import { statements } from './pages/statements.js';
import { table } from './pages/table.js';
import { badge, brand, icon, notice } from './widgets.js';

const OVERVIEW_INTERVAL = 1000;
/** While a node has stopped reporting but does not yet count as unreachable. */
const SUSPECT_INTERVAL = 250;
/** Each overview asks every node, so the pauses grow with the cluster beyond this size. */
const SMALL_CLUSTER = 25;
const RETRY_INTERVAL = 2000;

/** A page's `item` opens the page of one of its rows, whose address is `#page/ID`. */
const PAGES = [
  { title: 'Overview', open: overview, needs: 'monitor', about: 'Health and load of the cluster' },
  {
    title: 'Nodes',
    open: nodes,
    item: node,
    needs: 'monitor',
    about: 'Status, load and live measurements',
  },
  { title: 'Latency', open: roundTrips, needs: 'monitor', about: 'Round trips between nodes' },
  {
    title: 'Databases',
    open: databases,
    item: table,
    needs: 'monitor',
    about: 'Sizes, requests and placement',
  },
  {
    title: 'Ranges',
    open: ranges,
    needs: 'superuser',
    about: 'Where data is stored, and which keys are busy',
  },
  {
    title: 'Statements',
    open: statements,
    seesAll: 'monitor',
    about: 'Statistics and plans from all nodes',
  },
  {
    title: 'Sessions',
    open: sessions,
    seesAll: 'monitor',
    about: 'Connections and lock waits on all nodes',
  },
  {
    title: 'Jobs',
    open: jobs,
    seesAll: 'superuser',
    about: 'Backups, schedules and schema changes',
  },
  {
    title: 'Settings',
    open: settings,
    needs: 'superuser',
    about: 'Change these with SET CLUSTER SETTING',
  },
  { title: 'Events', open: events, needs: 'superuser', about: 'Recent changes to the cluster' },
].map((page) => ({ ...page, id: page.title.toLowerCase() }));

/** Waits until the node answers and the visitor has logged in. */
async function identify() {
  for (;;) {
    try {
      return await get('viewer');
    } catch (error) {
      if (needsLogin(error)) {
        await logIn();
      } else {
        document.body.replaceChildren(
          el('main', 'login', brand(), el('p', 'card', explain(error))),
        );
        await new Promise((resolve) => setTimeout(resolve, RETRY_INTERVAL));
      }
    }
  }
}

const viewer = await identify();
/** @param {string | undefined} privilege */
const has = (privilege) =>
  !privilege || (privilege === 'monitor' ? viewer.monitor : viewer.superuser);
const pages = PAGES.filter(({ needs }) => has(needs));
const navigation = el('nav', { 'aria-label': 'Pages' });
const heading = el('div');
const health = el('a', { class: 'verdict', href: '#overview', 'aria-live': 'polite' });
const failure = el('div', { role: 'alert' });
const outlet = el('div');
const logOut = el('button', '', 'Log out');

/** @type {{view: View, polling: AbortController} | undefined} */
let current;
/** @type {Overview | undefined} */
let latest;

/**
 * Shows or clears the page's error.
 * @param {unknown} error
 */
function report(error) {
  // Reloading also drops the data of the session that ended.
  if (needsLogin(error)) return location.reload();
  patch(
    failure,
    error !== null && notice('critical', `${explain(error)} The data below is out of date.`),
  );
  outlet.classList.toggle('stale', error !== null);
}

function showPage() {
  const [name, row] = location.hash.slice(1).split('/');
  const page = pages.find(({ id }) => id === name) ?? pages[0];
  current?.polling.abort();
  const view = row && page.item ? page.item(row, viewer) : page.open();
  current = { view, polling: new AbortController() };
  document.title = `${view.title ?? page.title} · Meridian`;
  patch(heading, el('h1', '', view.title ?? page.title), el('p', 'muted', page.about));
  patch(
    navigation,
    pages.map(({ id, title }) =>
      el(
        'a',
        { href: `#${id}`, 'aria-current': id === page.id ? 'page' : 'false' },
        icon(id),
        title,
      ),
    ),
  );
  const scope = !has(page.seesAll) && notice('info', `Your role sees only its own ${page.id}.`);
  outlet.replaceChildren(el('div', 'stack', scope, current.view.content));
  navigation
    .querySelector('[aria-current=page]')
    ?.scrollIntoView({ block: 'nearest', inline: 'center' });
  scrollTo(0, 0);
  if (latest) current.view.showOverview?.(latest);
  const { refresh, interval } = current.view;
  poll(refresh, () => interval, current.polling.signal, report);
}

async function refreshOverview() {
  latest = await get('overview');
  patch(health, badge(...verdict(latest)));
  current?.view.showOverview?.(latest);
}

const place = el('small', '', `Served by ${nodeName(viewer.node)} · times in UTC`);
const account = el(
  'div',
  'account',
  el('b', '', viewer.user),
  viewer.secure ? logOut : 'Insecure mode',
  place,
);
document.body.replaceChildren(
  el('aside', '', brand(), navigation, account),
  el('main', 'stack', el('header', '', heading, health), failure, outlet),
);
logOut.addEventListener('click', () => post('logout').then(() => location.reload(), report));
addEventListener('hashchange', showPage);
showPage();
if (viewer.monitor) {
  const interval = () =>
    Math.max(1, (latest?.nodes.length ?? 0) / SMALL_CLUSTER) *
    (latest?.nodes.some(({ reachable, summary }) => reachable && !summary)
      ? SUSPECT_INTERVAL
      : OVERVIEW_INTERVAL);
  poll(refreshOverview, interval, new AbortController().signal, (error) => {
    if (error) patch(health, badge('neutral', 'Status unknown'));
  });
}
