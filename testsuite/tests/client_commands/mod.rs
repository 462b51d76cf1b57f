//! CLIENT LIST, KILL and PAUSE over real connections, plus SLOWLOG and the layout of INFO.

mod listing;
mod monitoring;
mod pauses;
mod support;
