// The key lookup. Explaining a key changes nothing; reading its value is an ordinary read.

import { ApiError, get } from "./api.js";
import { byId, facts, html, render, table } from "./dom.js";
import { MISSING, clock, duration, keyParameter, plural, sentence } from "./format.js";
import { memberLines, valueOf } from "./values.js";

const VALUE_CHARACTERS = 10000;
const MEMBER_CHARACTERS = 400;
/** How the command line and the metrics write it. */
const DEFAULT_NAMESPACE = [".", "(default)"];
const COLLECTIONS = {
  set: ["A set of", "member"],
  hash: ["A hash of", "field"],
  list: ["A list of", "value"],
  sorted_set: ["A sorted set of", "member"],
  bitmap: ["A bitmap with", "set bit"],
  hyperloglog: ["A HyperLogLog of about", "item"],
};
/** The misses that do not show that a key is absent. */
const DOUBTS = {
  unknown: "The key's owners are unreachable, so it may have a value.",
  unrepaired: "The owners that can be reached are still being repaired, so the key may have a value.",
};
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

const namespaceNote = ({ namespace_note: note }) => note && html("p", { class: "notice info" }, note);

/** The owners that did not answer may have a later value, as behind a network partition. */
function silence({ unanswered }, before, after) {
  const owners = unanswered.map((node, index) => [index > 0 && ", ", html("bdi", {}, node)]);
  return html("p", { class: "notice warning" },
    html("span", {}, `${before} owner${unanswered.length > 1 ? "s" : ""} `, owners, ` did not answer, so ${after}.`));
}

async function explanation(key, query) {
  const answer = await get(`explain?${query}`);
  const cells = (replica) => Object.keys(COLUMNS).map((name) => (replica[name] === "-" ? MISSING : replica[name]));
  return [
    heading(key, `partition ${answer.partition}`),
    html("p", { class: "verdict" }, sentence(answer.verdict)),
    namespaceNote(answer),
    answer.replicas.length > 0
      && html("div", { class: "scroll" }, table(Object.values(COLUMNS), answer.replicas.map(cells))),
    answer.notes.map((note) => html("p", { class: "muted" }, note)),
  ];
}

function excerpt(text) {
  return [
    html("pre", { tabindex: 0 }, text.slice(0, VALUE_CHARACTERS)),
    text.length > VALUE_CHARACTERS && html("p", { class: "muted" }, "The rest of the value is not shown."),
  ];
}

function plainValue(entry) {
  const shown = valueOf(entry);
  const wasBytes = typeof shown === "string" && typeof entry.value !== "string";
  return [excerpt(JSON.stringify(shown, null, 2)), wasBytes && html("p", { class: "muted" }, "Bytes, shown as UTF-8.")];
}

async function collection(type, query) {
  const preview = await get(`preview?${query}&type=${type}`, exactNumbers);
  const [name, noun] = COLLECTIONS[type];
  const lines = memberLines(type, preview);
  const shortened = (line) => (line.length > MEMBER_CHARACTERS ? `${line.slice(0, MEMBER_CHARACTERS)}…` : line);
  return [
    html("p", { class: "verdict" }, `${name} ${plural(preview.size, noun)}`,
      lines.length > 0 && lines.length < preview.size && `. The first ${lines.length}:`),
    lines.length > 0 && excerpt(lines.map(shortened).join("\n")),
  ];
}

/** A reason is only what the owners that answered know. */
function miss(reason, answer) {
  let verdict = html("p", { class: "verdict" }, `No value: ${reason.replaceAll("_", " ")}`);
  if (answer.unanswered.length) verdict = silence(answer, "No value was found, but the", "the key may have one");
  else if (DOUBTS[reason]) verdict = html("p", { class: "notice warning" }, DOUBTS[reason]);
  return [verdict, namespaceNote(answer)];
}

/** The explanation comes first, because it refuses a key that is too long without raising an alert. */
async function value(key, query) {
  const answer = await get(`explain?${query}`);
  let entry;
  try {
    entry = await get(`cache?${query}`, exactNumbers);
  } catch (error) {
    if (!error.problem?.reason) throw error;
    return [heading(key, "miss"), miss(error.problem.reason, answer)];
  }
  return [
    heading(key, "hit"),
    answer.unanswered.length > 0 && silence(answer, "The", "this value may be outdated"),
    answer.siblings > 0 && html("p", { class: "notice info" },
      `This is the latest of ${answer.siblings} siblings, which were written concurrently. Explain lists them.`),
    entry.type ? await collection(entry.type, query) : plainValue(entry),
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
  const typed = namespaceInput.value.trim();
  const namespace = DEFAULT_NAMESPACE.includes(typed) ? "" : typed;
  const query = `key=${keyParameter(key)}&${new URLSearchParams({ namespace })}`;
  result.ariaBusy = true;
  const content = await view(key, query).catch((error) => {
    if (!(error instanceof ApiError)) throw error;
    return html("p", { class: "notice critical" }, sentence(error.message));
  });
  if (turn !== latest) return;
  result.ariaBusy = false;
  render(result, content);
  byId("lookup").scrollIntoView({ block: "nearest" });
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
