// The URL from which the elements' script was loaded. It is empty in the npm package, because Jest rejects
// `import.meta`. The build replaces this file in the bundle that servers serve.

/** @type {string} */
export const scriptUrl = "";
