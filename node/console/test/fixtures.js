// Responses of a cluster that is too large to run in a test.

/**
 * @param {number} time
 * @param {Partial<Point>} values
 * @returns {Point}
 */
export const point = (time, values = {}) => ({
  time,
  statements: 100,
  requests: 1000,
  p50: 0.001,
  p99: 0.005,
  commits: 50,
  retries: 0,
  errors: 0,
  sessions: 10,
  cpu: 0.4,
  memory: 2 ** 30,
  leases: 10,
  bytes: 2 ** 33,
  logSync: 0.002,
  ...values,
});

/**
 * Returns healthy nodes with equal load.
 * @param {number} size
 * @param {Partial<Point>} load
 * @returns {Overview}
 */
export const clusterOf = (size, load = {}) => ({
  now: Date.now() / 1000,
  backups: null,
  nodes: Array.from({ length: size }, (_, index) => ({
    id: index + 1,
    address: `db${index + 1}:26357`,
    locality: `zone=${'abc'[index % 3]}`,
    build: '',
    leaving: false,
    reachable: true,
    error: null,
    summary: {
      started: Date.now() / 1000 - 3600,
      trouble: null,
      draining: false,
      replicas: 30,
      leases: 10,
      bytes: 2 ** 33,
      ranges: 10,
      unavailable: 0,
      underReplicated: 0,
      disk: { free: 50, total: 100 },
      full: false,
      clockOffset: 0,
      maxOffset: 0.5,
      certificates: [],
      latest: point(0, load),
      load: point(0, load),
      hottest: { range: index + 1, share: 0.1 },
    },
  })),
});
