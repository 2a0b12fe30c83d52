//! Deliberate bugs, which prove that the simulation finds such mistakes. Only this crate's unit tests can enable one.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    LeaderCountsUnsyncedCopy,
    AcknowledgementBeforeSync,
    VoteBeforeSync,
    SoleVoterSendsBeforeSync,
    OnlyNewMajorityCounts,
    DamagedReplicaKeepsId,
    CommitIndexNotStored,
    ReadWithoutLeader,
    PlainPublishGivenUp,
    BackupCountsAsNoStore,
    NewNodeAcknowledgesAtOnce,
    RequestOvertakesCatalog,
    #[cfg(test)]
    LostTailTakenForTornWrite,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    #[cfg(test)]
    pub(crate) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    #[cfg(not(test))]
    pub(crate) const fn is_planted(self) -> bool {
        false
    }
}
