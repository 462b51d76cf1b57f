//! The frameworks under test, and the programs of their applications.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use idem_harness::process::{Daemon, binaries};

/// Spring needs over ten seconds of CPU time to start.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A web framework with its adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Framework {
    /// axum with `idem-http`.
    Axum,
    /// FastAPI.
    Fastapi,
    /// Django's own views.
    Django,
    /// Django REST framework.
    Drf,
    /// Flask.
    Flask,
    /// Express.
    Express,
    /// Express and our package, after a minifying bundler.
    ExpressMinified,
    /// NestJS on Express.
    Nestjs,
    /// Go's `net/http`.
    NetHttp,
    /// gin.
    Gin,
    /// echo.
    Echo,
    /// Spring MVC.
    Spring,
    /// idem-gateway in front of the application for `net/http`.
    Gateway,
}

/// What else an application loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// Nothing.
    Plain,
    /// Sentry and OpenTelemetry, which wrap and patch the framework.
    Telemetry,
}

impl Framework {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().unwrap().get_name().to_owned()
    }

    /// Whether a handler's error reaches the adapter. Otherwise the adapter gets only the response that renders it.
    pub(super) fn sees_errors(self) -> bool {
        !matches!(self, Framework::Axum | Framework::NetHttp | Framework::Gateway)
    }

    /// Whether a handler can end without a response. The others have a type for it, or make one from any value.
    pub(super) fn allows_no_response(self) -> bool {
        !matches!(
            self,
            Framework::Axum | Framework::Fastapi | Framework::Nestjs | Framework::Spring | Framework::Gateway
        )
    }

    /// Whether the end of the hold stops a handler that ignores all signals.
    pub(super) fn drops_handlers(self) -> bool {
        matches!(self, Framework::Axum | Framework::Gateway)
    }

    /// Whether the variant with telemetry is a program of its own, which only `IDEM_TELEMETRY=1 apps/build` builds.
    pub fn is_compiled(self) -> bool {
        use Framework::{Axum, Echo, Gateway, Gin, NetHttp, Spring};
        matches!(self, Axum | NetHttp | Gin | Echo | Spring | Gateway)
    }

    /// The reason why the application cannot run on this machine, if any.
    pub fn missing(self, variant: Variant) -> Option<String> {
        let path = self.program(variant);
        (!path.exists()).then(|| {
            format!(
                "{} is missing; run testsuite/conformance/apps/build",
                path.display()
            )
        })
    }

    fn program(self, variant: Variant) -> PathBuf {
        let apps = binaries::target_directory().join("apps");
        match (self, variant) {
            (Framework::Gateway, _) => Framework::NetHttp.program(variant),
            (Framework::Axum, Variant::Plain) => binaries::example("axum-shop"),
            (_, Variant::Telemetry) if self.is_compiled() => apps.join(self.name() + "-telemetry"),
            _ => apps.join(self.name()),
        }
    }

    /// The command for the application without idemd.
    pub(super) fn command(self, variant: Variant) -> Command {
        let mut command = Command::new(self.program(variant));
        command.env_remove("IDEMD_URL").env_remove("TELEMETRY");
        if variant == Variant::Telemetry {
            command.env("TELEMETRY", "1");
        }
        command
    }
}

/// A running application or gateway.
pub(crate) struct Application {
    pub(crate) process: Daemon,
    pub(crate) address: SocketAddr,
}

impl Application {
    /// Waits until the application listens.
    pub(crate) fn when_ready(process: Daemon) -> Application {
        let line = process.next_line(START_TIMEOUT);
        let line =
            line.unwrap_or_else(|_| panic!("the application is not ready; stderr:\n{}", process.stderr()));
        let port = line.strip_prefix("ready ").and_then(|port| port.parse().ok());
        let port: u16 = port.unwrap_or_else(|| panic!("expected `ready PORT`, got {line:?}"));
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        Application { process, address }
    }

    /// Starts idem-gateway with further `flags`.
    pub(crate) fn gateway(store: SocketAddr, backend: SocketAddr, flags: &str) -> Application {
        let flags = format!(
            "--listen 127.0.0.1:0 --store redis://{store} --upstream http://{backend} \
             --namespace shop --scope fixed=shop {flags}"
        );
        let process = Daemon::start(Command::new(binaries::gateway()).args(flags.split_whitespace()));
        let line = process.ready_line();
        let address = idem_harness::process::ready::field(&line, "addr")
            .unwrap()
            .parse()
            .unwrap();
        Application { process, address }
    }
}
