// Requests to the node that served the page.

const TIMEOUT_MS = 25_000;

/** A response with an error status. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message || `HTTP ${status}`);
    this.status = status;
  }
}

let clockOffset = 0;

/** Returns the node's time in Unix seconds. */
export const now = () => Date.now() / 1000 + clockOffset;

/**
 * @param {string} path
 * @param {RequestInit} [options]
 */
async function request(path, options) {
  const headers = { 'X-Meridian-Console': '1' };
  const response = await fetch(`api/${path}`, {
    ...options,
    headers,
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  if (!response.ok) throw new Refusal(response.status, await response.text());
  return response;
}

/**
 * @template {keyof Api} Path
 * @param {Path} path
 * @returns {Promise<Api[Path]>}
 */
export async function get(path, query = '') {
  const data = await (await request(path + query)).json();
  clockOffset = data.now - Date.now() / 1000;
  return data;
}

/** @param {'login' | 'logout' | 'signal'} path */
export const post = (path, body = {}) =>
  request(path, { method: 'POST', body: JSON.stringify(body) });

/** @param {unknown} error */
export const needsLogin = (error) => error instanceof Refusal && error.status === 401;

/** @param {unknown} error */
export const isNotFound = (error) => error instanceof Refusal && error.status === 404;

/**
 * Describes a failed request in a sentence.
 * @param {unknown} error
 */
export function explain(error) {
  if (!(error instanceof Refusal))
    return 'This node does not answer. Try the console of another node.';
  return `${error.message[0].toUpperCase()}${error.message.slice(1).replace(/\.$/, '')}.`;
}

/**
 * Repeats `work` while the tab is visible, until `signal` aborts.
 * @param {() => Promise<void>} work
 * @param {() => number} interval Returns the next pause in milliseconds.
 * @param {AbortSignal} signal
 * @param {(error: unknown) => void} report Receives each round's error, or null.
 */
export async function poll(work, interval, signal, report) {
  while (!signal.aborted) {
    const error = await work().then(
      () => null,
      (error) => error,
    );
    if (!signal.aborted) report(error);
    await new Promise((resolve) => setTimeout(resolve, interval()));
    if (document.hidden) {
      await new Promise((resolve) =>
        document.addEventListener('visibilitychange', resolve, { once: true }),
      );
    }
  }
}
