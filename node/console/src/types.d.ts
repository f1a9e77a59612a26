// The responses of node/src/console, and the types that pages share.
// Times are Unix seconds, and durations are seconds.

/** The response of each path below `/api/`. */
interface Api {
  viewer: { user: string; superuser: boolean; monitor: boolean; secure: boolean; node: number };
  overview: Overview;
  series: { nodes: { id: number; points: Point[] }[] };
  latency: {
    nodes: { id: number; locality: string }[];
    /** The nodes that were asked, with their round trips to each node. */
    probes: { id: number; to: Record<number, number | null> | null }[];
  };
  databases: Gathered & Catalog & { databases: DatabaseRow[]; tables: TableRow[] } & Tenants;
  table: Catalog & { missing: number[]; table: TableDetails | null };
  ranges: Gathered & { ranges: RangeRow[]; heat: Heat; problem: string | null };
  statement: { histories: StatementHistory[]; missing: number[] };
  statements: Gathered & { statements: Statement[] };
  sessions: Gathered & { sessions: Session[] };
  jobs: { jobs: Job[] | null; schedules: Schedule[] | null; problem: string | null };
  settings: { settings: Setting[] };
  events: { events: ClusterEvent[] };
}

interface Gathered {
  /** The number of rows before the list was truncated. */
  total: number;
  /** The nodes that did not answer. */
  missing: number[];
}

interface Catalog {
  /** False until the node has read the catalog once. */
  loaded: boolean;
  problem: string | null;
}

interface Overview {
  now: number;
  nodes: ClusterNode[];
  backups: {
    databases: { name: string; last: number | null }[];
    /** The failure that no backup has made up for. Only its job's role sees the error. */
    failed: { job: number; error: string | null } | null;
  } | null;
}

interface ClusterNode {
  id: number;
  address: string;
  locality: string;
  build: string;
  leaving: boolean;
  reachable: boolean;
  /** Why there is no summary. */
  error: string | null;
  summary: Summary | null;
}

interface Summary {
  started: number;
  /** Why the node is not ready. */
  trouble: string | null;
  draining: boolean;
  replicas: number;
  leases: number;
  bytes: number;
  ranges: number;
  /** All ranges of the cluster, from the one node that knows them. */
  clusterRanges?: number | null;
  unavailable: number;
  underReplicated: number;
  disk: { free: number; total: number } | null;
  full: boolean;
  /** Replicas that have lost data and await a refill. */
  damaged?: number;
  /** The resource in which the node is much slower than the others. */
  slow?: string | null;
  clockOffset: number;
  maxOffset: number;
  certificates: { name: string; expires: number; renewed: boolean }[];
  /** The roles whose clients have received 40001. */
  conflicts?: { role: string; last: number; remedy: string }[];
  /** The replication slot that is lost or furthest behind, with the number of slots. */
  worstSlot?: { name: string; state: string; lag: number; left: number; total: number } | null;
  latest: Point | null;
  /** The rates of the last 30 seconds. */
  load?: Point | null;
  /** The range with the most requests, and its share of the node's. */
  hottest?: { range: number; share: number } | null;
}

interface Imbalance {
  node: number;
  /** The node's load over the mean. */
  ratio: number;
  title: string;
  causes: string[];
}

interface DatabaseRow {
  name: string;
  tables: number;
  bytes: number | null;
  rate: number;
}

/** Only superusers get these. */
interface Tenants {
  tenants?: TenantRow[] | null;
}

interface TenantRow {
  database: string;
  tenant: string | null;
  shard: number;
  isolated: boolean;
  node: number;
  bytes: number;
  statements: number;
  /** Seconds. */
  cpu: number;
}

interface TableRow {
  id: string;
  database: string;
  schema: string;
  name: string;
  sequence: boolean;
  rows: number | null;
  bytes: number | null;
  ranges: number;
  /** Whether one of its ranges also holds another table. */
  shared: boolean;
  rate: number;
  /** The node that serves the most of its requests. */
  busiest: { node: number; share: number } | null;
}

interface TableDetails extends TableRow {
  columns: { name: string; type: string; required: boolean }[];
  indexes: { name: string; key: string[]; primary: boolean; unique: boolean; buckets: number }[];
  nodes: { id: number; leases: number; replicas: number; rate: number }[];
}

