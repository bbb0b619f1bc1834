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

/** The member at a path, unless it is missing or inside an array. @param {Json | undefined} json @param {string} path */
export const memberAt = (json, path) =>
  pathNames(path).reduce((parent, name) => (isObject(parent) && Object.hasOwn(parent, name) ? parent[name] : undefined), json);

/** False if a merge patch would take a null in this value for a removal. @param {Json} json @returns {boolean} */
const fitsPatch = (json) => json !== null && (!isObject(json) || Object.values(json).every(fitsPatch));

/**
 * The difference between two documents.
 * @param {JsonObject} before @param {JsonObject} after
 * @returns {{patch: JsonObject, puts: {path: string, json: Json}[], paths: string[]}} A merge patch; the new values that it cannot
 *   express; and the paths of all members that are added, replaced or removed.
 */
export function difference(before, after) {
  /** @type {{path: string, json: Json}[]} */
  const puts = [];
  /** @type {string[]} */
  const paths = [];

  /** @param {JsonObject} old @param {JsonObject} now @param {string[]} parent */
  function compare(old, now, parent) {
    // Without a prototype, `__proto__` is a name like any other.
    /** @type {JsonObject} */
    const patch = Object.create(null);
    for (const name of new Set([...Object.keys(old), ...Object.keys(now)])) {
      const [previous, json] = [old, now].map((object) => (Object.hasOwn(object, name) ? object[name] : undefined));
      if (isObject(previous) && isObject(json)) {
        const inner = compare(previous, json, [...parent, name]);
        if (Object.keys(inner).length > 0) patch[name] = inner;
      } else if (JSON.stringify(previous) !== JSON.stringify(json)) {
        const path = pathText([...parent, name]);
        paths.push(path);
        // An array may be a set, into which a patch cannot write.
        if (json === undefined || (fitsPatch(json) && !(isObject(json) && Array.isArray(previous)))) patch[name] = json ?? null;
        else puts.push({ path, json });
      }
    }
    return patch;
  }

  return { patch: compare(before, after, []), puts, paths };
}
