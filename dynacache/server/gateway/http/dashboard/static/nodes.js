// The ring and the table of machines. A machine's row opens to show its workers.

import { badge, bar, byId, html, render, svg, table } from "./dom.js";
import { MISSING, bytes, count, duration, milliseconds, percent, plural, rate, sentence } from "./format.js";

const COLORS = 6;
const COLUMNS = ["State", "Share", "Requests/s", "p99", "Hit ratio", "Memory", "Uptime"];
const WORST_FIRST = ["critical", "warning", "info", "good"];

const opened = new Set();
const byName = new Intl.Collator("en", { numeric: true }).compare;
let latest;

export const hasMetricsOff = (member) => Boolean(member.error?.includes("observability.metrics"));

const isUp = (member) => member.metrics !== null || hasMetricsOff(member);

/** Whether the totals lack a member that may be serving requests. One that seems dead may be behind a partition. */
export const isUncounted = (member) => !isUp(member) && member.state !== "left";

/** Whether a member of the ring is stopped, suspected or taken for dead, unless this node has only just started. */
export const isAway = (member) =>
  !isUp(member) && member.state !== "alive" && member.place !== "outside" && !member.awaited;

const sum = (members, field) => members.reduce((total, member) => total + (member[field] ?? 0), 0);
const rank = (state) => WORST_FIRST.indexOf(state.tone);
const isTroubled = (group) => ["critical", "warning"].includes(group.state.tone);

/** A member's liveness, conditions, ring membership and readiness in one word. */
export function stateOf(member) {
  const { silent, hidden, isolated, saturated, slow, lagging, standby } = member.conditions ?? {};
  const isAbsent = ["dead", "left"].includes(member.state);
  // A member answers before gossip has spread its return. One that is stopping answers too, but is not ready.
  if (isAbsent && isUp(member)) {
    const isReady = member.ready || hasMetricsOff(member);
    return isReady ? { tone: "info", label: "Returning" } : { tone: "warning", label: "Not ready" };
  }
  if (member.state === "dead") return { tone: "critical", label: "Down" };
  if (member.state === "left") return { tone: "warning", label: "Stopped" };
  if (member.awaited) return { tone: "info", label: "Connecting" };
  if (isolated) return { tone: "critical", label: "Isolated" };
  if (hidden) return { tone: "warning", label: "Broken link", reporters: hidden };
  if (silent) return { tone: "warning", label: "Silent", reporters: silent };
  if (member.state === "suspect") return { tone: "warning", label: "Suspect" };
  if (!isUp(member)) return { tone: "warning", label: "No answer" };
  if (member.metrics?.disk_failed) return { tone: "critical", label: "Disk failed" };
  if (saturated) return { tone: "warning", label: "Saturated" };
  if (slow) return { tone: "warning", label: "Slow", reporters: slow };
  if (member.place !== "normal") return { tone: "info", label: sentence(member.place) };
  if (member.warming_partitions) return { tone: "info", label: "Warming" };
  if (member.metrics && !member.ready) return { tone: "warning", label: "Not ready" };
  if (lagging) return { tone: "info", label: "Lagging" };
  if (standby) return { tone: "info", label: "Standby" };
  return { tone: "good", label: "Up" };
}

/** What a row shows: a machine, or one worker. It has the state of its worst worker. */
function groupOf(name, workers, metrics, colorIndex) {
  const [state] = workers.map(stateOf).sort((one, other) => rank(one) - rank(other));
  const color = workers.some(isUp) ? `color-${colorIndex % COLORS}` : `absent ${state.tone}`;
  return { name, workers, metrics, state, color, colorIndex, share: sum(workers, "share") };
}

/** The machines by zone and name. With several zones, a color stands for a zone. */
function machinesOf({ machines, members }) {
  const byNode = new Map(members.map((member) => [member.node, member]));
  const sorted = machines.toSorted((one, other) => byName(one.zone, other.zone) || byName(one.machine, other.machine));
  const zones = [...new Set(sorted.map((each) => each.zone))];
  return sorted.map(({ machine, zone, nodes, metrics }, index) => {
    const workers = nodes.toSorted(byName).map((node) => byNode.get(node));
    const name = workers.length > 1 ? machine : nodes[0];
    const group = groupOf(name, workers, metrics, zones.length > 1 ? zones.indexOf(zone) : index);
    return { ...group, zone, id: JSON.stringify([zone, machine]) };
  });
}

function ring(machines, noun) {
  const gap = machines.filter((machine) => machine.share).length > 1 ? Math.min(0.008, 0.2 / machines.length) : 0;
  let start = 0;
  const arcs = machines.map(({ name, workers, state, color, share }) => {
    const arc = svg("circle", {
      class: color,
      r: 42,
      pathLength: 1,
      transform: `rotate(${360 * (start + gap / 2) - 90})`,
      "stroke-dasharray": `${Math.max(0, share - gap)} 1`,
    }, svg("title", {}, `${name}: ${state.label}, ${plural(sum(workers, "partitions"), "partition")}`));
    start += share;
    return arc;
  });
  const up = machines.filter((machine) => machine.workers.every(isUp)).length;
  const label = `${up} of ${machines.length} ${noun}s up`;
  return svg("svg", { viewBox: "-50 -50 100 100", role: "img", "aria-label": label },
    arcs,
    svg("text", { class: "figure", y: 3 }, `${up}/${machines.length}`),
    svg("text", { y: 15 }, `${noun}s up`));
}

