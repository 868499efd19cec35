// Numbers as text, in the units of `larder stats`.

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const time = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });

/** @param {number} value */
export const compact = (value) => short.format(value).replace("K", "k");

/** @param {number} value */
export function count(value) {
  if (value < 10) return String(Number(value.toFixed(1)));
  return value < 100_000 ? whole.format(value) : compact(value);
}

/** @type {(value: number, noun: string) => string} */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @type {(value: number, step: number, units: string[]) => string} */
function scaled(value, step, [unit, ...larger]) {
  if (value >= 999.5 && larger.length) return scaled(value / step, step, larger);
  return `${Number(value.toFixed(value < 100 ? 1 : 0))}\u00a0${unit}`;
}

/** @param {number} value */
export const bytes = (value) => scaled(value, 1024, ["B", "KB", "MB", "GB", "TB"]);

/** @param {number} micros */
export const latency = (micros) => scaled(micros, 1000, ["µs", "ms", "s"]);

/** @param {number} share */
export const percent = (share, decimals = 1) => `${(share * 100).toFixed(decimals)}%`;

/** @param {number} seconds since 1970 */
export const clock = (seconds) => time.format(seconds * 1000);

/** @param {number} seconds */
export function age(seconds) {
  if (seconds < 60) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 86_400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} d`;
}

/** @param {Counts} counts */
export const hitRatio = ({ hits, misses }) => (hits + misses ? hits / (hits + misses) : undefined);
