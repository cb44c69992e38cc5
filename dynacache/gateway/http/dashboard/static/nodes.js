// The ring and the table of members.

import { badge, bar, byId, html, render, svg, table } from "./dom.js";
import { MISSING, bytes, count, duration, milliseconds, percent, plural, rate, sentence } from "./format.js";

const COLORS = 6;
const COLUMNS = ["Node", "State", "Share", "Requests/s", "p99", "Hit ratio", "Memory", "Uptime"];

export const hasMetricsOff = (member) => Boolean(member.error?.includes("observability.metrics"));

const isUp = (member) => member.metrics !== null || hasMetricsOff(member);
const colorOf = (member, index) => (isUp(member) ? `color-${index % COLORS}` : `absent ${stateOf(member).tone}`);

/** A member's liveness, ring membership and readiness in one word. */
export function stateOf(member) {
  if (member.state === "dead") return { tone: "critical", label: "Down" };
  if (member.state === "left") return { tone: "warning", label: "Stopped" };
  if (member.state === "suspect") return { tone: "warning", label: "Suspect" };
  if (!isUp(member)) return { tone: "warning", label: "No answer" };
  if (member.metrics?.disk_failed) return { tone: "critical", label: "Disk failed" };
  if (member.place !== "normal") return { tone: "info", label: sentence(member.place) };
  if (member.warming_partitions) return { tone: "info", label: "Warming" };
  if (member.metrics && !member.ready) return { tone: "warning", label: "Not ready" };
  return { tone: "good", label: "Up" };
}

function ring(members) {
  const gap = members.filter((member) => member.share).length > 1 ? Math.min(0.008, 0.2 / members.length) : 0;
  let start = 0;
  const arcs = members.map((member, index) => {
    const arc = svg("circle", {
      class: colorOf(member, index),
      r: 42,
      pathLength: 1,
      transform: `rotate(${360 * (start + gap / 2) - 90})`,
      "stroke-dasharray": `${Math.max(0, member.share - gap)} 1`,
    }, svg("title", {}, `${member.node}: ${stateOf(member).label}, ${plural(member.partitions, "partition")}`));
    start += member.share;
    return arc;
  });
  const up = members.filter(isUp).length;
  return svg("svg", { viewBox: "-50 -50 100 100", role: "img", "aria-label": `${up} of ${members.length} nodes up` },
    arcs,
    svg("text", { class: "figure", y: 3 }, `${up}/${members.length}`),
    svg("text", { y: 15 }, "nodes up"));
}

function row(member, index) {
  const { metrics } = member;
  const { tone, label } = stateOf(member);
  const where = [member.address === member.node ? "" : member.address, member.zone].filter(Boolean).join(" · ");
  return [
    [html("i", { class: `swatch ${colorOf(member, index)}` }), html("bdi", {}, member.node), html("small", {}, where)],
    [
      html("span", { title: member.error ?? "" }, badge(tone, label)),
      member.warming_partitions > 0 && html("small", {}, `${plural(member.warming_partitions, "partition")} left`),
    ],
    percent(member.share),
    rate(metrics?.requests_per_s),
    milliseconds(metrics?.latency_ms.p99),
    percent(metrics?.hit_ratio),
    metrics
      ? html("span", { title: `of ${bytes(metrics.memory_limit_bytes)}` },
        bytes(metrics.memory_used_bytes), bar(metrics.memory_used_bytes / metrics.memory_limit_bytes))
      : MISSING,
    duration(member.uptime_s),
  ];
}

export function showNodes({ cluster, members }) {
  render(byId("placement"),
    `${count(cluster.partition_count)} partitions · replication factor ${cluster.replication_factor}`);
  render(byId("ring"), ring(members));
  const hasDisks = members.some((member) => member.metrics?.disk_bytes);
  const disk = ({ metrics }) => (metrics?.disk_bytes ? bytes(metrics.disk_bytes) : MISSING);
  const rows = members.map((member, index) => [...row(member, index), ...(hasDisks ? [disk(member)] : [])]);
  render(byId("members"), table(hasDisks ? [...COLUMNS, "Disk"] : COLUMNS, rows));
}
