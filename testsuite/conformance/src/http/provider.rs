//! The payment provider that the applications call. It also serves the gateway's auth-url and resolve-url.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use idem_harness::http::{Connection, Message};
use serde_json::{Value, json};

/// The id of every charge, so that responses with and without idemd are equal.
pub(super) const CHARGE: &str = "ch_1";

/// What the provider answers, and what it has been asked.
#[derive(Default)]
pub(super) struct Books {
    /// The `answer` and the `status` for a charge.
    pub(super) answer: (&'static str, u16),
    /// The `charge` in the answer exceeds the limit of a stored response.
    pub(super) is_verbose: bool,
    /// The `answer` for a lookup.
    pub(super) finding: &'static str,
    /// Charges of the application with idemd get no answer while this is set.
    pub(super) is_slow: bool,
    /// The charges of the application with idemd.
    pub(super) charges: Vec<Value>,
    pub(super) lookups: Vec<Value>,
}

#[derive(Clone)]
pub(super) struct Provider {
    pub(super) address: SocketAddr,
    /// The application without idemd, which authenticates the gateway's callers.
    backend: SocketAddr,
    shared: Arc<(Mutex<Books>, Condvar)>,
}

impl Provider {
    /// Its thread lives as long as the process.
    pub(super) fn start(backend: SocketAddr) -> Provider {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let provider = Provider {
            address: listener.local_addr().unwrap(),
            backend,
            shared: Arc::default(),
        };
        let serving = provider.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(Connection::new(socket)));
            }
        });
        provider
    }

    pub(super) fn books(&self) -> MutexGuard<'_, Books> {
        // A case that fails while it reads the books must not fail the next one.
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers the waiting charges.
    pub(super) fn catch_up(&self) {
        self.books().is_slow = false;
        self.shared.1.notify_all();
    }

    fn serve(&self, mut connection: Connection) -> std::io::Result<()> {
        let request = connection.read()?;
        let document = || serde_json::from_str::<Value>(&request.body).unwrap();
        let response = match request.start.split(' ').nth(1) {
            Some("/charges") => ok(&self.charge(document())),
            Some("/lookups") => ok(&self.look_up(document())),
            Some("/gateway/resolve") => ok(&self.resolve(&document())),
            Some("/gateway/auth") => self.authorize(&request)?,
            _ => panic!("the provider has no route for {}", request.start),
        };
        connection.write(response.set("connection", "close").encode())
    }

    fn charge(&self, charge: Value) -> Value {
        let mut books = self.books();
        let (answer, status) = books.answer;
        let id = if books.is_verbose {
            CHARGE.repeat(20_000)
        } else {
            CHARGE.to_owned()
        };
        if charge["id"] != "" {
            books.charges.push(charge);
            drop(self.shared.1.wait_while(books, |books| books.is_slow));
        }
        json!({"answer": answer, "status": status, "charge": id})
    }

    fn look_up(&self, lookup: Value) -> Value {
        let mut books = self.books();
        books.lookups.push(lookup);
        json!({"answer": books.finding, "charge": CHARGE})
    }

    /// Does what the resolver of an application does.
    fn resolve(&self, question: &Value) -> Value {
        let lookup =
            json!({"id": question["operation"], "user": question["principal"], "key": question["key"]});
        match self.look_up(lookup)["answer"].as_str() {
            Some("charged") => json!({
                "outcome": "completed",
                "status": 201,
                "headers": {"content-type": "application/json"},
                "body": json!({"charge": CHARGE}).to_string(),
            }),
            Some("never-seen") => json!({"outcome": "not_run"}),
            _ => json!({"outcome": "unknown"}),
        }
    }

    /// Asks the backend with an invalid body, so that only its authentication and authorization run.
    fn authorize(&self, request: &Message) -> std::io::Result<Message> {
        let probe = Message {
            start: "POST /payments HTTP/1.1".to_owned(),
            body: "{}".to_owned(),
            ..request.clone()
        };
        let answer = Connection::open(self.backend)?.call(&probe)?;
        let answer = answer.without("content-length").without("transfer-encoding");
        if matches!(answer.status(), 401 | 403) {
            return Ok(answer);
        }
        let user = request.header("authorization").unwrap().replace("Bearer ", "");
        Ok(Message {
            start: "HTTP/1.1 200 OK".to_owned(),
            ..answer
        }
        .set("x-principal", &user))
    }
}

fn ok(document: &Value) -> Message {
    let response = Message {
        start: "HTTP/1.1 200 OK".to_owned(),
        headers: Vec::new(),
        body: document.to_string(),
    };
    response.set("content-type", "application/json")
}
