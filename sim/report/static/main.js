// Fills the page, and connects its parts. The address names the selected event, so a link can lead to it.

const LISTED_AT_ONCE = 200;
const LEGEND = { request: "request", write: "replication", read: "replica read", vote: "vote", hint: "hint", repair: "repair" };
let diagram = null;
/** The marks and listed calls that were chosen. */
const origins = [];

function drawHeader() {
  document.title = `${run.title} · dynacache simulator`;
  byId("title").textContent = run.title;
  byId("result").textContent = run.passed ? "passed" : "failed";
  byId("result").classList.add(run.passed ? "good" : "bad");
  const facts = [...run.facts, ...run.notes.map((each) => ["Note", each])];
  const value = (label, text) => (label === "Repeat" ? element("code", {}, text) : text);
  byId("facts").append(...facts.flatMap(([label, text]) => [element("dt", {}, label), element("dd", {}, value(label, text))]));
}

function drawVerdict(verdict) {
  const links = verdict.links.map((link) => {
    const open = () => {
      listCalls(verdict.title, link);
      byId("calls-heading").focus();
    };
    link.button = button({ class: "link", "aria-controls": "calls" }, open, link.label);
    return link.button;
  });
  return element(
    "li",
    {},
    element("span", { class: `badge ${verdict.tone}` }, verdict.status),
    element("div", {}, element("b", {}, verdict.title), " ", element("span", { class: "muted" }, verdict.detail)),
    element("div", { class: "links" }, links),
  );
}

function listCalls(title, link, count = LISTED_AT_ONCE) {
  for (const each of document.querySelectorAll(".link")) each.setAttribute("aria-pressed", each === link.button);
  const sample = link.calls.length < link.count ? `, of which this file has ${number(link.calls.length)}` : "";
  byId("calls-heading").replaceChildren(title, " ", element("small", {}, link.label + sample));
  const buttons = link.calls.slice(0, count).map((each) => drawCall(calls[each]));
  if (link.calls.length > count) {
    const more = () => listCalls(title, link, 2 * count)[count].focus();
    buttons.push(button({ class: "call" }, more, element("span"), `Show more of the other ${number(link.calls.length - count)}`));
  }
  byId("calls").replaceChildren(...buttons.map((each) => element("li", {}, each)));
  if (count === LISTED_AT_ONCE) byId("calls").scrollTop = 0;
  rove(byId("calls"), buttons);
  return buttons;
}

function drawCall(call) {
  const result = element("span", { class: `tinted ${call.flaws[0] ?? ""}` }, resultText(call));
  const summary = element("span", {}, element("b", {}, call.client), " on ", element("code", {}, call.key.name), `: ${call.action} `, result);
  const why = call.why && element("span", { class: "muted" }, call.why);
  return button({ class: "call" }, (event) => openCall(call, event.currentTarget), element("time", {}, time(call.begin)), summary, why);
}

/** Begins with the calls of a failed verdict, or else with those that have an explanation, or at least a flaw. */
function listFirstCalls() {
  const links = [...run.verdicts, ...run.counts].flatMap((verdict) => verdict.links.map((link) => ({ verdict, link })));
  const allHave = (test) => links.find(({ link }) => link.calls.length && link.calls.every((each) => test(calls[each])));
  const first =
    links.find(({ verdict }) => verdict.tone === "bad") ?? allHave((call) => call.why) ?? allHave((call) => call.flaws.length);
  const flawed = calls.filter((call) => call.flaws.length);
  const [title, others] = flawed.length ? ["Slow or failed calls", flawed] : ["All calls", calls];
  if (first) listCalls(first.verdict.title, first.link);
  else listCalls(title, { label: number(others.length), count: others.length, calls: others.map((each) => each.number) });
}

function drawKeyChoices() {
  for (const key of run.keys.filter((each) => each.chosen && each.rows)) {
    const lesson = element("small", {}, key.lesson || "nothing went wrong");
    key.button = button({ class: "key" }, () => openKey(key), element("code", {}, key.name), lesson);
    byId("chosen-keys").append(key.button);
  }
  const drawn = run.keys.filter((key) => key.rows);
  drawn.sort((first, second) => first.name.localeCompare(second.name, "en", { numeric: true }));
  const options = drawn.map((key) => element("option", { value: run.keys.indexOf(key) }, key.name));
  byId("all-keys").append(...options);
  byId("all-keys").addEventListener("change", (event) => openKey(run.keys[event.target.value]));
}

