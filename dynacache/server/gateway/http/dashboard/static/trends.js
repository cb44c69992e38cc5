// The cards that chart the cluster's totals over time. The nodes' history fills in what this page has not seen.

import { Chart, binaryTicks, decimalTicks } from "./chart.js";
import { byId, facts, html, render } from "./dom.js";
import { bytes, compact, count, duration, milliseconds, perSecond, percent, rate } from "./format.js";

const HISTORY_MS = 15 * 60 * 1000;
const GAP_MS = 4000;
const RECORDED_MS = 8000;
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
    note: "The limit is the room for entries. If the processes have a memory limit, it is what they leave free.",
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
      "Reads that found siblings": count(totals.conflict_reads),
      "Siblings created": count(totals.siblings_created),
      "Siblings resolved": count(totals.siblings_resolved),
    }),
  },
};

let history = [];
let isHistoryDue = false;
/** When the nodes will have recorded all of the last period in which the page lacked one of them. */
let completeAt = Infinity;

const cards = Object.entries(CARDS).map(([id, card]) => ({
  card,
  headline: byId(id).appendChild(html("p", { class: "headline" })),
  chart: new Chart(byId(id), card),
  details: card.details && byId(id).appendChild(html("dl", { class: "facts" })),
}));
for (const [id, { note }] of Object.entries(CARDS)) if (note) byId(id).append(html("p", { class: "muted" }, note));

/** Draw the selected range, or a shorter one that holds the whole history of a young cluster. */
export function drawTrends() {
  const selectedMs = 1000 * byId("range").querySelector(":checked").value;
  const knownMs = history.length ? Date.now() - history[0].time : 0;
  const spanMs = Math.min(selectedMs, ...SHORTER_SPANS_MS.filter((each) => each > knownMs));
  for (const { chart } of cards) chart.show(history, Date.now(), spanMs);
}

/**
 * Whether the nodes may know more than this page. It has just opened, was hidden or could not reach its node, or the
 * nodes that it lacked for a while are back.
 */
export const wantsHistory = () => isHistoryDue;

/** Add what the nodes remember wherever the page has no totals, or only partial ones. */
export function mergeHistory(past) {
  const aheadMs = Date.now() - Date.parse(past.timestamp);
  const intervalMs = 1000 * past.interval_s;
  const gapMs = GAP_MS + intervalMs;
  for (const { timestamp, totals, missing_nodes: missing, absent_nodes: absent } of past.samples) {
    const isPartial = missing > 0;
    const sample = { time: Date.parse(timestamp) + aheadMs, totals, gapMs, isPartial, isFault: absent > 0 };
    const isCovered = (each) => isWithin(each, sample, intervalMs / 2);
    if (!isPartial) {
      sample.isFault ||= history.some((each) => each.isFault && isCovered(each));
      history = history.filter((each) => !(each.isPartial && isCovered(each)));
    }
    if (!history.some(isCovered)) history.push(sample);
    else if (sample.isFault) history.findLast(isCovered).isFault = true;
  }
  history.sort((one, other) => one.time - other.time);
  isHistoryDue = false;
}

const isWithin = (one, other, ms) => Math.abs(one.time - other.time) <= ms;

/** The totals are those of `counted` nodes, and `running` nodes may be serving. `isFault`: a node is away. */
export function showTotals(totals, counted, running, isFault) {
  const isPartial = counted < running;
  const time = Date.now();
  if (!history.length || time - history.at(-1).time > GAP_MS) isHistoryDue = true;
  if (isPartial) completeAt = time + RECORDED_MS;
  if (time >= completeAt) [isHistoryDue, completeAt] = [true, Infinity];
  history.push({ time, totals, gapMs: GAP_MS, isPartial, isFault });
  while (history[0].time < Date.now() - HISTORY_MS) history.shift();
  for (const { card, headline, details } of cards) {
    const [figure, caption] = card.headline(totals);
    render(headline, html("b", {}, figure), caption, isPartial && html("small", {}, ` · ${counted} of ${running} nodes`));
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
