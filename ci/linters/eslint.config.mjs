import js from "@eslint/js";

export default [
  js.configs.recommended,
  // tsc finds undefined names, and knows the globals of browsers and of Node.js.
  { rules: { "no-undef": "off", "no-var": "error", "prefer-const": "error", eqeqeq: ["error", "smart"] } },
];
