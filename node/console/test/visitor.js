// Drives the console in headless Chromium.
//
// CHROMIUM     the browser; by default `chromium` on the PATH
// SCREENSHOTS  a directory that receives a picture of each page
// FROM_DISK    if set, the browser gets the files in src/ instead of the embedded ones

import { execSync } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

/**
 * Opens a console in a browser that closes after the test. `faults` receives script errors, policy
 * violations and foreign requests.
 * @param {import('node:test').TestContext} t
 * @param {string} url
 * @param {{width: number, height: number}} viewport
 */
export async function openConsole(t, url, viewport) {
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? execSync('command -v chromium').toString().trim(),
    args: [
      '--disable-gpu',
      '--disable-quic',
      '--disable-background-networking',
      '--disable-component-update',
    ],
  });
  t.after(() => browser.close());
  /** @type {string[]} */
  const faults = [];
  // The browser does not know the test cluster's CA.
  const page = await browser.newPage({ viewport, ignoreHTTPSErrors: true });
  page.setDefaultTimeout(60_000);
  page.on('pageerror', (error) => faults.push(error.message));
  page.on('request', (request) => request.url().startsWith(url) || faults.push(request.url()));
  page.on(
    'console',
    (message) => /Policy|Trusted|Error:/.test(message.text()) && faults.push(message.text()),
  );
  if (process.env.FROM_DISK) {
    const sources = fileURLToPath(new URL('../src/', import.meta.url));
    await page.route(`${url}assets/**`, (route) =>
      route.fulfill({ path: route.request().url().replace(`${url}assets/`, sources) }),
    );
  }
  await page.goto(url);

  /**
   * @param {string} selector
   * @param {string | RegExp} hasText
   */
  const see = (selector, hasText) =>
    page.locator(selector, { hasText }).filter({ visible: true }).first().waitFor();
  /** @param {string} name */
  const press = (name) => page.getByRole('button', { name }).first().click();
  /** @param {string} name */
  async function capture(name) {
    if (process.env.SCREENSHOTS)
      await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
  }
  /** @param {string} name */
  async function visit(name) {
    await page.getByRole('navigation').getByRole('link', { name }).click();
    await see('h1', name);
  }
  /**
   * @param {string} user
   * @param {string} password
   */
  async function logIn(user, password) {
    await page.getByLabel('User').fill(user);
    await page.getByLabel('Password').fill(password);
    await press('Log in');
  }
  return { page, faults, see, press, capture, visit, logIn };
}
