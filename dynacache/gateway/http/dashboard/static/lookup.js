// The key lookup. Explaining a key changes nothing; reading its value is an ordinary read.

import { ApiError, get } from "./api.js";
import { byId, facts, html, render, table } from "./dom.js";
import { MISSING, clock, duration, keyParameter, sentence } from "./format.js";

const VALUE_CHARACTERS = 10000;
const COLUMNS = {
  node: "Node",
  role: "Role",
  stored: "Stored",
  version_vector: "Version vector",
  written: "Written (UTC)",
  expires: "Expires",
  partition: "Partition",
  last_sync: "Last sync",
  hints_held_by: "Hints held by",
};

const [form, keyInput, namespaceInput, result] = ["lookup-form", "key", "namespace", "lookup-result"].map(byId);
let latest = 0;

const heading = (key, note) =>
  html("h3", {}, html("code", {}, key), html("small", {}, `${note} · ${clock(Date.now())}`));

/** Keep the digits of numbers that a JavaScript number would round. */
const exactNumbers = (name, value, context) =>
  typeof value === "number" && context && String(value) !== context.source ? JSON.rawJSON(context.source) : value;

async function explanation(key, query) {
  const answer = await get(`explain?${query}`);
  const cells = (replica) => Object.keys(COLUMNS).map((name) => (replica[name] === "-" ? MISSING : replica[name]));
  return [
    heading(key, `partition ${answer.partition}`),
    html("p", { class: "verdict" }, sentence(answer.verdict)),
    html("div", { class: "scroll" }, table(Object.values(COLUMNS), answer.replicas.map(cells))),
    answer.notes.map((note) => html("p", { class: "muted" }, note)),
  ];
}

async function value(key, query) {
  let entry;
  try {
    entry = await get(`cache?${query}`, exactNumbers);
  } catch (error) {
    if (!error.problem?.reason) throw error;
    const reason = error.problem.reason.replaceAll("_", " ");
    return [heading(key, "miss"), html("p", { class: "verdict" }, `No value: ${reason}`)];
  }
  const text = JSON.stringify(entry.value, null, 2);
  return [
    heading(key, "hit"),
    entry.type
      ? html("p", { class: "verdict" }, `A collection of type ${entry.type}`)
      : html("pre", { tabindex: 0 }, text.slice(0, VALUE_CHARACTERS)),
    text.length > VALUE_CHARACTERS && html("p", { class: "muted" }, "The rest of the value is not shown."),
    html("dl", { class: "facts" }, facts({
      TTL: entry.ttl === null ? "none" : duration(entry.ttl),
      Updated: entry.last_updated ?? MISSING,
      Created: entry.created_at ?? MISSING,
    })),
  ];
}

async function lookUp(view) {
  const turn = ++latest;
  const key = keyInput.value;
  const query = `key=${keyParameter(key)}&${new URLSearchParams({ namespace: namespaceInput.value.trim() })}`;
  result.ariaBusy = true;
  const content = await view(key, query).catch((error) => {
    if (!(error instanceof ApiError)) throw error;
    return html("p", { class: "notice critical" }, sentence(error.message));
  });
  if (turn !== latest) return;
  result.ariaBusy = false;
  render(result, content);
}

export function explainKey(key, namespace) {
  keyInput.value = key;
  namespaceInput.value = namespace;
  byId("explain").focus();
  lookUp(explanation);
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  lookUp(event.submitter?.id === "read" ? value : explanation);
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input:not([type=radio])")) return;
  event.preventDefault();
  keyInput.focus();
  keyInput.select();
});
