//! HTTP/2, gRPC and gRPC-Web.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::routing::post as on_post;
use bytes::{Buf, BufMut, Bytes};
use http::{HeaderMap, Request, Response};
use http_body::{Body, Frame};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tower::{BoxError, ServiceExt};
use tower_layer::Layer;

use crate::support::{
    Gate, RequestBody, Runs, TestResponse, TestStore, builder, channel_body, collect, numbered, poll_once,
    post, request, with_timeout,
};

/// Serves `/` (numbered responses) and `/held` (the same behind a gate) over HTTP/1.1 and HTTP/2.
pub(crate) async fn serve(store: TestStore, runs: &Runs, gate: &Arc<Gate>) -> SocketAddr {
    let (first, second, gate) = (runs.clone(), runs.clone(), Arc::clone(gate));
    let held = async move || {
        gate.pass().await;
        numbered(&second).map(RequestBody::new)
    };
    let router = Router::new()
        .route("/", on_post(async move || numbered(&first).map(RequestBody::new)))
        .route("/held", on_post(held))
        .route_layer(builder(store).build().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn connect(address: SocketAddr) -> SendRequest<RequestBody> {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
        .await
        .unwrap();
    tokio::spawn(connection);
    sender
}

/// An HTTP/2 request. Its scheme and authority are not part of the fingerprint.
fn absolute(path: &str, key: &str, body: impl Into<RequestBody>) -> Request<RequestBody> {
    let mut request = request("POST", &format!("http://test{path}"), key, body);
    *request.version_mut() = http::Version::HTTP_2;
    request
}

/// Retries an HTTP/2 request in several frames with trailers, and then over HTTP/1.1.
#[tokio::test]
async fn an_http2_request_replays_over_any_framing() {
    let (runs, store) = (Runs::default(), TestStore::new());
    let address = serve(store.clone(), &runs, &Gate::new()).await;
    let mut client = connect(address).await;
    let first = collect(
        with_timeout(client.send_request(absolute("/", "k", "abcdef")))
            .await
            .unwrap(),
    )
    .await;
    assert_eq!(
        (first.status, first.is_replay(), &first.body[..]),
        (201, false, &b"run 1"[..])
    );

    let (sender, body) = channel_body();
    for chunk in ["ab", "", "cdef"] {
        sender.send(Frame::data(Bytes::from(chunk))).unwrap();
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("x-checksum", "1".parse().unwrap());
    sender.send(Frame::trailers(trailers)).unwrap();
    drop(sender);
    let again = collect(
        with_timeout(client.send_request(absolute("/", "k", body)))
            .await
            .unwrap(),
    )
    .await;
    assert_eq!(
        (again.status, again.is_replay(), again.body),
        (201, true, first.body.clone())
    );

    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut older, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut repeat = post("/", "k", "abcdef");
    repeat.headers_mut().insert("host", "test".parse().unwrap());
    let old = collect(with_timeout(older.send_request(repeat)).await.unwrap()).await;
    assert_eq!((old.status, old.is_replay(), old.body), (201, true, first.body));

    let other = collect(
        with_timeout(client.send_request(absolute("/", "k", "abcdeg")))
            .await
            .unwrap(),
    )
    .await;
    assert_eq!(other.status, 409);
    let long = vec![b'x'; 1 << 20];
    let refused = collect(
        with_timeout(client.send_request(absolute("/", "long", long)))
            .await
            .unwrap(),
    )
    .await;
    assert_eq!(refused.status, 413);
    assert_eq!(runs.count(), 1);
}

/// A reset during the upload sends no BEGIN. After a reset during the handler, the response is still stored.
#[tokio::test]
async fn a_stream_reset_acts_like_a_disconnect() {
    let (runs, gate, store) = (Runs::default(), Gate::new(), TestStore::new());
    let address = serve(store.clone(), &runs, &gate).await;
    let mut client = connect(address).await;

    let (sender, body) = channel_body();
    sender.send(Frame::data(Bytes::from_static(b"ab"))).unwrap();
    let mut sending = Box::pin(client.send_request(absolute("/", "half", body)));
    // The response on a later stream proves that these headers have arrived.
    assert!(poll_once(sending.as_mut()).await.is_none());
    let other = collect(
        with_timeout(client.send_request(absolute("/", "other", "x")))
            .await
            .unwrap(),
    )
    .await;
    assert_eq!(other.body, "run 1");
    drop(sending);
    assert_eq!(store.commands(), ["BEGIN", "COMPLETE"]);

    let mut held = Box::pin(client.send_request(absolute("/held", "k", "x")));
    assert!(poll_once(held.as_mut()).await.is_none());
    gate.wait_reached().await;
    drop(held);
    // The response on a later stream proves that the reset has arrived.
    let other = collect(
        with_timeout(client.send_request(absolute("/", "other", "x")))
            .await
            .unwrap(),
    )
    .await;
    assert!(other.is_replay());
    gate.let_one_through();
    with_timeout(async {
        loop {
            let response = client.send_request(absolute("/held", "k", "x")).await.unwrap();
            let response = collect(response).await;
            if response.is_replay() {
                return assert_eq!(response.body, "run 2");
            }
            assert_eq!(response.status, 409);
        }
    })
    .await;
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn duplicate_streams_on_one_connection_run_once() {
    let (runs, gate, store) = (Runs::default(), Gate::new(), TestStore::new());
    let address = serve(store.clone(), &runs, &gate).await;
    let client = connect(address).await;
    let streams = (0..200).map(|_| {
        let mut client = client.clone();
        tokio::spawn(async move {
            let response = client.send_request(absolute("/held", "k", "x")).await.unwrap();
            collect(response).await
        })
    });
    let streams: Vec<_> = streams.collect();
    gate.wait_reached().await;
    gate.let_one_through();
    let mut first = 0;
    for stream in streams {
        let response = with_timeout(stream).await.unwrap();
        match response.status {
            201 if !response.is_replay() => first += 1,
            201 => assert_eq!(response.body, "run 1"),
            409 => assert!(response.problem_type().ends_with("in-progress")),
            _ => panic!("{response:?}"),
        }
    }
    assert_eq!((first, runs.count()), (1, 1));
}

/// A codec for raw bytes, which avoids generated protobuf code.
#[derive(Clone, Copy, Default)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// A unary method that returns a numbered response, or an error for the message `refuse`.
fn unary(
    runs: &Runs,
) -> impl tower_service::Service<
    Request<tonic::body::Body>,
    Response = Response<tonic::body::Body>,
    Error = Infallible,
    Future: Send,
> + Clone
+ Send
+ use<> {
    let runs = runs.clone();
    tower::service_fn(move |request| {
        let runs = runs.clone();
        let method = tower::service_fn(move |message: tonic::Request<Bytes>| {
            let run = runs.started();
            async move {
                match message.get_ref().as_ref() {
                    b"refuse" => Err(Status::failed_precondition("not now")),
                    _ => Ok(tonic::Response::new(Bytes::from(format!("run {run}")))),
                }
            }
        });
        async move { Ok(tonic::server::Grpc::new(RawCodec).unary(method, request).await) }
    })
}

fn framed(message: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    bytes.extend(message);
    bytes
}

fn grpc(content_type: &str, key: &str, message: &[u8]) -> Request<RequestBody> {
    let mut request = post("/payments.Payments/Create", key, framed(message));
    request
        .headers_mut()
        .insert("content-type", content_type.parse().unwrap());
    request
}

async fn call<S, B>(service: &S, request: Request<RequestBody>) -> TestResponse
where
    S: tower_service::Service<Request<RequestBody>, Response = Response<B>> + Clone,
    S::Error: std::fmt::Debug,
    B: Body,
    B::Error: std::fmt::Debug,
{
    collect(with_timeout(service.clone().oneshot(request)).await.unwrap()).await
}

/// gRPC-Web puts its trailers in the body, so they are stored with it.
#[tokio::test]
async fn grpc_web_inside_the_layer_is_replayed() {
    let (runs, store) = (Runs::default(), TestStore::new());
    let once = builder(store.clone()).build().unwrap();
    let service = once.layer(tonic_web::GrpcWebLayer::new().layer(unary(&runs)));
    let web = "application/grpc-web+proto";

    let first = call(&service, grpc(web, "k", b"pay")).await;
    let trailers = b"grpc-status:0\r\n";
    assert_eq!((first.status, first.header("content-type")), (200, Some(web)));
    assert!(first.body.starts_with(&framed(b"run 1")), "{:?}", first.body);
    assert!(first.body.ends_with(trailers), "{:?}", first.body);
    let again = call(&service, grpc(web, "k", b"pay")).await;
    assert_eq!(
        (again.status, again.is_replay(), &again.body),
        (200, true, &first.body)
    );
    assert_eq!(again.header("content-type"), Some(web));
    assert_eq!(call(&service, grpc(web, "k", b"pay more")).await.status, 409);
    assert_eq!((runs.count(), store.commands().len()), (1, 4));

    // An error has its status in the headers and no body. The method does not run again, but the replay lacks
    // `grpc-status`.
    let refused = call(&service, grpc(web, "r", b"refuse")).await;
    assert_eq!((refused.status, refused.header("grpc-status")), (200, Some("9")));
    let again = call(&service, grpc(web, "r", b"refuse")).await;
    assert!(again.is_replay() && again.body.is_empty());
    assert_eq!(again.header("grpc-status"), None);
    assert_eq!(runs.count(), 2);
}

/// Native gRPC uses HTTP trailers, which cannot be stored. So does gRPC-Web when its layer is outside.
#[tokio::test]
async fn grpc_with_trailers_is_refused_after_one_run() {
    let (runs, store) = (Runs::default(), TestStore::new());
    let once = builder(store.clone()).build().unwrap();
    let body = |request: Request<tonic::body::Body>| Ok::<_, BoxError>(request.map(RequestBody::new));
    let inside = unary(&runs)
        .map_request(|request: Request<idem_http::LayerBody<_>>| request.map(tonic::body::Body::new));
    let native = once.layer(inside);
    let outside = tonic_web::GrpcWebLayer::new()
        .layer(native.clone().map_request(move |request| body(request).unwrap()));

    for (key, content_type) in [("native", "application/grpc"), ("web", "application/grpc-web")] {
        for expected in [500, 409] {
            let response = match key {
                "native" => call(&native, grpc(content_type, key, b"pay")).await,
                _ => call(&outside, grpc(content_type, key, b"pay")).await,
            };
            assert_eq!(response.status, expected, "{key}: {response:?}");
        }
    }
    assert_eq!(runs.count(), 2);
}
