const byteUnits = ["B", "KiB", "MiB", "GiB", "TiB"];
const timeUnits = [
  ["d", 86_400],
  ["h", 3600],
  ["m", 60],
] as const;

export function count(n: number, noun: string) {
  return `${n.toLocaleString("en-US")} ${noun}${n === 1 ? "" : "s"}`;
}

export function round(value: number) {
  return String(Number(value.toPrecision(3)));
}

export function formatBytes(bytes: number) {
  const exponent = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), byteUnits.length - 1);
  return `${round(bytes / 1024 ** exponent)} ${byteUnits[exponent]}`;
}

/** Parses a size of the API, such as 512MiB. */
export function parseBytes(text: string) {
  return Number.parseFloat(text) * 1024 ** Math.max(byteUnits.indexOf(text.replace(/^[\d.]+/, "")), 0);
}

export function formatDuration(milliseconds: number) {
  const seconds = Math.abs(milliseconds) / 1000;
  const [unit, size] = timeUnits.find(([, size]) => seconds >= size) ?? ["s", 1];
  return `${Math.floor(seconds / size)}${unit}`;
}

/** Formats a length in up to two units, as in 4m38s. */
export function formatSeconds(seconds: number) {
  const units = [...timeUnits, ["s", 1] as const];
  const [[unit, size] = ["s", 1], next] = units.filter(([, size]) => seconds >= size);
  const rest = next ? Math.floor((seconds % size) / next[1]) : 0;
  return `${Math.floor(seconds / size)}${unit}${rest > 0 ? `${rest}${next?.[0]}` : ""}`;
}

export function formatClock(time: string | number) {
  return new Date(time).toTimeString().slice(0, 8);
}

/** Formats a time in the browser's zone, as in 2026-03-01 12:00:00. */
export function formatDateTime(time: string | number) {
  const date = new Date(time);
  const day = [date.getMonth() + 1, date.getDate()].map((n) => String(n).padStart(2, "0"));
  return `${date.getFullYear()}-${day.join("-")} ${formatClock(time)}`;
}

/** Names a day in the browser's zone, as in "Yesterday" or "Sunday, March 1". */
export function formatDay(time: string | number) {
  const noon = (date: Date) => date.setHours(12, 0, 0, 0);
  const age = Math.round((noon(new Date()) - noon(new Date(time))) / 86_400_000);
  const style = { weekday: "long", month: "long", day: "numeric" } as const;
  return ["Today", "Yesterday"][age] ?? new Date(time).toLocaleDateString("en-US", style);
}

/** Turns a status such as OutOfSync into "Out of sync". */
export function humanize(word: string) {
  return (
    word.charAt(0).toUpperCase() +
    word
      .slice(1)
      .replace(/([a-z])([A-Z])/g, "$1 $2")
      .toLowerCase()
  );
}

export function matches(search: string, ...fields: (string | undefined)[]) {
  return fields.join(" ").toLowerCase().includes(search.trim().toLowerCase());
}