type Measure =
  | 'statements'
  | 'requests'
  | 'p50'
  | 'p99'
  | 'commits'
  | 'retries'
  | 'errors'
  | 'sessions'
  | 'cpu'
  | 'memory'
  | 'leases'
  | 'bytes'
  | 'logSync';
type Point = { time: number } & Record<Measure, number | null>;

interface RangeRow {
  id: number;
  /** The first few of its tables, starting with those that match the filter. */
  tables: string[];
  moreTables: number;
  start: string | null;
  health: string;
  leaseholder: number | null;
  replicas: number[];
  bytes: number;
  rate: number;
}

interface Heat {
  /** The end of the last column. */
  end: number;
  step: number;
  rows: { table: string; from: string | null; rates: number[] }[];
}

interface Statement {
  id: string;
  user: string;
  database: string;
  query: string;
  plan: string;
  planChanged: number | null;
  calls: number;
  rows: number;
  retries: number;
  time: number;
  max: number;
}

interface StatementPeriod {
  time: number;
  calls: number;
  mean: number;
}

interface StatementHistory {
  user: string;
  database: string;
  minutes: StatementPeriod[];
  hours: StatementPeriod[];
  plans: { plan: string; first: number; last: number }[];
}

interface Session {
  pid: number;
  /** Tells the session from a later one with its PID. */
  key: string;
  node: number;
  user: string;
  database: string;
  application: string;
  client: string;
  state: string;
  connected: number;
  since: number;
  transaction: number | null;
  query: string;
  /** The type of the lock that it waits for. */
  waits: string | null;
  /** Zero stands for internal work. */
  blockers: number[];
}

interface Job {
  id: number;
  kind: string;
  description: string;
  user: string;
  status: string;
  phase: string | null;
  /** It takes a backup, or is the run of a schedule that does. */
  backup: boolean;
  rows: number;
  /** The work done, and an estimate of all, in `unit`. */
  done: number;
  total: number | null;
  unit: 'rows' | 'bytes';
  fraction: number | null;
  created: number;
  finished: number | null;
  error: string | null;
}

interface Schedule {
  name: string;
  cron: string;
  description: string;
  next: number | null;
  status: string | null;
  error: string | null;
}

type Setting = Record<'name' | 'value' | 'default' | 'kind' | 'source' | 'description', string>;

interface ClusterEvent {
  time: number;
  node: number;
  kind: string;
  user: string;
  message: string;
}

type Tone = 'good' | 'warning' | 'critical' | 'info' | 'neutral';
/** Strings and numbers become text nodes. */
type Content = Node | string | number | null | undefined | false | Content[];

/** A page while it is shown. */
interface View {
  /** Replaces the title of the page in the navigation. */
  title?: string;
  content: Content;
  refresh(): Promise<void>;
  /** Milliseconds between refreshes. */
  interval: number;
  showOverview?(overview: Overview): void;
}

interface Column<Row> {
  title: string;
  /** Used for sorting and filtering, and shown unless there is a `cell`. */
  value(row: Row): string | number | null | undefined;
  cell?(row: Row): Content;
  /** Numbers align right. The main column takes the remaining width. */
  kind?: 'number' | 'main';
  /** Makes the cell a button that calls this. */
  open?(row: Row): void;
  /** Returns false for a row whose cell has nothing to open. */
  opens?(row: Row): boolean;
}

interface TableOptions<Row> {
  title: string;
  empty: string;
  columns: Column<Row>[];
  /** Identifies a row across refreshes, so that the focus stays with it. */
  key(row: Row): string | number;
  filter?: boolean;
  /** Called when the filter changes, for a list that the server cuts short. */
  onFilter?(): void;
  /** Makes the main column a link to this address. */
  link?(row: Row): string;
  /** Shows the rows under these headings. Rows without one come first. */
  group?(row: Row): string | undefined;
}

interface DetailsOptions<Row> {
  key(row: Row): string | number;
  /** The notice for a row that is no longer listed. */
  gone: string;
  /** Builds the dialog's content when it opens. */
  create(row: Row): DetailsView<Row>;
}

interface DetailsView<Row> {
  content: Content;
  /** Shows the row's latest state, or its last one if it is gone. */
  show(row: Row, isGone: boolean): void;
}

interface Check {
  title: string;
  tone: Tone;
  value: string;
  detail: string;
  /** The page with more information. */
  page: string;
}
