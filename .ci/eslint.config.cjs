// CommonJS, because `require` finds the packages below target/ by NODE_PATH and `import` does not.
const js = require("@eslint/js");
const globals = require("globals");

/** @type {import("eslint").Linter.Config[]} */
module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: globals.browser } },
  // The pages of the node run in browsers only. Tests and examples run in Node.js and drive a browser.
  { ignores: ["node/**"], languageOptions: { globals: globals.node } },
];
