// The recommended rules of ESLint and typescript-eslint. `.ci/lint/run` chooses the files.
import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

export default [
  js.configs.recommended,
  ...typescript.configs.recommended,
  // Browser tests run in Node and send functions to the page.
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
];
