// The login form.

import { explain, post } from './api.js';
import { el, patch } from './dom.js';
import { brand, notice } from './widgets.js';

/**
 * Shows the form until a login succeeds.
 * @returns {Promise<void>}
 */
export function logIn() {
  const user = el('input', {
    name: 'user',
    autocomplete: 'username',
    autocapitalize: 'none',
    required: '',
  });
  const password = el('input', {
    name: 'password',
    type: 'password',
    autocomplete: 'current-password',
    required: '',
  });
  const [failure, submit] = [
    el('div', { role: 'alert' }),
    el('button', 'button primary', 'Log in'),
  ];
  const form = el(
    'form',
    'card',
    el(
      'div',
      '',
      el('h1', '', 'Log in to the console'),
      el('p', 'muted', 'Use your SQL user name and password.'),
    ),
    el('label', '', 'User', user),
    el('label', '', 'Password', password),
    failure,
    submit,
  );
  document.body.replaceChildren(el('main', 'login', brand(), form));
  user.focus();
  return new Promise((resolve) => {
    form.addEventListener('submit', async (event) => {
      event.preventDefault();
      submit.disabled = true;
      try {
        await post('login', { user: user.value, password: password.value });
        resolve();
      } catch (error) {
        patch(failure, notice('critical', explain(error)));
        submit.disabled = false;
        password.select();
      }
    });
  });
}
