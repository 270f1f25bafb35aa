//! Finds the places in this deployment, such as backups, that keep erased data beyond the deadline
//! for removing it (the setting `erase_within_s`), so that the erasure can warn of them.

use std::time::Duration;

use futures::future::join_all;
use rollcall_io::units::Unit;
use rollcall_replica::Database;
use rollcall_shared::id::Revision;

use super::tally::Tally;
use crate::archive::Folders;
use crate::service::Service;
use crate::service::audit::Auditor;
use crate::service::reports::survey::{Query, Reach};
use crate::service::reports::write_faults::Audience;

/// Adds a warning to the erasure's result for each place that may still hold the erased data.
/// `start` is the revision at which the erasure began.
pub(super) async fn report(service: &Service, start: Revision, tally: &Tally) {
    let database = service.backend.state().database.clone();
    for backlog in database.webhooks().iter() {
        if backlog.batch(backlog.cursor(), 0).is_some_and(|oldest| oldest.first <= start) {
            tally.warn(format!(
                "webhook endpoint {:?} has undelivered events, which keep their content until they are \
                 delivered or dropped",
                backlog.endpoint().name
            ));
        }
    }
    if service.context.config.log.is_some() {
        tally.warn(
            "the log store keeps the data for up to twice store_retention_ms longer, and in its own files \
             until a vacuum or defragmentation; a stopped gateway keeps it until it has caught up",
        );
    }
    report_servers(service, tally).await;
    report_backups(service, &database, tally).await;
    report_archive(service, &database, tally).await;
}

/// Warns if periodic backups keep the erased data. Besides this server's `backup_keep_s`, it uses
/// the values that are recorded with the backups in the archive, because the leader's setting may
/// differ.
async fn report_backups(service: &Service, database: &Database, tally: &Tally) {
    let tuning = &service.context.config.tuning;
    let folders = Folders::within(LISTING_TIMEOUT, &service.context);
    let catalog = match database.archive_status().folder {
        Some(folder) if service.context.config.archive().is_some() => folders.catalog(folder).await,
        _ => return,
    };

    let recorded_s = catalog.as_ref().map_or(0, |catalog| catalog.longest_keep_s());
    let keep_s = u64::from(recorded_s.max(tuning.backup_keep_s.unwrap_or(0)));
    tally.totals().erase_within_s += keep_s;
    let within = Unit::Seconds.format(tuning.erase_within_s);

    if keep_s > 0 {
        let kept = Unit::Seconds.format(keep_s);
        tally.warn(format!(
            "periodic backups keep the data for up to {kept} plus {within}, because of backup_keep_s; `rollcall \
             export --backup LOCATION --before TIME` can bring it back"
        ));
    }
    if catalog.is_err() {
        tally.warn("cannot list the archive, so periodic backups may keep the data for longer");
    } else if keep_s == 0 && service.context.backup_every().is_some() {
        tally.warn(format!(
            "without backup_keep_s, the next periodic backup replaces the last one with this data, within \
             {within} and possibly at once; only an earlier backup file or export can undo the erasure"
        ));
    }
}

async fn report_servers(service: &Service, tally: &Tally) {
    let survey = service.survey::<Vec<String>>(&Query::Leftovers).await;
    for server in survey.servers.iter().filter(|server| server.status != Reach::Ok) {
        tally.warn(format!(
            "{server}; if it is stopped or partitioned, it keeps the data until it has caught up"
        ));
    }
    for report in survey.reports {
        for text in report.body {
            tally.warn(format!("server {} {text}", report.node));
        }
    }
}

async fn report_archive(service: &Service, database: &Database, tally: &Tally) {
    let auditor = Auditor::new(service, database);
    let old = database.archive_status().old_folders;
    let found = join_all(old.iter().map(|old| auditor.has_folder(old.folder))).await;
    for (old, _) in old.iter().zip(found).filter(|(_, exists)| *exists != Ok(false)) {
        tally.warn(format!(
            "the archive's old folder {} keeps its copy and its backups, which never expire; delete it once \
             `rollcall status` allows that",
            old.folder
        ));
    }
    for fault in service.archive_faults(&service.backend.cluster(), Audience::Operator) {
        if !matches!(fault.code.as_str(), "archive_full" | "leftover_backups" | "other_backups") {
            tally.warn(format!("a fault may delay the erasure in the archive: {}", fault.message));
        }
    }
    let is_bucket =
        service.context.config.archive().is_some_and(|location| location.as_directory().is_none());
    if is_bucket && database.has_archive_folder() {
        // Warn for every bucket, because requests for objects do not reveal whether the bucket has
        // soft deletion or lifecycle rules.
        tally.totals().has_bucket = Some(true);
        tally.warn(
            "if the bucket has versioning, Object Lock or soft deletion, it keeps the deleted objects, and \
             only its own lifecycle and retention rules remove them",
        );
    }
}

impl Service {
    /// Lists the places that keep erased data and that only this server knows of, such as files set
    /// aside in its data directory. Each phrase continues a sentence that starts with the server's
    /// name.
    pub(crate) async fn leftovers(&self) -> Vec<String> {
        let directory = self.context.config.data_dir.clone();
        let list = move || {
            let entries = directory.iter().flat_map(std::fs::read_dir).flatten().flatten();
            let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
            let aside =
                names.filter(|name| name.starts_with("damaged-") || name.starts_with("outdated-"));
            aside
                .map(|name| format!("keeps a copy in {name} in its data directory; delete it"))
                .collect()
        };
        let listed = tokio::task::spawn_blocking(list).await;
        let mut found: Vec<_> = listed.expect("a panic ends the process");
        if self.context.metrics.storage().lacks_snapshot_space() {
            found.push("has no space for a snapshot, and erases nothing until it has".to_owned());
        }
        if let Some(folder) = self.archive.backups.leftover() {
            found.push(format!(
                "has found leftover backups, which keep the data; delete {folder}/backups"
            ));
        }
        found
    }
}

const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
