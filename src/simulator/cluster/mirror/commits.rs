//! A source's transaction whose commit is repeated after the promotion.

use ringlog_protocol::types::KafkaErrorCode;

use super::event::Event;
use super::pair::{Pair, Side, TRANSACTIONAL, Verdict};
use super::writer::Session;

/// What an application has saved of its last transaction.
pub(super) struct Savepoint {
    session: Session,
    is_committed: bool,
}

impl Pair {
    /// Commits or aborts a transaction at the source, or leaves it open.
    pub(super) fn take_savepoint(&mut self) -> Verdict<Savepoint> {
        let outcome = self
            .source
            .shared
            .pick(&[Some(true), Some(true), Some(false), None]);
        let session = self.eventually("write a transaction", |pair| {
            pair.call(Side::Source, |mut link| async move {
                let mut session = Session::begin(&mut link, Some("saved")).await?;
                session.write(&mut link, (TRANSACTIONAL, 0)).await?;
                // The second response follows the markers.
                for is_commit in [outcome; 2].into_iter().flatten() {
                    session.clone().end(&mut link, is_commit).await?;
                }
                Ok(session)
            })
        })?;
        Ok(Savepoint {
            session,
            is_committed: outcome == Some(true),
        })
    }

    /// Only a committed transaction may commit again, and must if the promotion `is_verified`.
    pub(super) fn restore_savepoint(&mut self, saved: &Savepoint, is_verified: bool) -> Verdict {
        let unknown = KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING.to_string();
        let is_accepted = self.eventually("repeat a commit", |pair| {
            let outcome = pair.call(Side::Destination, |mut link| {
                let session = saved.session.clone();
                async move { session.repeat_commit(&mut link).await }
            });
            match outcome {
                Err(error) if error == unknown && !(saved.is_committed && is_verified) => Ok(false),
                outcome => outcome.map(|()| true),
            }
        })?;
        if is_accepted && !saved.is_committed {
            return Err("a commit that the source never made has succeeded".to_owned());
        }
        self.count(if is_accepted {
            Event::CommitRepeated
        } else {
            Event::CommitRejected
        });
        Ok(())
    }
}
