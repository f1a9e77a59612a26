// Preloaded into a server that always listens on every address, to keep it on this machine.
import { Server } from 'node:net';

const listen = Server.prototype.listen;
Server.prototype.listen = function (options, ...rest) {
  return listen.call(this, options?.port ? { ...options, host: '127.0.0.1' } : options, ...rest);
};
