//! The archive with real processes: its storage, its settings, requests, faults and the operator's commands.

mod azure;
mod backups;
mod claims;
mod clocks;
mod damage;
mod erase;
mod faults;
mod final_backup;
mod forbidden;
mod import;
mod kept;
mod load;
mod mock;
mod periodic;
mod power_loss;
mod recovery;
mod refusals;
mod releases;
mod requests;
mod rooms;
mod rules;
mod segments;
mod settings;
mod starts;
mod storage;
mod unreadable;
