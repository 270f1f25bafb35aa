//! Watches the configuration's files. Applies their `[auth.tokens]`, and reports other changes.
//!
//! A removed token must stop working even where nobody sends SIGHUP, as on Kubernetes. Other
//! settings wait for an operator: a file that is saved halfway through an edit can be valid and
//! lack a room rule, and applying it would delete those rooms' history.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rollcall_io::watched::FileStamp;
use tokio::task::spawn_blocking;

use crate::auth::Auth;
use crate::context::Context;

/// Waits until changed files have stopped changing, so that a half-written one is not examined.
struct Settling<T> {
    /// The version of the files that was examined last. It is `None` after an error, so that the
    /// files are examined again even if they are reverted to that version. Otherwise the warning
    /// about the error would stay after such a revert.
    examined: Option<T>,
    seen: T,
    unchanged_checks: u8,
    /// The configuration keys whose changes were found to need a restart. They are remembered
    /// because a reload reads their new values without applying them.
    restart_keys: BTreeSet<String>,
}

impl<T: Clone + PartialEq> Settling<T> {
    fn new(examined: T) -> Self {
        Self {
            seen: examined.clone(),
            examined: Some(examined),
            unchanged_checks: 0,
            restart_keys: BTreeSet::new(),
        }
    }

    /// Records that a periodic check has found this `version` of the configuration files. Returns
    /// whether the files should be examined now, because the version has been stable for long
    /// enough and has not been examined yet.
    fn is_due(&mut self, version: &T) -> bool {
        if self.seen == *version {
            self.unchanged_checks = self.unchanged_checks.saturating_add(1);
        } else {
            self.seen = version.clone();
            self.unchanged_checks = 0;
        }
        self.unchanged_checks >= SETTLING_CHECKS && self.examined.as_ref() != Some(version)
    }
}

/// Checks the files once per `interval`. A file system can hang, so a helper thread reads them.
pub(super) async fn run(context: &Arc<Context>, interval: Duration) -> Infallible {
    let (reloads, loaded) = context.config_watch.loaded();
    let mut settling = Settling::new((reloads, loaded.loaded_stamps()));
    loop {
        tokio::time::sleep(interval).await;

        let context = Arc::clone(context);
        let checked = spawn_blocking(move || {
            check(&context, &mut settling);
            settling
        });
        settling = checked.await.expect("a panic ends the process");
    }
}

fn check(context: &Context, settling: &mut Settling<(u64, Vec<Option<FileStamp>>)>) {
    // Take the current access settings before looking at the files. If a reload completes after
    // this line, `set_access_if` below notices that and does nothing, instead of undoing the
    // reload.
    let access = context.access();
    let (reloads, loaded) = context.config_watch.loaded();
    let version = (reloads, loaded.current_stamps());
    if !settling.is_due(&version) {
        return;
    }

    let source = context.config_source.get();
    let differences = loaded.changed_keys().and_then(|changed| {
        let Some(source) = source else { return Some((changed, BTreeSet::new())) };
        (source.read)().map(|(_, needing_restart)| (changed, needing_restart))
    });
    // If the static tokens are in a file of their own, they are applied even if the main
    // configuration file is invalid. An error in the main file must not keep a removed token
    // working.
    let is_usable = |file: &&Path| {
        let is_separate = source.is_none_or(|source| source.file.as_deref() != Some(*file));
        file.is_file() && (is_separate || differences.is_some())
    };
    let auth = access.auth_file().filter(is_usable).map(Auth::load);
    if loaded.current_stamps() != version.1 {
        return;
    }

    if let Some(Ok(auth)) = &auth
        && let Some(replacement) = access.with_tokens_of(auth)
    {
        if !context.set_access_if(replacement, |current| Arc::ptr_eq(current, &access)) {
            // A configuration reload has replaced the server's access settings during this check.
            // The next periodic check of the files starts again from the new settings.
            return;
        }
        tracing::info!("reloaded changed static tokens");
    }

    let difference = match differences.filter(|_| !matches!(auth, Some(Err(_)))) {
        Some((changed, needing_restart)) => {
            settling.examined = Some(version);
            settling.restart_keys.extend(needing_restart.iter().cloned());
            describe(&(&changed - &settling.restart_keys), &needing_restart)
        }
        // Invalid files are examined again at every check, because the error may be in another file
        // that they refer to, which is not watched.
        None => {
            settling.examined = None;
            Some(INVALID.to_owned())
        }
    };
    context.config_watch.report(reloads, difference);
}

fn describe(changed: &BTreeSet<String>, needing_restart: &BTreeSet<String>) -> Option<String> {
    let fix = if needing_restart.is_empty() { "send SIGHUP or restart" } else { "restart" };
    let keys = Vec::from_iter(changed | needing_restart).join(", ");
    (!keys.is_empty()).then(|| {
        format!("the configuration file differs from the running settings in {keys}; {fix}")
    })
}

/// After a periodic check has noticed a change to a configuration file, this many further checks
/// must find the same version before the file is examined.
const SETTLING_CHECKS: u8 = 2;
/// The warning for an invalid file. It leaves out the parser's error, which can quote a secret.
const INVALID: &str = "the configuration file has changed and cannot be loaded, so a token that \
    was removed from it may still work; run `rollcall check-config`";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_due_once_two_checks_have_found_it_unchanged() {
        let mut settling = Settling::new('a');
        let mut due = |versions: &str| -> String {
            versions
                .chars()
                .map(|version| if settling.is_due(&version) { '!' } else { '.' })
                .collect()
        };
        assert_eq!(due("aaaa"), "....");
        assert_eq!(due("bbccbbbb"), "......!!");

        settling.examined = Some('b');
        assert!(!settling.is_due(&'b'));
        settling.examined = None;
        assert!(settling.is_due(&'b'));
    }
}
