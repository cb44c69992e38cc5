// The cards that chart the cluster's totals over time. The nodes' history fills in what this page has not seen.

import { Chart, binaryTicks, decimalTicks } from "./chart.js";
import { byId, facts, html, render } from "./dom.js";
import { bytes, compact, count, duration, milliseconds, perSecond, percent, rate } from "./format.js";

const HISTORY_MS = 15 * 60 * 1000;
const GAP_MS = 4000;
const SHORTER_SPANS_MS = [10, 20, 30, 60, 120, 180, 240, 360, 480, 600].map((seconds) => 1000 * seconds);

const CARDS = {
  throughput: {
    headline: (totals) => [rate(totals.requests_per_s), "requests/s"],
    series: [
      { name: "Reads", color: "color-0", value: (totals) => totals.reads_per_s },
      { name: "Writes", color: "color-1", value: (totals) => totals.writes_per_s },
      { name: "Errors", color: "critical", value: (totals) => totals.errors_per_s, hidesZero: true },
    ],
    ticks: (highest) => decimalTicks(highest, 1),
    tick: (value) => `${compact(value)}/s`,
    format: rate,
  },
  latency: {
    headline: (totals) => [milliseconds(totals.latency_ms.p99), "p99 in the nodes"],
    series: [
      { name: "p50", color: "color-1", value: (totals) => totals.latency_ms.p50 },
      { name: "p95", color: "color-0", value: (totals) => totals.latency_ms.p95 },
      { name: "p99", color: "color-2", value: (totals) => totals.latency_ms.p99 },
    ],
    ticks: decimalTicks,
    format: milliseconds,
    idle: "No requests",
  },
  "hit-ratio": {
    headline: (totals) => [percent(totals.hit_ratio), `${rate(totals.misses_per_s)} misses/s`],
    series: [{ name: "Reads that hit", color: "color-1", value: (totals) => totals.hit_ratio }],
    ticks: () => [0, 0.25, 0.5, 0.75, 1],
    format: percent,
    idle: "No reads",
  },
  memory: {
    headline: (totals) => [bytes(totals.memory_used_bytes), `of ${bytes(totals.memory_limit_bytes)}`],
    series: [{ name: "Used by all stores", color: "color-2", value: (totals) => totals.memory_used_bytes }],
    ticks: binaryTicks,
    format: bytes,
  },
  repair: {
    headline: (totals) => [count(totals.hints_pending), totals.hints_pending === 1 ? "hint pending" : "hints pending"],
    series: [{ name: "Hints for absent owners", color: "color-3", value: (totals) => totals.hints_pending }],
    ticks: (highest) => decimalTicks(highest, 1),
    tick: compact,
    format: count,
    details: (totals) => ({
      "Hints delivered": count(totals.hints_delivered),
      "Hints lost": count(totals.hints_lost),
      "Read repairs": count(totals.read_repairs),
      "Keys synchronized": count(totals.repaired_keys),
    }),
  },
};

const history = [];

const cards = Object.entries(CARDS).map(([id, card]) => ({
  card,
  headline: byId(id).appendChild(html("p", { class: "headline" })),
  chart: new Chart(byId(id), card),
  details: card.details && byId(id).appendChild(html("dl", { class: "facts" })),
}));

/** Draw the selected range, or a shorter one that holds the whole history of a young cluster. */
export function drawTrends() {
  const selectedMs = 1000 * byId("range").querySelector(":checked").value;
  const knownMs = history.length ? Date.now() - history[0].time : 0;
  const spanMs = Math.min(selectedMs, ...SHORTER_SPANS_MS.filter((each) => each > knownMs));
  for (const { chart } of cards) chart.show(history, Date.now(), spanMs);
}

/** Whether the page has not been watching: it has just opened, was hidden, or could not reach its node. */
export const hasGap = () => !history.length || Date.now() - history.at(-1).time > GAP_MS;

export function fillGap(past) {
  const [since, aheadMs] = [history.at(-1)?.time ?? 0, Date.now() - Date.parse(past.timestamp)];
  const gapMs = GAP_MS + 1000 * past.interval_s;
  for (const { timestamp, totals, missing_nodes: missing } of past.samples) {
    const time = Date.parse(timestamp) + aheadMs;
    if (time > since) history.push({ time, totals, gapMs, isPartial: missing > 0 });
  }
}

/** `isPartial`: the totals lack a node that is running. */
export function showTotals(totals, isPartial) {
  history.push({ time: Date.now(), totals, gapMs: GAP_MS, isPartial });
  while (history[0].time < Date.now() - HISTORY_MS) history.shift();
  for (const { card, headline, details } of cards) {
    const [figure, caption] = card.headline(totals);
    render(headline, html("b", {}, figure), caption);
    if (details) render(details, facts(card.details(totals)));
  }
  render(byId("traffic"), facts({
    "Entries, with replicas": count(totals.entries),
    Evictions: perSecond(totals.evictions_per_s),
    Repairs: perSecond(totals.repairs_per_s),
    Connections: count(totals.connections),
    "Network in": `${bytes(totals.received_bytes_per_s)}/s`,
    "Network out": `${bytes(totals.sent_bytes_per_s)}/s`,
    "Last backup": totals.last_backup_age_s === null ? "never" : `${duration(totals.last_backup_age_s)} ago`,
  }));
}

byId("range").addEventListener("change", drawTrends);