function drawLegend() {
  const sample = (traits, text) => element("span", { class: traits }, element("span", { class: "arrow right" }), text);
  const topics = Object.entries(LEGEND).map(([topic, text]) => sample(`is-${topic}`, text));
  byId("legend").append(...topics, sample("is-request is-answer", "answer"), sample("is-request is-dropped", "not delivered"));
}

/** Shows a key, at the row that `choose` returns or else where it gets interesting. */
function openKey(key, choose = () => null) {
  if (diagram?.key !== key) {
    diagram = new Diagram(byId("diagram"), key, showSelection);
    drawReplicas(key, diagram.rows, diagram.colorOf, (row) => diagram.select(row));
    const owners = key.owners.length ? `owned by ${key.owners.join(", ")}` : "";
    const part = key.rows.length < key.events ? `${number(key.rows.length)} of its ${number(key.events)} events, with a dashed line at each gap` : "";
    byId("key-title").replaceChildren(element("code", {}, key.name), " ", element("small", {}, [owners, part].filter(Boolean).join("; ")));
    byId("all-keys").value = run.keys.indexOf(key);
    for (const each of run.keys) each.button?.setAttribute("aria-pressed", each === key);
    if (!diagram.findings.length) byId("routine").checked = true;
    showRoutine();
  }
  const row = choose(diagram.rows) ?? diagram.opening();
  if (row) diagram.select(row);
}

/** Shows a call's result, or for a conflict the row where the versions meet. Back leads to `origin`. */
function openCall(call, origin) {
  if (!call.key.rows) return announce(`This file has no room for the diagram of ${call.key.name}. Ask for it with --timeline.`);
  history.replaceState({ origin: origins.push(origin) - 1 }, "");
  history.pushState(null, "");
  const isConflict = (row) => call.why && !row.call && row.why.includes(call.why);
  const isResult = (row) => row.call === call && row.kind === "result";
  openKey(call.key, (rows) => rows.find(isConflict) ?? rows.findLast(isResult));
  if (!isConflict(diagram.selected) && !isResult(diagram.selected)) announce("This diagram has no row for that call, and opens elsewhere.");
  byId("key-view").scrollIntoView();
  byId("diagram").focus({ preventScroll: true });
}

function announce(text) {
  byId("announcement").textContent = text;
  clearTimeout(announce.timer);
  announce.timer = setTimeout(() => (byId("announcement").textContent = ""), 8000);
}

function showSelection(row) {
  const count = diagram.findings.length;
  const index = diagram.findings.indexOf(row);
  const all = count === 1 ? "1 finding" : `${count ? number(count) : "no"} findings`;
  byId("position").textContent = index < 0 ? all : `${index + 1} of ${number(count)}`;
  byId("previous").setAttribute("aria-disabled", !diagram.neighbor(-1));
  byId("next").setAttribute("aria-disabled", !diagram.neighbor(1));
  moveCursor(row.at);
  if (showSelection.hasBegun) history.replaceState(null, "", `#${run.keys.indexOf(diagram.key)}-${diagram.rows.indexOf(row)}`);
}

function showRoutine() {
  byId("diagram").classList.toggle("with-routine", byId("routine").checked);
  if (diagram.selected) diagram.reveal(true);
}

function followAddress() {
  const [, keyNumber, rowNumber] = location.hash.match(/^#(\d+)-(\d+)$/) ?? [];
  if (!run.keys[keyNumber]?.rows) return false;
  openKey(run.keys[keyNumber], (rows) => rows[rowNumber]);
  byId("key-view").scrollIntoView();
  return true;
}

function followHistory(event) {
  const origin = origins[event.state?.origin];
  if (origin) origin.focus();
  else followAddress();
}

drawHeader();
drawOverview(openCall);
byId("verdicts").append(...run.verdicts.map(drawVerdict));
byId("counts").append(...run.counts.map(drawVerdict));
byId("counts-heading").hidden = !run.counts.length;
listFirstCalls();
drawKeyChoices();
drawLegend();
byId("previous").addEventListener("click", () => diagram.step(-1));
byId("next").addEventListener("click", () => diagram.step(1));
byId("routine").addEventListener("change", showRoutine);
addEventListener("popstate", followHistory);
byId("key-section").hidden = !run.keys.length;
if (run.keys.length && !followAddress()) openKey(run.keys[0]);
showSelection.hasBegun = true;
