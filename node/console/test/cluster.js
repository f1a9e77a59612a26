// Runs a secure cluster on loopback for the browser tests.
//
// MERIDIAN     the binary under test
// FIRST_PORT   the first of nine ports for the nodes; by default the system picks them

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

/** @typedef {import('node:child_process').ChildProcess} Process */

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const BINARY =
  process.env.MERIDIAN ?? resolve(ROOT, process.env.CARGO_TARGET_DIR ?? 'target', 'debug/meridian');

let nextPort = Number(process.env.FIRST_PORT ?? 0);

async function freeAddress() {
  if (nextPort) return `127.0.0.1:${nextPort++}`;
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  await once(server.close(), 'close');
  return `127.0.0.1:${port}`;
}

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), 'meridian-console-'));
  /** @type {{sql: string, rpc: string, http: string, process: Process}[]} */
  nodes = [];
  /** @type {Process[]} */
  #clients = [];
  #isStopped = false;

  /** @param {string} name */
  #secret(name) {
    return join(this.directory, 'store0/certs', name);
  }

  get password() {
    return readFileSync(this.#secret('root-password'), 'utf8').trim();
  }

  /** Starts a node and waits until it accepts root's password. */
  async addNode() {
    const index = this.nodes.length;
    const [sql, rpc, http] = await Promise.all([freeAddress(), freeAddress(), freeAddress()]);
    const flags = [
      '--sql-addr',
      sql,
      '--rpc-addr',
      rpc,
      '--http-addr',
      http,
      '--locality',
      `zone=${'abc'[index]}`,
    ];
    if (index > 0)
      flags.push('--join', this.nodes[0].rpc, '--token-file', this.#secret('join-token'));
    const store = join(this.directory, `store${index}`);
    const process = spawn(BINARY, ['start', '--store', store, ...flags]);
    this.nodes.push({ sql, rpc, http, process });
    await this.#awaitLogin(index);
  }

  /**
   * Kills a node, starts it again and waits until it accepts root's password.
   * @param {number} index
   */
  async restart(index) {
    const { process } = this.nodes[index];
    process.kill('SIGKILL');
    await once(process, 'exit');
    this.nodes[index].process = spawn(BINARY, process.spawnargs.slice(1));
    await this.#awaitLogin(index);
  }

  /** @param {number} index */
  async #awaitLogin(index) {
    const { process } = this.nodes[index];
    let log = '';
    process.stderr?.on('data', (text) => (log += text));
    const deadline = Date.now() + 60_000;
    while (!(await this.sql(index, 'SELECT 1').catch(() => false))) {
      if (process.exitCode !== null || Date.now() > deadline)
        throw new Error(`the node did not start:\n${log}`);
      await sleep(250);
    }
  }

  /** @param {number} index */
  #shell(index) {
    const login = `root:${encodeURIComponent(this.password)}@${this.nodes[index].sql}`;
    return [
      'sql',
      '--url',
      `postgresql://${login}/defaultdb?sslmode=verify-full&sslrootcert=${this.#secret('ca.crt')}`,
    ];
  }

  /**
   * @param {number} index
   * @param {string} statements
   */
  async sql(index, statements) {
    return promisify(execFile)(BINARY, [...this.#shell(index), '-e', statements]);
  }

  /**
   * Opens a session. The returned function runs a statement, and waits for its end.
   * @param {number} index
   */
  connect(index) {
    const client = spawn(BINARY, this.#shell(index), { stdio: ['pipe', 'pipe', 'inherit'] });
    this.#clients.push(client);
    // The shell may exit when its node is killed.
    client.stdin.on('error', () => {});
    const lines = createInterface(client.stdout).on(
      'line',
      (line) => line === 'done' && lines.emit('done'),
    );
    return (/** @type {string} */ statement) => {
      client.stdin.write(`${statement};\n\\echo done\n`);
      return once(lines, 'done');
    };
  }

  /**
   * Runs statements in a new session until the cluster stops.
   * @param {number} index
   * @param {() => string} next
   */
  async load(index, next) {
    const run = this.connect(index);
    while (!this.#isStopped) await Promise.all([run(next()), sleep(40)]);
  }

  async stop() {
    this.#isStopped = true;
    const all = [...this.#clients, ...this.nodes.map((node) => node.process)];
    await Promise.all(all.map((process) => process.kill('SIGKILL') && once(process, 'exit')));
    rmSync(this.directory, { recursive: true });
  }
}
