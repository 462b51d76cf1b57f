//! The rules that a run can switch off, to prove that its checks can fail.

/// A necessary rule of KEEP, AGE, REPEAT, the horizon or a merge. The simulation undoes its effect on the engine from outside,
/// or lets the callers break it.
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
    /// REPEAT acquires nothing once the operation has the age `repeat_for`.
    RefuseOldRepeat,
    /// A takeover keeps the creation time of the record that it replaces.
    InheritCreation,
    /// REPEAT replaces only a record whose hold has ended.
    RepeatAfterHold,
    /// A takeover that fails without effect sends no ABORT.
    KeepFailedTakeover,
    /// A REPEAT whose reply is lost is not followed by ABORT.
    KeepUnansweredTakeover,
    /// A caller sends REPEAT only if the abandoned owner has the mark.
    RequireMark,
    /// Code that charges without a key is gone before the first repeatable caller sends AGE.
    ShipKeyFirst,
    /// The provider knows a key for longer than `repeat_for`.
    LeaveMargin,
}

impl Safeguard {
    /// Every safeguard.
    pub const ALL: [Safeguard; 28] = [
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
        Safeguard::RefuseOldRepeat,
        Safeguard::InheritCreation,
        Safeguard::RepeatAfterHold,
        Safeguard::KeepFailedTakeover,
        Safeguard::KeepUnansweredTakeover,
        Safeguard::RequireMark,
        Safeguard::ShipKeyFirst,
        Safeguard::LeaveMargin,
    ];
}
