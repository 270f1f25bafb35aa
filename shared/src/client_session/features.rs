//! Keeps requests away from servers that would refuse them or ignore one of their fields.

use super::link::{Ready, Renewal};
use super::{Code, Error, Session};
use crate::id::RequestId;
use crate::wire::{ErrorCode, Request, feature as names};

impl Ready {
    pub(super) fn supports(&self, request: &Request) -> bool {
        request.feature().is_none_or(|feature| self.has_feature(feature))
    }

    pub(super) fn has_feature(&self, feature: &str) -> bool {
        self.features.as_deref().unwrap_or_default().iter().any(|it| it == feature)
    }
}

impl Session {
    /// If a request cannot be sent because the server lacks a feature that it needs, returns the error to fail it
    /// with.
    ///
    /// The cluster may have completed an upgrade since the last `Welcome`, so the request first waits for a new
    /// one.
    pub(super) fn check_feature(&mut self, id: RequestId) -> Option<Error> {
        let pending = self.in_flight.get_mut(id)?;
        let feature = pending.request.feature()?;
        let link = self.links.get_mut(&pending.link.or(self.primary)?)?;
        let ready = link.ready().filter(|ready| !ready.supports(&pending.request))?;
        let may_change = ready.features.is_some();
        if may_change && !std::mem::replace(&mut pending.rechecked, true) && !link.is_renewing() {
            link.renewal = Renewal::Due;
        }
        if link.is_renewing() || pending.uncertain {
            return None;
        }
        let version = match feature {
            names::EDIT_LOCK => "0.4.0 or later",
            names::STATE | names::EDIT | names::BYTES | names::READ_ROOMS => "0.3.0 or later",
            _ => "0.2.0 or later",
        };
        let fix = "\"; upgrade all servers to ";
        let message =
            ["the cluster does not support the feature \"", feature, fix, version].concat();
        Some(Error::new(Code::Refused(ErrorCode::UnknownType), &message))
    }
}
