// The active alerts, the limits that requests have met, and the cluster's health in a few words.

import { byId, html, render } from "./dom.js";
import { duration, plural } from "./format.js";
import { hasMetricsOff, stateOf } from "./nodes.js";

const LIMITS_SHOWN = 5;
const COMMANDS_SHOWN = 5;
const TROUBLED_SHOWN = 5;
const LIMIT_TITLES = {
  collection_nearly_full: "Collection nearly full",
  collection_full: "Collection full",
  script_too_large: "Script refused",
  value_too_large: "Value too large",
  strong_value_too_large: "Value too large",
  key_too_long: "Key too long",
  too_many_arguments: "Too many arguments",
  body_too_large: "HTTP body too large",
  cross_partition: "Colocation needed",
};
/** What a NodeDown alert says about one member, and the same about several. */
const ABSENCES = new Map([
  [" does not answer", " do not answer"],
  [" was stopped but is still in the ring", " were stopped but are still in the ring"],
]);
const TROUBLE = ["critical", "warning"];

const names = new Intl.ListFormat("en");
/** The ids of the buttons whose details are shown. */
const opened = new Set();
let latest;

/** An alert waits until its condition has lasted, so a node can be in trouble without one. Sizes say nothing of it. */
function troubledWithoutAlert({ machine_alerts: alerts, members, starting }) {
  if (starting) return [];
  const named = new Set(alerts.filter((alert) => alert.name !== "SizeLimit").flatMap((alert) => alert.nodes));
  return members.filter((member) => TROUBLE.includes(stateOf(member).tone) && !named.has(member.node));
}

/** No alert covers errors, because most are the caller's. But a cluster that fails most requests is of no use. */
const failsMost = ({ totals }) => totals.errors_per_s >= 1 && 2 * totals.errors_per_s > totals.requests_per_s;

export function healthOf(snapshot) {
  const { machine_alerts: alerts, members, starting } = snapshot;
  if (starting && !alerts.length) return { tone: "info", label: "Starting" };
  const tones = [...alerts.map((alert) => alert.severity), ...members.map((member) => stateOf(member).tone)];
  const tone = TROUBLE.find((each) => tones.includes(each));
  if (!tone && failsMost(snapshot)) return { tone: "warning", label: "Most requests fail" };
  if (!tone) return { tone: "good", label: "Healthy" };
  const isDegraded = troubledWithoutAlert(snapshot).length > 0;
  const parts = [isDegraded && "Degraded", alerts.length > 0 && plural(alerts.length, "alert")];
  return { tone, label: parts.filter(Boolean).join(" · ") };
}

/** The nodes write commands and settings between backticks. */
const sentenceOf = (text) =>
  html("bdi", {}, text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html("code", {}, part) : part)));

const absenceOf = (alert) =>
  alert.name === "NodeDown" && [...ABSENCES.keys()].find((phrase) => alert.summary.includes(phrase));

/** One sentence for several absent machines. A machine that has lost only some workers is named by those. */
function absent(alerts, phrase) {
  const subjectsOf = ({ summary, machine, nodes }) => (summary.startsWith(machine + phrase) ? [machine] : nodes);
  const shown = ({ type, value }) => (type === "element" ? html("bdi", {}, value) : value);
  return html("span", {}, names.formatToParts(alerts.flatMap(subjectsOf)).map(shown), ABSENCES.get(phrase));
}

function description(oldest, alerts) {
  const others = alerts.filter((alert) => alert !== oldest);
  if (!others.length) return sentenceOf(oldest.summary);
  if (absenceOf(oldest)) return absent(alerts, absenceOf(oldest));
  return [
    sentenceOf(oldest.summary),
    html("span", {}, "Also on ",
      others.map((alert, index) => [index > 0 && ", ", html("bdi", { title: alert.summary }, alert.machine)])),
  ];
}

/** One banner for the machines that have the same alert, so that a dead zone does not fill the window. */
function alertNotice(alerts, timestamp) {
  const [oldest] = alerts.toSorted((one, other) => Date.parse(one.since) - Date.parse(other.since));
  const age = duration((Date.parse(timestamp) - Date.parse(oldest.since)) / 1000);
  return html("p", { class: `notice ${oldest.severity}` },
    html("strong", {}, oldest.name),
    description(oldest, alerts),
    html("small", {}, `${oldest.severity} · `,
      alerts.length > 1 ? plural(alerts.length, "machine") : html("bdi", {}, oldest.machine), ` · for ${age}`));
}

