//! CLIENT LIST, KILL and PAUSE over real connections, plus subscriptions, SLOWLOG and the layout of INFO.

mod listing;
mod monitoring;
mod pauses;
mod subscriptions;
mod support;
