//! The configuration's files as the server loaded them, and how they differ now.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use rollcall_io::watched::{FileStamp, file_stamp};
use rollcall_shared::wire::StatusWarning;
use toml::{Table, Value};

/// Remembers the configuration files as the server read them at its start or last reload, and how
/// the files on disk have changed since.
pub(crate) struct ConfigWatch(Mutex<State>);

struct State {
    loaded: Loaded,
    /// The number of configuration reloads so far. A comparison of the loaded files with those on
    /// disk is discarded if this number has changed while it ran.
    reloads: u64,
    difference: Option<String>,
}

/// The files that a start or a reload reads.
#[derive(Clone, Default)]
pub(crate) struct Loaded(Vec<Arc<Version>>);

struct Version {
    file: PathBuf,
    stamp: Option<FileStamp>,
    /// The settings in this configuration file, except for the table `[auth.tokens]`. That table is
    /// left out because changes to it apply without a reload.
    settings: Table,
}

impl ConfigWatch {
    pub(crate) const fn new(loaded: Loaded) -> Self {
        Self(Mutex::new(State { loaded, reloads: 0, difference: None }))
    }

    /// Also watches the file from which the program has read its settings.
    pub(crate) fn add(&self, file: &Path) {
        let mut loaded = self.lock().loaded.clone();
        loaded.add(file);
        self.lock().loaded = loaded;
    }

    pub(crate) fn handle_reload(&self, loaded: Loaded) {
        let mut state = self.lock();
        *state = State { loaded, reloads: state.reloads + 1, difference: None };
    }

    pub(crate) fn warning(&self) -> Option<StatusWarning> {
        let message = self.lock().difference.clone()?;
        Some(StatusWarning::new("config_differs".to_owned(), message))
    }

    /// The number of configuration reloads so far, and the configuration files as the server read
    /// them at the last reload, or at its start if there was none.
    pub(crate) fn loaded(&self) -> (u64, Loaded) {
        let state = self.lock();
        (state.reloads, state.loaded.clone())
    }

    pub(crate) fn report(&self, reloads: u64, difference: Option<String>) {
        let mut state = self.lock();
        if state.reloads != reloads || state.difference == difference {
            return;
        }

        state.difference.clone_from(&difference);
        drop(state);
        if let Some(text) = difference {
            tracing::warn!("{text}");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder of the lock panics")
    }
}

impl Loaded {
    /// Records the current version of the files. Call this before loading the settings, so that a
    /// concurrent change is noticed.
    pub(crate) fn read<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        let mut loaded = Self::default();
        files.into_iter().for_each(|file| loaded.add(file));
        loaded
    }

    /// Records the current version of a configuration file. A path that is not a regular file, such
    /// as a pipe or a reference to an environment variable, is skipped, because its content never
    /// changes.
    fn add(&mut self, file: &Path) {
        if file.is_file() && self.0.iter().all(|version| version.file != file) {
            let stamp = file_stamp(file);
            let settings = settings(file).unwrap_or_default();
            self.0.push(Arc::new(Version { file: file.to_owned(), stamp, settings }));
        }
    }

    pub(crate) fn loaded_stamps(&self) -> Vec<Option<FileStamp>> {
        self.0.iter().map(|version| version.stamp).collect()
    }

    pub(crate) fn current_stamps(&self) -> Vec<Option<FileStamp>> {
        self.0.iter().map(|version| file_stamp(&version.file)).collect()
    }

    /// The top-level keys whose values have changed, or `None` if a file is unreadable.
    pub(crate) fn changed_keys(&self) -> Option<BTreeSet<String>> {
        let mut changed = BTreeSet::new();
        for Version { file, settings: before, .. } in self.0.iter().map(Arc::as_ref) {
            let after = settings(file)?;
            let keys = before.keys().chain(after.keys());
            changed.extend(keys.filter(|key| before.get(*key) != after.get(*key)).cloned());
        }
        Some(changed)
    }
}

/// A file's settings without `[auth.tokens]`.
fn settings(file: &Path) -> Option<Table> {
    if !file.is_file() {
        return None;
    }

    let mut table: Table = rollcall_io::read_text(file).ok()?.parse().ok()?;
    if let Some(Value::Table(auth)) = table.get_mut("auth") {
        auth.remove("tokens");
    }
    Some(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_comments_and_order_are_no_difference() {
        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&file, "a = 1\nb = 2\n[auth.tokens]\nx = 1").unwrap();
        let loaded = Loaded::read([&file.to_path_buf()]);
        let changed = |text: &str| {
            std::fs::write(&file, text).unwrap();
            loaded.changed_keys().map(|keys| Vec::from_iter(keys).join(" "))
        };

        assert_eq!(changed("# New\nb = 2\na = 1\n[auth.tokens]\ny = 1").unwrap(), "");
        assert_eq!(changed("a = 3\nc = 2\n[auth]\nissuer = 'i'").unwrap(), "a auth b c");
        assert_eq!(changed("a = "), None);
    }
}
