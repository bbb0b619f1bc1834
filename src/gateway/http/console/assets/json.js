// JSON whose numbers keep their spelling, so that neither 1.0 nor a 64-bit id changes in an edit; and paths into it.

/** @param {string} text @returns {Json} */
export function parseJson(text) {
  if (!JSON.rawJSON) throw new Error("This browser would round the numbers in a document. Use a newer one.");
  /** @param {string} _ @param {unknown} value @param {{source: string}} [context] */
  const keepNumber = (_, value, context) => (typeof value === "number" && context ? JSON.rawJSON(context.source) : value);
  return JSON.parse(text, keepNumber);
}

/** @param {Json | undefined} json @returns {json is JsonObject} */
export const isObject = (json) => typeof json === "object" && json !== null && !Array.isArray(json) && !JSON.isRawJSON(json);

/** The dotted path of the peer's responses. @param {string[]} names */
export const pathText = (names) => names.map((name) => name.replace(/[.\\]/g, "\\$&") || "\\e").join(".");

/** The names of a dotted path. @param {string} path */
export const pathNames = (path) =>
  (path.match(/(?:\\.|[^.\\])+/gs) ?? []).map((name) => (name === "\\e" ? "" : name.replace(/\\(.)/gs, "$1")));

/** True if `path` is `ancestor` or below it. @param {string} path @param {string} ancestor */
export const isWithin = (path, ancestor) => ancestor === "" || path === ancestor || path.startsWith(`${ancestor}.`);

/**
 * The difference between two documents.
 * @param {JsonObject} before @param {JsonObject} after
 * @returns {{patch: JsonObject, nulls: string[][], written: string[]}} A merge patch; the members to set to null, which a merge
 *   patch cannot express; and the dotted paths that get a new value.
 */
export function difference(before, after) {
  /** @type {string[][]} */
  const nulls = [];
  /** @type {string[]} */
  const written = [];

  /** @param {JsonObject} old @param {JsonObject} now @param {string[]} parent */
  function compare(old, now, parent) {
    // Without a prototype, `__proto__` is a name like any other.
    /** @type {JsonObject} */
    const patch = Object.create(null);
    for (const name of Object.keys(old)) {
      if (!Object.hasOwn(now, name)) patch[name] = null;
    }
    for (const [name, value] of Object.entries(now)) {
      const path = [...parent, name];
      const previous = Object.hasOwn(old, name) ? old[name] : undefined;
      if (isObject(previous) && isObject(value)) {
        const inner = compare(previous, value, path);
        if (Object.keys(inner).length > 0) patch[name] = inner;
      } else if (JSON.stringify(previous) !== JSON.stringify(value)) {
        written.push(pathText(path));
        if (value === null) nulls.push(path);
        else patch[name] = isObject(value) ? compare({}, value, path) : value;
      }
    }
    return patch;
  }

  return { patch: compare(before, after, []), nulls, written };
}
