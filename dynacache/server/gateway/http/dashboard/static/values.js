// Stored values as text. Redis clients store everything as bytes, so bytes that are UTF-8 are shown as strings.

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function textOf(base64) {
  try {
    return utf8.decode(Uint8Array.from(atob(base64), (character) => character.charCodeAt(0)));
  } catch {
    return null;
  }
}

/** A map whose keys have become distinct strings is an ordinary object. */
function mapOf(pairs) {
  const keys = new Set(pairs.map(([key]) => key).filter((key) => typeof key === "string"));
  return keys.size === pairs.length ? Object.fromEntries(pairs) : { $map: pairs };
}

/** Replace the bytes in a value of the extended encoding by their text, where they have one. */
function readable(value) {
  if (Array.isArray(value)) return value.map(readable);
  if (value === null || typeof value !== "object" || JSON.isRawJSON(value)) return value;
  const entries = Object.entries(value);
  const [tag, content] = entries.length === 1 ? entries[0] : [];
  if (tag === "$bytes") return textOf(content) ?? value;
  if (tag === "$map") return mapOf(readable(content));
  return Object.fromEntries(entries.map(([name, each]) => [name, readable(each)]));
}

/** The value of an entry, which says whether that is in the extended encoding. */
export const valueOf = (entry) => (entry.encoding ? readable(entry.value) : entry.value);

/** One line for each member of a collection: a value, a field with its value, or a member with its score. */
export function memberLines(type, response) {
  const { members, encoding } = response;
  const shown = (value) => JSON.stringify(encoding ? readable(value) : value);
  const pairLine = (pair) => pair.map(shown).join(": ");
  if (type === "hash") return ((encoding && members.$map) || Object.entries(members)).map(pairLine);
  return (members ?? []).map(type === "sorted_set" ? pairLine : shown);
}
