// The bank and the queue that the worker in the package's README imports.
const { BANK_URL, TIMEOUT_DIVISOR } = process.env;

async function callBank(query, options) {
  const response = await fetch(`${BANK_URL}/charges?${new URLSearchParams(query)}`, options);
  return { status: response.status, receipt: await response.text() };
}

export const bank = {
  Declined: class extends Error {},

  async charge({ card, cents, reference, timeoutMs }) {
    const signal = AbortSignal.timeout(card.startsWith("slow") ? Math.floor(timeoutMs / TIMEOUT_DIVISOR) : timeoutMs);
    const { status, receipt } = await callBank({ reference, card, cents }, { method: "POST", signal });
    if (status === 201) return receipt;
    throw status === 402 ? new bank.Declined() : new Error(`The bank responded with ${status}.`);
  },

  async findCharge({ reference }) {
    const { status, receipt } = await callBank({ reference });
    if (status === 200) return receipt;
    if (status === 404) return undefined;
    throw new Error(`The bank responded with ${status}.`);
  },
};

export const queue = {
  ack: ({ id }, receipt) => console.log(`ack ${id} ${receipt}`),
  reject: ({ id }) => console.log(`reject ${id}`),
  retryLater: ({ id }) => console.log(`retry ${id}`),
};
