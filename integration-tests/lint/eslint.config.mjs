// ESLint's recommended rules, with the globals of a browser for the management UI and those of
// Node.js for everything else. `run` chooses the files.

import { createRequire } from 'node:module';

// The packages are installed below .tools, where a plain import does not look.
const requireTool = createRequire(new URL('../.tools/lint/node/', import.meta.url));
const js = requireTool('@eslint/js');
const globals = requireTool('globals');

const BROWSER = 'crates/management/ui/**';

export default [
  // A function also matches scripts that have a shebang line and no extension.
  { files: [() => true], ...js.configs.recommended },
  { rules: { eqeqeq: ['error', 'smart'], 'no-var': 'error', 'prefer-const': 'error' } },
  { files: [BROWSER], languageOptions: { globals: globals.browser } },
  { ignores: [BROWSER], languageOptions: { globals: globals.node } },
  // Tests of the UI pass functions to a browser.
  { files: ['integration-tests/pages/**'], languageOptions: { globals: globals.browser } },
];
