import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  // Scripts run in Node.js, and the status page in a browser.
  { languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
