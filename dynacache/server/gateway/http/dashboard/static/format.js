// Numbers as text. A missing number is shown as a dash.

export const MISSING = "–";

const orMissing = (format) => (value) => (value == null ? MISSING : format(value));
const numbers = (options) => orMissing(new Intl.NumberFormat("en", options).format);
const threeDigits = numbers({ maximumSignificantDigits: 3 });
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export const count = numbers({ maximumFractionDigits: 0 });
export const compact = numbers({ notation: "compact", maximumSignificantDigits: 3 });
export const percent = numbers({ style: "percent", maximumFractionDigits: 1 });
export const rate = orMissing((value) => (value < 10 ? threeDigits(Math.round(value * 100) / 100) : count(value)));
export const perSecond = orMissing((value) => `${rate(value)}/s`);
export const milliseconds = orMissing((value) => `${threeDigits(value)} ms`);
export const plural = (amount, noun) => `${count(amount)} ${noun}${amount === 1 ? "" : "s"}`;
export const clock = (time) => new Date(time).toLocaleTimeString();
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export const bytes = orMissing((value) => {
  const unit = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), BYTE_UNITS.length - 1);
  const scaled = value / 1024 ** unit;
  return `${scaled < 100 ? threeDigits(scaled) : count(scaled)} ${BYTE_UNITS[unit]}`;
});

export const duration = orMissing((seconds) => {
  const [size, unit] = [[86400, "days"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(Math.max(0, seconds) / size)} ${unit}`;
});

/** A key as the lookup form takes it. The node has already written bytes that are not UTF-8 as \x80 to \xff. */
export const typedKey = (key) =>
  key.replace(/[\x00-\x1f\x7f]|\\(?=x[0-9a-fA-F]{2})(?!x[89a-f][0-9a-f])/g,
    (character) => `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`);

/** A typed key as a query parameter, in which \xNN stands for one byte. */
export const keyParameter = (typed) => encodeURIComponent(typed.toWellFormed()).replace(/%5Cx([0-9a-fA-F]{2})/g, "%$1");
