import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  // Browser tests have functions that run in the page.
  { languageOptions: { globals: globals.browser } },
  { ignores: ["http_api/ui/**"], languageOptions: { globals: globals.node } },
];
