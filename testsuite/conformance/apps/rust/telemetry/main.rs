//! The axum shop with Sentry and OpenTelemetry. Their events stay in memory.

use std::error::Error;

use axum::extract::Request;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::SdkTracerProvider;
use sentry::integrations::tower::{NewSentryLayer, SentryHttpLayer};
use tower_http::trace::TraceLayer;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;

#[path = "../shop.rs"]
#[allow(dead_code, reason = "the shop has its own main function")]
mod shop;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut options = sentry::ClientOptions::default();
    options.dsn = Some("http://key@127.0.0.1/1".parse()?);
    options.transport = Some(std::sync::Arc::new(sentry::test::TestTransport::new()));
    let _sentry = sentry::init(options);
    let tracer = SdkTracerProvider::builder().build().tracer("shop");
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(log.with_filter(LevelFilter::INFO))
        .with(tracing_opentelemetry::layer().with_tracer(tracer))
        .init();
    let router = shop::router()?
        .layer(TraceLayer::new_for_http())
        .layer(SentryHttpLayer::new().enable_transaction())
        .layer(NewSentryLayer::<Request>::new_from_top());
    shop::serve(router).await
}
