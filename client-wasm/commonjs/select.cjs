// @ts-nocheck: the package is type-checked without Node.js's types.
// Gives a CommonJS program the build of an entry that uses the program's own copy of Yjs.
//
// Node.js loads one copy of Yjs for `import` and another for `require`, and their documents do not
// mix. A program may `require` an entry and import Yjs later, so the choice waits for the first use.

// A Node.js that cannot `require` ES modules must fail here, where a program can fall back to `import`.
require("../common/bytes.js");

/**
 * @param {string[]} names The entry's functions and classes.
 * @param {{ imported: () => object, required: () => object }} builds
 */
module.exports = (names, builds) => {
  const forward = (name) => {
    const load = () => builds[(choice ??= isImported() ? "imported" : "required")]()[name];
    let loaded;
    const target = () => (loaded ??= load());
    return new Proxy(function () {}, {
      apply: (_, self, args) => Reflect.apply(target(), self, args),
      construct: (_, args, subclass) => Reflect.construct(target(), args, subclass),
      get: (_, key) => target()[key],
    });
  };
  return Object.fromEntries(names.map((name) => [name, forward(name)]));
};

/** Both copies of Yjs set this flag. */
const isImported = () => globalThis["__ $YJS$ __"] === true && !require.cache[require.resolve("yjs")];

/** @type {"imported" | "required" | undefined} */
let choice;
