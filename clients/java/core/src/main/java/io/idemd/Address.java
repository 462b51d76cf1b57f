package io.idemd;

/** A node's host name or IP address, and its port. */
record Address(String host, int port) {
    @Override
    public String toString() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
