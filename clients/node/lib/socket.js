// The socket of a connection. Node can reset only a TCP socket, so TLS runs on top of one that this module keeps.
"use strict";

const { once } = require("node:events");
const net = require("node:net");
const tls = require("node:tls");

class Socket {
  /** @type {net.Socket | undefined} */
  #tcp;
  /**
   * The TCP socket, or the TLS socket above it.
   * @type {net.Socket | undefined}
   */
  #stream;

  /**
   * Resolves to the stream for commands, after the server's certificate has been checked.
   * @param {string} host
   * @param {number} port
   * @param {tls.ConnectionOptions | undefined} tlsOptions
   * @returns {Promise<net.Socket>}
   */
  async open(host, port, tlsOptions) {
    // The options of `tls.connect` include those of the TCP socket, such as `lookup`.
    const options = { host, port, ...tlsOptions };
    this.#tcp = this.#stream = net.connect(options).on("error", ignore);
    await once(this.#tcp, "connect");
    if (tlsOptions) {
      const servername = net.isIP(host) ? undefined : host.replace(/\.$/, "");
      this.#stream = tls.connect({ servername, ...options, socket: this.#tcp }).on("error", ignore);
      await once(this.#stream, "secureConnect");
    }
    return this.#stream;
  }

  /** Closes the socket, and discards the bytes that the network has not delivered. After an ordinary close, the kernel keeps sending them. */
  reset() {
    // A socket that is connecting or closing cannot be reset. It has sent nothing yet, or its peer has closed it.
    if (this.#tcp?.readyState === "open" && this.#stream?.writable) this.#tcp.resetAndDestroy();
    else this.#stream?.destroy(new Error("the connection was closed"));
  }
}

/** An error reaches the caller through `open` or a command. Without a listener, a further one would end the process. */
function ignore() {}

module.exports = { Socket };
