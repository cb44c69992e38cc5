// The most-read keys. Choosing one explains it.

import { bar, byId, empty, html, render } from "./dom.js";
import { rate, typedKey } from "./format.js";
import { explainKey } from "./lookup.js";

const list = byId("hot-keys");
let shown = [];

export function showHotKeys(latest) {
  const isSame = (one, other) => one.key === other.key && one.namespace === other.namespace;
  // Rows keep their places while the user is choosing one.
  const isChoosing = shown.length && list.matches(":hover, :has(:focus-visible)");
  const refreshed = (old) => latest.find((hot) => isSame(hot, old)) ?? { ...old, reads_per_s: null };
  shown = isChoosing ? shown.map(refreshed) : latest;
  const highest = Math.max(...shown.map((hot) => hot.reads_per_s));
  const rows = shown.map((hot, index) =>
    html("li", {}, html("button", { value: index, title: `Explain ${typedKey(hot.key)}` },
      html("code", {}, hot.namespace && html("span", { class: "tag" }, hot.namespace), typedKey(hot.key)),
      bar(hot.reads_per_s / highest),
      html("span", {}, rate(hot.reads_per_s)))));
  render(list, rows.length ? html("ol", {}, rows) : empty("No hot keys", "The most-read keys appear here."));
}

list.addEventListener("click", (event) => {
  const hot = shown[event.target.closest("button")?.value];
  if (hot) explainKey(typedKey(hot.key), hot.namespace);
});
