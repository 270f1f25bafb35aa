//! The archive with real processes: its storage, its settings and the operator's commands.

mod backups;
mod damage;
mod requests;
mod rooms;
mod settings;
mod storage;
