// Polls the node while the page is visible, and shows the cluster, an outage or the request for the secret.

import { healthOf, showAlerts } from "./alerts.js";
import { ApiError, forgetSecret, get, hasSecret, setSecret } from "./api.js";
import { badge, byId, html, render } from "./dom.js";
import { clock, sentence } from "./format.js";
import { showHotKeys } from "./hot.js";
import { isAway, isUncounted, showNodes } from "./nodes.js";
import { drawTrends, mergeHistory, showTotals, wantsHistory } from "./trends.js";

const INTERVAL_MS = 1000;
const NO_TOTALS = { latency_ms: {} };
const MALFORMED = [400, 431];
const THEME = "dynacache.theme";

const [board, outage, signIn, secret, theme] = ["board", "outage", "sign-in", "secret", "theme"].map(byId);
let timer;
let isPolling = false;
let updated = null;
let isSecretNew = false;

function showHealth({ tone, label }) {
  render(byId("health"), badge(tone, label));
  document.title = tone === "good" ? "dynacache" : `${label} · dynacache`;
}

function showCluster(snapshot) {
  updated = Date.now();
  isSecretNew = false;
  outage.hidden = true;
  board.hidden = false;
  board.classList.remove("stale");
  render(byId("identity"),
    `Cluster ${snapshot.cluster.id.slice(0, 8)} · seen from `, html("bdi", {}, snapshot.node),
    ` · ${clock(updated)}`);
  showHealth(healthOf(snapshot));
  showAlerts(snapshot);
  const totals = snapshot.members.some((member) => member.metrics) ? snapshot.totals : NO_TOTALS;
  const running = snapshot.members.filter((member) => member.state !== "left");
  const counted = running.length - running.filter(isUncounted).length;
  showTotals(totals, counted, running.length, snapshot.members.some(isAway));
  showNodes(snapshot);
  showHotKeys(snapshot.hot_keys);
}

function showOutage(error) {
  outage.hidden = false;
  board.classList.add("stale");
  showHealth({ tone: "critical", label: error.status ? "Unavailable" : "Disconnected" });
  render(outage,
    html("strong", {}, error.status ? `No data from ${location.host}` : `Cannot reach ${location.host}`),
    html("span", {}, error.status ? `${sentence(error.message)}.` : "Other nodes may still be running.", " Retrying."),
    updated && html("small", {}, `showing data from ${clock(updated)}`));
}

function askForSecret(reason) {
  outage.hidden = board.hidden = true;
  signIn.hidden = false;
  isSecretNew = false;
  showHealth({ tone: "info", label: "Locked" });
  render(byId("sign-in-error"), forgetSecret() && reason);
  secret.focus();
}

/** Why the form must come back, if it must. A secret that cannot be a header fails before it is checked. */
function rejectionOf({ status, problem }) {
  if (problem.error === "PermissionDenied") return "This token cannot read all keys.";
  if (status === 401 || (hasSecret() && MALFORMED.includes(status))) return "The node did not accept the secret.";
  return isSecretNew && !status ? "The node did not answer, or did not accept the secret." : null;
}

async function poll() {
  clearTimeout(timer);
  if (isPolling || document.hidden || !signIn.hidden) return;
  isPolling = true;
  try {
    showCluster(await get("cluster"));
    if (wantsHistory()) await get("cluster/history").then(mergeHistory, () => {});
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const rejection = rejectionOf(error);
    if (rejection) askForSecret(rejection);
    else showOutage(error);
  } finally {
    isPolling = false;
    timer = setTimeout(poll, INTERVAL_MS);
  }
  drawTrends();
}

signIn.addEventListener("submit", (event) => {
  event.preventDefault();
  setSecret(secret.value.trim());
  isSecretNew = true;
  signIn.reset();
  signIn.hidden = true;
  poll();
});

document.documentElement.dataset.theme = theme.value = localStorage.getItem(THEME) ?? "auto";
theme.addEventListener("change", () => {
  document.documentElement.dataset.theme = theme.value;
  localStorage.setItem(THEME, theme.value);
});

document.addEventListener("visibilitychange", () => {
  if (!document.hidden && updated && outage.hidden && signIn.hidden && Date.now() - updated > 2 * INTERVAL_MS) {
    board.classList.add("stale");
    showHealth({ tone: "info", label: "Updating" });
  }
  poll();
});
poll();
