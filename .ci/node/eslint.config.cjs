// For .ci/lint-scripts. Paths are relative to the root of the repository.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { ignores: ["src/**"], languageOptions: { globals: globals.node } },
  { files: ["{src/metrics,tests}/page/*"], languageOptions: { globals: { ...globals.browser, uPlot: "readonly" } } },
];
