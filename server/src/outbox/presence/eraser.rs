//! Deletes the rows of the presence table that an erasure covers. The server that runs the erasure
//! does this itself, so that the erasure reports success only once the rows are gone.

use std::time::Duration;

use rollcall_replica::scan::{Filter, Rooms};
use rollcall_shared::id::{Subject, Username};
use rollcall_shared::limits::RESERVED_PREFIX;
use tokio::time::sleep;

use super::{Connection, GIVE_WAY, SCAN_TIMEOUT, text_array};
use crate::outbox::Outbox;
use crate::outbox::database::literal;
use crate::outbox::host::Host;
use crate::runtime::clock;

impl Outbox {
    /// Deletes the rows of the offline names that the filter selects. Returns a warning if some
    /// selected names remain in the table.
    pub(crate) async fn erase_presence(
        &self,
        host: &impl Host,
        filter: &Filter,
    ) -> Result<Option<&'static str>, String> {
        if filter.sent_since_ms.is_some() {
            return Ok(None);
        }
        if self.presence.is_empty() {
            return Ok(self.monitor.has_presence_table().then_some(UNUSED));
        }

        let mut connection = Connection::new(self);
        let owner = connection.text("SELECT cluster FROM rollcall_outbox.owner", SCAN_TIMEOUT);
        if owner.await? != Some(host.cluster_id()) {
            return Ok(Some(NOT_OWNED));
        }

        let mut after = String::new();
        let mut warning = None;
        loop {
            let mut names = candidates(&mut connection, filter, &after).await?;
            let Some(last) = names.last() else { return Ok(warning) };
            after.clone_from(last);

            names.retain(|name| is_selected(filter, name));
            let selected = names.len();
            delete(host, &mut connection, &mut names).await?;
            if names.len() < selected {
                warning = Some(STILL_ONLINE);
            }
        }
    }
}

/// Reads the next page of names that the erasure's filter may select.
///
/// For a user's erasure, the query selects the names that end with that user. It also returns names
/// with the reserved Pusher prefix whatever they end with, because those encode their user in a way
/// that the query does not check.
async fn candidates(
    connection: &mut Connection,
    filter: &Filter,
    after: &str,
) -> Result<Vec<String>, String> {
    let start = match &filter.rooms {
        Rooms::All => "",
        Rooms::One(room) => room.as_str(),
        Rooms::Prefix(prefix) => prefix.as_str(),
    };
    let end = literal(filter.user.as_ref().map_or("", Subject::as_str));
    let sql = format!(
        "SELECT name FROM (SELECT name FROM rollcall_outbox.presence
           UNION ALL SELECT name FROM rollcall_outbox.presence_changes) names
         WHERE name > {} AND name ^@ {}
           AND (right(name, length({end})) = {end} OR name ^@ '{RESERVED_PREFIX}')
         ORDER BY name LIMIT {PAGE}",
        literal(after),
        literal(start)
    );

    let rows = connection.query(&sql, SCAN_TIMEOUT).await?;
    Ok(rows.iter().filter_map(|row| row.get(0).map(str::to_owned)).collect())
}

fn is_selected(filter: &Filter, name: &str) -> bool {
    let is_in_room = match &filter.rooms {
        Rooms::All => true,
        Rooms::One(room) => name.rsplit_once('/').is_some_and(|(it, _)| it == room.as_str()),
        Rooms::Prefix(prefix) => {
            name.rfind('/').is_some_and(|slash| name[..=slash].starts_with(prefix.as_str()))
        }
    };
    is_in_room && (filter.user.is_none() || filter.is_user(name))
}

/// Deletes the presence table's rows for those of `names` that are offline in the cluster, and
/// removes the online ones from the vector `names`. It retries while a row is locked, or while a
/// name's leave event has not reached the table yet.
async fn delete(
    host: &impl Host,
    connection: &mut Connection,
    names: &mut Vec<String>,
) -> Result<(), String> {
    let deadline = clock::timer_now() + PATIENCE;
    loop {
        let database = host.database();
        names.retain(|name| !Username::reserved(name).is_ok_and(|it| database.user(&it).is_some()));
        drop(database);

        let sql =
            format!("{GIVE_WAY} SELECT rollcall_outbox.presence_erase({})", text_array(names));
        let problem = match connection.text(&sql, SCAN_TIMEOUT).await {
            Ok(None) => return Ok(()),
            Ok(Some(name)) => format!("the row of {name} is locked, or its leave waits"),
            Err(error) => error,
        };
        if clock::timer_now() >= deadline {
            return Err(problem);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

const UNUSED: &str = "`presence` is off, so the table rollcall_outbox.presence keeps its rows; \
                      truncate it, presence_changes and presence_position";
const NOT_OWNED: &str = "the table rollcall_outbox.presence keeps the names, because the outbox \
                         belongs to another cluster; erase again after a hand-over";
const STILL_ONLINE: &str = "the table rollcall_outbox.presence keeps the names that are online; \
                            erase again after they have left";
const PAGE: usize = 5000;
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
