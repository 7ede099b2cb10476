//! The line of `meta.properties` that determines how a node without metadata starts its quorum.

use ringlog_config::{InitialVoter, InitialVoters};
use ringlog_protocol::types::NodeId;

use super::FormatError;
use super::format_version::value_under;

const STANDALONE_KEY: &str = "ringlog.quorum";
const STANDALONE: &str = "standalone";
const INITIAL_VOTERS_KEY: &str = "ringlog.quorum.initial.controllers";

/// The quorum option that a cluster member was formatted with. The line stays after the quorum
/// exists.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum FirstQuorum {
    /// The quorum of `controller.quorum.voters`, or an existing dynamic one.
    #[default]
    Configured,
    /// `--standalone`: this node is the first voter of a dynamic quorum.
    Standalone,
    /// `--initial-controllers`
    Listed(InitialVoters),
}

impl FirstQuorum {
    pub fn read(meta_properties: &str) -> Result<FirstQuorum, FormatError> {
        if value_under(STANDALONE_KEY, meta_properties) == Some(STANDALONE) {
            return Ok(FirstQuorum::Standalone);
        }
        let Some(list) = value_under(INITIAL_VOTERS_KEY, meta_properties) else {
            return Ok(FirstQuorum::Configured);
        };
        let invalid = |reason| FormatError::Content(format!("{INITIAL_VOTERS_KEY}: {reason}"));
        InitialVoters::parse(list)
            .map(FirstQuorum::Listed)
            .map_err(invalid)
    }

    /// Returns the line with its terminator, or an empty string.
    pub(super) fn line(&self) -> String {
        match self {
            FirstQuorum::Configured => String::new(),
            FirstQuorum::Standalone => format!("{STANDALONE_KEY}={STANDALONE}\n"),
            FirstQuorum::Listed(voters) => format!("{INITIAL_VOTERS_KEY}={voters}\n"),
        }
    }

    /// Returns a node's entry of `--initial-controllers`.
    pub fn listed_voter(&self, node_id: NodeId) -> Option<&InitialVoter> {
        match self {
            FirstQuorum::Listed(voters) => voters.get(node_id),
            FirstQuorum::Configured | FirstQuorum::Standalone => None,
        }
    }
}
