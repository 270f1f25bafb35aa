// @ts-nocheck: the package is type-checked without Node.js's types.
// Gives a CommonJS program the build of an entry that uses the program's own copy of Yjs.
//
// Node.js loads one copy of Yjs for `import` and another for `require`, and their documents do not
// mix. A program may `require` Yjs after the entry, so the choice waits for the first use.

// A Node.js that cannot `require` ES modules must fail here, where a program can fall back to `import`.
require("../common/bytes.js");

/**
 * @param {string[]} names The entry's functions and classes.
 * @param {{ imported: () => object, required: () => object }} builds
 */
module.exports = (names, builds) => {
  const forward = (name) => {
    const load = () => builds[(choice ??= isRequired() ? "required" : "imported")]()[name];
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

const isRequired = () => require.cache[require.resolve("yjs")] !== undefined;

/** @type {"imported" | "required" | undefined} */
let choice;
