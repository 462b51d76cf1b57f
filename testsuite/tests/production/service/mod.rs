//! The server as a service. `packaging/check/run` tests the package under a real systemd.

mod examples;
mod notify;
mod shutdown;
