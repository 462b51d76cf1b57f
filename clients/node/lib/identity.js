// Pins the deployment id. An address can pass to another deployment, which would run every operation again.
"use strict";

const { InvalidError } = require("./errors.js");

const ID = /^[0-9a-f]{32}$/;
const ADVICE = "check the address and the server's data directory, or after a restore, restart this client with the new deployment id";

class Identity {
  #pinned;

  /** Without `configured`, the first id that a server sends is pinned. */
  constructor(configured) {
    if (configured !== undefined && !(typeof configured === "string" && ID.test(configured))) {
      throw new InvalidError("deployment must be 32 lower-case hexadecimal digits; pass the server's reply to DEPLOYMENT");
    }
    this.#pinned = configured;
  }

  /** Rejects unless the server belongs to the deployment. A server's id never changes during a connection. */
  async check(connection) {
    const id = await connection.send(["DEPLOYMENT"]).then(String, (error) => {
      // A server that is not idemd lacks the command.
      if (!error.message?.startsWith("ERR unknown command")) throw error;
    });
    if (id !== undefined && !ID.test(id)) throw new Error("unexpected reply to DEPLOYMENT; check that the server is idemd");
    this.#pinned ??= id;
    if (id === this.#pinned) return;
    if (id === undefined) throw new Error(`${connection.address} has no deployment id, but this client needs ${this.#pinned}; check that the address leads to idemd`);
    throw new Error(`${connection.address} belongs to the deployment ${id}, not to ${this.#pinned}; ${ADVICE}`);
  }
}

module.exports = { Identity };
