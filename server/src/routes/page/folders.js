// Keys as folders: a folder is all keys that agree up to a `/`, a `:` or a `#`. Each part of a tuple key ends with `#`.

const ROWS_PER_PAGE = 50;
const KEYS_PER_SCAN = 1000;

/**
 * @typedef {object} Totals
 * @property {number} keys
 * @property {number} bytes The sizes of the values.
 * @property {"exact" | "at least" | "about"} precision Of `bytes`. "about" is an estimate.
 */

/** @typedef {Totals & {path: string, isFolder: boolean, expiresAt: ?number}} Row A key or a folder. */

/**
 * @typedef {object} Page
 * @property {Row[]} rows
 * @property {?string} next The `start` of the next page.
 * @property {Totals} totals Of all keys with the prefix.
 * @property {boolean} [isCounted] Whether all numbers of keys are complete.
 */

/** @type {(route: string, query: object, signal: AbortSignal) => Promise<object>} */
async function readRange(route, query, signal) {
  return await (await request(`${route}?${new URLSearchParams({ ...query, consistent: false })}`, { signal })).json();
}

/** @type {(key: string, prefix: string) => ?string} Returns the folder below `prefix` that has `key`, if any. */
function subfolderOf(key, prefix) {
  const delimiter = key.slice(prefix.length).search(/[/:#]/);
  return delimiter < 0 ? null : key.slice(0, prefix.length + delimiter + 1);
}

/** @type {(ttl: ?(number | string)) => ?number} Returns the end of a time to live, on the clock of `Date.now`. */
export const expiryOf = (ttl) => (ttl ? Date.now() + ttl * 1000 : null);

/** @type {(a: Row, b: Row) => number} Compares in the order of UTF-8. The operator `<` differs beyond U+FFFF. */
function compareRows({ path: a }, { path: b }) {
  let index = 0;
  while (index < a.length && a[index] === b[index]) index += 1;
  return (a.codePointAt(index) ?? -1) - (b.codePointAt(index) ?? -1);
}

/**
 * Returns the keys that are alone in a folder of their own name, as most tuple keys are. Makes at most one request, so
 * a key behind a large folder may be missed.
 * @type {(folders: string[], prefix: string, signal: AbortSignal) => Promise<object[]>}
 */
async function findLoneKeys(folders, prefix, signal) {
  const candidates = folders.filter((path) => path.endsWith("#"));
  if (candidates.length === 0) return [];
  const { keys, next } = await readRange("/keys", { prefix, start: candidates[0], limit: KEYS_PER_SCAN }, signal);
  const isAlone = (key, following) => (following ? !following.key.startsWith(key) : next === null);
  return keys.filter(({ key }, index) => candidates.includes(key) && isAlone(key, keys[index + 1]));
}

/**
 * Lists one page of rows. The totals lack the keys within folders.
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
export async function listPage({ prefix, start }, signal) {
  const page = Object.entries({ prefix, limit: ROWS_PER_PAGE + 1, ...(start !== null && { start }) });
  const query = [...page, ["delimiter", "/"], ["delimiter", ":"], ["delimiter", "#"]];
  const { keys: plainKeys, folders: allFolders = [], next } = await readRange("/keys", query, signal);
  const keys = [...plainKeys, ...(await findLoneKeys(allFolders, prefix, signal))];
  const folders = allFolders.filter((path) => !keys.some(({ key }) => key === path));
  const rows = [
    ...keys.map(({ key, size, ttl }) => ({ path: key, isFolder: false, keys: 1, bytes: size, precision: "exact", expiresAt: expiryOf(ttl) })),
    ...folders.map((path) => ({ path, isFolder: true, keys: 0, bytes: 0, precision: "at least", expiresAt: null })),
  ].sort(compareRows);
  const isWhole = start === null && next === null && rows.every(({ precision }) => precision === "exact");
  const totals = {
    keys: sum(rows.map(({ keys }) => keys)),
    bytes: sum(rows.map(({ bytes }) => bytes)),
    precision: isWhole ? "exact" : "at least",
  };
  return { rows: rows.slice(0, ROWS_PER_PAGE), next: rows[ROWS_PER_PAGE]?.path ?? null, totals };
}

/** @type {(page: Page, prefix: string) => [string, Totals][]} Returns the totals that lack keys, by prefix. */
function incompleteTotals(page, prefix) {
  const all = [[prefix, page.totals], ...page.rows.map((row) => [row.path, row])];
  return all.filter(([, { precision }]) => precision !== "exact");
}

/**
 * Completes the numbers of keys, and the sizes of up to `keysMax` keys. One request at a time leaves the browser's
 * other connections free.
 * @type {(page: Page, prefix: string, signal: AbortSignal, keysMax: number) => Promise<void>}
 */
export async function completeTotals(page, prefix, signal, keysMax) {
  if (page.totals.precision === "exact") return;
  const count = async (path) => (await readRange("/count", { prefix: path }, signal)).count;
  page.totals.keys = await count(prefix);
  await measureSizes(page, prefix, signal, keysMax);
  for (const row of page.rows.filter(({ precision }) => precision !== "exact")) row.keys = await count(row.path);
}

/**
 * Completes the totals by listing all keys with the prefix.
 * @param {Page} page
 * @param {string} prefix
 * @param {AbortSignal} signal
 * @param {number} keysMax Beyond this number of keys the totals stay as they are.
 * @param {(keys: number) => void} [onProgress]
 */
export async function measureSizes(page, prefix, signal, keysMax, onProgress) {
  const incomplete = incompleteTotals(page, prefix);
  if (incomplete.length === 0 || page.totals.keys > keysMax) return;
  const measured = new Map(incomplete.map(([path]) => [path, { keys: 0, bytes: 0, precision: "exact" }]));
  let [bound, listed] = [{}, 0];
  while (bound) {
    const { keys, next } = await readRange("/keys", { prefix, limit: KEYS_PER_SCAN, ...bound }, signal);
    for (const { key, size } of keys) {
      for (const totals of [measured.get(prefix), measured.get(subfolderOf(key, prefix))].filter(Boolean)) {
        totals.keys += 1;
        totals.bytes += size;
      }
    }
    listed += keys.length;
    if (listed > keysMax) return;
    onProgress?.(listed);
    bound = next === null ? null : { after: next };
  }
  for (const [path, totals] of incomplete) Object.assign(totals, measured.get(path));
}

/**
 * Gives the incomplete totals of `page` the mean size that was measured for `earlier`.
 * @type {(page: Page, prefix: string, earlier: Page) => void}
 */
export function keepSizes(page, prefix, earlier) {
  const known = new Map([[prefix, earlier.totals], ...earlier.rows.map((row) => [row.path, row])]);
  for (const [path, totals] of incompleteTotals(page, prefix)) {
    const { keys, bytes, precision } = known.get(path) ?? {};
    if (keys > 0 && precision !== "at least") Object.assign(totals, { bytes: totals.keys * (bytes / keys), precision: "about" });
  }
}
