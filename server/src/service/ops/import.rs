//! Submits the batches of an operator's import. Every step can be repeated safely. So if a
//! temporary obstacle lasts too long, the request just fails, and the command sends it again.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use rollcall_replica::Database;
use rollcall_replica::archive::{Obstacle, RoomKey};
use rollcall_replica::command::{Call, Cause, Import, ImportItem, Uncommitted};
use rollcall_replica::directory::import::{Size, Unfit};
use rollcall_replica::gate::Share;
use rollcall_replica::operation::{Operation, Outcome, Rejection};
use rollcall_shared::wire::{Error, ErrorCode};
use tokio::time::{Instant, sleep, timeout_at};

use super::results;
use crate::archive::Party;
use crate::export::Line;
use crate::import::{
    BATCH_ITEMS, Batch, Check, Demand, Destination, ImportSource, Parsed, Part, Stored, Totals,
    Verdict, convert,
};
use crate::service::{Service, error_texts};
use crate::telemetry::logs::AUDIT;

/// Serves one request of an import, with a state that includes every earlier batch.
pub(crate) struct Importer<'a> {
    service: &'a Service,
    database: Database,
    party: Party,
    deadline: Instant,
}

impl<'a> Importer<'a> {
    /// Starts an import request on this server's current state. The caller must first have waited
    /// until that state includes every acknowledged write, and so the import's earlier batches.
    pub(crate) fn new(service: &'a Service, party: Party) -> Result<Self, Error> {
        let database = service.backend.state().database.clone();
        if !database.is_ready_for_import() {
            return Err(retry("the cluster is still starting, or erasing a room"));
        }
        Ok(Self { service, database, party, deadline: Instant::now() + LONGEST_WAIT })
    }

    pub(crate) fn positions(&self, sources: &[ImportSource]) -> Vec<u64> {
        sources.iter().map(|source| self.database.import_start(source)).collect()
    }

    pub(crate) fn check(&self, check: Check) -> Result<Verdict, Error> {
        let Check { options, rooms, mut totals, replaces } = check;
        for demand in &rooms {
            if replaces {
                self.database.check_replacement(demand, &mut totals).map_err(refusal)?;
            } else {
                self.database.check_import(demand, options, &mut totals).map_err(refusal)?;
            }
        }
        let destinations = rooms.into_iter().map(|demand| self.describe(demand.source)).collect();
        Ok(Verdict { totals, destinations })
    }

    fn describe(&self, source: ImportSource) -> Destination {
        let rule = self.database.import_rule(&source);
        Destination {
            state_entries: self.database.room_contents(&source.room).state_entries as u64,
            rule_prefix: rule.prefix.clone(),
            message_age_ms: rule.message_age_ms,
            data_bytes: rule.data_bytes,
            room: source.room,
        }
    }

    /// Stores the records of an import's batch that are not stored yet. The records of each room
    /// become one log entry.
    pub(crate) async fn store(&self, batch: Batch, operator: &str) -> Result<Stored, Error> {
        let Batch { options, parts, replaces } = &batch;
        let records: usize = parts.iter().map(|part| part.records.len()).sum();
        if records > BATCH_ITEMS {
            let message = format!("the batch has {records} records; send at most {BATCH_ITEMS}");
            return Err(Error::in_field("parts", message));
        }
        let mut stored = Stored { expired: 0 };
        let mut imports = Vec::new();
        for part in parts {
            imports.extend(self.prepare(part, &batch, &mut stored)?);
        }
        let rooms = imports.len();
        let mut imports = imports.into_iter();
        let Some(first) = imports.next() else { return Ok(stored) };
        if self.service.exceeds_memory([Operation::Import]) {
            return Err(self.service.refuse_growth());
        }
        // The audit line is logged before the writes, because the request may be cancelled after
        // any of them.
        tracing::info!(
            name: AUDIT,
            first = first.source.room.describe(),
            position = first.position,
            rooms,
            records,
            append = options.append,
            webhooks = options.webhooks,
            replaces,
            by = operator,
            "importing records"
        );
        // During an overload, only the batch's first log entry waits for admission. Once that is
        // admitted, the other entries are exempt.
        self.store_part(self.service.share_of(&self.party), first).await?;
        let mut results = stream::iter(imports)
            .map(|import| self.store_part(Share::Exempt, import))
            .buffer_unordered(IN_FLIGHT);
        while let Some(result) = results.next().await {
            result?;
        }
        Ok(stored)
    }

