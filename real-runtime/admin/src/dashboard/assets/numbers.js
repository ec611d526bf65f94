// Formats numbers with units, and times in the browser's time zone.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const two = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const three = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

export const count = n => (Number.isFinite(n) ? whole.format(n) : "–");
export const plural = (n, what) => `${count(n)} ${what}${n === 1 ? "" : "s"}`;
export const rate = n => (Number.isFinite(n) ? `${n < 10 ? three.format(n) : short(n)}/s` : "–");
/** Formats a rate per second in the unit that suits a slow sensor. */
export function frequency(n) {
  if (!(n < 0.95)) return n < 10 ? `${two.format(n)}/s` : rate(n);
  if (n * 60 >= 0.95) return `${two.format(n * 60)}/min`;
  return n * 3600 >= 0.5 ? `${whole.format(n * 3600)}/h` : "0";
}
export const percent = part =>
  Number.isFinite(part)
    ? `${part < 0.0995 ? three.format(Math.round(part * 1000) / 10) : whole.format(part * 100)} %`
    : "–";

/** Formats a number: up to five digits in full, larger numbers in thousands or millions. */
export function short(n) {
  if (!Number.isFinite(n)) return "–";
  return n < 99999.5
    ? whole.format(n)
    : n < 999500
      ? `${whole.format(n / 1e3)}k`
      : `${three.format(n / 1e6)}M`;
}

/** Formats a measured number without the rounding errors of binary arithmetic. */
export const exact = n => `${Number(n.toPrecision(14))}`;

const compact = new Intl.NumberFormat("en", { notation: "compact" });
/** An axis label, such as 2.5k. */
export const mark = n => compact.format(n).replace("K", "k");

export function bytes(n) {
  if (!Number.isFinite(n)) return "–";
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (n >= 1000 && unit < units.length - 1) {
    n /= 1024;
    unit++;
  }
  return `${three.format(n)} ${units[unit]}`;
}

/** Formats a latency given in microseconds. */
export function latency(us) {
  if (!Number.isFinite(us)) return "–";
  return us < 995
    ? `${two.format(us)} µs`
    : us < 995e3
      ? `${two.format(us / 1e3)} ms`
      : `${two.format(us / 1e6)} s`;
}

/** Formats a duration given in seconds. */
export function duration(s) {
  if (!Number.isFinite(s)) return "–";
  const [size, unit] = [
    [86400, "d"],
    [3600, "h"],
    [60, "min"],
    [1, "s"],
  ].find(([size]) => s >= size * (size === 1 ? 0 : 2)) ?? [1, "s"];
  return `${Math.floor(s / size)} ${unit}`;
}

/** Formats an age given in seconds. */
export const ago = s => (!Number.isFinite(s) ? "–" : s < 1 ? "now" : `${duration(s)} ago`);

const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit" });
const seconds = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const day = new Intl.DateTimeFormat("en-GB", {
  day: "numeric",
  month: "short",
  hour: "2-digit",
  minute: "2-digit",
});
const calendar = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

export const date = ms => calendar.format(ms);
export const moment = ms => `${date(ms)}, ${time(ms)}`;
export const fullMoment = ms => `${date(ms)} ${new Date(ms).getFullYear()}, ${time(ms)}`;
export const time = ms => seconds.format(ms);
/** Formats a start time: the time of day, with the date unless that is today. */
export const since = ms =>
  (new Date(ms).toDateString() === new Date().toDateString() ? clock : day).format(ms);

/** A time in UTC, or quoted text, which may be a topic or a payload that looks like a time. */
const UTC_OR_QUOTED = /"(?:[^"\\]|\\.)*"|\b(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/g;

/**
 * Converts the times in a node's text to the browser's time zone.
 * @param {string} text
 */
export const withLocalTimes = text =>
  text.replace(UTC_OR_QUOTED, (match, utc) => {
    const at = new Date(utc);
    if (Number.isNaN(at.getTime())) return match;
    return at.getFullYear() === new Date().getFullYear() ? moment(at) : fullMoment(at);
  });

/** Joins items as in prose: "1", "1 and 2", "1, 2 and 3". */
export const listed = items =>
  items.length < 2 ? items.join("") : `${items.slice(0, -1).join(", ")} and ${items.at(-1)}`;
