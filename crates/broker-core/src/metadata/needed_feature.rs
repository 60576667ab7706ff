//! Names the feature flag that each change needs before it may be proposed.
//!
//! A node of the previous release skips a change that it cannot read and ignores a field that it does not
//! know, so its metadata would differ from that of the others. Such a change gets no second mode. It is
//! refused until the flag is on. A replay never asks, because what is in the log has passed this check.

use super::{Feature, MetadataChange};

impl MetadataChange {
    /// Returns the feature that this change needs, and the words for it in the refusal. A variant or a
    /// field that the previous release does not know needs an arm of its own.
    pub fn needed_feature(&self) -> Option<(Feature, &'static str)> {
        use MetadataChange as C;
        match self {
            C::ApplyFiles(_) | C::Import { .. } => {
                self.parts().iter().find_map(Self::needed_feature)
            }
            C::PutVhost { .. }
            | C::DeleteVhost { .. }
            | C::ProtectVhost { .. }
            | C::TraceVhost { .. }
            | C::SetVhostDefaults { .. }
            | C::SetVhostLimits { .. }
            | C::SetVhostLimit { .. }
            | C::ClearVhostLimit { .. }
            | C::PutUser { .. }
            | C::DeleteUser { .. }
            | C::SetPassword { .. }
            | C::SetUserTags { .. }
            | C::SetUserLimits { .. }
            | C::SetUserLimit { .. }
            | C::ClearUserLimit { .. }
            | C::SetPermission { .. }
            | C::ClearPermission { .. }
            | C::SetTopicPermission { .. }
            | C::ClearTopicPermission { .. }
            | C::SetPolicy { .. }
            | C::DeletePolicy { .. }
            | C::EndPolicy { .. }
            | C::ReplaceFilePolicies { .. }
            | C::SetParameter { .. }
            | C::SetParameterPaused { .. }
            | C::ClearParameter { .. }
            | C::SetGlobalParameter { .. }
            | C::ClearGlobalParameter { .. }
            | C::DeclareExchange { .. }
            | C::CreateEventExchange { .. }
            | C::DeleteExchange { .. }
            | C::DeclareQueue(_)
            | C::ImportQueue { .. }
            | C::CreateDefaultDeadLetterQueue(_)
            | C::DeleteQueue(_)
            | C::RemoveQueue { .. }
            | C::RemoveUnusedQueue { .. }
            | C::SetQueuePaused { .. }
            | C::SetNamedQueuePaused { .. }
            | C::EndPause { .. }
            | C::SetQueueArguments { .. }
            | C::SetEarlierArguments { .. }
            | C::ConvertQueues { .. }
            | C::EndConnection { .. }
            | C::DropTransient { .. }
            | C::ChangeEpochs { .. }
            | C::SealQueues { .. }
            | C::Bind { .. }
            | C::Unbind { .. }
            | C::JoinNode { .. }
            | C::ForgetNode { .. }
            | C::AssignClusterId { .. }
            | C::NameCluster { .. }
            | C::AssignHome { .. }
            | C::LocateNode { .. }
            | C::SetMember { .. }
            | C::RecordEnlargement { .. }
            | C::ChangeGroups { .. }
            | C::RecoverGroups { .. }
            | C::Resize { .. }
            | C::SetDefaults { .. }
            | C::UpgradeRules
            | C::EnableFeature { .. } => None,
        }
    }
}
