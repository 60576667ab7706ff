// The packages of package.json. They are installed below .tools, where a plain import does not look.

import { createRequire } from 'node:module';

const requirePackage = createRequire(new URL('../.tools/pages/', import.meta.url));

/** @type {typeof import('amqplib')} */
export const amqp = requirePackage('amqplib');
/** @type {typeof import('playwright-core')} */
export const playwright = requirePackage('playwright-core');
