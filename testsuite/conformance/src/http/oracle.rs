//! Compares a response with those of the application without idemd.

use idem_harness::http::Message;
use serde_json::Value;

/// These describe the connection or the framing of the body. An adapter that buffers a response may change them.
const FRAMING: [&str; 4] = ["connection", "content-length", "keep-alive", "transfer-encoding"];

/// Two responses without idemd: one from before the response under test, and one from after it. A field that shows the time
/// is thus equal in all three, or differs between these two.
pub(super) struct Oracle {
    pub(super) before: Message,
    pub(super) after: Message,
}

impl Oracle {
    #[track_caller]
    pub(super) fn assert_equal(&self, response: &Message) {
        self.assert_status_and_body(response);
        assert_eq!(
            self.stable_headers(response),
            self.stable_headers(&self.before),
            "the headers differ from those without idemd (right)"
        );
    }

    #[track_caller]
    pub(super) fn assert_status_and_body(&self, response: &Message) {
        let essence = |message: &Message| {
            (
                message.status(),
                message.header("content-type"),
                self.stable_body(message),
            )
        };
        assert_eq!(
            essence(response),
            essence(&self.before),
            "the response differs from the one without idemd (right)"
        );
    }

    fn stable_headers(&self, response: &Message) -> Vec<(String, String)> {
        // A server can cache its date for a second.
        let is_stable = |name: &str| {
            name != "date" && !FRAMING.contains(&name) && self.before.header(name) == self.after.header(name)
        };
        let mut headers = Vec::from_iter(
            response
                .headers
                .iter()
                .filter(|(name, _)| is_stable(name))
                .cloned(),
        );
        headers.sort();
        headers
    }

    /// The exact body, or its JSON without the members that vary.
    fn stable_body(&self, response: &Message) -> String {
        if self.before.body == self.after.body {
            return response.body.clone();
        }
        let parse = |message: &Message| -> serde_json::Map<String, Value> {
            serde_json::from_str(&message.body)
                .unwrap_or_else(|_| panic!("expected a JSON object: {message:?}"))
        };
        let (before, after, mut members) = (parse(&self.before), parse(&self.after), parse(response));
        members.retain(|name, _| before.get(name) == after.get(name));
        Value::Object(members).to_string()
    }
}
