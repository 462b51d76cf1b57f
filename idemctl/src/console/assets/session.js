// The token, and the requests that carry it.
//
// People copy the address bar, so the token must not stay there. It moves into localStorage, which belongs to this host and port. A
// cookie would also go to every other port of the host.

const TOKEN = "token";
// The view of a tab that has lost its console. The printed address has no view, so it continues with this one.
const WANTED = "wanted";

const NOT_SIGNED_IN =
  "A link has no token, so it shows nothing until you open the address that idemctl console has printed. This view then appears. " +
  "If you run your own console, paste the link into its search instead.";
const RESTARTED = "idemctl console was started again, and has a new token. Open the new address that it has printed. This view then returns.";
const GONE = "idemctl console does not answer. Start it again, and open its new address.";
const TOO_LONG = "The text is too long. A key has at most 4,096 bytes.";

/**
 * The endpoint's object, or an `error`. `isLost` means that the console has not taken the request, and `isSignedOut` that the token
 * is the reason.
 * @typedef {{error?: string, isLost?: boolean, isSignedOut?: boolean} & Record<string, any>} Answer
 */

/** @type {string | null} */
let wanted = null;

/** Takes the token out of the printed address. The console serves the page there only if the token is right. */
export function signIn() {
  const token = location.pathname.split("/")[1];
  if (!token) return;
  localStorage.setItem(TOKEN, token);
  history.replaceState(null, "", `/${location.hash || (localStorage.getItem(WANTED) ?? "")}`);
  localStorage.removeItem(WANTED);
}

/** @param {() => void} listener Runs when another tab has signed this browser in. */
export function onSignIn(listener) {
  addEventListener("storage", (event) => event.key === TOKEN && listener());
}

/**
 * @param {string} path The endpoint, with its query.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Answer>}
 */
export async function get(path, signal) {
  const answer = await request(path, signal);
  if (!signal?.aborted) want(answer.isLost ? location.hash : null);
  return answer;
}

/**
 * Stores only a change, so that an old tab's polls do not overwrite the view of a newer link.
 * @param {string | null} fragment
 */
function want(fragment) {
  if (fragment === wanted) return;
  wanted = fragment;
  if (fragment === null) localStorage.removeItem(WANTED);
  else localStorage.setItem(WANTED, fragment);
}

/**
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<Answer>}
 */
async function request(path, signal) {
  const token = localStorage.getItem(TOKEN);
  if (!token) return { error: NOT_SIGNED_IN, isLost: true, isSignedOut: true };
  try {
    const response = await fetch(`/${token}/api/${path}`, { signal });
    if (response.ok) return await response.json();
    if (response.status === 403) return { error: RESTARTED, isLost: true, isSignedOut: true };
    return { error: [414, 431].includes(response.status) ? TOO_LONG : `The request has failed with ${response.status}.` };
  } catch {
    return { error: GONE, isLost: true };
  }
}
