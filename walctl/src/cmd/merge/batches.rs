//! Reads the offers on a thread of its own, so that the next batch is ready when the servers have answered the last one.

use std::sync::mpsc::sync_channel;
use std::{mem, panic, thread};

use super::offers::{Offer, Offers};
use crate::exit::{Error, Result};

/// One sync of the server covers a batch. Other clients' writes wait for that sync too, so a batch stays small.
const BATCH_OFFERS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// Visits all offers in their order, on the calling thread. Returns the parts of the source that were unreadable.
pub(super) fn each(offers: Offers<'_>, visit: impl FnMut(Vec<Offer>) -> Result<()>) -> Result<Vec<String>> {
    // Without a queue, the memory holds two batches.
    let (sender, batches) = sync_channel(0);
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            read(&offers, |batch| {
                sender
                    .send(batch)
                    .map_err(|_| Error::usage("the merge has ended"))
            })
        });
        // An error drops the receiver, which ends the reader.
        batches.into_iter().try_for_each(visit)?;
        reader
            .join()
            .unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

fn read(offers: &Offers<'_>, send: impl Fn(Vec<Offer>) -> Result<()>) -> Result<Vec<String>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let unreadable = offers.each(&mut |offer| {
        bytes += offer.key.len() + offer.packed.len();
        batch.push(offer);
        if batch.len() >= BATCH_OFFERS_MAX || bytes >= BATCH_BYTES_MAX {
            bytes = 0;
            send(mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    send(batch)?;
    Ok(unreadable)
}
