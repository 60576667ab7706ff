// Certificates for the servers of a test.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Writes a CA certificate, `ca.pem`, and `server.pem` and `server.key` for 127.0.0.1 to a directory.
 * @param {string} directory
 */
export function createCertificates(directory) {
  /** @type {(name: string, ...more: string[]) => unknown} */
  const create = (name, ...more) => execFileSync('openssl', [
    'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2',
    '-subj', `/CN=${name}`, '-keyout', `${name}.key`, '-out', `${name}.pem`, ...more,
  ], { cwd: directory, stdio: 'pipe' });
  create('ca');
  create('server', '-CA', 'ca.pem', '-CAkey', 'ca.key', '-addext', 'subjectAltName=IP:127.0.0.1', '-addext', 'basicConstraints=CA:FALSE');
  const [ca, cert, key] = ['ca.pem', 'server.pem', 'server.key'].map((name) => readFileSync(join(directory, name)));
  return { ca, cert, key };
}
