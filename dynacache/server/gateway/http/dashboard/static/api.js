// Requests to the node that served the page.

const TIMEOUT_MS = 5000;
const SECRET = "dynacache.secret";

/** A failed request. `status` is 0 if the node did not answer, and `problem` is its problem document, if any. */
export class ApiError extends Error {
  constructor(status, problem = {}) {
    super(problem.detail ?? (status ? `unexpected response with status ${status}` : "the node does not answer"));
    this.status = status;
    this.problem = problem;
  }
}

export const setSecret = (secret) => sessionStorage.setItem(SECRET, secret);

export const hasSecret = () => sessionStorage.getItem(SECRET) !== null;

/** Forget the secret, and return whether there was one. */
export function forgetSecret() {
  const known = hasSecret();
  sessionStorage.removeItem(SECRET);
  return known;
}

function headers() {
  const secret = sessionStorage.getItem(SECRET);
  if (secret === null) return {};
  // fetch sends each character of a header as one byte, and the node expects UTF-8.
  return { authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(secret))}` };
}

/** Return the JSON document at a path below api/v1/, or throw an ApiError. */
export async function get(path, reviver) {
  let status = 0;
  let answer;
  try {
    const response = await fetch(`api/v1/${path}`, { headers: headers(), signal: AbortSignal.timeout(TIMEOUT_MS) });
    const text = await response.text();
    status = response.status;
    answer = JSON.parse(text, reviver);
  } catch {
    throw new ApiError(status);
  }
  if (status !== 200) throw new ApiError(status, answer);
  return answer;
}