/** With several zones, the colors of the ring stand for them. */
function zoneLegend(machines) {
  const zones = Map.groupBy(machines, (machine) => machine.zone);
  if (zones.size < 2) return [];
  return [...zones].map(([zone, [{ colorIndex }]]) =>
    html("li", {}, html("i", { class: `swatch color-${colorIndex % COLORS}` }),
      zone ? ["Zone ", html("bdi", {}, zone)] : "No zone"));
}

/** As in `dynacache cluster status`. A cluster that has neither zones nor the setting needs no note. */
function localReads({ local_reads: { on, requested, prevented_by: lacking }, members }) {
  const listed = (nodes) => nodes.map((node, index) => [index > 0 && ", ", html("bdi", {}, node)]);
  const zoneless = members.filter((member) => !member.zone).map((member) => member.node);
  if (on && zoneless.length) return ["Local reads are on, but these members lack --zone: ", listed(zoneless)];
  if (on) return "Local reads are on.";
  if (!requested) return zoneless.length < members.length && "Local reads are off.";
  if (lacking.length) return ["Local reads are off, because these members lack --local-reads: ", listed(lacking)];
  return "Local reads are off, until this node has heard from another member.";
}

function heading({ id, name, zone, workers, color }) {
  const [{ address }] = workers;
  const where = [address === name ? "" : address, zone && `zone ${zone}`].filter(Boolean).join(" · ");
  return html("div", id ? {} : { class: "worker" },
    html("i", { class: `swatch ${color}` }),
    html("bdi", {}, name),
    workers.length > 1
      && html("button", { "data-machine": id, "aria-expanded": opened.has(id) }, plural(workers.length, "worker")),
    html("small", {}, where));
}

function stateCell({ workers, state }) {
  const affected = workers.filter((worker) => stateOf(worker).label === state.label);
  const reporters = state.reporters ?? [];
  const warming = sum(workers, "warming_partitions");
  return [
    html("span", { title: affected[0].error ?? "" }, badge(state.tone, state.label)),
    affected.length < workers.length && html("small", {}, `${affected.length} of ${workers.length} workers`),
    reporters.length > 0
      && html("small", { title: reporters.join(", ") }, `reported by ${plural(reporters.length, "node")}`),
    warming > 0 && html("small", {}, `${plural(warming, "partition")} left`),
  ];
}

function row(group) {
  const { metrics } = group;
  const uptimes = group.workers.map((worker) => worker.uptime_s).filter((seconds) => seconds !== null);
  return [
    heading(group),
    stateCell(group),
    percent(group.share),
    rate(metrics?.requests_per_s),
    milliseconds(metrics?.latency_ms.p99),
    percent(metrics?.hit_ratio),
    metrics
      ? html("span", { title: `of ${bytes(metrics.memory_limit_bytes)}` },
        bytes(metrics.memory_used_bytes), bar(metrics.memory_used_bytes / metrics.memory_limit_bytes))
      : MISSING,
    duration(uptimes.length ? Math.min(...uptimes) : null),
  ];
}

function withWorkers(machine) {
  const shown = opened.has(machine.id) && machine.workers.length > 1 ? machine.workers : [];
  return [machine, ...shown.map((worker) => groupOf(worker.node, [worker], worker.metrics, machine.colorIndex))];
}

export function showNodes(snapshot) {
  latest = snapshot;
  const { cluster, members } = snapshot;
  const machines = machinesOf(snapshot);
  const hasWorkers = machines.length < members.length;
  const noun = hasWorkers ? "machine" : "node";
  render(byId("placement"),
    hasWorkers && `${members.filter(isUp).length} of ${members.length} workers up · `,
    `${count(cluster.partition_count)} partitions · replication factor ${cluster.replication_factor}`);
  render(byId("ring"), ring(machines, noun));
  render(byId("zones"), zoneLegend(machines));
  render(byId("local-reads"), localReads(snapshot));
  const hasDisks = members.some((member) => member.metrics?.disk_bytes);
  const disk = ({ metrics }) => (metrics?.disk_bytes ? bytes(metrics.disk_bytes) : MISSING);
  const troubledFirst = machines.toSorted((one, other) => isTroubled(other) - isTroubled(one));
  const rows = troubledFirst.flatMap(withWorkers).map((group) => [...row(group), ...(hasDisks ? [disk(group)] : [])]);
  render(byId("members"), table([sentence(noun), ...COLUMNS, ...(hasDisks ? ["Disk"] : [])], rows));
}

byId("members").addEventListener("click", ({ target }) => {
  const id = target.dataset.machine;
  if (!id) return;
  if (!opened.delete(id)) opened.add(id);
  showNodes(latest);
});
