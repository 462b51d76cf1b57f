//! CLIENT LIST, KILL, PAUSE and REPLY over real connections, plus SLOWLOG and the layout of INFO.

mod listing;
mod monitoring;
mod pauses;
mod replies;
mod support;
