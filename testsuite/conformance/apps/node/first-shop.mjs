// The bank, the SMS provider and the queue that the workers in the package's README import.
const { PROVIDER_URL, TIME_DIVISOR } = process.env;

async function call(path, query, options) {
  const response = await fetch(`${PROVIDER_URL}${path}?${new URLSearchParams(query)}`, options);
  return { status: response.status, text: await response.text() };
}

/** `target` is the card or the recipient. */
function post(path, query, target, timeoutMs) {
  const limitMs = target === "late" ? Math.floor(timeoutMs / TIME_DIVISOR) : timeoutMs;
  return call(path, query, { method: "POST", signal: target === "slow" ? undefined : AbortSignal.timeout(limitMs) });
}

async function search(path, query) {
  const { status, text } = await call(path, query);
  if (status === 200) return text;
  if (status === 404) return undefined;
  throw new Error(`The search failed with ${status}.`);
}

export const bank = {
  Declined: class extends Error {},

  async charge({ token: card, cents, reference, timeoutMs }) {
    const { status, text } = await post("/charges", { reference, card, cents }, card, timeoutMs);
    if (status === 201) return text;
    throw status === 402 ? new bank.Declined() : new Error(`The bank responded with ${status}.`);
  },

  findCharge: ({ reference }) => search("/charges", { reference }),
};

export const provider = {
  RateLimited: class extends Error {},

  async send({ to, text, timeoutMs }) {
    const { status, text: messageId } = await post("/messages", { to, text }, to, timeoutMs);
    if (status === 201) return messageId;
    throw status === 429 ? new provider.RateLimited() : new Error(`The provider responded with ${status}.`);
  },

  find: ({ to, text, since }) => search("/messages", { to, text, since_ms: since.getTime() }),
};

export const queue = {
  ack: ({ id }, receipt) => console.log(`ack ${id} ${receipt}`),
  deadLetter: ({ id }) => console.log(`dead-letter ${id}`),
  retryLater: ({ id }) => console.log(`retry ${id}`),
};
