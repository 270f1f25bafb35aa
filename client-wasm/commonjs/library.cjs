// @ts-nocheck: the package is type-checked without Node.js's types.
// The copy of Yjs that `require` loads, for the modules that `cargo xtask npm` generates here.

exports.Y = require("yjs");
