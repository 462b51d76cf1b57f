//! CLIENT LIST, KILL and PAUSE over real connections, plus subscriptions and the layout of INFO.

mod listing;
mod monitoring;
mod pauses;
mod subscriptions;
mod support;