    /// Converts the records that an import's batch has for one room into a log entry. Returns
    /// `None` if all of them have been imported before.
    fn prepare(
        &self,
        part: &Part,
        &Batch { options, replaces, .. }: &Batch,
        stored: &mut Stored,
    ) -> Result<Option<Import>, Error> {
        let items = items(part).map_err(|cause| Error::in_field("records", cause))?;
        let Some(room) = items.first().map(ImportItem::room) else { return Ok(None) };
        let source = ImportSource { room, hash: part.hash };
        let position = match part.position {
            0 if !replaces => self.database.import_start(&source),
            _ => self.database.imported(&source),
        };
        let Some(repeated) = position.checked_sub(part.position) else {
            let message = format!("{} was erased during the import", source.room.describe());
            return Err(Error::new(ErrorCode::Conflict, message));
        };
        let now_ms = self.service.context.time.earliest_ms();
        stored.expired += items.iter().filter(|item| item.has_expired(now_ms)).count() as u64;
        if repeated >= items.len() as u64 {
            return Ok(None);
        }
        let mut import = Import::new(source.clone(), position, options);
        import.replaces = replaces;
        let mut size = Size::default();
        for (index, item) in items.into_iter().enumerate().skip(repeated as usize) {
            if item.has_expired(now_ms) || part.present.contains(&index) {
                import.skip();
            } else {
                size.add(&item);
                import.push(item);
            }
        }
        if options.webhooks {
            self.check_backlogs(&source.room)?;
        }
        let rooms = vec![Demand { source, position, size }];
        self.check(Check { options, rooms, totals: Totals::default(), replaces })?;
        Ok(Some(import))
    }

    /// Pauses the import while a webhook backlog for this room is over half full. A full backlog
    /// would drop events, including those of other rooms.
    fn check_backlogs(&self, room: &RoomKey) -> Result<(), Error> {
        let room = String::from(room.clone());
        for backlog in
            self.database.webhooks().iter().filter(|backlog| backlog.missing_since_ms().is_none())
        {
            let endpoint = backlog.endpoint();
            let prefix = endpoint.prefix.as_ref().map_or("", |prefix| prefix.as_str());
            let may_match = room.starts_with(prefix) || prefix.starts_with(&room);
            if may_match && backlog.bytes() > endpoint.backlog_bytes / 2 {
                let name = &endpoint.name;
                return Err(retry(&format!(
                    "the backlog of webhook endpoint {name:?} is over half full"
                )));
            }
        }
        Ok(())
    }

    /// Stores the records that an import's batch has for one room. An import that replaces the
    /// room's state clears it only here, after the room's first records have passed the checks.
    async fn store_part(&self, mut share: Share, import: Import) -> Result<(), Error> {
        if import.replaces && import.position == 0 {
            self.apply(share, Import::opening(import.source.clone())).await?;
            share = Share::Exempt;
        }
        self.apply(share, import).await
    }

    async fn apply(&self, share: Share, import: Import) -> Result<(), Error> {
        let mut pause = FIRST_PAUSE;
        loop {
            let call = Call::Import(Box::new(import.clone()));
            let outcome = self.service.backend.calls().apply_in(share, call, None).await;
            let outcome = outcome.map_err(error_texts::call_not_applied)?;
            if let Outcome::Rejected(Rejection::Blocked(blocked)) = &outcome
                && blocked.by.is_temporary()
                && Instant::now() + pause < self.deadline
            {
                if blocked.by == Obstacle::Stub {
                    self.load_state(&import).await;
                }
                // The pause doubles, because each attempt is a log entry.
                sleep(pause).await;
                pause *= 2;
            } else {
                return self.result(&import, outcome);
            }
        }
    }

    /// Loads the room's state back into memory, if it was archived between two batches of the
    /// import. A failure is ignored, because the next attempt to store the batch reports it.
    async fn load_state(&self, import: &Import) {
        let needed = self.service.backend.state().database.archived_for(&import.commit());
        for archived in needed {
            let load = self.service.archive.loads.start(&self.party, archived, || {});
            let _ = timeout_at(self.deadline, load.wait()).await;
        }
    }

    fn result(&self, import: &Import, outcome: Outcome) -> Result<(), Error> {
        if outcome == Outcome::Done {
            return Ok(());
        }
        let commit = import.commit();
        let room = import.source.room.describe();
        if let Outcome::Rejected(Rejection::Uncommitted(Uncommitted { cause, index })) = outcome
            && matches!(cause, Cause::Condition(_))
        {
            let key = commit.conditions[index as usize].0.key.as_str();
            let message = format!("a client has written key {key:?} in {room}; delete that key");
            return Err(Error::new(ErrorCode::Conflict, message));
        }
        results::committed(self.service, outcome, &commit)?;
        // The replicated log reports a conflict without its cause. So return a retryable error: the
        // checks of the client's next request find the cause in the state, and report it.
        Err(retry(&format!("{room} has changed during the request")))
    }
}

fn items(part: &Part) -> Result<Vec<ImportItem>, String> {
    let mut items: Vec<ImportItem> = Vec::new();
    for line in &part.records {
        match convert(Line::parse(line.as_str())?)? {
            Parsed::Item(item) if items.first().is_none_or(|first| first.room() == item.room()) => {
                items.push(item);
            }
            Parsed::Skipped(skip) => return Err(skip.to_string()),
            Parsed::Item(_) | Parsed::Framing => {
                return Err("a part may have only the messages and state of one room".to_owned());
            }
        }
    }
    Ok(items)
}

fn refusal(unfit: Unfit) -> Error {
    Error::new(ErrorCode::Conflict, unfit.to_string())
}

fn retry(cause: &str) -> Error {
    Error::new(ErrorCode::Overloaded, cause)
}

/// The most rooms whose log entries a request has in flight.
const IN_FLIGHT: usize = 32;
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// How long a request waits for the archive.
const LONGEST_WAIT: Duration = Duration::from_secs(3);
