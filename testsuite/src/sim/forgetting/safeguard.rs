//! The rules that a run can switch off, to prove that its checks can fail.

/// A necessary rule of KEEP, AGE, the horizon or a merge. The simulation undoes its effect on the engine from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// A kept record does not expire.
    KeepPending,
    /// ABORT after the hold leaves a released record.
    Release,
    /// A BEGIN is in doubt near the end of the retention.
    DoubtOldOperations,
    /// The caller's own ABORT does not match a forgotten record.
    RenameForgottenOwner,
    /// A forgotten record has the hold of the worker that may still run.
    HoldForgotten,
    /// A released record lifts the doubt.
    LiftDoubt,
    /// A release from before the horizon does not lift it.
    DistrustOldRelease,
    /// A restore or a lossy promotion sets the horizon.
    HorizonAfterLoss,
    /// A flush sets the horizon.
    HorizonAfterFlush,
    /// A move gives the target the source's horizon.
    MoveHorizon,
    /// A move converts the horizon to the target's clock.
    ConvertHorizon,
    /// A target without slots gives up its own horizon.
    DropUnusedHorizon,
    /// A merge that undoes a DEL first raises the horizon.
    HorizonAfterDelete,
    /// A merged pending record never replaces another one.
    KeepOwnAttempt,
    /// A merged pending record never replaces a result.
    KeepResult,
    /// A merge does not write a record that the server has.
    SkipKnownRecord,
    /// A merged result replaces the pending record of another owner.
    Supersede,
    /// A merge into a later clock makes the deadline later.
    ConvertMergedDeadline,
    /// A merge into an earlier clock makes the creation time earlier.
    ConvertMergedCreation,
    /// A merge into an earlier clock makes the time of BEGIN earlier, so that it stays before the horizon.
    ConvertMergedBegin,
}

impl Safeguard {
    /// Every safeguard.
    pub const ALL: [Safeguard; 20] = [
        Safeguard::KeepPending,
        Safeguard::Release,
        Safeguard::DoubtOldOperations,
        Safeguard::RenameForgottenOwner,
        Safeguard::HoldForgotten,
        Safeguard::LiftDoubt,
        Safeguard::DistrustOldRelease,
        Safeguard::HorizonAfterLoss,
        Safeguard::HorizonAfterFlush,
        Safeguard::MoveHorizon,
        Safeguard::ConvertHorizon,
        Safeguard::DropUnusedHorizon,
        Safeguard::HorizonAfterDelete,
        Safeguard::KeepOwnAttempt,
        Safeguard::KeepResult,
        Safeguard::SkipKnownRecord,
        Safeguard::Supersede,
        Safeguard::ConvertMergedDeadline,
        Safeguard::ConvertMergedCreation,
        Safeguard::ConvertMergedBegin,
    ];
}
