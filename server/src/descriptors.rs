//! Fits `maxclients` to the open file limit. [`connection_limits`](crate::connection_limits) has the descriptor budget.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::connection_limits::{Bounds, descriptors_allowed};

/// Raises the open file limit for `maxclients` clients as far as possible. Returns how many clients fit, at least 1.
pub(crate) fn clients_allowed(maxclients: usize) -> usize {
    raise(Bounds::descriptors_for(maxclients));
    let descriptors = descriptors_allowed();
    let allowed = Bounds::within(descriptors, maxclients).served;
    if allowed < maxclients {
        tracing::warn!(
            "maxclients is {allowed} instead of {maxclients}: this process may open only {descriptors} files (ulimit -n)"
        );
    }
    allowed
}

/// Predicts the result of [`clients_allowed`] without changing the limit.
pub(crate) fn clients_possible(maxclients: usize) -> usize {
    let wanted = Bounds::descriptors_for(maxclients);
    let maximum = getrlimit(Resource::Nofile).maximum;
    let maximum = maximum.map_or(usize::MAX, |maximum| {
        usize::try_from(maximum).unwrap_or(usize::MAX)
    });
    let descriptors = descriptors_allowed().max(wanted.min(maximum));
    Bounds::within(descriptors, maxclients).served
}

fn raise(wanted: usize) {
    if descriptors_allowed() >= wanted {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    let wanted = u64::try_from(wanted).unwrap_or(u64::MAX);
    // `None` means unlimited. If the call fails, the server accepts fewer clients.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(maximum.map_or(wanted, |maximum| maximum.min(wanted))),
            maximum,
        },
    );
}
