//! Replaces `store.rs` in a build without the cargo feature `object-storage`. No value of its [`Store`] exists.

use std::collections::BTreeMap;

use crate::terminal::exit::{Error, Result};

#[derive(Clone, Copy, Debug)]
pub(super) struct Object {
    pub(super) bytes: u64,
    pub(super) stored_ms: u64,
}

pub(super) enum Store {}

impl Store {
    pub(super) fn open(_: &str) -> Result<Store> {
        Err(Error::usage(
            "this walctl was built without object storage; use a release, or build it with `--features object-storage`",
        ))
    }

    pub(super) fn url(&self, _: &str) -> String {
        match *self {}
    }

    pub(super) fn folders(&self) -> Result<Vec<String>> {
        match *self {}
    }

    pub(super) fn list(&self, _: &str) -> Result<BTreeMap<String, Object>> {
        match *self {}
    }

    pub(super) fn head(&self, _: &str) -> Result<Object> {
        match *self {}
    }

    pub(super) fn get(&self, _: &str) -> Result<Vec<u8>> {
        match *self {}
    }

    pub(super) fn put(&self, _: &str, _: Vec<u8>) -> Result<()> {
        match *self {}
    }

    pub(super) fn remove(&self, _: Vec<String>) -> Result<()> {
        match *self {}
    }
}
