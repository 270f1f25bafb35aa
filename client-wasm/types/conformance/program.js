// The installed package as TypeScript sees it: its declarations, and its sources with their JSDoc types.

import ts from "typescript";

export const PACKAGE = `${ts.sys.getCurrentDirectory()}/node_modules/rollcall-client`;

/** @type {[string, string | Record<string, string>][]} */
const exported = Object.entries(JSON.parse(ts.sys.readFile(`${PACKAGE}/package.json`) ?? "").exports);

/** @type {(target: string | object) => string[]} Conditions can be nested. */
const filesOf = (target) => (typeof target === "string" ? [target] : Object.values(target).flatMap(filesOf));

/** Each entry that has code, with its declarations and the files that its conditions select, the default first. */
export const ENTRIES = exported
  .flatMap(([path, conditions]) => {
    if (typeof conditions === "string" || !conditions.default) return [];
    const { types, ...files } = conditions;
    const relative = (/** @type {string} */ name) => name.replace("./", "");
    return [
      {
        entry: path === "." ? "client" : relative(path),
        types: relative(types),
        files: [...new Set(filesOf(files).reverse().map(relative))],
      },
    ];
    // Only the first of several entries with the same declarations is kept. Its conditions have the others' files.
  })
  .filter(({ types }, at, all) => all.findIndex((other) => other.types === types) === at);

const paths = ts.sys
  .readDirectory(PACKAGE, [".js", ".d.ts"])
  .filter((path) => !/rollcall_(wasm|translated)\.js$/.test(path));
const program = ts.createProgram(paths, {
  allowJs: true,
  checkJs: true,
  strict: true,
  noEmit: true,
  types: [],
  target: ts.ScriptTarget.ES2023,
  module: ts.ModuleKind.ESNext,
  moduleResolution: ts.ModuleResolutionKind.Bundler,
});
export const checker = program.getTypeChecker();

/** @type {Map<string, ts.Node>} Each function and class by the text that `toString()` returns for it. */
const definitions = new Map();
for (const path of paths) if (path.endsWith(".js")) program.getSourceFile(path)?.forEachChild(addDefinitions);

/** @param {ts.Node} node */
function addDefinitions(node) {
  if (ts.isFunctionLike(node) || ts.isClassLike(node)) {
    definitions.set(node.getText().replace(/^(export|static) /, ""), node);
  }
  node.forEachChild(addDefinitions);
}

/**
 * The source of a running function, or of a class's constructor. For a wrapper that takes `...args`, it is the function
 * with the same name in the wrapper's file.
 * @param {Function} implementation
 * @param {string} [name]
 */
export function definitionOf(implementation, name) {
  const node = definitions.get(String(implementation));
  const found = node && ts.isClassLike(node) ? node.members.find(ts.isConstructorDeclaration) : node;
  if (!found || !ts.isFunctionLike(found)) return undefined;
  if (!found.parameters[0]?.dotDotDotToken) return found;
  const neighbours = [...definitions.values()]
    .filter(ts.isFunctionLike)
    .filter((other) => other.getSourceFile() === found.getSourceFile());
  return neighbours.find((other) => ts.getNameOfDeclaration(other)?.getText() === name);
}

/** @param {string} file */
export function declaredExports(file) {
  const source = program.getSourceFile(`${PACKAGE}/${file}`);
  const module = source && checker.getSymbolAtLocation(source);
  if (!module) throw new Error(`${file} is not a module of the package`);
  return checker.getExportsOfModule(module);
}

/** @param {string} name An entry and one of its classes or interfaces, such as "client Room". */
export function declaredType(name) {
  const symbols = ENTRIES.flatMap(({ entry, types }) =>
    declaredExports(types).filter((symbol) => `${entry} ${symbol.name}` === name),
  );
  if (symbols.length === 0) throw new Error(`${name} is not declared`);
  return checker.getDeclaredTypeOfSymbol(symbols[0]);
}

/**
 * A type's properties by name. A symbol's name is like `[Symbol.asyncIterator]`.
 * @param {ts.Type} type
 */
export function membersOf(type) {
  return new Map(
    checker.getPropertiesOfType(type).map((symbol) => [symbol.name.replace(/^__@(\w+)@\d+$/, "[Symbol.$1]"), symbol]),
  );
}

/** @param {ts.Type} type */
export const signaturesOf = (type) => type.getNonNullableType().getCallSignatures();

/** @param {ts.Declaration} declaration */
export const isPublic = (declaration) => !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private);

/** @param {ts.Type} type */
export const variantsOf = (type) => (type.isUnion() ? type.types : [type]);
