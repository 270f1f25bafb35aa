//! Lists the periodic backups at an archive's location. The log has no record of them.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_archive::{Error, Store};
use rollcall_replica::archive::Folder;
use rollcall_replica::archiver::{Catalog, Seal};

pub(crate) async fn catalog(store: &Store, folder: Folder) -> Result<Catalog, Error> {
    let listed = store.list_top(&Catalog::path(folder)).await?;
    Ok(Catalog::of(folder, listed.iter().map(|object| &object.name)))
}

/// The highest seal of each folder, the most recent first.
pub(crate) async fn find(store: &Store) -> Result<Vec<Seal>, Error> {
    let folders: Vec<_> =
        store.folders().await?.iter().filter_map(|name| Folder::parse(name)).collect();
    let listings = stream::iter(folders).map(|folder| catalog(store, folder));
    let catalogs: Vec<_> = listings.buffered(LISTED_AT_ONCE).try_collect().await?;

    let mut seals: Vec<_> = catalogs.iter().filter_map(|catalog| catalog.seals().next()).collect();
    seals.sort_by_key(|seal| std::cmp::Reverse(seal.id.taken_at_ms));
    Ok(seals)
}

const LISTED_AT_ONCE: usize = 16;