/** Refusals are remembered for a long time, so several share one notice until it is opened. */
function limitNotices(limits) {
  const notices = limits.slice(0, LIMITS_SHOWN).map(({ limit, summary }) =>
    html("p", { class: "notice warning" }, html("strong", {}, LIMIT_TITLES[limit]), sentenceOf(summary)));
  if (limits.length > LIMITS_SHOWN) {
    notices.push(html("p", { class: "notice info" },
      `${limits.length - LIMITS_SHOWN} more like these are listed by `, html("code", {}, "dynacache cluster status")));
  }
  if (limits.length < 2) return notices;
  const titles = [...new Set(limits.map(({ limit }) => LIMIT_TITLES[limit]))];
  return [
    html("p", { class: "notice warning" },
      html("strong", {}, `${limits.length} limits were met`),
      html("span", {}, titles.join(" · ")),
      html("button", { id: "limits", "aria-expanded": opened.has("limits") }, "Details")),
    ...(opened.has("limits") ? notices : []),
  ];
}

/** Refused commands are the callers' errors, so they raise no alert. Several share one notice until it is opened. */
function refusalNotices(refused) {
  const shown = refused.slice(0, COMMANDS_SHOWN);
  const notices = shown.map(({ summary }) =>
    html("p", { class: "notice info" }, html("strong", {}, "Command refused"), sentenceOf(summary)));
  if (refused.length < 2) return notices;
  const commands = shown.map(({ command }, index) => [index > 0 && " · ", html("code", {}, command)]);
  return [
    html("p", { class: "notice info" },
      html("strong", {}, `${refused.length} Redis commands were refused`),
      html("span", {}, commands,
        refused.length > shown.length && [" · more in ", html("code", {}, "dynacache cluster status")]),
      html("button", { id: "refusals", "aria-expanded": opened.has("refusals") }, "Details")),
    ...(opened.has("refusals") ? notices : []),
  ];
}

function troubleNotice(troubled) {
  const named = troubled.slice(0, TROUBLED_SHOWN).map((member, index) =>
    [index > 0 && ", ", html("bdi", {}, member.node), ` (${stateOf(member).label.toLowerCase()})`]);
  return html("p", { class: "notice warning" },
    html("strong", {}, `Trouble on ${plural(troubled.length, "node")}`),
    html("span", {}, named, troubled.length > TROUBLED_SHOWN && " and others", ". No alert has been raised yet."));
}

export function showAlerts(snapshot) {
  latest = snapshot;
  const { machine_alerts: alerts, limits = [], members, timestamp } = snapshot;
  // The notices about limits say what a SizeLimit alert says, and also name the keys.
  const shown = alerts.filter((alert) => alert.name !== "SizeLimit" || !limits.length);
  const groups = Map.groupBy(shown, (alert) => absenceOf(alert) || alert.name);
  const notices = [...groups.values()].map((same) => alertNotice(same, timestamp));
  if (snapshot.starting) {
    notices.push(html("p", { class: "notice info" },
      html("strong", {}, "This node is starting"),
      html("span", {}, "It may not have reached the other nodes yet.")));
  }
  const troubled = troubledWithoutAlert(snapshot);
  if (troubled.length) notices.push(troubleNotice(troubled));
  if (failsMost(snapshot)) {
    notices.push(html("p", { class: "notice warning" },
      html("strong", {}, "Most requests fail"),
      sentenceOf("The clients' logs have the errors, and the metric `errors_total` has their kinds.")));
  }
  notices.push(...limitNotices(limits));
  const unmeasured = members.filter(hasMetricsOff).length;
  if (unmeasured) {
    notices.push(html("p", { class: "notice info" },
      html("strong", {}, `Metrics are off on ${plural(unmeasured, "node")}`),
      html("span", {}, "Totals and alerts leave out nodes that have observability.metrics = false.")));
  }
  render(byId("alerts"),
    notices.length ? notices : html("p", { class: "notice good" }, "No active alerts"),
    refusalNotices(snapshot.refused_commands));
}

byId("alerts").addEventListener("click", ({ target }) => {
  if (!target.matches("button")) return;
  if (!opened.delete(target.id)) opened.add(target.id);
  showAlerts(latest);
});
