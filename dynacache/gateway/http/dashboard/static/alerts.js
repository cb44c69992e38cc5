// The active alerts, and the cluster's health in a few words.

import { byId, html, render } from "./dom.js";
import { duration, plural } from "./format.js";
import { hasMetricsOff, stateOf } from "./nodes.js";

export function healthOf({ alerts, members }) {
  const tones = [...alerts.map((alert) => alert.severity), ...members.map((member) => stateOf(member).tone)];
  const tone = ["critical", "warning"].find((each) => tones.includes(each));
  if (!tone) return { tone: "good", label: "Healthy" };
  return { tone, label: alerts.length ? plural(alerts.length, "alert") : "Degraded" };
}

export function showAlerts({ alerts, members, timestamp }) {
  const notices = alerts.map((alert) => {
    const age = duration((Date.parse(timestamp) - Date.parse(alert.since)) / 1000);
    return html("p", { class: `notice ${alert.severity}` },
      html("strong", {}, alert.name),
      html("bdi", {}, alert.summary),
      html("small", {}, `${alert.severity} · `, html("bdi", {}, alert.node), ` · for ${age}`));
  });
  const unmeasured = members.filter(hasMetricsOff).length;
  if (unmeasured) {
    notices.push(html("p", { class: "notice info" },
      html("strong", {}, `Metrics are off on ${plural(unmeasured, "node")}`),
      html("span", {}, "Totals and alerts leave out nodes that have observability.metrics = false.")));
  }
  render(byId("alerts"), notices.length ? notices : html("p", { class: "notice good" }, "No active alerts"));
}
