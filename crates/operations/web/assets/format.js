// Quantities and names as text.

/** @param {number} value */
function short(value) {
  return value >= 100 ? Math.round(value) : Number(value.toFixed(1));
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(6, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${short(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** @param {number} value */
export function speed(value) {
  return `${bytes(value)}/s`;
}

/** @param {number} value */
export function microseconds(value) {
  if (value < 1e3) return `${short(value)} µs`;
  return value < 1e6 ? `${short(value / 1e3)} ms` : `${short(value / 1e6)} s`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${short(seconds / 3600)} h`;
}

/** @param {number} number @param {string} noun */
export function count(number, noun) {
  return `${number} ${noun}${number === 1 ? "" : "s"}`;
}

/** The browser's local time, with the date unless it is today. @param {number | string} when */
export function time(when) {
  const date = new Date(when);
  const day = date.toDateString() === new Date().toDateString() ? "" : `${date.toDateString().slice(4, 10)} `;
  return day + date.toTimeString().slice(0, 8);
}

/** @param {string} kind */
export function kindName(kind) {
  return kind === "filesystem" ? "file system" : kind;
}

/** @param {string} text */
export function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
